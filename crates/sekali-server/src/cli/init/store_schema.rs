//! Decides whether a new config file gives Sekali's tables a PostgreSQL schema of their own.

use sekali_db::{Database, DirectConnection, Survey};

use crate::cli::output;
use crate::config::Config;

/// Returns the line for `[store]`, or nothing. The key is only written if it is known to work: the database was reached, has
/// none of Sekali's tables, and lets the role create a schema.
pub(super) async fn line(config: &Config) -> String {
    let Some(survey) = survey(config).await else {
        return String::new();
    };
    if let Some(schema) = survey.other_set(None) {
        output::note(&format!(
            "warning: this database has Sekali's tables in the schema {schema}; to use them, set store.schema to that name"
        ));
    }
    // A schema with the name of a role is that role's default schema, also in the user's application.
    let name = if survey.role() == "sekali" {
        "sekali_store"
    } else {
        "sekali"
    };
    if survey.has_tables() || !survey.may_create(name) {
        return String::new();
    }
    format!(
        "schema = \"{name}\"     # keeps Sekali's tables apart from those that your migrations manage\n"
    )
}

async fn survey(config: &Config) -> Option<Survey> {
    let Ok(database @ Database::Postgres(_)) = config.database() else {
        return None;
    };
    let mut db = DirectConnection::open(&database).await.ok()?;
    db.survey().await.ok()?
}

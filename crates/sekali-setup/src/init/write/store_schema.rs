//! Decides whether a new config file gives Sekali's tables a PostgreSQL schema of their own.

use sekali_db::{Database, DirectConnection, NamespaceSurvey};
use sekali_node::config::Config;
use sekali_terminal::output;

/// Returns the line for `[store]`, or nothing unless the database shows that the key will work.
pub(crate) async fn line(config: &Config) -> String {
    match survey(config).await.as_ref().and_then(choose) {
        Some(name) => format!(
            "schema = {}     # keeps Sekali's tables apart from those that your migrations \
             manage\n",
            crate::init::quoted(name)
        ),
        None => String::new(),
    }
}

/// Chooses a new schema only for a database that has none of Sekali's tables.
fn choose(survey: &NamespaceSurvey) -> Option<&str> {
    let new = survey.new_name();
    match survey.installation_count() {
        0 if survey.may_create(new) => Some(new),
        0 => None,
        // If the key has placed the tables, a file without it would not start.
        1 => survey.other_installation(None),
        _ => {
            output::note(
                "warning: several schemas of this database have Sekali's tables; choose one with \
                 store.schema",
            );
            None
        }
    }
}

async fn survey(config: &Config) -> Option<NamespaceSurvey> {
    let Ok(database @ Database::Postgres(_)) = config.database() else {
        return None;
    };
    let mut db = DirectConnection::open(&database).await.ok()?;
    db.survey().await.ok()?
}

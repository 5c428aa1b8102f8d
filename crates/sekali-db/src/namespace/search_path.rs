//! The search path with which a session finds Sekali's tables and the user's.

use std::sync::{Arc, LazyLock, Once};

use sekali_model::warning::{Warning, WarningCode};
use sqlx::Row as _;
use sqlx::postgres::PgRow;

use super::{identifier, literal};
use crate::migrations;

/// The role's own search path, extended by Sekali's namespace.
/// The methods return the statements that set it.
///
/// The namespace usually comes last: `public` becomes `public, sekali`. So the user's names resolve
/// as they do without it, and a new table is still created in `public`. It comes first if a table
/// in `public` would hide one of Sekali's.
#[derive(Clone, Debug)]
pub(crate) struct SearchPath {
    pub(super) namespace: String,
    /// The role's own search path, as SQL. It may be empty.
    pub(super) users: String,
    /// The tables on that path that have the same name as one of Sekali's, such as
    /// `public.webhook_deliveries`.
    pub(super) namesakes: Vec<String>,
    /// Whether a setting ends with the transaction, as it must behind a transaction pooler.
    pub(super) is_local: bool,
    /// Ensures that only the first namesake that appears after the survey is logged.
    pub(super) late_warning: Arc<Once>,
}

impl SearchPath {
    pub(crate) fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Warns if Sekali's tables hide others, so that a name means different tables in an effect and
    /// in the user's application.
    pub(super) fn warning(&self) -> Option<Warning> {
        let tables = match &self.namesakes[..] {
            [] => return None,
            [table] => table.clone(),
            [table, others @ ..] => format!("{table} and {} more", others.len()),
        };
        Some(self.hiding_warning(&tables))
    }

    /// Logs a warning if the rows show that the statement of [`Self::own_first_if_hidden`] has
    /// found a namesake.
    pub(crate) fn warn_if_hidden(&self, rows: &[PgRow]) {
        if let Some(table) = rows
            .iter()
            .find_map(|row| row.try_get::<&str, _>("namesake").ok())
        {
            self.late_warning.call_once(|| {
                let warning = self.hiding_warning(&format!("a new table {table}"));
                tracing::warn!(target: "sekali::db", event = "store.warning", "{warning}");
            });
        }
    }

    fn hiding_warning(&self, tables: &str) -> Warning {
        let message = format!(
            "Sekali's tables in the schema {} hide {tables}; in your effects and their triggers, a \
             table name without a schema refers to Sekali's schema. Write the schema before the \
             name wherever they use a hidden table or create a table",
            self.namespace
        );
        Warning::new(WarningCode::HiddenTable, message).unsure()
    }

    /// Sets the path for a session that runs both Sekali's statements and the user's.
    /// The first statement also evaluates `others`.
    pub(crate) fn for_both(&self, others: &[String]) -> String {
        let with_others = |select: String| [&[select], others].concat().join(", ");
        if self.namesakes.is_empty() {
            let check = self.own_first_if_hidden();
            format!("{}; {check}", with_others(self.users_first()))
        } else {
            with_others(self.own_first())
        }
    }

    /// Sets the path with Sekali's namespace last.
    pub(crate) fn users_first(&self) -> String {
        self.set(&[&self.users, &identifier(&self.namespace)])
    }

    /// Sets the path with Sekali's namespace first.
    pub(crate) fn own_first(&self) -> String {
        self.set(&[&identifier(&self.namespace), &self.users])
    }

    /// Puts Sekali's namespace first, but only if a table earlier on the path hides one of
    /// Sekali's.
    ///
    /// This keeps a running node on its tables if such a table is created later. An application may
    /// create its own `webhook_deliveries`.
    pub(crate) fn own_first_if_hidden(&self) -> String {
        static NAMES: LazyLock<String> =
            LazyLock::new(|| Vec::from_iter(migrations::relations()).join(","));
        format!(
            "{}, namesake from unnest('{{{}}}'::text[]) namesake \
             where not pg_table_is_visible(to_regclass({} || '.' || namesake)) limit 1",
            self.own_first(),
            *NAMES,
            literal(&identifier(&self.namespace))
        )
    }

    /// Sets the path for migrations, which must neither create nor drop anything elsewhere.
    pub(crate) fn own_only(&self) -> String {
        self.set(&[&identifier(&self.namespace)])
    }

    /// Restores the role's own path.
    pub(crate) fn users_only(&self) -> String {
        self.set(&[&self.users])
    }

    fn set(&self, parts: &[&str]) -> String {
        let parts = Vec::from_iter(parts.iter().copied().filter(|part| !part.is_empty()));
        format!(
            "select set_config('search_path', {}, {})",
            literal(&parts.join(", ")),
            self.is_local
        )
    }
}

//! Runs the user's set-up statements, either permanently or as a dry run for checking effects.

use std::time::Duration;

use sekali_model::warning::Warning;

use super::check::{Check, texts};
use crate::conn::Conn;
use crate::database::Database;
use crate::error::{Result, StepContext as _};
use crate::transaction::Transaction;

/// Runs the user's own set-up statements, such as `create table if not exists`.
pub struct Setup {
    /// The statements.
    pub sql: String,
}

impl Setup {
    /// Returns whether the statements can be rolled back. On MySQL each one commits implicitly.
    /// On other databases the script may contain a `commit`.
    fn can_roll_back(&self, database: &Database) -> bool {
        let commits = self
            .sql
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .any(|word| word.eq_ignore_ascii_case("commit"));
        !commits && !matches!(database, Database::MySql(_))
    }
}

impl Transaction for Setup {
    type Output = ();
    const STEP: &'static str = "run the set-up statements";

    fn within(&self) -> Duration {
        // They may build an index on a large table.
        Duration::from_secs(3600)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        conn.change_tables(&self.sql).await.step(Self::STEP)
    }
}

/// Runs the set-up statements, checks effects against the resulting schema, and rolls back.
pub struct CheckAll {
    setup: Option<Setup>,
    checks: Vec<Check>,
}

impl CheckAll {
    /// Creates the checks. The set-up statements are skipped if they cannot be rolled back.
    pub fn new(database: &Database, setup: Option<Setup>, checks: Vec<Check>) -> Self {
        let setup = setup.filter(|setup| setup.can_roll_back(database));
        Self { setup, checks }
    }

    /// Returns whether the checks include a dry run of the set-up statements.
    pub fn tries_setup(&self) -> bool {
        self.setup.is_some()
    }

    /// Returns the same checks, with [`Warning`]s as their output instead of text.
    pub fn with_codes(self) -> impl Transaction<Output = Vec<Vec<Warning>>> {
        WithCodes(self)
    }

    async fn warnings(&self, conn: &mut Conn<'_>) -> Result<Vec<Vec<Warning>>> {
        const ROLL_BACK: &str =
            "rollback to savepoint before_setup; release savepoint before_setup";
        if let Some(setup) = &self.setup {
            conn.script("savepoint before_setup")
                .await
                .step(Self::STEP)?;
            setup.run(conn).await?;
        }

        let mut found = Vec::with_capacity(self.checks.len());
        for check in &self.checks {
            found.push(check.warnings(conn).await?);
        }

        if self.setup.is_some() {
            conn.script(ROLL_BACK).await.step(Self::STEP)?;
        }
        if let Conn::Postgres { types, .. } = conn {
            // The cache may describe tables that were just rolled back.
            types.forget();
        }
        Ok(found)
    }
}

impl Transaction for CheckAll {
    /// The warnings of each check, as text.
    type Output = Vec<Vec<String>>;
    const STEP: &'static str = "check the effects";

    fn within(&self) -> Duration {
        match self.setup {
            // A slow dry run, such as building an index on a large table, would block other
            // sessions for nothing.
            Some(_) => Duration::from_secs(10),
            None => Duration::from_secs(120),
        }
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<Vec<String>>> {
        Ok(self
            .warnings(conn)
            .await?
            .iter()
            .map(|warnings| texts(warnings))
            .collect())
    }
}

struct WithCodes(CheckAll);

impl Transaction for WithCodes {
    type Output = Vec<Vec<Warning>>;
    const STEP: &'static str = CheckAll::STEP;

    fn within(&self) -> Duration {
        self.0.within()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        self.0.warnings(conn).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setup_gets_a_dry_run_only_if_it_can_roll_back() {
        let tries = |url: &str, sql: &str| {
            let setup = Setup {
                sql: sql.to_owned(),
            };
            CheckAll::new(&Database::parse(url).unwrap(), Some(setup), Vec::new()).tries_setup()
        };
        for url in ["sqlite:a.db", "postgres://h/a"] {
            assert!(tries(url, "create table committed (a int)"), "{url}");
            assert!(
                !tries(url, "begin; create table a (a int); COMMIT;"),
                "{url}"
            );
        }
        assert!(!tries("mysql://h/a", "create table a (a int)"));
    }
}

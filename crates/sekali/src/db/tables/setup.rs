//! The user's own set-up statements: run for good, or only for as long as effects are checked against what they make.

use std::time::Duration;

use super::{Check, texts};
use crate::db::{Conn, Database, Transaction};
use crate::model::error::{Result, StepContext as _};
use crate::model::warning::Warning;

/// Runs the user's own set-up statements, such as `create table if not exists`.
pub struct Setup {
    /// The statements.
    pub sql: String,
}

impl Setup {
    /// Tells whether a transaction can take back what the statements did: on MySQL each of them commits, and elsewhere
    /// a file may do so by itself.
    fn can_be_taken_back(&self, database: &Database) -> bool {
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
        // They may make an index on a big table.
        Duration::from_secs(3600)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        conn.change_tables(&self.sql).await.step(Self::STEP)
    }
}

/// Checks effects against the schema as the set-up statements would leave it, and leaves it as it was.
pub struct CheckAll {
    setup: Option<Setup>,
    checks: Vec<Check>,
}

impl CheckAll {
    /// Takes the set-up statements, which are left out where they could not be taken back, and the checks.
    pub fn new(database: &Database, setup: Option<Setup>, checks: Vec<Check>) -> Self {
        let setup = setup.filter(|setup| setup.can_be_taken_back(database));
        Self { setup, checks }
    }

    /// Tells whether the set-up statements are tried out as well.
    pub fn tries_setup(&self) -> bool {
        self.setup.is_some()
    }

    /// Returns the same checks, with [`Warning`]s as their output instead of text.
    pub fn with_codes(self) -> impl Transaction<Output = Vec<Vec<Warning>>> {
        WithCodes(self)
    }

    async fn warnings(&self, conn: &mut Conn<'_>) -> Result<Vec<Vec<Warning>>> {
        const TAKE_BACK: &str =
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
            conn.script(TAKE_BACK).await.step(Self::STEP)?;
        }
        if let Conn::Postgres { types, .. } = conn {
            // They may be those of tables that are gone again.
            types.forget();
        }
        Ok(found)
    }
}

impl Transaction for CheckAll {
    /// What each check found that can be used, and is probably not meant.
    type Output = Vec<Vec<String>>;
    const STEP: &'static str = "check the effects";

    fn within(&self) -> Duration {
        match self.setup {
            // What takes longer, such as an index on a big table, is not made in vain beside those who work with it.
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
    fn only_what_can_be_taken_back_is_tried_out() {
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

//! Finds out which ORM a JavaScript project uses.

use std::fs;
use std::path::Path;

use super::{Application, Framework};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Orm {
    Prisma,
    /// With the dialect of its schema, as Drizzle and `sekali-app schema` spell it.
    Drizzle(&'static str),
}

impl Orm {
    /// Returns the ORM on which the handlers are written, by the project's `package.json`.
    /// It is `None` for Express on plain pg, and for all other languages.
    pub(super) fn of(
        framework: Framework,
        application: Option<Application>,
        project: &Path,
    ) -> Option<Self> {
        if !matches!(framework, Framework::Express | Framework::Nextjs) {
            return None;
        }
        let text = fs::read_to_string(project.join("package.json")).unwrap_or_default();
        let package: serde_json::Value =
            serde_json::from_str(text.trim_start_matches('\u{feff}')).unwrap_or_default();
        let has = |name: &str| {
            ["dependencies", "devDependencies"]
                .iter()
                .any(|list| package[list].get(name).is_some())
        };

        // Only the billing application is written for Drizzle too.
        if has("drizzle-orm") && application.is_some_and(Application::is_billing) {
            // A project on PostgreSQL may have a second driver for its tests.
            return Some(Self::Drizzle(if has("pg") || has("postgres") {
                "postgresql"
            } else if has("mysql2") {
                "mysql"
            } else if has("@libsql/client") || has("better-sqlite3") {
                "sqlite"
            } else {
                "postgresql"
            }));
        }

        let has_prisma = has("prisma") || has("@prisma/client");
        if has_prisma || matches!(framework, Framework::Nextjs) {
            return Some(Self::Prisma);
        }
        None
    }
}

//! Roles, which split receiving and applying between the processes of a cluster.

use anyhow::bail;
use clap::ValueEnum;
use sekali_db::Database;

use crate::config::Config;

/// The work that a process does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Role {
    /// Receive webhooks and apply events
    #[default]
    All,
    /// Receive and store webhooks; other processes apply them
    Ingest,
    /// Apply stored events and prune old data; receive no webhooks
    Worker,
}

impl Role {
    /// Returns whether the process receives webhooks.
    pub(crate) fn receives(self) -> bool {
        self != Self::Worker
    }

    /// Returns whether the process applies events.
    pub(crate) fn applies(self) -> bool {
        self != Self::Ingest
    }

    /// Fails if the role would do nothing, or if the database cannot be shared with other
    /// processes.
    pub fn check(self, config: &Config) -> anyhow::Result<()> {
        if self == Self::Worker && config.worker.count == Some(0) {
            bail!("worker.count: must be at least 1 with --role worker");
        }
        if self != Self::All && matches!(config.database()?, Database::Sqlite(_)) {
            bail!(
                "--role: only one process can serve a SQLite database; roles need PostgreSQL or MySQL"
            );
        }
        Ok(())
    }
}

//! `sekali backup` and `restore`, for SQLite.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use sekali_db::{BackupSummary, Database, Migration};
use sekali_model::text::time;
use sekali_node::config::args::ConfigArgs;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The file to write
    #[arg(value_name = "FILE")]
    to: PathBuf,
    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
}

impl BackupArgs {
    pub(crate) fn run(self) -> anyhow::Result<u8> {
        let database = sqlite_file(&self.config, "pg_dump or mysqldump")?;
        let backup = sekali_db::back_up(&database, &self.to, self.force)?;
        output::line(&format!(
            "backed {} up to {}: {}",
            database.display(),
            self.to.display(),
            describe(backup)
        ));
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The backup to restore
    #[arg(value_name = "FILE")]
    from: PathBuf,
}

impl RestoreArgs {
    pub(crate) fn run(self) -> anyhow::Result<u8> {
        let database = sqlite_file(&self.config, "pg_restore or mysql")?;
        let (backup, kept) = sekali_db::restore(&database, &self.from)?;

        output::line(&format!(
            "restored {} from {}: {}",
            database.display(),
            self.from.display(),
            describe(backup)
        ));
        if let Some(kept) = kept {
            output::line(&format!("the replaced files are in {}", kept.display()));
        }

        if let Some(Migration { from, to }) = backup.migration {
            output::note(&format!(
                "warning: the backup has schema {from}, and `sekali serve` of this version will \
                 migrate it to {to}. If you are rolling back an upgrade, start the earlier version"
            ));
        }

        // Suggest a time shortly before the backup's newest event: rounded down to the minute, and
        // one minute earlier.
        let since = backup.last_event_at.map_or_else(
            || "TIME".to_owned(),
            |time_ms| time(time_ms / 60_000 * 60_000 - 60_000),
        );
        output::lines(&format!(
            "next:\n  sekali token list            # tokens that were revoked since the backup work again\n  \
             sekali serve\n  sekali reconcile SOURCE --fill --since {since}    # or have the provider resend\n  \
             repeat any erasure since the backup, because the erased data is back"
        ));
        Ok(DONE)
    }
}

fn sqlite_file(config: &ConfigArgs, tools: &str) -> anyhow::Result<PathBuf> {
    match config.load()?.database()? {
        Database::Sqlite(path) => Ok(path),
        server => {
            bail!("{server} is not a SQLite file; use the database's own tools, such as {tools}")
        }
    }
}

fn describe(backup: BackupSummary) -> String {
    let newest = backup.last_event_at.map_or_else(
        || "no events".to_owned(),
        |at| format!("newest event {}", time(at)),
    );
    format!("{:.1} MB, {newest}", backup.bytes as f64 / 1e6)
}

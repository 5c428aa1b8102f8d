//! Backs a SQLite file up, and restores it.
//! Neither migrates the schema, so an older release can use the result.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use rusqlite::Connection;
use rusqlite::backup::{Backup, StepResult};

use super::file::{LOG, beside, lock};
use super::inspect::{RESTORING, find_damage, inspect, is_open_elsewhere, open_unchanged};
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::migrations::{Migration, SCHEMA_VERSION};

/// The suffixes of a database's files, with the database itself last.
const FILES: [&str; 4] = [LOG, "-shm", "-journal", ""];

/// What a backup holds.
#[derive(Clone, Copy, Debug)]
pub struct BackupSummary {
    /// The file's size.
    pub bytes: u64,
    /// When the newest event arrived, in milliseconds UTC.
    pub last_event_at: Option<i64>,
    /// The migration that this program would run when it opens the backup.
    pub migration: Option<Migration>,
}

/// Copies a consistent snapshot of a database, which may be in use, into one file.
/// The file appears only once it is complete.
pub fn back_up(database: &Path, to: &Path, may_replace: bool) -> Result<BackupSummary> {
    let is_database_file = FILES
        .iter()
        .any(|suffix| is_same_file(&beside(database, suffix), to));
    if is_database_file || to.is_dir() || beside(to, LOG).exists() {
        return Err(conflict(format!(
            "{} is a folder or a database in use; name another file",
            to.display()
        )));
    }
    if to.exists() && !may_replace {
        return Err(conflict(format!(
            "{} exists; name another file, or add --force",
            to.display()
        )));
    }

    inspect(database, false)?;
    let copy = VerifiedCopy::of(
        database,
        beside(to, &format!("-{:08x}.tmp", fastrand::u32(..))),
    )?;
    let summary = copy.summary;
    copy.move_to(&beside(to, ""))?;
    Ok(summary)
}

/// Replaces a database with a backup.
/// Returns the folder to which the former files were moved, if there were any.
///
/// While the files are moved, the new database has the suffix `-restoring`. Sekali refuses to open
/// the database as long as that file exists. So a crash at any point leaves the old or the new
/// database whole, or an error that asks to repeat the restore.
pub fn restore(database: &Path, from: &Path) -> Result<(BackupSummary, Option<PathBuf>)> {
    let name = database.display();
    let current = beside(database, "");
    if is_same_file(database, from) {
        return Err(conflict(format!(
            "{name} is the database itself; name the backup"
        )));
    }

    let serve_lock = lock(database).map_err(|error| match super::file::is_served(database) {
        Some(true) => conflict(format!("{name} is being served; stop `sekali serve` first")),
        _ => error,
    })?;
    if is_open_elsewhere(database) {
        return Err(conflict(format!(
            "another program has {name} open; stop it first"
        )));
    }

    inspect(from, false)?;
    let copy = VerifiedCopy::of(from, beside(database, "-restore.tmp"))?;
    if let Ok(former) = current.metadata() {
        // If root restores, the service's user must still own the file.
        // If another user restores, that user already owns it.
        let _ = std::os::unix::fs::chown(&copy.path, Some(former.uid()), Some(former.gid()));
        let _ = std::os::unix::fs::fchown(&serve_lock, Some(former.uid()), Some(former.gid()));
        fs::set_permissions(&copy.path, former.permissions()).map_err(failed_at(&copy.path))?;
    }

    // The folder for the former files is named after the time at which the restore began. An
    // interrupted restore has already begun to fill its folder, so its time is reused. That time is
    // kept as the modification time of the `-restoring` file.
    let summary = copy.summary;
    let restoring = beside(database, RESTORING);
    let began = restoring
        .metadata()
        .or_else(|_| copy.path.metadata())
        .and_then(|file| file.modified());
    let began = began.map_err(failed_at(&restoring))?;
    File::open(&copy.path)
        .and_then(|file| file.set_modified(began))
        .map_err(failed_at(&copy.path))?;
    copy.move_to(&restoring)?;

    // Move the former files aside, and then give the new database its name.
    let time = Timestamp::try_from(began)
        .unwrap_or_default()
        .strftime("%Y%m%dT%H%M%S%.3fZ");
    let kept = beside(database, &format!(".replaced-{time}"));
    for file in FILES
        .iter()
        .map(|suffix| beside(database, suffix))
        .filter(|file| file.exists())
    {
        fs::create_dir_all(&kept).map_err(failed_at(&kept))?;
        rename(&file, &kept.join(file.file_name().unwrap_or_default()))?;
    }
    rename(&restoring, &current)?;
    Ok((summary, kept.exists().then_some(kept)))
}

/// A copy of a database that has passed the integrity check.
/// Its file is deleted on drop, unless it was moved.
struct VerifiedCopy {
    path: PathBuf,
    summary: BackupSummary,
}

impl VerifiedCopy {
    /// Copies a database to `path`, checks the copy and syncs it to disk.
    fn of(database: &Path, path: PathBuf) -> Result<Self> {
        let name = database.display();
        if !database.is_file() {
            return Err(Error::NotFound {
                what: "file",
                name: name.to_string(),
            });
        }

        // Only the owner may read the copy, because it holds bodies and the hashes of tokens.
        let mut options = File::options();
        options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(super::file::OWNER_ONLY);
        options.open(&path).map_err(failed_at(&path))?;
        let mut copy = Self {
            path,
            summary: BackupSummary {
                bytes: 0,
                last_event_at: None,
                migration: None,
            },
        };

        // If copying has failed, damage in the original may explain why.
        let copied = copy_pages(database, &copy.path).step("copy the database");
        if let Some(damage) = find_damage(if copied.is_ok() { &copy.path } else { database }) {
            return Err(conflict(format!("{name} is damaged: {damage}")));
        }
        let (version, last_event_at) = copied?;
        if !usize::try_from(version).is_ok_and(|version| (1..=SCHEMA_VERSION).contains(&version)) {
            return Err(conflict(format!(
                "{name} is not a database of this or an earlier Sekali: its schema has version {version}, and not 1 to {SCHEMA_VERSION}"
            )));
        }

        let file = File::open(&copy.path).and_then(|file| file.sync_all().and(file.metadata()));
        copy.summary = BackupSummary {
            bytes: file.map_err(failed_at(&copy.path))?.len(),
            last_event_at,
            migration: usize::try_from(version)
                .ok()
                .and_then(Migration::from_version),
        };
        Ok(copy)
    }

    fn move_to(self, path: &Path) -> Result<()> {
        rename(&self.path, path)
    }
}

impl Drop for VerifiedCopy {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// Copies all pages in one read transaction. Returns the schema's version and the time at which the
/// newest event arrived. The version is 0 if the database has no inbox.
fn copy_pages(from: &Path, to: &Path) -> Result<(i64, Option<i64>), DbError> {
    const HAS_INBOX: &str =
        "select count(*) as tables from sqlite_schema where name = 'webhook_inbox'";
    const NEWEST: &str =
        "select (select received_at from webhook_inbox order by seq desc limit 1) as at_ms";
    let (source, mut copy) = (open_unchanged(from)?, Connection::open(to)?);
    if Backup::new(&source, &mut copy)?.step(-1)? != StepResult::Done {
        return Err(DbError::TooSlow(super::BUSY_TIMEOUT));
    }

    // The backup is a single file without a log.
    // If it is ever put beside a log, this setting also shows that the two do not belong together.
    copy.pragma_update_and_check(None, "journal_mode", "delete", |_| Ok(()))?;

    if copy.query_row(HAS_INBOX, [], |row| row.get::<_, i64>("tables"))? == 0 {
        return Ok((0, None));
    }
    Ok((
        copy.pragma_query_value(None, "user_version", |row| row.get("user_version"))?,
        copy.query_row(NEWEST, [], |row| row.get("at_ms"))?,
    ))
}

/// Renames a file, and waits until the new name is on disk.
fn rename(from: &Path, to: &Path) -> Result<()> {
    let renamed = || {
        fs::rename(from, to)?;
        for path in [to, from] {
            let path = std::path::absolute(path)?;
            File::open(path.parent().unwrap_or(&path))?.sync_all()?;
        }
        Ok(())
    };
    renamed().map_err(failed_at(to))
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = super::file::identity;
    identity(one).is_some_and(|one| identity(other) == Some(one))
}

fn conflict(problem: String) -> Error {
    Error::Conflict { problem }
}

fn failed_at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |error| Error::Unreachable {
        problem: format!("could not write {}: {error}", path.display()),
    }
}

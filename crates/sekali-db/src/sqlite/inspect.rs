//! Refuses a damaged file, or a file that lies beside another file's log, before SQLite opens it
//! for writing.
//!
//! Nothing here changes the file or its log. Call it only before this process has opened the file:
//! closing any descriptor of a file drops the locks that SQLite holds on it.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rusqlite::config::DbConfig;
use rusqlite::{Connection, ErrorCode, OpenFlags};
use rustix::fs::{FlockOperation, fcntl_lock};

use super::file::{LOG, SERVE_LOCK, beside, is_served};
use super::log::WriteAheadLog;
use crate::error::{Error, Result};

/// A file up to this size is checked at every start, which takes less than a second.
const SMALL_BYTES: u64 = 32 << 20;
/// Above this size, indexes are not compared with their tables, which would take minutes.
const THOROUGH_BYTES: u64 = 1 << 30;
/// A server writes its log at least every ten seconds.
/// A later change to the file was made by something else.
const CHANGED_AFTER_SECS: i64 = 15;

/// The suffix of the restored database while a restore has not finished.
pub(super) const RESTORING: &str = "-restoring";

/// Fails if a SQLite file must not be opened.
///
/// A command that does not serve the file skips the search for damage, unless opening the file
/// would apply a log.
pub fn inspect(path: &Path, is_serving: bool) -> Result<()> {
    let name = path.display();
    let conflict = |problem| Err(Error::Conflict { problem });
    if beside(path, RESTORING).exists() {
        return conflict(format!(
            "a restore of {name} was interrupted, or is still running; run `sekali restore` again"
        ));
    }

    // Another process has the file open, and may be changing the file and its log.
    if is_served(path) == Some(true) || is_open_elsewhere(path) {
        return Ok(());
    }

    let log_path = beside(path, LOG);
    // If the log or the file cannot be read, opening the database reports that.
    let log = WriteAheadLog::read(&log_path).unwrap_or_default();
    let advice = "nothing was changed. To use a backup, run `sekali restore FILE`, which keeps what it replaces";
    if let Some(why) = log
        .as_ref()
        .and_then(|log| log.mismatch(path).unwrap_or_default())
    {
        return conflict(format!(
            "{} is not the log of {name}: {why}; {advice}",
            log_path.display()
        ));
    }

    if (is_serving || log.is_some())
        && may_have_changed(path)
        && let Some(damage) = find_damage(path)
    {
        let or_log = if log.is_some() {
            ", or its log belongs to another file"
        } else {
            ""
        };
        return conflict(format!("{name} is damaged{or_log}: {damage}; {advice}"));
    }
    Ok(())
}

/// Returns whether another process holds one of SQLite's locks on the file, as every connection
/// does in WAL mode.
pub(super) fn is_open_elsewhere(path: &Path) -> bool {
    let file = File::options().read(true).write(true).open(path);
    file.is_ok_and(|file| {
        matches!(
            fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive),
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS)
        )
    })
}

/// Returns whether the file is worth a check: it is small, or has changed since it was last served.
fn may_have_changed(path: &Path) -> bool {
    let served_at = [LOG, SERVE_LOCK]
        .iter()
        .filter_map(|suffix| beside(path, suffix).metadata().ok());
    let served_at = served_at.map(|file| file.mtime()).max().unwrap_or(0);
    path.metadata().is_ok_and(|file| {
        file.len() <= SMALL_BYTES || file.ctime() > served_at + CHANGED_AFTER_SECS
    })
}

/// Opens a file so that closing it neither applies nor deletes its log.
pub(super) fn open_unchanged(path: &Path) -> rusqlite::Result<Connection> {
    let db = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    db.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    db.busy_timeout(super::BUSY_TIMEOUT)?;
    Ok(db)
}

/// Checks a file together with its log, and returns the first damage that is found.
pub(super) fn find_damage(path: &Path) -> Option<String> {
    let bytes = path.metadata().ok()?.len();
    if bytes > SMALL_BYTES {
        tracing::info!(target: "sekali::db::sqlite", event = "store.checking", bytes, "checking the database, which has changed since it was last served");
    }

    // A large file gets only the quick check.
    // For a smaller file, the quick check is the fallback if the full check cannot run.
    let checks = ["integrity_check", "quick_check"];
    for check in &checks[usize::from(bytes > THOROUGH_BYTES)..] {
        match run_check(path, check) {
            Ok(damage) => return damage,
            Err(error)
                if matches!(
                    error.sqlite_error_code(),
                    Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase)
                ) =>
            {
                return Some(error.to_string());
            }
            // An application's index may need a collation or function that only the application
            // has.
            Err(_) => {}
        }
    }
    None
}

fn run_check(path: &Path, check: &str) -> rusqlite::Result<Option<String>> {
    // Messages with these words are about values that an application wrote, or about space that is
    // only wasted.
    const HARMLESS: [&str; 5] = [
        "*** in database",
        " value in ",
        "CHECK constraint",
        "never used",
        "FTS",
    ];
    let db = open_unchanged(path)?;
    let mut statement = db.prepare(&format!("pragma {check}(1000)"))?;
    for row in statement.query_map([], |row| row.get::<_, String>(check))? {
        let is_damage =
            |line: &&str| *line != "ok" && !HARMLESS.iter().any(|mark| line.contains(mark));
        if let Some(damage) = row?.lines().find(is_damage) {
            return Ok(Some(damage.to_owned()));
        }
    }
    Ok(None)
}

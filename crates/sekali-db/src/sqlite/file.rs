//! Makes sure that the database's path leads to the file that is open, and that only one process
//! serves that file.

use std::fs::{File, TryLockError};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::{Connection, ErrorCode, ffi};

use crate::database::Database;
use crate::error::{DbError, Error, Result};

/// The suffixes of the write-ahead log, and of the file that the serving process locks.
pub(super) const LOG: &str = "-wal";
pub(super) const SERVE_LOCK: &str = "-serve.lock";

/// The mode of each new file.
pub(super) const OWNER_ONLY: u32 = 0o600;

/// The database and its log as they were opened: each path with its device and inode.
pub(super) struct OpenFiles(Vec<(PathBuf, (u64, u64))>);

impl OpenFiles {
    pub(super) fn at(path: &Path) -> Self {
        let files = [path.to_owned(), beside(path, LOG)];
        Self(
            files
                .iter()
                .filter_map(|file| Some((std::path::absolute(file).ok()?, identity(file)?)))
                .collect(),
        )
    }

    /// Fails if a file was removed or replaced.
    /// Commits to such a file are lost when the process ends.
    pub(super) fn check(&self) -> Result<(), DbError> {
        match self
            .0
            .iter()
            .find(|(path, opened)| identity(path) != Some(*opened))
        {
            None => Ok(()),
            Some((path, _)) => {
                let message = format!(
                    "{} was removed or replaced while it was open; put it back, or restart",
                    path.display()
                );
                Err(rusqlite::Error::SqliteFailure(
                    ffi::Error::new(ffi::SQLITE_CANTOPEN),
                    Some(message),
                )
                .into())
            }
        }
    }
}

/// Returns the device and inode of a file.
pub(super) fn identity(path: &Path) -> Option<(u64, u64)> {
    path.metadata().ok().map(|file| (file.dev(), file.ino()))
}

/// Returns the path of a file beside the database.
/// Like SQLite, it follows symbolic links, even to a file that does not exist yet.
pub(super) fn beside(path: &Path, suffix: &str) -> PathBuf {
    const MAX_LINKS: usize = 40;
    let follow = |path: &PathBuf| Some(path.parent()?.join(path.read_link().ok()?));
    let mut name = std::iter::successors(Some(path.to_owned()), follow)
        .take(MAX_LINKS)
        .last()
        .unwrap_or_default()
        .into_os_string();
    name.push(suffix);
    name.into()
}

/// Creates a missing database file for its owner alone, because it will hold bodies.
/// SQLite would use the umask. It gives its log and its shared memory the mode of this file.
///
/// An error is left to SQLite, which meets it too when it opens the file.
pub(super) fn create_if_missing(path: &Path) {
    // An existing file must not be opened. Closing it would drop this process's locks on it.
    let mut options = File::options();
    options.write(true).create_new(true).mode(OWNER_ONLY);
    let _ = options.open(beside(path, ""));
}

/// Takes the lock of the serving process.
pub(super) fn lock(path: &Path) -> Result<File> {
    let name = beside(path, SERVE_LOCK);
    let problem = |what: String| Error::Conflict { problem: what };
    let mut options = File::options();
    options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(OWNER_ONLY);
    let file = options
        .open(&name)
        .map_err(|error| problem(format!("{}: {error}", name.display())))?;

    // Try for a short while, because `is_served` in another process holds the lock for a moment.
    let is_held =
        |locked: &Result<(), TryLockError>| matches!(locked, Err(TryLockError::WouldBlock));
    let mut locked = file.try_lock();
    for _ in 0..10 {
        if is_held(&locked) {
            std::thread::sleep(Duration::from_millis(20));
            locked = file.try_lock();
        }
    }

    match locked {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(problem(format!(
            "{} is already served by another process; SQLite supports only one node, so use PostgreSQL or MySQL to run several",
            path.display()
        ))),
        Err(TryLockError::Error(error)) => Err(problem(format!("{}: {error}", name.display()))),
    }
}

/// Returns whether a process serves the file, or `None` if its lock cannot be read.
pub(crate) fn is_served(path: &Path) -> Option<bool> {
    match File::open(beside(path, SERVE_LOCK)).map(|file| file.try_lock_shared()) {
        Ok(Ok(())) => Some(false),
        Ok(Err(TryLockError::WouldBlock)) => Some(true),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Some(false),
        Ok(Err(TryLockError::Error(_))) | Err(_) => None,
    }
}

/// Returns the free bytes on the disk that holds the file.
fn free_bytes(path: &Path) -> std::io::Result<u64> {
    let file = std::path::absolute(beside(path, ""))?;
    let disk = rustix::fs::statvfs(file.parent().unwrap_or(&file))?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Refuses a file on NFS or SMB. SQLite's log needs shared memory and reliable locks, and the
/// database can be corrupted without them.
#[cfg(target_os = "linux")]
pub(super) fn refuse_network_file_system(path: &Path) -> Result<()> {
    /// The types of NFS, and of the three drivers for SMB, from `linux/magic.h`.
    const NETWORK_TYPES: [u32; 4] = [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42];

    // A missing folder is left to SQLite, which names it.
    let folder = beside(path, "").with_file_name(".");
    let is_on_network = rustix::fs::statfs(&folder)
        .is_ok_and(|disk| u32::try_from(disk.f_type).is_ok_and(|own| NETWORK_TYPES.contains(&own)));
    if !is_on_network {
        return Ok(());
    }

    let problem = format!(
        "{} is on a network file system, where SQLite can be corrupted; use a local disk, a block \
         volume or a database server, or write store.allow_unsafe_durability = true",
        path.display()
    );
    Err(Error::config("store.url", problem))
}

/// Refuses a file that another process has open under another hard link.
/// Each name has its own log, and two logs would corrupt the file.
///
/// This probes SQLite's own file lock.
/// A separate lock would need a second descriptor, and closing that would drop SQLite's locks.
pub(super) fn refuse_other_link(path: &Path, is_serving: bool) -> Result<()> {
    // A command beside a server is fine if it shares that server's log.
    let may_clash = path.metadata().is_ok_and(|file| file.nlink() > 1)
        && (is_serving || !beside(path, LOG).exists());
    let probe = || {
        let db = Connection::open(path)?;
        db.busy_timeout(Duration::from_millis(500))?;
        db.execute_batch("pragma locking_mode = exclusive; begin exclusive; commit")
    };
    if may_clash
        && probe().is_err_and(|error| error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy))
    {
        let problem = format!(
            "{} has several hard links and is already served or opened by another process; use one name for it",
            path.display()
        );
        return Err(Error::Conflict { problem });
    }
    Ok(())
}

impl Database {
    /// Returns whether a process serves this SQLite file.
    /// Returns `None` if that is unknown, as it is for a server.
    pub fn is_served(&self) -> Option<bool> {
        is_served(self.file()?)
    }

    /// Returns the free bytes on the disk of a SQLite file.
    pub fn free_bytes(&self) -> Option<std::io::Result<u64>> {
        self.file().map(free_bytes)
    }

    fn file(&self) -> Option<&Path> {
        match self {
            Self::Sqlite(path) => Some(path),
            Self::Postgres(_) | Self::MySql(_) => None,
        }
    }
}

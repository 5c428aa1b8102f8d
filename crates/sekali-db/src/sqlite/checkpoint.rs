//! Checkpoints: copies the write-ahead log into the database on a thread of its own, so that deliveries do not wait for it.
//!
//! Every event changes the same few pages, and each pass writes those once more. So a pass waits until the log has grown, or
//! until writes pause. SQLite only reuses the log once all of it is copied, which never happens under steady load. The writer
//! therefore copies the small remainder itself now and then.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rusqlite::Connection;

/// New pages in the log that start a pass. A long log is a long queue at the disk: at half load, passes every 10, 100 and
/// 300 ms left 99 % of the answers at 9.5, 12 and 21 ms. At that load, this many pages take a few dozen milliseconds.
const PASS_PAGES: i64 = 1024;
/// Fewer pages are copied after this long without a write.
const PAUSE: Duration = Duration::from_secs(30);
/// A node's heartbeats add up to this many pages in a pause. They neither count as writes nor cause a pass.
const IDLE_PAGES: i64 = 8;
/// The minimum time between passes while the writer is busy. Passes every 20 ms cost a tenth of the full rate.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// How often a pass that is due checks whether the writer has become idle.
const RECHECK: Duration = Duration::from_millis(15);
/// Pages in the log after which the writer finishes a pass, however busy it is.
const MAX_PAGES: i64 = 65_536;

thread_local! {
    /// The log's length at this thread's last commit, and the pages added since they were last counted. SQLite's hook
    /// cannot carry state.
    static LOG_PAGES: Cell<(i64, i64)> = const { Cell::new((0, 0)) };
}

/// The state shared by the writer and the checkpoint thread.
#[derive(Default)]
pub(super) struct CheckpointState {
    new_pages: AtomicI64,
    should_finish: AtomicBool,
    is_idle: AtomicBool,
    should_stop: Mutex<bool>,
    changed: Condvar,
}

impl CheckpointState {
    /// Counts the pages of the writer's last commit, and finishes a pass if the thread asked for that.
    pub(super) fn committed(&self, db: &Connection) {
        let (len, added) = LOG_PAGES.get();
        LOG_PAGES.set((len, 0));
        let before = self.new_pages.fetch_add(added, Relaxed);
        if before < PASS_PAGES && before + added >= PASS_PAGES {
            let _waiting = self.should_stop.lock();
            self.changed.notify_one();
        }
        // A log with only this commit in it has just been reused.
        if self.should_finish.swap(false, Relaxed) && len > added {
            // If it fails, the log stays as it is until the next pass.
            let _ = pass(db);
        }
    }

    /// Records whether the writer is idle.
    pub(super) fn set_idle(&self, is_idle: bool) {
        self.is_idle.store(is_idle, Relaxed);
    }

    /// Ends the thread.
    pub(super) fn end(&self) {
        *self
            .should_stop
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = true;
        self.changed.notify_one();
    }

    /// Waits until a pass is due. Returns false if the thread should end.
    fn wait_for_pass(&self, last: Instant) -> bool {
        let mut should_stop = self
            .should_stop
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        while !*should_stop {
            let pages = self.new_pages.load(Relaxed);
            let is_grown = pages >= PASS_PAGES;
            if is_grown && (self.is_idle.load(Relaxed) || last.elapsed() >= BUSY_INTERVAL) {
                return true;
            }
            (should_stop, _) = self
                .changed
                .wait_timeout(should_stop, if is_grown { RECHECK } else { PAUSE })
                .unwrap_or_else(PoisonError::into_inner);
            if !is_grown && pages > IDLE_PAGES && self.new_pages.load(Relaxed) - pages <= IDLE_PAGES
            {
                break;
            }
        }
        !*should_stop
    }
}

/// Replaces the writer's automatic checkpoints with passes over the connection `own`.
pub(super) fn start(
    writer: &Connection,
    own: Connection,
    progress: &Arc<CheckpointState>,
) -> std::io::Result<JoinHandle<()>> {
    writer.wal_hook(Some(|_, len| {
        let ((before, added), len) = (LOG_PAGES.get(), i64::from(len));
        LOG_PAGES.set((len, added + if len > before { len - before } else { len }));
        Ok(())
    }));
    let progress = progress.clone();
    std::thread::Builder::new()
        .name("sekali-checkpoint".into())
        .spawn(move || {
            let mut last = Instant::now();
            while progress.wait_for_pass(last) {
                let is_calm = progress.new_pages.swap(0, Relaxed) < 2 * PASS_PAGES
                    && last.elapsed() > BUSY_INTERVAL + 2 * RECHECK;
                last = Instant::now();
                // A log that keeps growing makes every commit write the file system's own pages, too.
                if pass(&own).is_ok_and(|pages| is_calm || pages > MAX_PAGES) {
                    progress.should_finish.store(true, Relaxed);
                }
            }
        })
}

/// Runs a checkpoint that does not wait for locks, and returns the number of pages in the log.
fn pass(db: &Connection) -> rusqlite::Result<i64> {
    db.query_row("pragma wal_checkpoint(passive)", [], |row| row.get("log"))
}

/// Enables the write-ahead log and returns the resulting journal mode. It retries, because SQLite ignores the busy
/// timeout if several processes open a new file at once.
pub(super) fn enable_wal(
    db: &Connection,
    within: Duration,
) -> Result<String, crate::error::DbError> {
    let end = Instant::now() + within;
    loop {
        match db.pragma_update_and_check(None, "journal_mode", "wal", |row| row.get(0)) {
            Err(error)
                if error.sqlite_error_code() == Some(rusqlite::ErrorCode::DatabaseBusy)
                    && Instant::now() < end =>
            {
                std::thread::sleep(Duration::from_millis(5));
            }
            done => return Ok(done?),
        }
    }
}

//! Runs checkpoints, which copy the write-ahead log into the database.
//! They have their own thread, so deliveries do not wait for them.
//!
//! Every event changes the same few pages, and each checkpoint (a *pass*) writes those pages again.
//! So a pass waits until the log has grown, or until writes pause. SQLite only reuses the log once
//! all of it is copied, which never happens under steady load. The writer therefore copies the
//! small remainder itself now and then.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rusqlite::Connection;
use rusqlite::hooks::Wal;
use sekali_model::timings::Timeout;

/// The number of new pages in the log that starts a pass.
///
/// A longer log means a longer queue at the disk. At half load, passes every 10, 100 and 300 ms
/// gave a 99th percentile of 9.5, 12 and 21 ms for the answers. At that load, this many pages
/// accumulate in a few dozen milliseconds.
const PASS_PAGES: i64 = 1024;
/// After this long without a write, a pass runs even if there are fewer new pages.
const PAUSE: Timeout = Timeout::seconds(30);
/// A node's heartbeats add up to this many pages in a pause.
/// They neither count as writes nor cause a pass.
const IDLE_PAGES: i64 = 8;
/// The minimum time between passes while the writer is busy.
/// Passes every 20 ms cost a tenth of the maximum throughput.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// How often the thread checks whether the writer has become idle, while a pass is due.
const RECHECK: Duration = Duration::from_millis(15);
/// If the log has more pages than this, the writer copies the remainder after a pass, however busy
/// the writer is.
const MAX_PAGES: i64 = 65_536;

/// The state shared by the writer and the checkpoint thread.
#[derive(Default)]
pub(super) struct CheckpointState {
    /// The log's length at the writer's last commit.
    log_pages: AtomicI64,
    /// The pages that the writer's current job has added to the log.
    job_pages: AtomicI64,
    /// The pages that finished jobs have added since the last pass.
    new_pages: AtomicI64,
    should_finish: AtomicBool,
    is_idle: AtomicBool,
    should_stop: Mutex<bool>,
    changed: Condvar,
}

impl CheckpointState {
    /// Counts the pages that the writer adds to the log. This ends its automatic checkpoints.
    pub(super) fn count_pages_of(
        self: &Arc<Self>,
        writer: &mut Connection,
    ) -> rusqlite::Result<()> {
        let state = self.clone();
        writer.wal_hook(Some(move |_: &mut Wal, len: i32| {
            let len = i64::from(len);
            let before = state.log_pages.swap(len, Relaxed);
            // If the log has not grown, SQLite has reused it, so all of its pages are new.
            let added = if len > before { len - before } else { len };
            state.job_pages.fetch_add(added, Relaxed);
            Ok(())
        }))
    }

    /// Counts the pages of the writer's last commit.
    /// Also copies the remainder of the log, if the checkpoint thread has asked for that.
    pub(super) fn committed(&self, db: &Connection) {
        let len = self.log_pages.load(Relaxed);
        let added = self.job_pages.swap(0, Relaxed);
        let before = self.new_pages.fetch_add(added, Relaxed);
        if before < PASS_PAGES && before + added >= PASS_PAGES {
            let _waiting = self.should_stop.lock();
            self.changed.notify_one();
        }

        // If the log holds only this commit, SQLite has just reused it, and no pass is needed.
        if self.should_finish.swap(false, Relaxed) && len > added {
            // If the pass fails, the log stays as it is until the next one.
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
                .wait_timeout(should_stop, if is_grown { RECHECK } else { PAUSE.get() })
                .unwrap_or_else(PoisonError::into_inner);

            // Writes have paused: the log has pages to copy, and only heartbeats were added during
            // the wait.
            if !is_grown && pages > IDLE_PAGES && self.new_pages.load(Relaxed) - pages <= IDLE_PAGES
            {
                break;
            }
        }
        !*should_stop
    }
}

/// Starts the thread that runs passes on `checkpoint_db`.
pub(super) fn start(
    checkpoint_db: Connection,
    state: &Arc<CheckpointState>,
) -> std::io::Result<JoinHandle<()>> {
    let state = state.clone();
    std::thread::Builder::new()
        .name("sekali-checkpoint".into())
        .spawn(move || {
            let mut last = Instant::now();
            while state.wait_for_pass(last) {
                let is_calm = state.new_pages.swap(0, Relaxed) < 2 * PASS_PAGES
                    && last.elapsed() > BUSY_INTERVAL + 2 * RECHECK;
                last = Instant::now();

                // Ask the writer to copy the remainder, so that the log is reused. If the log keeps
                // growing, every commit also has to write the file system's metadata.
                if pass(&checkpoint_db).is_ok_and(|pages| is_calm || pages > MAX_PAGES) {
                    state.should_finish.store(true, Relaxed);
                }
            }
        })
}

/// Runs a checkpoint that does not wait for locks, and returns the number of pages in the log.
fn pass(db: &Connection) -> rusqlite::Result<i64> {
    db.query_row("pragma wal_checkpoint(passive)", [], |row| row.get("log"))
}

/// Copies the whole log into the database file, and empties it. Returns `false` if a reader or a
/// writer has kept it from doing so.
pub(crate) fn truncate_log(path: &std::path::Path) -> rusqlite::Result<bool> {
    let db = Connection::open_with_flags(path, rusqlite::OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    // Writers wait as long as this does.
    db.busy_timeout(Duration::from_secs(3))?;
    db.query_row("pragma wal_checkpoint(truncate)", [], |row| {
        Ok(row.get::<_, i64>("busy")? == 0)
    })
}

/// Enables the write-ahead log and returns the resulting journal mode. It retries, because SQLite
/// ignores the busy timeout if several processes open a new file at once.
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

//! SQLite: one writer on its own thread, and connections for readers.
//!
//! A transaction is a value ([`Transaction`](crate::Transaction)) that is sent to the writer's
//! thread. So it costs one thread switch, however many statements it has.
//!
//! The thread takes transactions from two queues. Admission's queue has priority, but one
//! transaction from the other queue may run after each admission. So a flood of deliveries cannot
//! starve the worker.
//!
//! The worker must not keep deliveries waiting either. An apply transaction ends after
//! `Limits::apply_len` events, or once `Limits::apply_budget` has passed. If a single statement
//! takes longer while deliveries wait, the [`StatementGuard`] interrupts it, and it is retried.
//!
//! Only one `serve` process may hold a file.
//! Commands write to the same file beside it, in short transactions.

use std::collections::VecDeque;
use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};
use sekali_model::clock::Clock;
use tokio::sync::{Semaphore, oneshot};

use crate::boxed::{BoxedOutput, BoxedTransaction};
use crate::conn::Conn;
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::guard::StatementGuard;
use crate::migrations::{Migration, SCHEMA_VERSION, SQLITE};
use crate::priority::Priority;
use crate::settings::{Schema, StoreSettings};
use crate::upgrade::{facts, should_run};

pub(crate) mod backup;
pub(crate) mod checkpoint;
mod file;
pub(crate) mod inspect;
mod log;

use checkpoint::CheckpointState;
pub(crate) use file::is_served;
use file::{OpenFiles, lock, refuse_other_link};

/// The maximum number of transactions in each queue.
const MAX_WAITING: usize = 64;
/// Connections that read at once. Each takes two file descriptors and a thread.
const MAX_READERS: usize = 16;
/// How long a statement waits for another process that writes, such as `sekali prune`.
const BUSY_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of SQLite virtual machine steps between calls to the guard.
pub(crate) const GUARD_STEPS: i32 = 4000;

/// The size of the page cache. SQLite reads a negative value as KiB.
/// With 32 MiB, random ids caused cache misses.
const CACHE_KIB: i64 = -64_000;

/// The page size of a new file. An event changes some twenty pages, and each page is written to the
/// log in full. Compared with SQLite's default of 4096 bytes, this size writes half as much to
/// disk, and costs about a tenth of the maximum throughput.
const PAGE_BYTES: i64 = 1024;

type WriterJob = Box<dyn FnOnce(&mut Conn<'_>) + Send>;

/// The writer, and the connections of readers.
pub(crate) struct SqliteStore {
    // This field is dropped before `writer`.
    // The last connection to close removes the log, and a reader cannot do that.
    readers: Arc<Mutex<Vec<Connection>>>,
    free_readers: Arc<Semaphore>,
    writer: WriterThread,
    path: PathBuf,
    clock: Clock,
    pub(crate) due_migration: Option<Migration>,
    // The lock is held as long as the store exists.
    // The operating system releases it when the process ends, even in a crash.
    _lock: Option<ServeLock>,
}

/// The lock of the serving process.
struct ServeLock(File);

impl Drop for ServeLock {
    /// Updates the lock file's modification time. The next start compares it with the database's,
    /// to detect whether the database has changed since it was last served.
    fn drop(&mut self) {
        let _ = self.0.set_len(0);
    }
}

impl SqliteStore {
    pub(crate) fn open(path: &Path, options: &StoreSettings) -> Result<Self> {
        #[cfg(target_os = "linux")]
        if !options.allow_unsafe_durability {
            file::refuse_network_file_system(path)?;
        }

        let lock = options
            .exclusive
            .then(|| lock(path).map(ServeLock))
            .transpose()?;
        refuse_other_link(path, options.exclusive)?;

        let mut db = open_writer(path).step("open the database")?;
        Ok(Self {
            due_migration: Migration::from_version(migrate(&mut db, options.schema)?),
            writer: WriterThread::start(db, path, options)?,
            readers: Arc::default(),
            free_readers: Arc::new(Semaphore::new(MAX_READERS)),
            path: path.to_owned(),
            clock: options.clock.clone(),
            _lock: lock,
        })
    }

    pub(crate) async fn run(
        &self,
        transaction: BoxedTransaction,
        priority: Priority,
    ) -> Result<BoxedOutput> {
        self.writer.run(transaction, priority).await
    }

    /// Runs a read-only transaction, concurrently with the writer.
    pub(crate) async fn read(&self, transaction: BoxedTransaction) -> Result<BoxedOutput> {
        let (readers, path, clock) = (self.readers.clone(), self.path.clone(), self.clock.clone());
        let files = self.writer.files.clone();
        let permit = self.free_readers.clone().acquire_owned().await;

        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            files.check().step(transaction.step)?;

            let all = || readers.lock().unwrap_or_else(PoisonError::into_inner);
            let idle = all().pop();
            let mut db = match idle {
                Some(db) => db,
                None => open_reader(&path).step("open the database for reading")?,
            };
            let output = run_read(&mut db, &clock, &transaction);
            all().push(db);
            output
        });
        task.await.map_err(|_| Error::Closed)?
    }
}

/// The thread that owns the writing connection.
struct WriterThread {
    queues: Arc<JobQueues>,
    files: Arc<OpenFiles>,
    checkpoints: Arc<CheckpointState>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

#[derive(Default)]
struct JobQueues {
    state: Mutex<QueuedJobs>,
    arrived: Condvar,
    guard: Arc<StatementGuard>,
}

#[derive(Default)]
struct QueuedJobs {
    admission: VecDeque<WriterJob>,
    normal: VecDeque<WriterJob>,
    is_closed: bool,
    served_admission_last: bool,
}

impl WriterThread {
    fn start(mut db: Connection, path: &Path, options: &StoreSettings) -> Result<Self> {
        let queues = Arc::new(JobQueues::default());
        guard_with(&mut db, queues.guard.clone())?;
        let no_thread = |error: std::io::Error| Error::Conflict {
            problem: format!("could not start a database thread: {error}"),
        };

        let checkpoints = Arc::new(CheckpointState::default());
        let mut threads = Vec::new();
        // Only a server needs a checkpoint thread.
        // A short command relies on the server's thread, or on SQLite's automatic checkpoints.
        if options.exclusive {
            let checkpoint_db = open_writer(path).step("open the database")?;
            checkpoints
                .count_pages_of(&mut db)
                .map_err(DbError::from)
                .step("set up the database")?;
            threads.push(checkpoint::start(checkpoint_db, &checkpoints).map_err(no_thread)?);
        }

        let (shared, options, progress) = (queues.clone(), options.clone(), checkpoints.clone());
        let writer = std::thread::Builder::new()
            .name("sekali-sqlite".into())
            .spawn(move || serve(&mut db, &shared, &progress, &options));
        threads.push(writer.map_err(no_thread)?);
        Ok(Self {
            queues,
            files: Arc::new(OpenFiles::at(path)),
            checkpoints,
            threads,
        })
    }

    async fn run(&self, transaction: BoxedTransaction, priority: Priority) -> Result<BoxedOutput> {
        let (answer, waiting) = oneshot::channel();

        let files = self.files.clone();
        let job: WriterJob = Box::new(move |conn| {
            // The files are checked both before and after the transaction. Without the first check,
            // the log would carry the changes into a file that has replaced the database.
            let check = || files.check().step(transaction.step);
            let output = check().and_then(|()| transact(conn, &transaction));
            // If the caller has gone away, the transaction still stays committed.
            let _ = answer.send(output.and_then(|output| check().map(|()| output)));
        });

        self.queues.push(job, priority)?;
        waiting.await.map_err(|_| Error::Closed)?
    }
}

impl Drop for WriterThread {
    fn drop(&mut self) {
        self.queues.lock().is_closed = true;
        self.queues.arrived.notify_all();
        self.checkpoints.end();

        // A job may hold the last handle of the store, so this can run on one of these threads.
        // A thread cannot join itself.
        let current = std::thread::current().id();
        for thread in self.threads.drain(..) {
            if thread.thread().id() != current {
                let _ = thread.join();
            }
        }
    }
}

impl JobQueues {
    fn lock(&self) -> std::sync::MutexGuard<'_, QueuedJobs> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, job: WriterJob, priority: Priority) -> Result<()> {
        let mut state = self.lock();
        if state.is_closed {
            return Err(Error::Closed);
        }

        let queue = if priority == Priority::Admission {
            &mut state.admission
        } else {
            &mut state.normal
        };
        if queue.len() >= MAX_WAITING {
            return Err(Error::Busy { queue: "database" });
        }

        queue.push_back(job);
        self.guard.set_waiting(state.admission.len());
        drop(state);
        self.arrived.notify_one();
        Ok(())
    }

    /// Waits for the next job. Returns `None` once the store is closed and both queues are empty.
    fn next(&self, checkpoints: &CheckpointState) -> Option<WriterJob> {
        let mut state = self.lock();
        loop {
            let job = if state.served_admission_last && !state.normal.is_empty() {
                state.served_admission_last = false;
                state.normal.pop_front()
            } else {
                state.served_admission_last = !state.admission.is_empty();
                state
                    .admission
                    .pop_front()
                    .or_else(|| state.normal.pop_front())
            };
            self.guard.set_waiting(state.admission.len());
            if job.is_some() || state.is_closed {
                return job;
            }

            checkpoints.set_idle(true);
            state = self
                .arrived
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
            checkpoints.set_idle(false);
        }
    }
}

/// Runs jobs on the writer's thread until the store is closed.
fn serve(
    db: &mut Connection,
    queues: &JobQueues,
    checkpoints: &CheckpointState,
    options: &StoreSettings,
) {
    let clock = &options.clock;
    while let Some(job) = queues.next(checkpoints) {
        let run = AssertUnwindSafe(|| {
            job(&mut Conn::Sqlite {
                db,
                clock,
                guard: &queues.guard,
            })
        });
        // A panic ends only its transaction. The caller sees its result channel close.
        if catch_unwind(run).is_err() {
            queues.guard.disarm();
            let _ = db.execute_batch("rollback");
        }
        checkpoints.committed(db);
    }

    if options.exclusive {
        // Merge the log into the database file. If this fails, the log just stays on disk.
        let _ = db.execute_batch("pragma optimize; pragma wal_checkpoint(truncate);");
    }
}

/// Runs one transaction, then commits it or rolls it back.
fn transact(conn: &mut Conn<'_>, transaction: &BoxedTransaction) -> Result<BoxedOutput> {
    writer(conn)
        .execute_batch("begin immediate")
        .map_err(DbError::from)
        .step(transaction.step)?;

    let output = ready(transaction.run(conn));
    conn.unguard();

    let db = writer(conn);
    let finished = match output {
        Ok(output) => db
            .execute_batch("commit")
            .map_err(DbError::from)
            .step(transaction.step)
            .map(|()| output),
        Err(error) => Err(error),
    };
    if finished.is_err() && !db.is_autocommit() {
        // This only fails if SQLite has already rolled back.
        let _ = db.execute_batch("rollback");
    }
    finished
}

fn writer<'c>(conn: &'c mut Conn<'_>) -> &'c mut Connection {
    match conn {
        Conn::Sqlite { db, .. } => db,
        Conn::Postgres { .. } | Conn::MySql { .. } => {
            unreachable!("SQLite's thread is handed SQLite's connection")
        }
    }
}

/// Runs a transaction that only reads, on a reader's connection.
fn run_read(
    db: &mut Connection,
    clock: &Clock,
    transaction: &BoxedTransaction,
) -> Result<BoxedOutput> {
    db.execute_batch("begin")
        .map_err(DbError::from)
        .step(transaction.step)?;
    let guard = Arc::new(StatementGuard::default());
    let output = ready(transaction.run(&mut Conn::Sqlite {
        db,
        clock,
        guard: &guard,
    }));
    db.execute_batch("rollback")
        .map_err(DbError::from)
        .step(transaction.step)?;
    output
}

/// Polls a future once and returns its result. Transactions on SQLite never yield.
fn ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => unreachable!("a transaction on SQLite has nothing to wait for"),
    }
}

/// Lets the guard interrupt the connection's statements.
pub(crate) fn guard_with(db: &mut Connection, guard: Arc<StatementGuard>) -> Result<()> {
    db.progress_handler(GUARD_STEPS, Some(move || guard.should_interrupt()))
        .map_err(DbError::from)
        .step("set up the database")
}

fn open_writer(path: &Path) -> Result<Connection, DbError> {
    file::create_if_missing(path);
    let db = Connection::open(path)?;
    db.busy_timeout(BUSY_TIMEOUT)?;
    db.set_prepared_statement_cache_capacity(128);
    db.pragma_update(None, "page_size", PAGE_BYTES)?;

    let journal = checkpoint::enable_wal(&db, BUSY_TIMEOUT)?;
    if journal != "wal" {
        tracing::warn!(
            target: "sekali::db::sqlite", event = "store.wal_unavailable",
            journal,
            "SQLite cannot use a write-ahead log here, so readers and deliveries wait for each other"
        );
    }

    // Without a write-ahead log, a commit is durable only once the removal of its journal is on
    // disk. That needs `extra`.
    db.pragma_update(
        None,
        "synchronous",
        if journal == "wal" { "full" } else { "extra" },
    )?;

    // On macOS, a plain fsync leaves the data in the drive's cache.
    db.pragma_update(None, "fullfsync", "on")?;
    db.pragma_update(None, "cache_size", CACHE_KIB)?;
    db.pragma_update(None, "temp_store", "memory")?;
    db.pragma_update(None, "foreign_keys", "on")?;
    Ok(db)
}

/// Opens a connection that cannot write.
fn open_reader(path: &Path) -> Result<Connection, DbError> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY
        | OpenFlags::SQLITE_OPEN_NO_MUTEX
        | OpenFlags::SQLITE_OPEN_URI;
    let db = Connection::open_with_flags(path, flags)?;
    db.busy_timeout(BUSY_TIMEOUT)?;
    Ok(db)
}

/// Creates or migrates the tables as far as `schema` allows, and returns their version afterwards.
pub(crate) fn migrate(db: &mut Connection, schema: Schema) -> Result<usize> {
    const STEP: &str = "bring the schema up to date";
    db.execute_batch("begin immediate")
        .map_err(DbError::from)
        .step(STEP)?;
    let version: i64 = db
        .pragma_query_value(None, "user_version", |row| row.get(0))
        .map_err(DbError::from)
        .step(STEP)?;
    let mut version = usize::try_from(version).unwrap_or(usize::MAX);

    // After an error, closing the connection rolls back.
    if version == 0 || should_run(schema, version)? {
        run_migrations(db, version).step(STEP)?;
        version = SCHEMA_VERSION;
    }
    db.execute_batch("commit")
        .map_err(DbError::from)
        .step(STEP)?;
    Ok(version)
}

fn run_migrations(db: &mut Connection, from: usize) -> Result<(), DbError> {
    for (index, sql) in SQLITE.iter().enumerate().skip(from) {
        db.execute_batch(sql)?;
        if index + 1 == facts::VERSION {
            let (clock, guard) = (&Clock::System, &Arc::default());
            ready(facts::convert(&mut Conn::Sqlite { db, clock, guard }))?;
        }
    }
    Ok(db.execute_batch(&format!("pragma user_version = {SCHEMA_VERSION}"))?)
}

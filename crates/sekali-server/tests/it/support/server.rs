//! The process under test, in a folder of its own.

use std::path::Path;
use std::process::{Child, ExitStatus, Output};
use std::sync::{Arc, Mutex};

use rusqlite::{OpenFlags, ToSql};

use super::start::{Process, complete};
use super::steps::Steps;
use super::with_accepted;
use super::{Connection, PATIENCE, Reply, Start, eventually, until_drained};

/// A server that runs until it is dropped.
pub(crate) struct Server {
    pub(crate) start: Start,
    pub(crate) steps: Arc<Steps>,
    log: Arc<Mutex<String>>,
    process: Process,
}

impl Server {
    /// Starts a server and waits until it is ready. The error is the log of one that ended instead.
    pub(super) fn try_start(start: Start) -> Result<Self, String> {
        let (log, steps) = Default::default();
        let process = Process::spawn(&start, &log, &steps)?;
        Ok(Self {
            start,
            steps,
            log,
            process,
        })
    }

    /// Starts a server with a config file; its ports, its database and its tables need not be
    /// mentioned.
    pub(crate) fn start(config: &str) -> Self {
        Start::new(config).serve()
    }

    /// Returns the address for webhooks.
    pub(crate) fn address(&self) -> &str {
        &self.process.address
    }

    /// Returns the URL of a path.
    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.process.address)
    }

    /// Copies the config file with the port that the server has got, so that `sekali send --source`
    /// finds it. Returns the copy's name.
    pub(crate) fn config_with_address(&self) -> &'static str {
        let listen = format!("listen = \"{}\"", self.address());
        let config = self.start.read("sekali.toml");
        let copy = config.replacen("listen = \"127.0.0.1:0\"", &listen, 1);
        std::fs::write(self.folder().join("sender.toml"), copy).unwrap();
        "sender.toml"
    }

    /// Returns the folder of the config file and the database.
    pub(crate) fn folder(&self) -> &Path {
        self.start.folder.path()
    }

    /// Returns what was logged so far.
    pub(crate) fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Returns the address for metrics, and for workers that fetch messages.
    pub(crate) fn internal_address(&self) -> &str {
        &self.process.internal
    }

    /// Returns the address of the console.
    pub(crate) fn admin_address(&self) -> String {
        let log = self.log();
        log.rsplit(" admin=")
            .next()
            .unwrap()
            .split_whitespace()
            .next()
            .unwrap()
            .to_owned()
    }

    /// Gets a path of the internal listener.
    pub(crate) fn internal(&self, path: &str) -> Reply {
        Connection::open(self.internal_address()).get(path)
    }

    /// Returns the value of a metric, or 0 if it is missing.
    pub(crate) fn metric(&self, line: &str) -> f64 {
        let text = self.internal("/metrics").text();
        let value = text.lines().find_map(|found| found.strip_prefix(line));
        value.map_or(0.0, |value| value.trim().parse().unwrap())
    }

    /// Waits until a metric has a value. The server may count after it has stored or logged.
    pub(crate) fn wait_for_metric(&self, line: &str, value: f64) {
        eventually(&format!("{line}is {value}"), || self.metric(line) == value);
    }

    /// Waits until the log has a text, and returns all of it.
    /// The server writes it in the background.
    pub(crate) fn wait_for_log(&self, text: &str) -> String {
        eventually(&format!("the log has {text}"), || self.log().contains(text));
        self.log()
    }

    /// Opens the database for reading.
    pub(crate) fn db(&self) -> rusqlite::Connection {
        let path = self.folder().join("sekali.db");
        let db =
            rusqlite::Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY).unwrap();
        db.busy_timeout(PATIENCE).unwrap();
        db
    }

    /// Runs a query that yields one number.
    pub(crate) fn count(&self, sql: &str, values: &[&dyn ToSql]) -> i64 {
        self.db().query_row(sql, values, |row| row.get(0)).unwrap()
    }

    /// Runs a query that yields one column of text, and returns its rows; NULL is `-`.
    pub(crate) fn column(&self, sql: &str, values: &[&dyn ToSql]) -> Vec<String> {
        column(&self.db(), sql, values)
    }

    /// Waits until `holds` accepts the rows of a query that yields one column of text.
    ///
    /// All tries share a connection, because a new one parses the whole schema. It is closed
    /// afterwards, since tests also check what happens to a database that nothing has open.
    pub(crate) fn wait_for_column(
        &self,
        what: &str,
        sql: &str,
        values: &[&dyn ToSql],
        mut holds: impl FnMut(Vec<String>) -> bool,
    ) {
        let db = self.db();
        self.steps
            .until_stored(what, || holds(column(&db, sql, values)));
    }

    /// Returns an event's status.
    pub(crate) fn status(&self, event_id: &str) -> String {
        let sql = "select processing_status from webhook_inbox where event_id = ?";
        self.column(sql, &[&event_id]).join(",")
    }

    /// Returns whether any queue chunk is leased.
    pub(crate) fn holds_chunks(&self) -> bool {
        let sql = "select count(*) from webhook_parcels where lease_holder is not null";
        self.count(sql, &[]) > 0
    }

    /// Returns how often an event wrote its order.
    pub(crate) fn writes(&self, event_id: &str) -> i64 {
        let sql = "select count(*) from order_writes where event_id = ?";
        self.count(sql, &[&event_id])
    }

    /// Waits until no event waits to be applied.
    pub(crate) fn wait_applied(&self) {
        let sql = "select count(*) from webhook_inbox \
                   where processing_status in ('received', 'processing', 'failed')";
        let db = self.db();
        let pending = || db.query_row(sql, [], |row| row.get(0)).unwrap();
        until_drained(pending, |what, holds| self.steps.until_stored(what, holds));
    }

    /// Runs another command of the binary beside the server, on the same config file.
    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        self.start.command(arguments).output().unwrap()
    }

    /// Starts a command in the background.
    pub(crate) fn spawn(&self, arguments: &[&str]) -> Background {
        Background(self.start.command(arguments).spawn().unwrap())
    }

    /// Returns the most memory that the process had so far.
    pub(crate) fn peak_memory_bytes(&self) -> usize {
        let path = format!("/proc/{}/status", self.process.child.id());
        let text = std::fs::read_to_string(path).unwrap();
        let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        line.and_then(|line| line.split_whitespace().next())
            .expect("the line of the peak")
            .parse::<usize>()
            .unwrap()
            * 1024
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.child.id()
    }

    /// Asks the process to end.
    pub(crate) fn terminate(&self) {
        self.signal("TERM");
    }

    /// Sends the process a signal, such as `STOP`.
    pub(crate) fn signal(&self, name: &str) {
        sekali_testkit::signal(self.process.child.id(), name);
    }

    /// Ends the process without a chance to tidy up, and waits until it is gone.
    pub(crate) fn kill9(&mut self) {
        let _ = self.process.child.kill();
        self.wait_ended();
    }

    /// Waits until the process has ended.
    pub(crate) fn wait_ended(&mut self) -> ExitStatus {
        let mut ended = None;
        eventually("the process has ended", || {
            ended = self.process.child.try_wait().unwrap();
            ended.is_some()
        });
        ended.unwrap()
    }

    /// Starts the process again on the same folder; one that still runs is killed first.
    pub(crate) fn restart(&mut self) {
        self.kill9();
        self.process = Process::spawn(&self.start, &self.log, &self.steps)
            .unwrap_or_else(|log| panic!("no new start:\n{log}"));
    }

    /// Changes the config file for the next start.
    pub(crate) fn reconfigure(&self, config: &str) {
        std::fs::write(
            self.folder().join("sekali.toml"),
            with_accepted(&complete(config)),
        )
        .unwrap();
    }

    /// Runs statements beside the server, as the owner of the user's tables does.
    pub(crate) fn edit(&self, sql: &str) {
        self.writer().execute_batch(sql).unwrap();
    }

    /// Makes the writes to a table fail until it is mended.
    pub(crate) fn break_table(&self, table: &str) {
        self.edit(&super::break_writes(None, table));
    }

    pub(crate) fn mend_table(&self, table: &str) {
        self.edit(&super::mend_writes(None, table));
    }

    /// Reloads the config file, and waits until the server has loaded it.
    pub(crate) fn reload(&self) {
        let reloads = || self.log().matches("configuration reloaded").count();
        let before = reloads();
        self.signal("HUP");
        eventually("it has reloaded", || reloads() > before);
    }

    /// Takes the database's write lock, so that nothing can be stored until the result is dropped.
    pub(crate) fn lock(&self) -> rusqlite::Connection {
        let db = self.writer();
        db.execute_batch("begin immediate").unwrap();
        db
    }

    fn writer(&self) -> rusqlite::Connection {
        let db = rusqlite::Connection::open(self.folder().join("sekali.db")).unwrap();
        db.busy_timeout(PATIENCE).unwrap();
        db
    }
}

fn column(db: &rusqlite::Connection, sql: &str, values: &[&dyn ToSql]) -> Vec<String> {
    let mut statement = db.prepare(sql).unwrap();
    statement
        .query_map(values, |row| row.get::<_, Option<String>>(0))
        .unwrap()
        .map(|text| text.unwrap().unwrap_or_else(|| "-".into()))
        .collect()
}

/// A command that runs until it is dropped.
pub(crate) struct Background(pub(crate) Child);

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.child.kill();
        let _ = self.process.child.wait();
        if std::thread::panicking() {
            eprintln!("log of the server:\n{}", self.log());
        }
    }
}

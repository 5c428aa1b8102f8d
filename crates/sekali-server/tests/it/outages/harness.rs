//! A node, its database, a proxy between them, and a sender that records its answers.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use sekali_testkit::proxy::Proxy;

use super::SmallDisk;
use crate::support::{Connection, Database, Kind, Server, Start, counted, eventually, hook, order};

/// The user the node connects as.
pub(super) const USER: &str = "receiver";
/// How many deliveries are sent at once.
const AT_ONCE: usize = 6;
/// The body size for filling a disk, close to the most that MariaDB stores inline.
/// A longer body that does not fit crashes MariaDB.
pub(super) const LARGE: usize = 6400;
/// An outage must not turn events into dead letters.
const NO_DEAD_LETTER: &str =
    "select count(*) from webhook_inbox where processing_status = 'dead_letter'";

/// A node and its database.
///
/// Fields are dropped in order, so each comes before those that it depends on.
pub(super) struct Harness {
    pub(super) server: Server,
    pub(super) proxy: Proxy,
    pub(super) disk: Option<SmallDisk>,
    pub(super) database: Database,
    /// Every event that was sent, and whether it was acknowledged.
    sent: Mutex<BTreeMap<String, bool>>,
}

impl Harness {
    /// Starts a node on a database with the usual settings.
    pub(super) fn start(kind: Kind) -> Self {
        Self::on(Database::borrow(kind, &[USER]), None)
    }

    /// Starts a node that has no time limit within reach, but for those that `configure` sets.
    pub(super) fn start_patient(kind: Kind, configure: impl Fn(&str) -> String) -> Self {
        let database = Database::borrow(kind, &[USER]);
        Self::serve(database, None, |config| {
            Start::new("").file("sekali.toml", configure(config))
        })
    }

    /// Starts a database with settings of its own, and a node.
    pub(super) fn start_with(kind: Kind, settings: &[&'static str]) -> Self {
        Self::on(Database::start(kind, &[USER], settings), None)
    }

    /// Starts a database whose rows are on a disk of their own, and a node.
    pub(super) fn start_on_small_disk(kind: Kind) -> Self {
        let database = Database::start(kind, &[USER], &[]);
        let disk = SmallDisk::under(&database);
        Self::on(database, Some(disk))
    }

    fn on(database: Database, disk: Option<SmallDisk>) -> Self {
        Self::serve(database, disk, |config| {
            let config = counted::with_quick_answers(&counted::with_short_lease(config));
            // This also bounds how long a worker waits on a connection that stays silent.
            let config = config.replace("effect_timeout = \"4m\"", "effect_timeout = \"5s\"");
            Start::new("")
                .file("sekali.toml", config)
                .with_real_timeouts()
        })
    }

    fn serve(database: Database, disk: Option<SmallDisk>, start: impl Fn(&str) -> Start) -> Self {
        database.sql(&counted::tables(database.kind()));
        let proxy = Proxy::start(database.port());
        let server = start(&counted::config(&database.url_at(USER, proxy.port()))).serve();
        Self {
            server,
            proxy,
            disk,
            database,
            sent: Mutex::default(),
        }
    }

    /// Sends some events until they are acknowledged, and waits until they are applied.
    pub(super) fn take_some(&self) {
        self.new_events(AT_ONCE);
        self.resend_open();
    }

    /// Sends some events once, and returns the status of each answer.
    pub(super) fn send_some(&self) -> Vec<u16> {
        let answers = self.send_at_once(&self.new_events(AT_ONCE));
        answers.into_iter().map(|(_, status)| status).collect()
    }

    /// Sends events that cannot be stored, checks that they are refused, and returns their ids.
    pub(super) fn refuse_all(&self, why: &str) -> Vec<String> {
        let new = self.new_events(AT_ONCE);
        for (id, status) in self.send_at_once(&new) {
            assert_eq!(status, 503, "{id}, while {why}");
        }
        eventually(&format!("readyz tells that {why}"), || !self.is_ready());
        new
    }

    /// Sends events while `happens` runs, and records the answers without checking them.
    pub(super) fn send_while(&self, happens: impl FnOnce(&Self)) {
        let is_over = Arc::new(AtomicBool::new(false));
        std::thread::scope(|scope| {
            let over = is_over.clone();
            scope.spawn(move || {
                while !over.load(Ordering::SeqCst) {
                    self.send_at_once(&self.new_events(AT_ONCE));
                }
            });
            happens(self);
            is_over.store(true, Ordering::SeqCst);
        });
    }

    /// Waits until the same process has accepted all unacknowledged events and some new ones.
    pub(super) fn recover(&self) {
        self.resend_open();
        self.take_some();
    }

    /// Resends the unacknowledged events, as a sender does, until all are applied and the node is
    /// ready.
    fn resend_open(&self) {
        eventually("everything is acknowledged", || {
            let sent = self.sent.lock().unwrap().clone();
            let open: Vec<String> = sent
                .into_iter()
                .filter(|(_, is_acknowledged)| !is_acknowledged)
                .map(|(id, _)| id)
                .collect();
            for ids in open.chunks(AT_ONCE) {
                self.send_at_once(ids);
            }
            open.is_empty()
        });
        eventually("the node is ready again", || self.is_ready());
        self.wait_applied();
    }

    /// Checks that what was acknowledged is there, and that it was applied once.
    pub(super) fn check(&self) {
        let sent = self.sent.lock().unwrap();
        let ran = self
            .database
            .lines("select event_id from runs order by event_id");
        let ran: Vec<&str> = ran.iter().map(String::as_str).collect();
        let mut ids: Vec<&str> = sent.keys().map(String::as_str).collect();
        ids.sort_unstable();
        assert_eq!(
            ran, ids,
            "everything was acknowledged in the end, and applied"
        );

        let twice = "select event_id from runs where runs <> 1";
        assert_eq!(
            self.database.lines(twice),
            [""; 0],
            "applied more than once"
        );
        assert_eq!(self.database.count(NO_DEAD_LETTER), 0);
    }

    /// Returns whether an event is in the inbox, acknowledged or not.
    pub(super) fn is_stored(&self, id: &str) -> bool {
        let sql = format!("select count(*) from webhook_inbox where event_id = '{id}'");
        self.database.count(&sql) == 1
    }

    /// Switches the database's read-only mode on or off.
    pub(super) fn set_read_only(&self, is_on: bool) {
        let on = if is_on { "on" } else { "off" };
        match self.database.kind() {
            Kind::Postgres => {
                // Each is a transaction of its own.
                let set = format!("alter system set default_transaction_read_only = {on}");
                self.database.sql(&set);
                self.database.sql("select pg_reload_conf()");
                // The postmaster reads the setting, and then signals the backends.
                let shown = || self.database.sql("show default_transaction_read_only");
                eventually("the setting is read", || shown().trim() == on);
            }
            Kind::MySql(_) => {
                self.database.sql(&format!("set global read_only = {on}"));
            }
        }
    }

    pub(super) fn wait_applied(&self) {
        let sql = "select count(*) from webhook_inbox \
            where processing_status in ('received', 'processing', 'failed')";
        eventually("nothing is pending", || self.database.count(sql) == 0);
    }

    fn is_ready(&self) -> bool {
        let reply = Connection::open(self.server.address()).get("/readyz");
        assert!(matches!(reply.status, 200 | 503), "{reply:?}");
        reply.status == 200
    }

    fn new_events(&self, count: usize) -> Vec<String> {
        let mut sent = self.sent.lock().unwrap();
        let ids: Vec<String> = (sent.len()..sent.len() + count)
            .map(|number| format!("e-{number:05}"))
            .collect();
        sent.extend(ids.iter().map(|id| (id.clone(), false)));
        ids
    }

    /// Sends each event over a connection of its own, and returns the status of each answer.
    fn send_at_once(&self, ids: &[String]) -> Vec<(String, u16)> {
        std::thread::scope(|scope| {
            let sending: Vec<_> = ids.iter().map(|id| scope.spawn(|| self.send(id))).collect();
            let statuses = sending.into_iter().map(|sending| sending.join().unwrap());
            ids.iter().cloned().zip(statuses).collect()
        })
    }

    /// Sends an event. A fault lasts until the answer has come, so a node that waited for it would
    /// hang.
    fn send(&self, id: &str) -> u16 {
        let body = order(id, 1, &self.status_of(id));
        let reply = hook(id, body).send(&self.server);
        match reply.status {
            200 | 202 => {
                self.sent.lock().unwrap().insert(id.to_owned(), true);
            }
            503 => assert!(
                reply.header("retry-after").is_some(),
                "a 503 says when to come again"
            ),
            _ => panic!("{}", reply.says()),
        }
        reply.status
    }

    /// Returns an order's status, which is a long text if the test fills a disk.
    fn status_of(&self, id: &str) -> String {
        if self.disk.is_none() {
            return "paid".into();
        }
        // Incompressible, and the same for each resend.
        let seed = id.bytes().fold(0, |sum, byte| sum * 31 + u64::from(byte));
        let mut dice = fastrand::Rng::with_seed(seed);
        (0..LARGE).map(|_| dice.alphanumeric()).collect()
    }
}

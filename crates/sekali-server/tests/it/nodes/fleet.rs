//! The nodes, their clocks and their database.

use std::path::PathBuf;
use std::sync::{Arc, RwLock};

use sekali_testkit::redis::Redis;

use super::{Database, Kind};
use crate::support::{Connection, Server, Start, counted, eventually};

pub(super) const NODES: usize = 3;

/// Each node's database user, which identifies it, and its clock offset in seconds.
const USERS: [(&str, &str); NODES] = [("node_a", "+0"), ("node_b", "+600"), ("node_c", "-600")];

/// Where the nodes listen at present.
pub(super) type Addresses = Arc<RwLock<Vec<String>>>;

/// The nodes and their database. They end before another test can borrow its server.
pub(super) struct Fleet {
    nodes: Vec<Server>,
    pub(super) database: Database,
    /// `None` while Redis is down.
    pub(super) redis: Option<Redis>,
    addresses: Addresses,
}

impl Fleet {
    /// Starts a database without tables of ours, and all nodes at once.
    pub(super) fn start(kind: Kind) -> Self {
        let database = Database::borrow(kind, &Self::users());
        Self::on(database, |database, node| database.url(Self::user(node)))
    }

    /// Starts all nodes at once on a database without tables of ours; each has a URL of its own.
    pub(super) fn on(database: Database, url: impl Fn(&Database, usize) -> String) -> Self {
        database.sql(&counted::tables(database.kind()));
        let redis = Redis::start(&[]);
        let nodes: Vec<Server> = std::thread::scope(|scope| {
            let start = |number: usize| {
                let url = url(&database, number);
                let redis = redis.url();
                scope.spawn(move || node(&url, &redis, USERS[number].1))
            };
            let starts: [_; NODES] = std::array::from_fn(start);
            starts.map(|node| node.join().unwrap()).into()
        });

        let addresses = nodes.iter().map(|node| node.address().to_owned());
        Self {
            addresses: Arc::new(RwLock::new(addresses.collect())),
            database,
            redis: Some(redis),
            nodes,
        }
    }

    /// Returns the names of the users the nodes connect as.
    pub(super) fn users() -> [&'static str; NODES] {
        USERS.map(|(user, _)| user)
    }

    /// Returns the name of the user a node connects as.
    pub(super) fn user(node: usize) -> &'static str {
        USERS[node].0
    }

    /// Returns the nodes' addresses, which stay current across restarts.
    pub(super) fn addresses(&self) -> Addresses {
        self.addresses.clone()
    }

    pub(super) fn node(&mut self, node: usize) -> &mut Server {
        &mut self.nodes[node]
    }

    /// Starts a node again that was killed.
    pub(super) fn restart(&mut self, node: usize) {
        self.nodes[node].restart();
        self.addresses.write().unwrap()[node] = self.nodes[node].address().to_owned();
    }

    /// Waits until no event waits to be applied.
    pub(super) fn wait_applied(&self) {
        let sql = "select count(*) from webhook_inbox \
            where processing_status in ('received', 'processing', 'failed')";
        eventually("nothing is pending", || self.database.count(sql) == 0);
    }

    pub(super) fn status(&self, event: &str) -> String {
        self.of_event("processing_status", event)
    }

    pub(super) fn attempts(&self, event: &str) -> i64 {
        self.of_event("attempts", event).parse().unwrap_or(0)
    }

    /// Returns the user of the node that applied an event.
    pub(super) fn applied_by(&self, event: &str) -> String {
        let sql = format!("select node from runs where event_id = '{event}'");
        self.database.sql(&sql).trim().to_owned()
    }

    fn of_event(&self, column: &str, event: &str) -> String {
        let sql = format!("select {column} from webhook_inbox where event_id = '{event}'");
        self.database.sql(&sql).trim().to_owned()
    }

    /// Counts the takeovers of events whose lease had expired.
    pub(super) fn taken_over(&self) -> i64 {
        let sql = "select count(*) from webhook_attempts where reason = 'lease_expired'";
        self.database.count(sql)
    }

    pub(super) fn is_ready(&self, node: usize) -> bool {
        Connection::open(self.nodes[node].address())
            .get("/readyz")
            .status
            == 200
    }

    /// Waits until every node reports Redis as up, or as down.
    pub(super) fn see_redis(&self, is_up: bool) {
        let seen = if is_up { 1.0 } else { 0.0 };
        eventually("every node sees what became of Redis", || {
            self.nodes
                .iter()
                .all(|node| node.metric("sekali_lock_up ") == seen)
        });
    }

    /// Stops all nodes gracefully.
    pub(super) fn stop(mut self) {
        for node in &self.nodes {
            node.terminate();
        }
        for node in &mut self.nodes {
            let status = node.wait_ended();
            assert!(status.success(), "{status}");
        }

        for table in ["webhook_inbox", "webhook_parcels"] {
            let held = format!("select count(*) from {table} where lease_holder is not null");
            assert_eq!(self.database.count(&held), 0, "leases were not released");
        }
    }
}

/// Returns the `[lock]` section. Its keys are indented, or `Start` would replace them as the
/// store's.
fn lock(url: &str) -> String {
    format!("\n[lock]\n# accept: ignored_key\n  url = \"{url}\"\n")
}

/// Starts a node whose clock is off.
fn node(url: &str, redis: &str, offset: &str) -> Server {
    let library = faketime();
    let config = counted::with_quick_answers(&counted::with_short_lease(&counted::config(url)));
    Start::new("")
        .with_real_timeouts()
        .file("sekali.toml", config + &lock(redis))
        .env("LD_PRELOAD", library.to_str().unwrap())
        .env("FAKETIME", offset)
        .env("DONT_FAKE_MONOTONIC", "1")
        // A process that is killed would leave its shared memory behind.
        .env("FAKETIME_DISABLE_SHM", "1")
        .serve()
}

/// Finds the library that moves a process's clock.
fn faketime() -> PathBuf {
    sekali_testkit::require("faketime");
    std::fs::read_dir("/usr/lib")
        .into_iter()
        .flatten()
        .flatten()
        .map(|folder| folder.path())
        .map(|folder| folder.join("faketime/libfaketimeMT.so.1"))
        .find(|file| file.is_file())
        .expect("libfaketime is missing: install it with `apt-get install faketime`")
}

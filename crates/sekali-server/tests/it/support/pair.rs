//! Two nodes that share a database server.

use super::{Database, Kind, Server, Start, counted, eventually, hook, until_drained};

const PENDING: &str = "select count(*) from webhook_inbox \
    where processing_status in ('received', 'processing', 'failed')";

/// Two nodes on one database. They end before another test can borrow its server.
pub(crate) struct Pair {
    pub(crate) nodes: [Server; 2],
    pub(crate) database: Database,
}

impl Pair {
    pub(crate) const USERS: [&str; 2] = ["node_a", "node_b"];

    pub(crate) fn start(kind: Kind) -> Self {
        Self::configured(kind, |_| {}, str::to_owned)
    }

    /// Starts the nodes after `prepare` has run, with a configuration that was changed.
    pub(crate) fn configured(
        kind: Kind,
        prepare: impl Fn(&Database),
        configure: impl Fn(&str) -> String,
    ) -> Self {
        Self::on(Database::borrow(kind, &Self::USERS), prepare, configure)
    }

    /// Like [`Self::configured`], on a database that has [`Self::USERS`].
    pub(crate) fn on(
        database: Database,
        prepare: impl Fn(&Database),
        configure: impl Fn(&str) -> String,
    ) -> Self {
        database.sql(&counted::tables(database.kind()));
        prepare(&database);
        let node = |user| {
            let config = configure(&counted::config(&database.url(user)));
            Start::new("").file("sekali.toml", config).serve()
        };
        Self {
            nodes: Self::USERS.map(node),
            database,
        }
    }

    /// Sends to one of the nodes. The answer must be a success or a request to retry.
    pub(crate) fn send(&self, number: usize, id: &str, body: impl AsRef<[u8]>) -> String {
        hook(id, body).send(&self.nodes[number % 2]).says()
    }

    pub(crate) fn pending(&self) -> i64 {
        self.database.count(PENDING)
    }

    pub(crate) fn wait_applied(&self) {
        until_drained(|| self.pending(), |what, holds| eventually(what, holds));
    }

    /// Waits until a node is in the middle of applying an event `held…`, and returns that node.
    pub(crate) fn wait_until_held(&self) -> usize {
        let mut holder = None;
        eventually("a node is held up", || {
            holder = (0..2).find(|node| self.database.held_of(Self::USERS[*node]) > 0);
            holder.is_some()
        });
        holder.unwrap()
    }

    /// Returns how often an event was applied.
    pub(crate) fn runs(&self, id: &str) -> i64 {
        let sql = format!("select coalesce(max(runs), 0) from runs where event_id = '{id}'");
        self.database.count(&sql)
    }

    /// Checks that every event was applied once, and at its first attempt.
    pub(crate) fn assert_first_attempts(&self, events: usize) {
        let once = "select count(*) from runs where runs = 1";
        assert_eq!(self.database.count(once), i64::try_from(events).unwrap());
        let others = "select event_id, attempts, status_reason, error_message from webhook_inbox \
                      where attempts <> 1";
        assert_eq!(
            self.database.lines(others),
            [""; 0],
            "more than one attempt"
        );
    }
}

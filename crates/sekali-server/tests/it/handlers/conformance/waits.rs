//! The cases for `event.waited`, and for `prepare` together with `lock`.

use serde_json::{Value, json};

use super::{Setup, attempt, payment};
use crate::handlers::post;
use crate::support::assert_has;

/// Returns an invoice whose handler waits for its balance for this many seconds.
fn invoice(id: &str, patience: f64) -> Value {
    let mut event = payment(id, "");
    (event["type"], event["patience"]) = ("invoice".into(), patience.into());
    event
}

/// Returns an event whose handler fetches the owner's state, and saves it under the owner's lock.
fn refresh(id: &str) -> Value {
    json!({ "id": id, "type": "refresh", "entity": id, "at": "2026-01-01T00:00:00Z", "owner": "fetcher" })
}

impl Setup<'_> {
    pub(super) fn ledger_rows(&self, id: &str) -> String {
        self.database.query(&format!(
            "select count(*) from ledger where event_id = '{id}'"
        ))
    }

    /// One invoice arrives as a message and one through a forward, and their balances never come.
    pub(super) fn a_handler_that_stops_waiting(&mut self) {
        post(&self.sekali, "sync", &invoice("unbilled-sync", 0.5));
        let held = self.app.hold("gave-up", "unbilled", || {
            self.send(&invoice("unbilled", 0.5))
        });
        attempt(&self.sekali, "unbilled", "attach waits: ");

        // The kill fails an attempt, and so ends the wait.
        // The time still counts from the first `Wait`.
        self.app.kill();
        drop(held);
        assert_eq!(self.ledger_rows("unbilled"), "0");
        self.app.restart();
        assert_has(&self.done("unbilled"), "ran record, attach");
        let waits = "select count(*) from webhook_outbox_attempts a join webhook_outbox o on o.seq = a.message_seq \
            join webhook_inbox i on i.seq = o.inbox_seq where i.event_id = 'unbilled' and a.reason = 'waiting_for_row'";
        assert_eq!(self.sekali.count(waits, &[]), 1);

        self.done_by_sync(&self.sekali, "unbilled-sync");
        let rows = ["unbilled", "unbilled-sync"].map(|id| self.ledger_rows(id));
        assert_eq!(rows, ["1"; 2]);
    }

    /// Changes the state at the provider, and lets a new event save it.
    fn overtake_with(&self, state: &str) {
        std::fs::write(self.app.file("remote-fetcher"), state).unwrap();
        self.send(&refresh(state));
        self.done(state);
    }

    pub(super) fn an_overtaken_prepare(&mut self) {
        self.open_state("fetcher");
        std::fs::write(self.app.file("remote-fetcher"), "basic").unwrap();

        // The lock has no row yet when this `prepare` begins.
        let slow = self
            .app
            .hold("fetch1", "slow", || self.send(&refresh("slow")));
        self.overtake_with("pro");
        drop(slow);
        assert_has(&self.done("slow"), "processed 1 ran refresh");
        assert_eq!(self.state("fetcher"), "pro");

        // This one is overtaken twice, so it waits.
        // The application is then killed while it holds the lock.
        let first = self
            .app
            .hold("fetch1", "slower", || self.send(&refresh("slower")));
        self.overtake_with("team");
        let second = self.app.hold("fetch2", "slower", || drop(first));
        self.overtake_with("business");
        let inside = self.app.hold("inside", "slower", || drop(second));
        attempt(&self.sekali, "slower", "while prepare of refresh ran");
        self.app.kill();
        drop(inside);
        assert_eq!(self.state("fetcher"), "business");

        std::fs::write(self.app.file("remote-fetcher"), "enterprise").unwrap();
        self.app.restart();
        self.done("slower");
        assert_eq!(self.state("fetcher"), "enterprise");
        assert_eq!(["slow", "slower"].map(|id| self.ledger_rows(id)), ["1"; 2]);
    }
}

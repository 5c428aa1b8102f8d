//! The cases for handlers without `lock`, which run one at a time for each customer.

use serde_json::Value;

use super::tasks::purchase;
use super::{Setup, attempt, message, payment, receiver};
use crate::handlers::post;
use crate::support::Server;

/// Returns an event whose handler has no `lock`. It reads the customer's balance and saves the sum.
/// The event is its own entity.
fn top_up(id: &str, customer: &str) -> Value {
    let mut event = payment(id, "");
    event["type"] = "add".into();
    event["owner"] = customer.into();
    event
}

fn wait_until_done(sekali: &Server, event: &Value) {
    message(sekali, event["id"].as_str().unwrap(), "processed");
}

impl Setup<'_> {
    pub(super) fn handlers_without_a_lock(&self) {
        let config = self.stack.config(self.app.port);
        let with_customers = config.replace("map = { ", "map = { customer_id = \"/owner\", ");
        let sekali = receiver(&with_customers).serve();

        self.a_burst_of_one_customer(&sekali);
        self.a_burst_of_one_entity();
        self.a_commit_beside_a_watched_prepare(&sekali);
        self.a_wait_for_the_same_customer(&sekali);
        // SQLite does not show who waits.
        if self.database.kind.is_some() {
            self.a_written_lock_of_the_customer(&sekali);
        }
    }

    /// Creates what the `prepare` of `add` and `refresh` reads.
    fn open_remote(&self, customer: &str) {
        std::fs::write(self.app.file(&format!("remote-{customer}")), "basic").unwrap();
    }

    fn count_prepares(&self, event: &Value) -> usize {
        let ids = std::fs::read_to_string(self.app.file("prepared")).unwrap();
        ids.lines().filter(|id| event["id"] == *id).count()
    }

    /// Stops the first event after it has read the balance, until another one waits for it.
    fn send_in_conflict(&self, sekali: &Server, events: &[Value]) {
        let first_id = events[0]["id"].as_str().unwrap();
        let held = self.app.hold("inside", first_id, || {
            post(sekali, "shop", &events[0]);
        });
        for event in &events[1..] {
            post(sekali, "shop", event);
        }
        if self.database.kind.is_some() {
            self.database.wait_until_blocked();
        }
        drop(held);

        for event in events {
            wait_until_done(sekali, event);
        }
    }

    fn a_burst_of_one_customer(&self, sekali: &Server) {
        self.open_remote("busy");
        self.open_balance("busy");
        let events = Vec::from_iter((0..10).map(|n| top_up(&format!("busy-{n}"), "busy")));

        self.send_in_conflict(sekali, &events);
        assert_eq!(self.amount("busy"), "100");
        for event in &events {
            assert_eq!(self.count_prepares(event), 1, "{event}");
        }
    }

    /// The usual receiver's source names no customers.
    fn a_burst_of_one_entity(&self) {
        self.open_remote("guest");
        self.open_balance("guest");
        let events = ["guest-1", "guest-2"].map(|id| {
            let mut event = top_up(id, "guest");
            event["entity"] = "cart".into();
            event
        });

        self.send_in_conflict(&self.sekali, &events);
        assert_eq!(self.amount("guest"), "20");
    }

    /// In the first round, the lock gets its row while `prepare` runs. In the second, that row has
    /// the token of the first round's `refresh`.
    fn a_commit_beside_a_watched_prepare(&self, sekali: &Server) {
        self.open_remote("watched");
        self.open_balance("watched");
        for round in ["without-row", "with-token"] {
            let mut refresh = top_up(round, "watched");
            refresh["type"] = "refresh".into();
            let held = self.app.hold("fetch1", round, || {
                post(sekali, "shop", &refresh);
            });
            let other = top_up(&format!("{round}-other"), "watched");
            post(sekali, "shop", &other);
            wait_until_done(sekali, &other);
            drop(held);

            wait_until_done(sekali, &refresh);
            assert_eq!(self.count_prepares(&refresh), 1, "{round}");
        }
    }

    /// More events wait than Sekali sends at once for a customer.
    fn a_wait_for_the_same_customer(&self, sekali: &Server) {
        self.open_remote("newcomer");
        let early_ids = ["newcomer-1", "newcomer-2", "newcomer-3"];
        for id in early_ids {
            post(sekali, "shop", &top_up(id, "newcomer"));
        }
        for id in early_ids {
            attempt(sekali, id, "add waits: ");
        }

        let mut opening = top_up("newcomer-0", "newcomer");
        opening["then"] = "open".into();
        post(sekali, "shop", &opening);
        for id in early_ids {
            message(sekali, id, "processed");
        }
        assert_eq!(self.amount("newcomer"), "40");
    }

    /// `save` has the customer's id as its `lock`.
    fn a_written_lock_of_the_customer(&self, sekali: &Server) {
        self.open_remote("mixed");
        self.open_balance("mixed");
        let with_lock = |id: &str| purchase(id, "mixed", &[]);

        self.send_in_conflict(sekali, &[top_up("mixed-1", "mixed"), with_lock("mixed-2")]);
        self.send_in_conflict(sekali, &[with_lock("mixed-3"), top_up("mixed-4", "mixed")]);
        assert_eq!(self.amount("mixed"), "40");
    }
}

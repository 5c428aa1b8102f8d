//! The cases for `when`, `lock` and tasks.

use serde_json::{Value, json};

use super::{Setup, attempt, payment, state};
use crate::handlers::post;
use crate::support::{Connection, assert_has, at_once};

/// Returns an event whose handler reads a balance and writes it back, under the balance's lock.
pub(super) fn purchase(id: &str, balance: &str, mails: &[&str]) -> Value {
    let mut event = payment(id, "");
    (event["type"], event["mails"]) = ("save".into(), json!(mails));
    (event["entity"], event["owner"]) = (balance.into(), balance.into());
    event
}

impl Setup<'_> {
    pub(super) fn amount(&self, id: &str) -> String {
        self.database
            .query(&format!("select amount from balances where id = '{id}'"))
    }

    /// Returns the texts that the task has mailed for an event.
    pub(super) fn mails(&self, id: &str) -> String {
        let lines = self.app.mailed(id);
        Vec::from_iter(lines.iter().filter_map(|line| line.split(' ').next())).join(" ")
    }

    pub(super) fn a_skipped_event(&self) {
        self.open_state("skipping");
        let mut newer = state("skipping", 9);
        newer["state"] = "ignored".into();
        self.send(&newer);
        assert_has(&self.done("skipping-9"), "skipped by `when`: keep");
        self.send(&state("skipping", 1));
        self.done("skipping-1");
        assert_eq!(self.state("skipping"), "1");
    }

    pub(super) fn a_call_in_a_failed_savepoint(&self) {
        self.open_balance("savepoint");
        let mut event = purchase("savepoint", "savepoint", &["first", "sëcond"]);
        event["then"] = "undo".into();
        self.send(&event);
        self.done("savepoint");
        assert_eq!(self.mails("savepoint"), "first sëcond");
    }

    pub(super) fn a_failing_task(&self) {
        self.open_balance("tasks");
        let with_arguments = "select count(*) from sekali_receipts where outcome like '%private%'";
        let (broken_handler, broken_task) = (self.app.set("broken"), self.app.set("broken-task"));
        self.send(&purchase("tasks", "tasks", &["private", "safe", "safe"]));
        attempt(&self.sekali, "tasks", "save failed: ");
        assert_eq!(self.mails("tasks"), "");
        drop(broken_handler);
        attempt(&self.sekali, "tasks", "mail failed: ");
        assert_eq!(self.database.query(with_arguments), "1");
        drop(broken_task);
        self.done("tasks");
        assert_eq!(
            [self.money("tasks"), self.mails("tasks")],
            ["10|1", "safe safe private"]
        );
        let lines = self.app.mailed("tasks");
        assert_ne!(lines[0], lines[1], "each call has its own key");
        assert_eq!(self.database.query(with_arguments), "0");
    }

    /// MySQL, MariaDB and the stack `dbapi` run at REPEATABLE READ, so a read before the lock would
    /// see the old balance.
    pub(super) fn a_lock_across_sources(&self) {
        ["locked", "unlocked"]
            .into_iter()
            .for_each(|id| self.open_balance(id));
        let first = self.app.hold("inside", "locked-1", || {
            self.send(&purchase("locked-1", "locked", &[]))
        });
        let mut free = purchase("unlocked", "unlocked", &[]);
        free["owner"] = Value::Null;
        self.send(&free);
        self.done("unlocked");

        let second = self.app.set("hold-inside-locked-2");
        let (address, event) = (
            self.sekali.address(),
            purchase("locked-2", "locked", &[]).to_string(),
        );
        std::thread::scope(|scope| {
            let forward =
                scope.spawn(|| Connection::open(address).ask("POST /hooks/sync", &[], &event));
            self.database.wait_until_blocked();
            assert!(!self.app.file("at-inside-locked-2").exists());
            drop((first, second));
            assert!(forward.join().unwrap().status < 300);
        });
        self.done("locked-1");
        self.done_by_sync(&self.sekali, "locked-2");
        assert_eq!(self.amount("locked"), "20");
    }

    pub(super) fn a_kill_under_a_lock(&mut self) {
        self.open_balance("killed-lock");
        let event = |id: &str| purchase(id, "killed-lock", &["receipt"]);
        let held = self
            .app
            .hold("inside", "holder", || self.send(&event("holder")));
        self.send(&event("waiter"));
        self.app.kill();
        drop(held);
        self.app.restart();
        for id in ["holder", "waiter"] {
            self.done(id);
            assert_eq!(self.mails(id), "receipt");
        }
        assert_eq!(self.amount("killed-lock"), "20");
    }

    /// Two handlers name the same two keys in opposite orders.
    /// Only `bonus` has the key that protects every other event.
    pub(super) fn crossed_locks(&self) {
        self.open_balance("crossed");
        let events = Vec::from_iter((0..6).map(|number| {
            let mut event = purchase(&format!("crossed-{number}"), "crossed", &[]);
            let keys = [
                (json!(7), json!("ann")),
                (json!("ann"), json!("7")),
                (Value::Null, json!("7")),
            ];
            (event["owner"], event["second_owner"]) = keys[number % 3].clone();
            event
        }));
        let sekali = &self.sekali;
        at_once(events.len(), |number| {
            drop(post(sekali, "shop", &events[number]))
        });
        for event in &events {
            assert_has(&self.done(event["id"].as_str().unwrap()), "ran save, bonus");
        }
        assert_eq!(self.amount("crossed"), "60");
    }

    pub(super) fn a_kill_in_a_task_whose_handler_is_removed(&mut self) {
        self.open_balance("orphan");
        let held = self.app.hold("task", "orphan", || {
            self.send(&purchase("orphan", "orphan", &["receipt"]))
        });
        self.app.kill();
        drop(held);
        let _removed = self.app.set("without-save");
        self.app.restart();
        assert_has(&self.done("orphan"), "finished tasks: mail");
        assert_eq!(
            [self.money("orphan"), self.mails("orphan")],
            ["10|1", "receipt"]
        );
    }
}

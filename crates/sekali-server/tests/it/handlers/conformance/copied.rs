//! The smallest receivers, for Go and Rails, work, and their tables serve the libraries. They have
//! only `each`, `latest`, `Wait` and `Reject`.

use sekali_testkit::proxy::{Fault, Proxy};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::commands::key_of;
use super::tasks::purchase;
use super::{Setup, attempt, message, payment, receiver, state};
use crate::handlers::order::{AT, STRIPE, change, send_as_stripe};
use crate::handlers::post;
use crate::handlers::stack::{App, COPIED, SCHEMA, Stack, config};
use crate::support::{Connection, Kind, Language, TestStore, assert_has, eventually};

const GO: Stack = Stack(Language::Go, COPIED);
const RAILS: Stack = Stack(Language::Ruby, COPIED);

#[test]
#[ignore = "needs Go"]
fn go_on_sqlite() {
    conforms(GO, &TestStore::sqlite());
}

#[test]
#[ignore = "needs Go and PostgreSQL"]
fn go_on_postgres() {
    conforms(GO, &TestStore::on(Kind::Postgres));
}

#[test]
#[ignore = "needs Rails"]
fn rails_on_sqlite() {
    conforms(RAILS, &TestStore::sqlite());
}

#[test]
#[ignore = "needs Rails and PostgreSQL"]
fn rails_on_postgres() {
    conforms(RAILS, &TestStore::on(Kind::Postgres));
}

fn conforms(stack: Stack, database: &TestStore) {
    database.run(SCHEMA);
    // Rails runs its migration.
    if stack.0 == Language::Go {
        database.run(include_str!(
            "../../../../../../libraries/conformance/copied/go/schema.sql"
        ));
    }
    let app = App::start(stack, &database.url);
    let sekali = receiver(&config(app.port)).serve();
    let mut setup = Setup {
        stack,
        database,
        app,
        sekali,
    };

    setup.duplicates();
    setup.twins_that_meet();
    setup.every_order();
    setup.positions_as_bytes();
    setup.a_stall_past_the_successor(&["inside"]);
    setup.a_restore();
    setup.a_resend_for_latest();
    setup.a_resend_before_the_first_run();

    setup.a_wait();
    setup.the_time_of_a_wait();
    setup.a_failure_and_a_rejection();
    setup.a_caught_error();
    setup.an_escape_from_a_handler();
    setup.a_commit_in_a_handler();
    setup.a_rollback_in_a_handler();
    setup.a_forced_replay_that_is_the_first_run();
    setup.a_forced_replay_of_a_handled_event();
    setup.a_lost_answer_to_a_message();
    setup.a_kill("inside");

    setup.forged_and_altered_requests();
    setup.what_is_not_implemented();
    setup.what_status_and_doctor_say();
    // SQLite has one node.
    if database.kind.is_some() {
        setup.two_nodes();
        setup.two_events_of_one_customer();
    }
    setup.a_move_to_a_library();
}

/// Returns the fields of a head that give its event a position.
fn at_position(position: &str) -> Value {
    json!({ "order": { "entity": "bytes", "position": position, "time": "1" } })
}

fn answer_of(connection: Connection) -> Value {
    let reply = connection.rest();
    let (_, body) = reply.split_once("\r\n\r\n").expect(&reply);
    serde_json::from_str(body).expect(&reply)
}

impl Setup<'_> {
    /// Go rolls back when Sekali gives up on a request. So this case sends both requests itself.
    pub(super) fn twins_that_meet(&self) {
        self.open_balance("meeting");
        let event = payment("meeting", "");
        let mut first = None;
        let held = self.app.hold("inside", "meeting", || {
            first = Some(self.begin_asking(&event, &json!({})));
        });
        let second = self.begin_asking(&event, &json!({}));
        if self.database.kind.is_some() {
            self.database.wait_until_blocked();
        }
        drop(held);

        let (first, second) = (answer_of(first.unwrap()), answer_of(second));
        assert_eq!(first["ran"], json!(["credit", "notify"]), "{first}");
        assert_eq!(second["duplicate"], true, "{second}");
        assert_eq!(second["ran"], first["ran"]);
        assert_eq!(self.money("meeting"), "10|1");
    }

    /// Their entities and balances differ, so only the customer's lock can make the second wait.
    fn two_events_of_one_customer(&self) {
        let of_ann = |id: &str| {
            self.open_balance(id);
            self.begin_asking(&payment(id, ""), &json!({ "customer": "ann" }))
        };
        let mut first = None;
        let held = self
            .app
            .hold("inside", "ann-1", || first = Some(of_ann("ann-1")));
        let second = of_ann("ann-2");
        self.database.wait_until_blocked();
        drop(held);

        for request in [first.unwrap(), second] {
            assert_eq!(answer_of(request)["result"], "done");
        }
    }

    /// As numbers, 10 would follow 9. In a dictionary, B would follow a.
    pub(super) fn positions_as_bytes(&self) {
        self.open_state("bytes");
        let steps = [
            ("9", "ran"),
            ("10", "late"),
            ("a", "ran"),
            ("B", "late"),
            ("a", "ran"),
        ];
        for (second, (position, list)) in steps.into_iter().enumerate() {
            let answer = self.ask(&state("bytes", second), &at_position(position));
            assert_eq!(answer[list], json!(["keep"]), "{position}: {answer}");
        }
    }

    /// Stripe's events 3, 1 and 2 have one second.
    /// Event 2 shows their order, so Sekali sends 1 and 3 again.
    fn a_resend_for_latest(&self) {
        let map = "unsigned = true\nmap = { event_id = \"/id\", event_type = \"/type\", entity_id = \"/entity\", occurred_at = \"/at\" }";
        let sekali = receiver(&config(self.app.port).replacen(map, STRIPE, 1)).serve();
        self.open_state("tied");
        for (before, after) in [("2", "3"), ("0", "1"), ("1", "2")] {
            let mut event = change("tied", after, (before, after), AT);
            event["type"] = "state.updated".into();
            event["state"] = after.into();
            send_as_stripe(&sekali, &event);
            message(&sekali, &format!("evt_tied_{after}"), "processed");
        }

        let resent = "select count(*) from webhook_outbox where latest_only = 1 and processing_status = 'processed'";
        eventually("the resends are handled", || sekali.count(resent, &[]) == 2);
        assert_eq!(self.state("tied"), "3");
        assert_eq!(
            ["evt_tied_1", "evt_tied_3"].map(|id| self.entries(id)),
            ["1"; 2]
        );
    }

    fn a_resend_before_the_first_run(&self) {
        self.open_state("resent");
        let mut event = state("resent", 1);
        event["type"] = "state.updated".into();
        let resend = json!({ "key": key_of("resend"), "first_key": key_of("resent-1"), "latest_only": true });

        let early = self.ask(&event, &resend);
        assert_eq!(early["result"], "wait", "{early}");
        assert_eq!(
            early["error"]["handler"],
            Value::Null,
            "no handler has waited"
        );
        assert_eq!(self.state("resent"), "");

        assert_eq!(
            self.ask(&event, &json!({}))["ran"],
            json!(["record", "keep"])
        );
        assert_eq!(self.ask(&event, &resend)["ran"], json!(["keep"]));
        assert_eq!(self.entries("resent-1"), "1");
    }

    fn the_time_of_a_wait(&self) {
        let event = json!({ "id": "patient", "type": "invoice", "entity": "patient", "amount": 10, "patience": 1.5 });
        for fields in [json!({}), json!({ "waited_ms": 1499 })] {
            let answer = self.ask(&event, &fields);
            assert_eq!(answer["result"], "wait", "{answer}");
            assert_eq!(answer["error"]["handler"], "attach");
        }
        assert_eq!(
            self.ask(&event, &json!({ "waited_ms": 1500 }))["result"],
            "done"
        );
        assert_eq!(self.entries("patient"), "1");

        self.send(&json!({ "id": "unbilled", "type": "invoice", "entity": "unbilled", "amount": 10, "patience": 0.5 }));
        attempt(&self.sekali, "unbilled", "attach waits: ");
        assert_has(&self.done("unbilled"), "ran record, attach");
    }

    /// Rails would swallow `ActiveRecord::Rollback`, and Go would answer a panic by closing the
    /// connection.
    pub(super) fn an_escape_from_a_handler(&self) {
        self.pay("escaped", "escape");
        attempt(&self.sekali, "escaped", "credit failed: ");
        self.done("escaped");
        assert_eq!(self.money("escaped"), "10|1");
    }

    fn a_forced_replay_of_a_handled_event(&self) {
        self.pay("again", "");
        self.done("again");
        self.sekali
            .start
            .succeeds(&["events", "replay", "again", "--force", "--yes"]);
        eventually("it has run again", || self.money("again") == "20|2");
    }

    pub(super) fn a_lost_answer_to_a_message(&self) {
        let proxy = Proxy::start(self.app.port);
        let sekali = receiver(&config(proxy.port())).serve();
        self.open_balance("lost");
        proxy.spoil(Fault::LoseAnswer(&["\"attempt\":1,"]));
        post(&sekali, "shop", &payment("lost", ""));
        assert_has(&message(&sekali, "lost", "processed"), "handled before");
        assert_eq!(proxy.lost(), 1);
        assert_eq!(self.money("lost"), "10|1");
    }

    fn what_is_not_implemented(&self) {
        self.open_balance("refused");
        self.open_state("refused");
        let receipts = || self.database.query("select count(*) from sekali_receipts");
        let before = receipts();
        let expect = |event: &Value, fields: Value, result: &str, text: &str| {
            let answer = self.ask(event, &fields);
            assert_eq!(answer["result"], result, "{fields}: {answer}");
            assert_has(answer["error"]["message"].as_str().unwrap(), text);
        };

        let event = payment("refused", "");
        for action in ["inspect", "only", "rollback", "import", "unknown"] {
            let text = format!("does not implement the action {action}");
            expect(&event, json!({ "action": action }), "refused", &text);
        }
        expect(
            &event,
            json!({ "sekali": 3 }),
            "refused",
            "does not implement",
        );
        expect(
            &event,
            json!({ "wants_response": true }),
            "refused",
            "takes no forwards",
        );
        let fetched =
            json!({ "action": "latest", "latest_only": true, "first_key": key_of("fetched") });
        expect(&event, fetched, "reject", "accept_fetched = true");
        expect(
            &state("refused", 1),
            json!({ "entity": null }),
            "failed",
            "map.entity_id",
        );

        // An event without a handler leaves no receipt either.
        assert_eq!(
            self.ask(&event, &json!({ "type": "payout" }))["result"],
            "done"
        );
        assert_eq!(receipts(), before);
        assert_eq!(self.money("refused"), "0|0");

        let _second_latest = self.app.set("with-keep-plan");
        assert_has(&self.app.refusal(), "shop can have only one latest handler");
    }

    fn what_status_and_doctor_say(&self) {
        let sekali = receiver(&config(self.app.port)).serve();
        self.open_balance("watched");
        post(&sekali, "shop", &payment("watched", ""));
        message(&sekali, "watched", "processed");
        assert_has(&sekali.start.succeeds(&["status"]), "All is well");

        // Only the list of handlers can show `keep`, which has not run.
        let printed = String::from_utf8(sekali.run(&["doctor"]).stdout).unwrap();
        assert_has(
            &printed,
            "handler keep (latest state.* of shop) has never run",
        );
        assert_has(&printed, "takes no forwards");
        assert!(!printed.contains("has not listed"), "{printed}");
    }

    /// Sekali's own database is new, so only the two tables know what has run.
    fn a_move_to_a_library(&self) {
        let receipts = || {
            self.database
                .query("select id, outcome from sekali_receipts order by id")
        };
        let before = receipts();
        // The library's migration runs on the tables of the copied file.
        let library = App::start(Stack(self.stack.0, "library"), &self.database.url);
        assert_eq!(receipts(), before);

        let sekali = receiver(&config(library.port)).serve();
        post(&sekali, "shop", &payment("twins", ""));
        assert_has(
            &message(&sekali, "twins", "processed"),
            "handled before; ran credit",
        );
        assert_eq!(self.money("twins"), "10|1");

        // The library's `keep` has a named group, so this looks for the position of the default
        // group itself.
        let entity = hex::encode(Sha256::digest("shop\n\n\norder0"));
        let id = hex::encode(Sha256::digest(format!(
            "default\napp\nshop\nentity\n{entity}"
        )));
        let stored = format!(
            "select entity from sekali_positions where id = '{id}' and entity_order <> '' and time_order <> ''"
        );
        assert_eq!(self.database.query(&stored), entity);

        // Locks and tasks need nothing that the old tables lack.
        post(&sekali, "shop", &purchase("moved", "twins", &["receipt"]));
        assert_has(
            &message(&sekali, "moved", "processed"),
            "finished tasks: mail",
        );
        assert_eq!(self.amount("twins"), "20");
    }
}

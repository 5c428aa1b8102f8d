//! The cases for `strict`, and for the requests of commands.
//! They sign their own requests, to read the whole answer.

use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::tasks::purchase;
use super::{Setup, payment};
use crate::handlers::SECRET;
use crate::support::{Connection, Language, assert_has, now};

pub(super) fn key_of(id: &str) -> String {
    hex::encode(Sha256::digest(format!("shop\n\n{id}\n\napp")))
}

impl Setup<'_> {
    /// Sends an event of the source `shop` to the application, with further fields in its head.
    pub(super) fn begin_asking(&self, event: &Value, fields: &Value) -> Connection {
        let id = event["id"].as_str().unwrap();
        let mut head = json!({
            "sekali": if fields["action"].is_null() { 1 } else { 2 }, "destination": "app",
            "key": key_of(id), "first_key": null, "once_key": null,
            "latest_only": false, "wants_response": false, "source": "shop", "tenant": "", "id": id, "type": event["type"],
            "entity_type": "", "entity": event["entity"], "version": null, "time": null, "received_at": "2026-01-01T00:00:00.000000Z",
            "attempt": 1, "headers": {}, "order": { "entity": "entity", "position": "1", "time": "1" },
        });
        head.as_object_mut()
            .unwrap()
            .extend(fields.as_object().unwrap().clone());

        let body = format!("{head}\n{event}");
        let seconds = now();
        let signer = Hmac::<Sha256>::new_from_slice(SECRET.as_bytes()).unwrap();
        let digest = signer
            .chain_update(format!("sekali-app-v1\n{seconds}\n{body}"))
            .finalize();

        let mut connection = Connection::open(&self.app.address());
        let request = format!(
            "POST /sekali HTTP/1.0\r\nHost: test\r\nContent-Type: application/octet-stream\r\nContent-Length: {}\r\n\
             Sekali-Signature: t={seconds},v1={}\r\n\r\n{body}",
            body.len(),
            hex::encode(digest.into_bytes())
        );
        connection.write(request.as_bytes());
        connection
    }

    pub(super) fn ask(&self, event: &Value, fields: &Value) -> Value {
        let reply = self.begin_asking(event, fields).rest();
        // Flask's server sends the JSON as one chunk, between two lines with lengths.
        let json = reply.lines().find(|line| line.starts_with('{'));
        serde_json::from_str(json.expect(&reply)).unwrap()
    }

    pub(super) fn entries(&self, text: &str) -> String {
        self.database.query(&format!(
            "select count(*) from ledger where event_id = '{text}'"
        ))
    }

    pub(super) fn writes_beside(&mut self) {
        // SQLite has one writer, and the other stacks have nothing that the library could watch.
        let can_watch = !matches!(self.stack.1, "dbapi" | "pdo" | "psr7" | "database/sql");
        if self.database.kind.is_none() || !can_watch {
            return;
        }
        self.app.restart();
        self.a_write_beside(true);

        // Rails has no option `strict`.
        if self.stack.0 != Language::Ruby {
            let _not_strict = self.app.set("not-strict");
            self.app.restart();
            self.a_write_beside(false);
        }
    }

    /// A handler writes without its transaction, and then fails.
    fn a_write_beside(&self, is_strict: bool) {
        let event = |then: &str| {
            let id = format!("{then}-{is_strict}");
            self.open_balance(&id);
            let mut event = purchase(&id, &id, &[]);
            event["then"] = then.into();
            (event, format!("beside {id}"))
        };
        let broken = self.app.set("broken");
        let (outside, entry) = event("outside");
        assert_eq!(self.ask(&outside, &json!({}))["outside"], json!(["save"]));
        assert_eq!(self.entries(&entry), "1");
        let (beside, entry) = event("beside");
        let answer = self.ask(&beside, &json!({}));
        assert_eq!(answer["beside"] == json!(["save"]), !is_strict, "{answer}");
        assert_eq!(self.entries(&entry), if is_strict { "0" } else { "1" });
        drop(broken);
        if is_strict {
            // Node takes the write into the transaction.
            // The others refuse it, although the handler catches that.
            let expected = if self.stack.0 == Language::Node {
                ("done", "1")
            } else {
                ("failed", "0")
            };
            let answer = self.ask(&beside, &json!({}));
            assert_eq!(
                (answer["result"].as_str().unwrap(), &*self.entries(&entry)),
                expected
            );
        }
    }

    pub(super) fn a_rollback_request(&self) {
        self.open_balance("tried");
        let event = purchase("tried", "tried", &["receipt"]);
        let answer = self.ask(
            &event,
            &json!({ "action": "rollback", "wants_handlers": true }),
        );
        assert_eq!(answer["ran"], json!(["save"]), "{answer}");
        assert_eq!(answer["strict"] == true, self.stack.0 != Language::Go);
        let save = json!({ "name": "save", "kind": "each", "source": "shop", "types": ["save"] });
        assert!(
            answer["handlers"].as_array().unwrap().contains(&save),
            "{answer}"
        );
        assert_eq!(
            self.ask(&payment("tried", ""), &json!({ "action": "rollback" }))["ran"],
            json!(["credit"])
        );
        assert_eq!(
            (
                &*self.money("tried"),
                &*self.mails("tried"),
                self.app.notified("tried")
            ),
            ("0|0", "", 0)
        );
        assert_eq!(
            self.ask(&event, &json!({ "action": "erase" }))["result"],
            "refused"
        );
        self.send(&event);
        self.done("tried");
        assert_eq!(self.money("tried"), "10|1");
    }

    pub(super) fn a_commit_in_one_handler_alone(&self) {
        self.open_balance("alone");
        self.database.run(&format!(
            r#"insert into sekali_receipts values ('{}', '', 0, '{{"ran": ["other"]}}')"#,
            key_of("alone")
        ));
        let only = json!({ "action": "only", "handler": "credit" });
        let answers = [(); 2].map(|()| self.ask(&payment("alone", "commit"), &only));
        assert_has(&answers[1].to_string(), "committed only a part of its work");
        assert_eq!(self.money("alone"), "10|1");
    }

    /// `bonus` was deployed after the event `tried` had been handled.
    pub(super) fn a_kill_in_one_handler_alone(&mut self) {
        let mut event = purchase("tried", "tried", &["receipt"]);
        event["bonus_mails"] = json!(["bonus"]);
        let (inspect, only) = (
            json!({ "action": "inspect" }),
            json!({ "action": "only", "handler": "bonus" }),
        );
        let mut request = None;
        let held = self.app.hold("bonus", "tried", || {
            request = Some(self.begin_asking(&event, &only))
        });
        self.app.kill();
        drop((held, request));
        self.app.restart();
        assert_eq!(self.ask(&event, &inspect)["missed"], json!(["bonus"]));
        assert_eq!(self.ask(&event, &only)["ran"], json!(["bonus"]));
        assert_eq!(self.ask(&event, &only)["duplicate"], true);
        assert_eq!(self.ask(&event, &inspect)["ran"], json!(["save", "bonus"]));
        assert_eq!(
            [
                self.money("tried"),
                self.entries("bonus tried"),
                self.mails("tried")
            ],
            ["10|1", "1", "receipt bonus"]
        );

        let unhandled = purchase("unhandled", "tried", &[]);
        assert_eq!(self.ask(&unhandled, &only)["result"], "done");
        assert_eq!(self.entries("bonus unhandled"), "0");
    }
}

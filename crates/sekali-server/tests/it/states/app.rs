//! An application with one `latest` handler for states, which follows the protocol in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::ids;
use crate::support::Application;

#[derive(Default)]
struct Accounts {
    receipts: BTreeSet<String>,
    positions: BTreeMap<String, String>,
    /// Each state for which the handler has committed, in order.
    handled: Vec<Value>,
    rejects: bool,
}

pub(super) struct StateApp {
    server: Application,
    accounts: Arc<Mutex<Accounts>>,
}

impl StateApp {
    pub(super) fn start() -> Self {
        let accounts = Arc::<Mutex<Accounts>>::default();
        let shared = accounts.clone();
        let server = Application::with_bodies(0, move |asked| {
            (
                200,
                shared.lock().unwrap().handle(&asked["body"]).to_string(),
            )
        });
        Self { server, accounts }
    }

    pub(super) fn url(&self) -> String {
        format!("http://127.0.0.1:{}/", self.server.port())
    }

    /// Runs a request, as a library does after `refresh`.
    pub(super) fn handle(&self, request: &str) -> Value {
        self.accounts.lock().unwrap().handle(request)
    }

    pub(super) fn set_rejecting(&self, rejects: bool) {
        self.accounts.lock().unwrap().rejects = rejects;
    }

    /// Forgets everything, as after a reset of the application's database.
    pub(super) fn reset(&self) {
        *self.accounts.lock().unwrap() = Accounts::default();
    }

    /// Returns the states of a customer for which the handler has committed, in order.
    pub(super) fn states(&self, customer: &str) -> Vec<Value> {
        self.accounts.lock().unwrap().states(customer)
    }

    /// Returns the subscriptions of each of those states, as in `sub_1 sub_2`.
    pub(super) fn subscriptions(&self, customer: &str) -> Vec<String> {
        self.states(customer).iter().map(subscriptions).collect()
    }
}

fn subscriptions(state: &Value) -> String {
    ids(state, "subscriptions").join(" ")
}

impl Accounts {
    fn states(&self, customer: &str) -> Vec<Value> {
        let own = self
            .handled
            .iter()
            .filter(|state| state["customer"]["id"] == customer);
        own.cloned().collect()
    }

    fn handle(&mut self, request: &str) -> Value {
        let (head, payload) = request.split_once('\n').unwrap();
        let head: Value = serde_json::from_str(head).unwrap();
        let mut answer = json!({ "result": "done" });
        if head["type"] == "sekali.customer" {
            answer = self.derive(&head, serde_json::from_str(payload).unwrap());
        }
        answer["sekali"] = 1.into();
        answer["key"] = head["key"].clone();
        answer
    }

    fn derive(&mut self, head: &Value, state: Value) -> Value {
        let text = |at| head.pointer(at).unwrap().as_str().unwrap().to_owned();
        let (key, entity, position) =
            (text("/key"), text("/order/entity"), text("/order/position"));
        assert_eq!(head["customer"], state["customer"]["id"]);
        if self.receipts.contains(&key) {
            return json!({ "result": "done", "duplicate": true, "ran": ["derive"] });
        }
        if self.positions.get(&entity) > Some(&position) {
            return json!({ "result": "done", "late": ["derive"] });
        }
        if self.rejects {
            let error = json!({ "handler": "derive", "message": "unknown price" });
            return json!({ "result": "reject", "error": error });
        }

        let before = self
            .states(&text("/customer"))
            .last()
            .map(subscriptions)
            .unwrap_or_default();
        let mut changes = Vec::new();
        if subscriptions(&state) != before {
            changes.push(format!("has {}", subscriptions(&state)));
        }
        if head["action"] != "rollback" {
            self.receipts.insert(key);
            self.positions.insert(entity, position);
            self.handled.push(state);
        }
        let body = BASE64_STANDARD.encode(json!(changes).to_string());
        let response = json!({ "status": 200, "content_type": "application/json", "body": body });
        json!({ "result": "done", "ran": ["derive"], "response": response })
    }
}

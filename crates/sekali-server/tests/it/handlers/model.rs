//! An application that follows `docs/reference/app-protocol.md` in memory, with one `each` and one
//! `latest` handler.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use crate::support::{Application, TestStore, eventually};

/// How a source's events reach the handlers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Route {
    Message,
    Forward,
}

#[derive(Default)]
struct State {
    receipts: BTreeSet<String>,
    /// The id of an event, whenever `each` ran for it.
    counted: Vec<String>,
    /// The position and the id of each entity's newest event.
    latest: BTreeMap<String, (String, String)>,
    /// The answers that replace the handlers, by event id.
    scripted: BTreeMap<String, Value>,
    /// The type of the events that are handled, but not answered yet.
    held: Option<String>,
    heads: Vec<Value>,
}

impl State {
    fn answer(&mut self, head: &Value) -> Value {
        self.heads.push(head.clone());
        let text = |pointer| {
            head.pointer(pointer)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let id = text("/id");
        let position = text("/order/position");
        let runs_each = head["latest_only"] == false;

        if runs_each && let Some(answer) = self.scripted.get(id.split('@').next().unwrap()) {
            return answer.clone();
        }
        if head["latest_only"] == true && !self.receipts.contains(&text("/first_key")) {
            return json!({ "result": "wait", "error": { "message": "it has not run yet" } });
        }
        self.receipts.insert(text("/first_key"));
        if !self.receipts.insert(text("/key")) {
            return json!({ "result": "done", "duplicate": true });
        }

        let mut ran = Vec::new();
        let mut late = Vec::new();
        if runs_each {
            self.counted.push(id.clone());
            ran.push("count");
        }

        let newest = self.latest.entry(text("/entity")).or_default();
        if newest.0 <= position {
            *newest = (position, id);
            ran.push("keep");
        } else {
            late.push("keep");
        }
        json!({ "result": "done", "ran": ran, "late": late })
    }
}

pub(crate) struct Model {
    server: Application,
    state: Arc<Mutex<State>>,
}

impl Model {
    pub(crate) fn start() -> Self {
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        let server = Application::with_bodies(0, move |asked| {
            let line = asked["body"].lines().next().unwrap();
            let head: Value = serde_json::from_str(line).unwrap();
            let mut answer = shared.lock().unwrap().answer(&head);
            eventually("the answer may be sent", || {
                let held = &shared.lock().unwrap().held;
                held.as_deref().is_none_or(|held| head["type"] != held)
            });

            answer["sekali"] = 1.into();
            answer["key"] = head["key"].clone();
            (200, answer.to_string())
        });
        Self { server, state }
    }

    pub(crate) fn port(&self) -> u16 {
        self.server.port()
    }

    /// Returns a config file with one source that has these keys and tables.
    /// A message's destination comes last.
    pub(crate) fn config(&self, route: Route, source: &str) -> String {
        config_at(self.port(), route, source)
    }

    /// Answers an event in this way from now on.
    pub(crate) fn script(&self, id: &str, result: &str, message: &str) {
        let error = json!({ "handler": "count", "message": message });
        self.answer(id, json!({ "result": result, "error": error }));
    }

    /// Gives an event this answer from now on.
    pub(crate) fn answer(&self, id: &str, answer: Value) {
        self.state
            .lock()
            .unwrap()
            .scripted
            .insert(id.to_owned(), answer);
    }

    pub(super) fn hold_answers_for(&self, event_type: &str) {
        self.state.lock().unwrap().held = Some(event_type.to_owned());
    }

    pub(crate) fn mend(&self) {
        let mut state = self.state.lock().unwrap();
        state.scripted.clear();
        state.held = None;
    }

    /// Lists the events for which `each` has run, sorted.
    pub(crate) fn counted(&self) -> Vec<String> {
        let mut ids = self.state.lock().unwrap().counted.clone();
        ids.sort();
        ids
    }

    /// Returns the id of the event for which `latest` ran last, by entity.
    pub(crate) fn latest(&self) -> BTreeMap<String, String> {
        let state = self.state.lock().unwrap();
        state
            .latest
            .iter()
            .map(|(entity, (_, id))| (entity.clone(), id.clone()))
            .collect()
    }

    /// Returns the first line of each request so far.
    pub(super) fn heads(&self) -> Vec<Value> {
        self.state.lock().unwrap().heads.clone()
    }
}

/// Returns the config file of [`Model::config`] for an application at any port.
pub(super) fn config_at(port: u16, route: Route, source: &str) -> String {
    // The space keeps `Start` from taking it for the store's URL.
    let target = format!(" url = 'http://127.0.0.1:{port}/'\nsecret = 'env:ORDERS_SECRET'\n");
    let (mode, rest) = match route {
        Route::Message => (
            "",
            "[[source.effect]]\nkind = 'message'\nto = 'app'\n[[destination]]\nid = 'app'\n\
             kind = 'app'",
        ),
        Route::Forward => (
            "mode = 'sync'",
            "# accept: handlers_ignore_states\n[source.forward]\nformat = 'app'",
        ),
    };
    format!("[[source]]\nid = 'shop'\n{mode}\n{source}\n{rest}\n{target}")
}

/// Waits until no event and no message is pending.
pub(crate) fn settle(store: &TestStore) {
    store.wait_applied();
    let pending = "select count(*) from webhook_outbox \
                   where processing_status in ('received', 'processing', 'failed') and held_for is null";
    eventually("no message is pending, unless it is held", || {
        store.query(pending) == "0"
    });
}

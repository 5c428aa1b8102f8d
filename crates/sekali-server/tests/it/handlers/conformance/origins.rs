//! The cases for the actions `import` and `latest`, whose objects come from the provider's API.

use serde_json::{Value, json};

use super::commands::key_of;
use super::{Setup, payment, state};

/// Returns the head with which Sekali restricts an event to the `latest` handlers.
fn restricted(action: &str, origin: &str, id: &str) -> Value {
    json!({
        "action": action, "latest_only": true, "key": key_of(&format!("{action} {id}")), "first_key": key_of(id),
        "headers": { "sekali-origin": origin },
    })
}

/// Returns a state whose handler calls the task.
fn state_with_mail(entity: &str) -> Value {
    let mut event = state(entity, 1);
    event["mails"] = json!(["changed"]);
    event
}

/// Returns the names in a list of an answer, which may leave out an empty one.
fn names(list: &Value) -> Vec<&str> {
    let names = list.as_array().into_iter().flatten();
    names.filter_map(Value::as_str).collect()
}

impl Setup<'_> {
    pub(super) fn an_import(&self) {
        self.open_state("imported");
        let head = restricted("import", "import", "imported-1");
        for is_duplicate in [false, true] {
            let answer = self.ask(&state_with_mail("imported"), &head);
            assert_eq!(names(&answer["ran"]), ["keep"], "{answer}");
            assert_eq!(answer["duplicate"] == true, is_duplicate);
        }
        assert_eq!(
            [self.state("imported"), self.mails("imported-1")],
            ["1", ""]
        );

        self.open_balance("imported");
        let head = restricted("import", "import", "imported");
        let answer = self.ask(&payment("imported", ""), &head);
        assert_eq!(answer["result"], "done", "{answer}");
        assert!(names(&answer["withheld"]).is_empty(), "{answer}");
        assert_eq!(self.money("imported"), "0|0");
        assert_eq!(self.app.notified("imported"), 0);
    }

    pub(super) fn a_fetched_event(&self) {
        let ordinary = json!({ "headers": { "sekali-origin": "fetch" } });
        self.open_balance("fetched");
        let event = payment("fetched", "");
        let answer = self.ask(&event, &restricted("latest", "fetch", "fetched"));
        assert_eq!(names(&answer["withheld"]), ["credit", "notify"], "{answer}");
        assert_eq!(self.money("fetched"), "0|0");
        self.ask(&event, &ordinary);
        assert_eq!(self.money("fetched"), "10|1");

        // The ordinary request runs the call that the first one has left, and no second one.
        self.open_state("fetched");
        let event = state_with_mail("fetched");
        let broken = self.app.set("broken-task");
        let answer = self.ask(&event, &restricted("latest", "fetch", "fetched-1"));
        assert_eq!(answer["result"], "failed", "{answer}");
        assert_eq!(self.state("fetched"), "1");
        drop(broken);
        assert_eq!(names(&self.ask(&event, &ordinary)["tasks"]), ["mail"]);
        assert_eq!(self.mails("fetched-1"), "changed");
    }
}

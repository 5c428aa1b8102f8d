//! Writes the `states` of an effect, from those that the preset knows for its object.

use std::fmt::Write as _;

use sekali_verify::PayloadStates;

use super::effects::{list, source};
use super::object::Object;
use super::quoted;

/// Returns the value source of a payment attempt's id, if rows with this key can have several.
pub(super) fn attempt<'o>(object: &'o Object, key: &str) -> Option<&'o str> {
    let attempt = object.states.as_ref()?.attempt.as_deref()?;
    (object.path_of(key) != attempt).then_some(attempt)
}

/// Returns the rule as TOML, or nothing if the object has no states. `key` is the value source of the row's key.
pub(super) fn rule(object: &Object, key: &str) -> String {
    let Some(PayloadStates {
        state,
        order,
        paid,
        refunded,
        failed,
        ..
    }) = &object.states
    else {
        return String::new();
    };
    let state = match &state[..] {
        [one] => source(one),
        several => list(several),
    };
    let mut text = format!(
        "# If times are equal or absent, the state that is later in `order` wins.\nstates.state = {state}\nstates.order = {}\n",
        list(order)
    );
    if let Some(attempt) = attempt(object, key) {
        let _ = writeln!(
            text,
            "# A row can have several payment attempts. It shows the best: paid, then refunded, then pending, then failed.\nstates.attempt = {}",
            quoted(attempt)
        );
        for (name, states) in [("paid", paid), ("refunded", refunded), ("failed", failed)] {
            if !states.is_empty() {
                let _ = writeln!(text, "states.{name} = {}", list(states));
            }
        }
        text.push_str(
            "# If your application writes values of its own into the state's column, list them. Otherwise any event overwrites them.\n\
             # states.keep = [\"SHIPPED\"]\n",
        );
    }
    text
}

//! Writes the `states` of an effect, from those that the preset knows for its object.

use std::fmt::Write as _;

use sekali_verify::PayloadStates;

use super::columns::{MappedColumn, RowMap, is_filter};
use super::effects::{list, source};
use super::object::Object;

/// Returns the value source of a payment attempt's id, if rows with this key can have several.
pub(super) fn attempt<'o>(object: &'o Object, key: &[MappedColumn]) -> Option<&'o str> {
    let attempt = object.states.as_ref()?.attempt.as_deref()?;
    key.iter()
        .all(|part| object.path_of(&part.from) != attempt)
        .then_some(attempt)
}

/// Returns the rule as TOML. `known` has the states of the object or of one of its forms, and `map` is the object's own.
pub(super) fn rule(known: &PayloadStates, object: &Object, map: &RowMap) -> String {
    let state = match &known.state[..] {
        [one] => source(one),
        several => list(several),
    };
    let mut text = format!(
        "# If times are equal or absent, the state that is later in `order` wins.\nstates.state = {state}\nstates.order = {}\n",
        list(&known.order)
    );
    if let Some(own) = attempt(object, &map.key).and(known.attempt.as_ref()) {
        text += "# A row can have several payment attempts. It shows the best: paid, then refunded, then pending, then failed.\n";
        let _ = writeln!(text, "states.attempt = {}", source(own));
    } else if object.has_paid_states() && can_guard(object, map) {
        text += "# A late event does not undo a payment that the row had before Sekali.\n";
    } else {
        return text;
    }
    for (name, states) in [
        ("paid", &known.paid),
        ("refunded", &known.refunded),
        ("failed", &known.failed),
    ] {
        if !states.is_empty() {
            let _ = writeln!(text, "states.{name} = {}", list(states));
        }
    }
    if map.columns.iter().any(|mapped| mapped.is_state) {
        text += "# If your application writes values of its own into the state's column, list them. Otherwise any event overwrites them.\n";
        text += "# states.keep = [\"SHIPPED\"]\n";
    }
    text
}

/// Returns whether a column has enough of the state to tell a payment from its refund.
fn can_guard(object: &Object, map: &RowMap) -> bool {
    let state = object.states.iter().flat_map(|known| &known.state);
    let is_whole = |mapped: &MappedColumn| {
        state
            .clone()
            .all(|from| !is_filter(from) || *from == mapped.from)
    };
    map.columns
        .iter()
        .any(|mapped| mapped.is_state && is_whole(mapped))
}

//! Writes the `states` of an effect, from those that the preset knows for its object.

use std::fmt::Write as _;

use sekali_verify::{PayloadForm, PayloadObject, PayloadStates};

use super::effects::{list, source};
use crate::init::decide::columns::{MappedColumn, RowMap, is_filter};
use crate::init::read::object::Object;

/// Returns the value source of a payment attempt's id, if rows with this key can have several.
pub(crate) fn attempt<'o>(object: &'o Object, key: &[MappedColumn]) -> Option<&'o str> {
    let attempt = object.states.as_ref()?.attempt.as_deref()?;
    let is_in_key = key.iter().any(|part| object.path_of(&part.from) == attempt);
    if is_in_key { None } else { Some(attempt) }
}

/// Returns the rule as TOML. `known` has the states of the object or of one of its forms, and `map`
/// is the object's own.
pub(crate) fn rule(known: &PayloadStates, object: &Object, map: &RowMap) -> String {
    let state = match &known.state[..] {
        [one] => source(one),
        several => list(several),
    };

    // The column's default, such as `unpaid`, goes first in `order`.
    // If the shop resets an order to it, the next payment then replaces it.
    let state_column = state_columns(map).next();
    let is_known = |word: &str| {
        known
            .order
            .iter()
            .any(|state| state.trim_end_matches('*').eq_ignore_ascii_case(word))
    };
    let mut order = known.order.clone();
    if let Some(default) = state_column.and_then(|mapped| mapped.default.as_ref())
        && object.has_paid_states()
        && !is_known(default)
    {
        order.insert(0, default.clone());
    }

    let mut text = format!(
        "# If times are equal or absent, the state that is later in `order` wins.\n\
         states.state = {state}\n\
         states.order = {}\n",
        list(&order)
    );
    let has_attempts = attempt(object, &map.key).is_some();
    if has_attempts && let Some(own) = &known.attempt {
        text += "# A row can have several payment attempts. It shows the best: paid, then \
            refunded, then pending, then failed.\n";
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
    if state_column.is_some() {
        text += "# After a payment, a value of your own in the state's column stays, until a \
            refund, a chargeback or a void.\n";
        text += "states.keep_after_payment = true\n";
        text += "# For rows that were paid before Sekali, list those values.\n\
            # states.keep = [\"SHIPPED\"]\n";
    }
    text
}

/// Returns an object's states with the one that its refund's form adds.
pub(crate) fn with_refund(form: &PayloadForm, object: &PayloadObject) -> Option<PayloadStates> {
    let mut states = form.states(object)?;
    let refunded = form.state.as_ref()?.strip_prefix("literal:")?;
    states.order.push(refunded.to_owned());
    states.refunded.push(refunded.to_owned());
    Some(states)
}

/// Returns whether a column has enough of the state to tell a payment from its refund.
fn can_guard(object: &Object, map: &RowMap) -> bool {
    let state = object.states.iter().flat_map(|known| &known.state);
    let is_whole = |mapped: &MappedColumn| {
        state
            .clone()
            .all(|from| !is_filter(from) || *from == mapped.from)
    };
    state_columns(map).any(is_whole)
}

/// Lists the columns for the state.
/// One that waits for the user's translation counts, so that it is protected once it is written.
fn state_columns(map: &RowMap) -> impl Iterator<Item = &MappedColumn> {
    let offered = map
        .questions()
        .into_iter()
        .filter(|(_, question)| !question.word_table.is_empty())
        .flat_map(|(_, question)| &question.answers);
    map.columns
        .iter()
        .chain(offered)
        .filter(|mapped| mapped.is_state)
}

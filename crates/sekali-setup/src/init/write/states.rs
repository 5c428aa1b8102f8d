//! Writes the `states` of an effect, from those that the preset knows for its object.

use std::fmt::Write as _;

use sekali_node::config::{Config, DEFAULT_FILE};
use sekali_sources::{Effect, Source};
use sekali_verify::{PayloadForm, PayloadObject, PayloadStates};

use super::effects::{list, source};
use crate::init::decide::columns::{MappedColumn, RowMap, is_filter};
use crate::init::read::object::Object;

const ORDER: &str = "# If times are equal or absent, the state that is later in `order` wins.\n";
const ATTEMPTS: &str = "# A row can have several payment attempts. It shows the best: paid, then \
    refunded, then pending, then failed.\n";
const GUARD: &str = "# A late event does not undo a payment that the row had before Sekali.\n";
/// The comments that are written above a key.
const INTRODUCTIONS: [&str; 3] = [ORDER, ATTEMPTS, GUARD];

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

    // The column's default, such as `open`, goes first in `order`.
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
        && !default.eq_ignore_ascii_case("unpaid")
    {
        order.insert(0, default.clone());
    }

    let mut text = format!(
        "{ORDER}states.state = {state}\n\
         states.order = {}\n",
        list(&order)
    );
    let has_attempts = attempt(object, &map.key).is_some();
    if has_attempts && let Some(own) = &known.attempt {
        text += ATTEMPTS;
        let _ = writeln!(text, "states.attempt = {}", source(own));
    } else if object.has_paid_states() && can_guard(object, map) {
        text += GUARD;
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
        text += "# If rows from before Sekali have statuses that come after a payment, list them.\n\
                 # states.keep = [\"SHIPPED\"]\n";
    }
    text
}

/// Removes the `states` keys that only repeat what the source gets from its preset.
/// The lines that the file had `before` stay.
pub(crate) fn without_defaults(mut text: String, source: usize, before: &str) -> String {
    let read_states = |text: &str| {
        let mut definition = Config::parse(text, DEFAULT_FILE)
            .ok()?
            .source
            .into_iter()
            .nth(source)?;
        // Their variables may be unset.
        definition.public_url = None;
        definition.forward = None;
        let source = Source::without_secrets(definition).ok()?;
        let of_effect = |effect: &Effect| (effect.states().cloned(), effect.risks());
        Some(Vec::from_iter(source.effects.iter().map(of_effect)))
    };
    if !text.contains("\nstates.") {
        return text;
    }
    let Some(meant) = read_states(&text) else {
        return text;
    };

    // The preset supplies the other keys only if `state` is not written, so that goes first.
    for key in ["state", "order", "attempt", "paid", "refunded", "failed"] {
        let shorter = without_key(&text, &format!("states.{key} = "), before);
        if read_states(&shorter).as_ref() == Some(&meant) {
            text = shorter;
        }
    }
    text
}

/// Removes the new lines that begin with `start`, each with the comment that introduces it.
fn without_key(text: &str, start: &str, before: &str) -> String {
    let mut kept: Vec<&str> = Vec::new();
    for line in text.split_inclusive('\n') {
        if !line.starts_with(start) || before.contains(line) {
            kept.push(line);
        } else {
            kept.pop_if(|last| INTRODUCTIONS.contains(last));
        }
    }
    kept.concat()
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

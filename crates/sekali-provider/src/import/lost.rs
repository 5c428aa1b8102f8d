//! Decides whether an object shows that one of its events was lost. No I/O.
//!
//! The provider's log answers that exactly, but there may be none, the key may not read it, or the
//! loss may be older than it. The object is then compared with the events that ran for it, and
//! never with its row. So a new column, or a row that someone has edited by hand, is no evidence.
//! Nor is an object from before the source began, unless an event has shown it in another state, or
//! the object says that it got its state later.

use sekali_status::findings::unhandled::AwaitedEvent;

use super::store::digest;

/// An object as it is now, and what its events have shown.
/// Only events that ran, or are about to, count.
#[derive(Clone, Debug, Default)]
pub(super) struct ObjectHistory {
    /// Whether it was created after the source began, and none of its events can have been pruned.
    pub(super) is_new: bool,
    /// The types of its events.
    pub(super) event_types: Vec<String>,
    /// The states that it is in, and of which an effect or a handler takes a type.
    /// A refunded charge is also a paid one.
    pub(super) states: Vec<StateHistory>,
    /// The types that can carry it as it is now.
    pub(super) carrying_types: Vec<String>,
    /// Whether an effect or a handler takes the type that every such object gets at first.
    pub(super) first_type_is_used: bool,
    /// The mapped values that differ from those of its newest event.
    pub(super) changed_values: Vec<String>,
}

/// One state of an object.
#[derive(Clone, Debug, Default)]
pub(super) struct StateHistory {
    /// The provider reports the state with at least one of these types.
    pub(super) types: Vec<String>,
    /// What tells it from the same state at another time, such as the refunded total.
    pub(super) total: String,
    /// Whether one of its types runs something that imports leave out.
    pub(super) is_used_beyond_rows: bool,
    /// Whether the newest event shows the object without this state, or with another total.
    pub(super) is_unlike_newest_event: bool,
    /// Whether the object dates it after the source began, and after all that was pruned.
    pub(super) is_new: bool,
}

impl ObjectHistory {
    /// Returns whether an event has shown it as it is now.
    pub(super) fn is_like_newest_event(&self) -> bool {
        !self.event_types.is_empty() && !self.has_new_state() && self.changed_values.is_empty()
    }

    /// Returns whether it is in a state that its newest event lacks.
    pub(super) fn has_new_state(&self) -> bool {
        self.states.iter().any(|state| state.is_unlike_newest_event)
    }
}

/// Lists the events that an object must have had, and that have not run.
pub(super) fn lost_events(object: &ObjectHistory) -> Vec<AwaitedEvent> {
    let has_no_event = object.event_types.is_empty();
    let mut lost = Vec::new();

    for state in &object.states {
        // A later event shows the state too, but does not run the ledger that its own event would
        // have run.
        //
        // Example: `charge.succeeded` is lost, and `charge.refunded` arrives.
        // The row is right, and the ledger has a refund without its payment.
        let was_reported = state
            .types
            .iter()
            .any(|own| object.event_types.contains(own));
        let is_owed = if object.is_new {
            has_no_event || state.is_used_beyond_rows
        } else {
            // Example: an order was paid before Sekali, and its refund is from this morning.
            state.is_new && state.is_used_beyond_rows
        };
        let was_never_reported = is_owed && !was_reported;

        // Example: `charge.succeeded` ran last year, and the charge is refunded now.
        // No event has shown that.
        if state.is_unlike_newest_event || was_never_reported {
            lost.push(AwaitedEvent {
                types: state.types.clone(),
                digest: digest(&state.total),
                shown: None,
            });
        }
    }

    // Example: a customer signs up during an outage, or a subscription changes its plan.
    // Neither is a state with a type of its own.
    let is_unheard_of = object.is_new && has_no_event && object.first_type_is_used;
    let has_changed = !object.changed_values.is_empty();
    if lost.is_empty() && (is_unheard_of || has_changed) {
        lost.push(AwaitedEvent {
            types: object.carrying_types.clone(),
            digest: digest(&object.changed_values.join("\n")),
            shown: None,
        });
    }
    lost
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a history from words. A state is its type, after `$` if a ledger takes it, before `!`
    /// if the newest event lacks it, and before `+` if it is new.
    fn history(facts: &str, event_types: &str, states: &str) -> ObjectHistory {
        let state = |word: &str| StateHistory {
            types: vec![word.trim_matches(['$', '!', '+']).to_owned()],
            total: String::new(),
            is_used_beyond_rows: word.starts_with('$'),
            is_unlike_newest_event: word.ends_with('!'),
            is_new: word.ends_with('+'),
        };
        ObjectHistory {
            is_new: facts.contains("new"),
            event_types: event_types.split_whitespace().map(str::to_owned).collect(),
            states: states.split_whitespace().map(state).collect(),
            carrying_types: vec!["any".to_owned()],
            first_type_is_used: !facts.contains("unused"),
            changed_values: Vec::from_iter(facts.contains("changed").then(|| "plan".to_owned())),
        }
    }

    #[test]
    fn an_object_shows_which_events_were_lost() {
        #[rustfmt::skip]
        let cases = [
            // The object, its events, its states, and what was lost.
            ("old", "", "$paid", ""),
            ("old", "", "$refunded+ $paid", "refunded"),
            ("old", "", "refunded+ $paid", ""),
            ("old", "refunded", "$refunded+ $paid", ""),
            ("old", "updated", "$paid", ""),
            ("old", "created", "$paid!", "paid"),
            ("old", "paid", "$refunded! $paid", "refunded"),
            ("old", "updated", "canceled!", "canceled"),
            ("old changed", "updated", "", "any"),
            ("old changed", "paid", "$refunded! $paid", "refunded"),
            ("new", "", "", "any"),
            ("new unused", "", "", ""),
            ("new unused", "", "$paid", "paid"),
            ("new", "", "$refunded $paid", "refunded paid"),
            ("new", "", "open", "open"),
            ("new", "created", "open", ""),
            ("new", "refunded", "$refunded $paid", "paid"),
            ("new", "paid refunded", "$refunded $paid", ""),
            ("new", "paid refunded", "$refunded! $paid", "refunded"),
        ];
        for (facts, event_types, states, expected) in cases {
            let lost = lost_events(&history(facts, event_types, states));
            let types = Vec::from_iter(lost.into_iter().flat_map(|event| event.types));
            assert_eq!(
                types.join(" "),
                expected,
                "{facts} [{event_types}] [{states}]"
            );
        }
    }
}

//! Decides from sampled events whether a field has vanished or changed its shape. It does no I/O.

use sekali_sources::ValueShape;
use serde::{Deserialize, Serialize};

/// A field is steady if this many events in a row agree about it.
pub(super) const MIN_STEADY: u32 = 20;
/// A steady field is a problem once this many events in a row differ.
const MIN_DIFFERENT: u32 = 5;

/// What the sampled events of one type have shown about a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FieldState {
    pub(super) presence: FieldPresence,
    /// `None` until an event has had a value.
    pub(super) shape: Option<ShapeState>,
}

impl FieldState {
    pub(super) const NEW: Self = Self {
        presence: FieldPresence::Present(0),
        shape: None,
    };

    /// Updates the state with one more event.
    pub(super) fn observe(
        &mut self,
        is_present: bool,
        shape: Option<ValueShape>,
        received_at: i64,
    ) {
        self.presence = self.presence.after(is_present, received_at);
        if let Some(shape) = shape {
            let before = self
                .shape
                .unwrap_or(ShapeState::Steady { shape, events: 0 });
            self.shape = Some(before.after(shape, received_at));
        }
    }

    /// Returns when the first event without the field arrived, if it has vanished.
    pub(super) fn vanished_since(&self) -> Option<i64> {
        match self.presence {
            FieldPresence::Vanished { since } => Some(since),
            _ => None,
        }
    }

    /// Returns how its shape has changed, if that has lasted long enough to alert.
    pub(super) fn change(&self) -> Option<ShapeChange> {
        match self.shape? {
            ShapeState::Differs { change, events } if events >= MIN_DIFFERENT => Some(change),
            _ => None,
        }
    }

    /// Accepts that the field is optional, if it has vanished.
    pub(super) fn dismiss_absence(&mut self) {
        if self.vanished_since().is_some() {
            self.presence = FieldPresence::Irregular;
        }
    }

    /// Accepts the field's shape, if it has changed. The shape is then learned from scratch.
    pub(super) fn dismiss_change(&mut self) {
        if self.change().is_some() {
            self.shape = None;
        }
    }
}

/// Whether events have a field. It is stored as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FieldPresence {
    /// It was present in this many events in a row.
    Present(u32),
    /// It was always there, but the last few events lacked it.
    Absent { events: u32, since: i64 },
    /// It has been absent for long enough to alert.
    Vanished { since: i64 },
    /// It comes and goes.
    Irregular,
}

impl FieldPresence {
    fn after(self, is_present: bool, received_at: i64) -> Self {
        use FieldPresence::{Absent, Irregular, Present, Vanished};
        match (self, is_present) {
            (Present(events), true) => Present(MIN_STEADY.min(events + 1)),
            (Present(MIN_STEADY..), false) => Absent {
                events: 1,
                since: received_at,
            },
            (Absent { events, since }, false) if events + 1 < MIN_DIFFERENT => Absent {
                events: events + 1,
                since,
            },
            (Absent { since, .. } | Vanished { since }, false) => Vanished { since },
            (Vanished { .. }, true) => Present(1),
            (Present(_), false) | (Absent { .. }, true) | (Irregular, _) => Irregular,
        }
    }
}

/// Which shape a field's values have. The serialized names are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ShapeState {
    /// It had this shape in this many events in a row.
    Steady { shape: ValueShape, events: u32 },
    /// It was steady, and then had another shape in this many events in a row.
    Differs { change: ShapeChange, events: u32 },
    /// It had several shapes before it was steady.
    Varies,
}

/// A field's step from one shape to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShapeChange {
    pub(crate) from: ValueShape,
    pub(crate) to: ValueShape,
    /// When the first sampled event with another shape arrived, in milliseconds UTC.
    pub(crate) since: i64,
}

impl ShapeState {
    fn after(self, seen: ValueShape, received_at: i64) -> Self {
        use ShapeState::{Differs, Steady, Varies};
        match self {
            Steady { shape, events } if shape == seen => Steady {
                shape,
                events: MIN_STEADY.min(events + 1),
            },
            Steady {
                shape,
                events: MIN_STEADY..,
            } => Differs {
                change: ShapeChange {
                    from: shape,
                    to: seen,
                    since: received_at,
                },
                events: 1,
            },
            Steady { .. } | Varies => Varies,
            Differs { change, events } if change.from != seen => Differs {
                change: ShapeChange { to: seen, ..change },
                events: MIN_DIFFERENT.min(events + 1),
            },
            Differs {
                events: MIN_DIFFERENT..,
                ..
            } => Steady {
                shape: seen,
                events: 1,
            },
            // The old shape is back before the change became a problem. While a sender rolls out a
            // change, both shapes arrive. So the field counts as steady right away, and the end of
            // the rollout still raises an alert.
            Differs { .. } => Steady {
                shape: seen,
                events: MIN_STEADY,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes alternating runs of two kinds of events. Each event's time is its index.
    fn after(runs: &[usize], kinds: [(bool, Option<ValueShape>); 2]) -> FieldState {
        let mut state = FieldState::NEW;
        let events = runs
            .iter()
            .zip(kinds.into_iter().cycle())
            .flat_map(|(len, kind)| std::iter::repeat_n(kind, *len));
        for ((is_present, shape), at) in events.zip(0..) {
            state.observe(is_present, shape, at);
        }
        state
    }

    const PLAIN: (bool, Option<ValueShape>) = (true, Some(ValueShape::Plain));

    /// Takes runs of events with and without the field.
    fn vanished_since(runs: &[usize]) -> Option<i64> {
        after(runs, [PLAIN, (false, None)]).vanished_since()
    }

    /// Takes runs of plain values and objects.
    fn changed_since(runs: &[usize]) -> Option<i64> {
        let state = after(runs, [PLAIN, (true, Some(ValueShape::Object))]);
        state.change().map(|change| change.since)
    }

    #[test]
    fn a_problem_takes_twenty_events_that_agree_and_five_that_differ() {
        for since in [vanished_since, changed_since] {
            assert_eq!(since(&[19, 500]), None);
            assert_eq!(since(&[20, 4]), None);
            assert_eq!(since(&[20, 5]), Some(20));
            assert_eq!(since(&[300, 5000]), Some(300));
        }
    }

    #[test]
    fn a_field_that_returned_can_be_a_problem_again() {
        for since in [vanished_since, changed_since] {
            assert_eq!(since(&[20, 5, 1]), None);
            assert_eq!(since(&[20, 5, 20, 5]), Some(45));
        }
    }

    #[test]
    fn a_field_that_comes_and_goes_is_no_problem() {
        for since in [vanished_since, changed_since] {
            assert_eq!(since(&[0, 1, 500, 500]), None);
            assert_eq!(since(&[20, 5, 3, 500]), None);
        }
        assert_eq!(vanished_since(&[500, 4, 500, 500]), None);
    }

    #[test]
    fn a_gradual_change_of_shape_is_a_problem_once_it_is_complete() {
        assert_eq!(changed_since(&[20, 1, 3, 2, 1, 4]), None);
        assert_eq!(changed_since(&[20, 1, 3, 2, 1, 5]), Some(27));
    }
}

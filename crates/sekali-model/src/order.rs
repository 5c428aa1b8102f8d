//! The order of an entity's events, and the one comparison that every gate uses. Pure.
//!
//! Each event has a [`Position`] in a total order, so every arrival order of the same events ends in the same state.
//! The newer of two events is the one with:
//!
//! 1. a version, if the other has none;
//! 2. the higher version;
//! 3. the later time (a missing time is the earliest);
//! 4. the event type that the source ranks higher;
//! 5. the later place in the sender's own sequence, if it has one.
//!
//! After that, the source's [`Tie`] picks the bytewise higher event id or the later arrival. Only the id is independent
//! of the arrival order.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::reason::Reason;

mod json;
pub mod origins;
pub mod owner;
pub mod row;
pub mod shared;
pub mod sort_key;
pub mod states;
pub mod tick;

pub use json::Undecodable;

/// An event's position in its entity's order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Position {
    /// The sender's version of the entity.
    pub version: Option<i64>,
    /// When it happened, in nanoseconds UTC.
    pub occurred_at: Option<i64>,
    /// The rank of its type at equal times.
    pub rank: i64,
    /// The event's id.
    pub event_id: String,
}

impl Position {
    /// Returns whether it has a version or a time.
    #[doc(hidden)]
    pub fn is_placed(&self) -> bool {
        self.version.or(self.occurred_at).is_some()
    }

    /// Returns the position of this event if it directly follows `last`.
    #[doc(hidden)]
    pub fn behind(&self, last: &Self) -> Self {
        Self {
            rank: self.rank.max(last.rank),
            event_id: self.event_id.clone(),
            ..*last
        }
    }
}

/// How to treat an event whose version its entity already has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EqualVersion {
    /// The event that was applied first wins.
    #[default]
    Ignore,
    /// Time, rank and id decide.
    TieBreak,
}

/// The tie-breaker for events with the same version, time and rank, if the sender provides no sequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tie {
    /// The higher event id wins. This is arbitrary, but independent of the arrival order.
    #[default]
    Id,
    /// The event received later wins. This is usually right.
    Arrival,
}

/// The rule that broke a tie between two events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TieRule {
    /// The sender's own sequence.
    Sequence,
    /// The later arrival.
    Arrival,
    /// The higher event id.
    Id,
}

impl TieRule {
    /// Returns the stable code.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Sequence => "sequence",
            Self::Arrival => "arrival",
            Self::Id => "id",
        }
    }
}

/// Whether one effect follows the order of its entity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EffectOrder {
    /// Stale events skip the effect.
    #[default]
    LatestWins,
    /// The effect runs once for every event.
    None,
}

/// The result of comparing an event with its entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The event is newer than all that were applied.
    Newer,
    /// The event is not newer, for this reason.
    Stale(Reason),
}

/// One rule of the order. The first rule that finds a difference decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// An event with a version is newer than any without one.
    Versioned,
    /// The higher version is newer.
    Version,
    /// An equal version is stale, if the source is configured that way.
    EqualVersion,
    /// The later time is newer. A missing time is the earliest.
    Time,
    /// The event type with the higher rank is newer.
    Rank,
    /// The higher event id is newer.
    EventId,
}

/// All rules, in order of precedence.
pub const RULES: &[Rule] = &[
    Rule::Versioned,
    Rule::Version,
    Rule::EqualVersion,
    Rule::Time,
    Rule::Rank,
    Rule::EventId,
];

impl Rule {
    fn decide(self, event: &Position, entity: &Position, equal: EqualVersion) -> Option<Standing> {
        let (ordering, reason) = match self {
            Self::Versioned => (
                event.version.is_some().cmp(&entity.version.is_some()),
                Reason::Unversioned,
            ),
            Self::Version => (event.version.cmp(&entity.version), Reason::OlderVersion),
            Self::EqualVersion => {
                let is_ignored = equal == EqualVersion::Ignore
                    && event.version.is_some()
                    && event.version == entity.version;
                return is_ignored.then_some(Standing::Stale(Reason::EqualVersion));
            }
            Self::Time => (
                event.occurred_at.cmp(&entity.occurred_at),
                Reason::OlderTime,
            ),
            Self::Rank => (event.rank.cmp(&entity.rank), Reason::LowerRank),
            Self::EventId => (
                event.event_id.as_bytes().cmp(entity.event_id.as_bytes()),
                Reason::LowerEventId,
            ),
        };
        match ordering {
            Ordering::Greater => Some(Standing::Newer),
            Ordering::Less => Some(Standing::Stale(reason)),
            Ordering::Equal => None,
        }
    }
}

/// Compares an event with the position of its entity. This is the only implementation of that comparison.
pub fn compare(
    rules: &[Rule],
    event: &Position,
    entity: Option<&Position>,
    equal: EqualVersion,
) -> Standing {
    let Some(entity) = entity else {
        return Standing::Newer;
    };
    // Events without a version or time are ordered by arrival.
    if !event.is_placed() && !entity.is_placed() && event.event_id != entity.event_id {
        return Standing::Newer;
    }
    let already_applied = Standing::Stale(Reason::AlreadyApplied);
    if event == entity {
        return already_applied;
    }
    // Only a repeat of the same event is equal under every rule.
    rules
        .iter()
        .find_map(|rule| rule.decide(event, entity, equal))
        .unwrap_or(already_applied)
}

/// Returns whether two different events are tied, so that [`Rule::EventId`] would decide.
pub fn is_tied(rules: &[Rule], event: &Position, entity: &Position, equal: EqualVersion) -> bool {
    let mut others = rules.iter().filter(|rule| **rule != Rule::EventId);
    event.is_placed()
        && rules.contains(&Rule::EventId)
        && event.event_id != entity.event_id
        && others.all(|rule| rule.decide(event, entity, equal).is_none())
}

/// Returns whether the event has a lower version but a later time. The sender may have been restored from a backup.
pub fn is_regressed(event: &Position, entity: &Position) -> bool {
    event.version < entity.version
        && event.version.is_some()
        && event.occurred_at > entity.occurred_at
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn position(
        version: Option<i64>,
        occurred_at: Option<i64>,
        rank: i64,
        event_id: &str,
    ) -> Position {
        Position {
            version,
            occurred_at,
            rank,
            event_id: event_id.into(),
        }
    }

    #[test]
    fn rules_apply_in_order_of_precedence() {
        let base = position(Some(3), Some(100), 1, "b");
        let cases = [
            (position(None, Some(999), 9, "z"), Some(Reason::Unversioned)),
            (
                position(Some(2), Some(999), 9, "z"),
                Some(Reason::OlderVersion),
            ),
            (position(Some(4), None, 0, "a"), None),
            (position(Some(3), Some(99), 9, "z"), Some(Reason::OlderTime)),
            (position(Some(3), None, 9, "z"), Some(Reason::OlderTime)),
            (
                position(Some(3), Some(100), 0, "z"),
                Some(Reason::LowerRank),
            ),
            (
                position(Some(3), Some(100), 1, "a"),
                Some(Reason::LowerEventId),
            ),
            (position(Some(3), Some(100), 1, "c"), None),
            (position(Some(3), Some(101), 0, "a"), None),
        ];
        for (event, expected) in cases {
            let found = compare(RULES, &event, Some(&base), EqualVersion::TieBreak);
            let expected = expected.map_or(Standing::Newer, Standing::Stale);
            assert_eq!(found, expected, "{event:?}");
        }
        assert_eq!(
            compare(RULES, &base, None, EqualVersion::Ignore),
            Standing::Newer
        );
        let (unordered, other) = (position(None, None, 1, "b"), position(None, None, 0, "a"));
        let found = compare(RULES, &other, Some(&unordered), EqualVersion::Ignore);
        assert_eq!(found, Standing::Newer);
    }

    #[test]
    fn an_equal_version_is_ignored_unless_ties_are_broken() {
        let (first, second) = (
            position(Some(3), Some(1), 0, "a"),
            position(Some(3), Some(2), 0, "b"),
        );
        assert_eq!(
            compare(RULES, &second, Some(&first), EqualVersion::Ignore),
            Standing::Stale(Reason::EqualVersion)
        );
        assert_eq!(
            compare(RULES, &second, Some(&first), EqualVersion::TieBreak),
            Standing::Newer
        );
    }

    #[test]
    fn a_lower_version_with_a_later_time_is_a_regression() {
        let entity = position(Some(9), Some(100), 0, "a");
        assert!(is_regressed(&position(Some(1), Some(101), 0, "b"), &entity));
        assert!(!is_regressed(&position(Some(1), Some(99), 0, "b"), &entity));
        assert!(!is_regressed(&position(None, Some(101), 0, "b"), &entity));
    }

    proptest! {
        #[test]
        fn any_arrival_order_ends_at_the_greatest(
            events in prop::collection::vec((prop::option::of(0i64..4), prop::option::of(0i64..3), 0i64..2, "[a-c]{1,2}"), 1..7),
            order in any::<prop::sample::Index>(),
        ) {
            let events: Vec<_> = events.into_iter().map(|(v, t, r, id)| position(v, t, r, &id)).collect();
            // If no event has a version or time, the result depends on the arrival order.
            prop_assume!(events.iter().any(|event| event.version.or(event.occurred_at).is_some()));
            let rank = |p: &Position| (p.version, p.occurred_at, p.rank, p.event_id.clone());
            let greatest = events.iter().max_by_key(|position| rank(position)).cloned();
            let mut rotated = events.clone();
            rotated.rotate_left(order.index(events.len()));
            for arrival in [events, rotated] {
                let mut entity: Option<Position> = None;
                for event in arrival {
                    if compare(RULES, &event, entity.as_ref(), EqualVersion::TieBreak) == Standing::Newer {
                        entity = Some(event);
                    }
                }
                prop_assert_eq!(entity, greatest.clone());
            }
        }
    }
}

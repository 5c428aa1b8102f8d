//! Compares two events of one entity by their positions.
//!
//! Each event has a [`Position`] in a total order, so every arrival order of the same events ends
//! in the same state. The newer of two events is the one with:
//!
//! 1. a version, if the other has none;
//! 2. the higher version;
//! 3. the later time (a missing time is the earliest);
//! 4. the event type that the source ranks higher;
//! 5. the later place in the sender's own sequence, if it has one.
//!
//! After that, the source's [`Tie`](sekali_model::order::Tie) picks the bytewise higher event id or
//! the later arrival. Only the id is independent of the arrival order.
//!
//! Example: version 2 is dated 10:01, version 1 is dated 10:02, and an event without a version is
//! dated 10:03. In any arrival order, the entity ends at version 2.
//!
//! This module looks only at positions. The sender's sequence and the arrival need more facts, so
//! `decide::entity::tie` compares those if [`is_tied`] says that it has to.

use std::cmp::Ordering;

use sekali_model::order::{EqualVersion, Position};
use sekali_model::reason::Reason;

/// The result of comparing an event with its entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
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
    /// Applies this rule alone. Returns `None` if it finds no difference, so that the next rule
    /// decides.
    fn decide(self, event: &Position, entity: &Position, equal: EqualVersion) -> Option<Freshness> {
        let (ordering, reason) = match self {
            Self::Versioned => (
                event.version.is_some().cmp(&entity.version.is_some()),
                Reason::Unversioned,
            ),
            Self::Version => (event.version.cmp(&entity.version), Reason::OlderVersion),
            Self::EqualVersion => {
                let has_same_version = event.version.is_some() && event.version == entity.version;
                if equal == EqualVersion::Ignore && has_same_version {
                    return Some(Freshness::Stale(Reason::EqualVersion));
                }
                return None;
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
            Ordering::Greater => Some(Freshness::Newer),
            Ordering::Less => Some(Freshness::Stale(reason)),
            Ordering::Equal => None,
        }
    }
}

/// Compares an event with the position of its entity.
/// This is the only implementation of that comparison.
pub fn compare(
    rules: &[Rule],
    event: &Position,
    entity: Option<&Position>,
    equal: EqualVersion,
) -> Freshness {
    let Some(entity) = entity else {
        return Freshness::Newer;
    };

    // Two events without a version or time are ordered by arrival, so the one that is applied now
    // wins.
    let is_other_event = event.event_id != entity.event_id;
    if !event.is_placed() && !entity.is_placed() && is_other_event {
        return Freshness::Newer;
    }

    // A repeat of the entity's last event is recognized before the rules run, because
    // `Rule::EqualVersion` would take it for another event with the same version.
    let already_applied = Freshness::Stale(Reason::AlreadyApplied);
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
    let may_be_tied =
        event.is_placed() && rules.contains(&Rule::EventId) && event.event_id != entity.event_id;
    if !may_be_tied {
        return false;
    }

    rules
        .iter()
        .filter(|rule| **rule != Rule::EventId)
        .all(|rule| rule.decide(event, entity, equal).is_none())
}

/// Returns whether an imported object is tied with another event.
/// Unless the sender's sequence orders them, the later arrival wins.
///
/// So a webhook overwrites an imported object. An object also overwrites a webhook, which is safe
/// because an import stores an object only if the row differs from it, or has no origin.
///
/// Example: the webhook of version 3 was applied, and the row was later changed by hand.
/// An import of version 3 repairs the row, although its version is not higher.
pub(crate) fn is_tied_import(one: &Position, other: &Position) -> bool {
    if !one.is_import() && !other.is_import() {
        return false;
    }

    let has_same_version = one.version.is_some() && one.version == other.version;
    has_same_version || moment(one) == moment(other)
}

/// Returns the version, time and rank of a position.
/// Tied events have these in common, and differ only in their ids.
pub(crate) fn moment(position: &Position) -> (Option<i64>, Option<i64>, i64) {
    (position.version, position.occurred_at, position.rank)
}

/// Returns whether the event has a lower version but a later time than its entity.
///
/// Example: the entity has version 9 from Monday, and version 1 arrives, dated Tuesday. The event
/// is stale, but operators need to know, because the sender may have been restored from a backup.
pub fn is_regressed(event: &Position, entity: &Position) -> bool {
    if event.is_import() || entity.is_import() {
        return false;
    }

    let has_lower_version = event.version.is_some() && event.version < entity.version;
    has_lower_version && event.occurred_at > entity.occurred_at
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
            let expected = expected.map_or(Freshness::Newer, Freshness::Stale);
            assert_eq!(found, expected, "{event:?}");
        }
        assert_eq!(
            compare(RULES, &base, None, EqualVersion::Ignore),
            Freshness::Newer
        );
        let (unordered, other) = (position(None, None, 1, "b"), position(None, None, 0, "a"));
        let found = compare(RULES, &other, Some(&unordered), EqualVersion::Ignore);
        assert_eq!(found, Freshness::Newer);
    }

    #[test]
    fn an_equal_version_is_ignored_unless_ties_are_broken() {
        let (first, second) = (
            position(Some(3), Some(1), 0, "a"),
            position(Some(3), Some(2), 0, "b"),
        );
        assert_eq!(
            compare(RULES, &second, Some(&first), EqualVersion::Ignore),
            Freshness::Stale(Reason::EqualVersion)
        );
        assert_eq!(
            compare(RULES, &second, Some(&first), EqualVersion::TieBreak),
            Freshness::Newer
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
                    if compare(RULES, &event, entity.as_ref(), EqualVersion::TieBreak) == Freshness::Newer {
                        entity = Some(event);
                    }
                }
                prop_assert_eq!(entity, greatest.clone());
            }
        }
    }
}

//! Formats an event's place in the order of its entity as text that can be compared as bytes.
//!
//! Events reach an application's handlers concurrently, and the libraries that run those handlers
//! know nothing of providers. So each event is sent with a [`SortKey`]. In the user's transaction,
//! the library compares it with the key of the last event that it handled, and skips the `latest`
//! handlers if the new key is lower.
//!
//! [`decide`](crate::decide()) makes the key when the event is applied, or before it is forwarded.
//! Three rules follow from the fact that applications store keys:
//!
//! - They keep them for ever, so the format must never change.
//! - A key never depends on a counter alone, because restoring Sekali's database from a backup
//!   turns counters back.
//! - A stored key cannot be lowered. If a new event shows that a tie was ordered wrongly, the
//!   events that move up get higher keys and are sent again. See [`revise`].
//!
//! Changing a source's `tie` does not revise stored keys. If it changes between the arrivals of two
//! tied events, a `latest` handler and a table can end with different ones.
//!
//! # Example
//!
//! The event `evt_1` has a time and no version, and its source breaks ties by arrival.
//! Its key is these parts, joined:
//!
//! | part                 | is                                                    |
//! | -------------------- | ----------------------------------------------------- |
//! | `10.`                | the epoch: none. That is one hex digit, which is 0    |
//! | `10.`                | the version: none                                     |
//! | `g98867251edfa0001.` | the time. `g` says that 16 hex digits follow          |
//! | `g8000000000000001.` | the rank: 0                                           |
//! | `10.`                | the sender's sequence: none                           |
//! | `13.`                | the kind of [`TiePlace`]: by arrival                  |
//! | `b19b76daa9f4.`      | the time of arrival                                   |
//! | `10.17.`             | the inbox number 7, after a 0 that marks it unrevised |
//! | `6576745f31.`        | the event id in hex                                   |

use std::fmt::{self, Write as _};

use sekali_model::order::Position;

use super::tick::SequenceValue;

/// An event's place among the events of its entity. Earlier fields take precedence.
#[derive(Clone, Debug)]
pub struct SortKey {
    /// A key that this one directly follows, and starts with.
    /// The other fields then only order the keys that follow that same key.
    ///
    /// Example: a deletion without a time arrives at 12:00, and then a restore that is dated 11:59.
    /// The restore follows the deletion.
    pub after: Option<Box<SortKey>>,
    /// When an operator last reset the entity before this event, in milliseconds UTC.
    pub epoch_ms: Option<i64>,
    /// Whether earlier events of the entity have versions that no longer count.
    /// The key then sorts above every version.
    pub outranks_versions: bool,
    /// The event's version, time and rank.
    /// It also has the event's id, which is compared last, after `tie`.
    pub position: Position,
    /// The event's place in the sender's own sequence.
    pub sequence: Option<SequenceValue>,
    /// The event's place among the events that are equal in all earlier fields.
    pub tie: TiePlace,
}

/// An event's place among those with the same version, time and rank.
///
/// The variants are listed from lowest to highest, except that `Arrival` and `Revised` are compared
/// by their times of arrival first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TiePlace {
    /// The event lost to another event, although its own position may be higher. So its key has the
    /// winner's position, and sorts below the winner's key. The value is the event's own time, in
    /// nanoseconds UTC.
    Overruled(Option<i64>),
    /// The event arrived late, and is the oldest of this many tied events.
    /// A greater number sorts lower, so an even older event can still go below it.
    First(usize),
    /// The event id decides.
    Id,
    /// The arrival decides. Restoring the database from a backup turns `seq` back, so `seq` only
    /// counts within one millisecond.
    Arrival {
        /// When the event was received, in milliseconds UTC.
        received_at_ms: i64,
        /// The event's number in the inbox.
        seq: i64,
    },
    /// The event has this index in a revised order of the tied events, which replaces all earlier
    /// orders.
    Revised(TieGeneration, usize),
}

/// What was known when tied events were put in order.
/// It rises with every new event, so a later revision sorts above an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TieGeneration {
    /// The latest arrival among the known events, in milliseconds UTC.
    pub received_at_ms: i64,
    /// The number of tied events.
    pub tied: usize,
    /// The number of known events up to and including the tied ones.
    pub known: usize,
}

/// Returns the new places that turn the order `before` into `after`.
/// Both list inbox numbers, and `after` may have one more event.
///
/// A key that an application has stored cannot be lowered.
/// So all events from the first difference on get higher keys:
///
/// | before | after | new places                     |
/// | ------ | ----- | ------------------------------ |
/// | a b    | a b c | c                              |
/// | a c    | a b c | b, c                           |
/// | b c    | a b c | a, which goes below the others |
pub(crate) fn revise(
    before: &[i64],
    after: &[i64],
    generation: TieGeneration,
) -> Vec<(i64, TiePlace)> {
    let is_tie = after.len() >= 2;
    if !is_tie {
        return Vec::new();
    }

    // The new event has no stored key yet.
    // If it is the oldest, it can go below the others, and none of them has to be sent again.
    let new_event_is_oldest = after[1..] == *before;
    if new_event_is_oldest {
        return vec![(after[0], TiePlace::First(after.len()))];
    }

    let unchanged_len = before
        .iter()
        .zip(after)
        .take_while(|(old, new)| old == new)
        .count();
    after
        .iter()
        .enumerate()
        .skip(unchanged_len)
        .map(|(index, seq)| (*seq, TiePlace::Revised(generation, index)))
        .collect()
}

/// Formats the time by which events of different entities are compared: when the event happened, or
/// else when it arrived.
pub fn time_key(occurred_at_ns: Option<i64>, received_at_ms: i64) -> String {
    let time_ns = occurred_at_ns.unwrap_or(received_at_ms.saturating_mul(1_000_000));
    format!("{:016x}", to_unsigned(time_ns))
}

/// Maps a signed number to an unsigned one, and keeps the order.
/// Flipping the sign bit turns `i64::MIN` into 0.
fn to_unsigned(number: i64) -> u64 {
    number.cast_unsigned() ^ (1 << 63)
}

/// Converts a number that should not be negative. If it is, it counts as 0.
fn non_negative(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

/// Writes the count of a number's hex digits, those digits and a dot.
/// The count makes a shorter number sort lower: 15 is `1f.`, and 16 is `210.`.
fn write_number(f: &mut fmt::Formatter<'_>, number: impl Into<u128>) -> fmt::Result {
    let digits = format!("{:x}", number.into());
    let count = char::from_digit(digits.len() as u32, 36).ok_or(fmt::Error)?;
    write!(f, "{count}{digits}.")
}

/// Writes a signed number that may be missing.
/// A missing number is written as 0, and sorts below all others.
fn write_optional(f: &mut fmt::Formatter<'_>, number: Option<i64>) -> fmt::Result {
    match number {
        Some(number) => write_number(f, u128::from(to_unsigned(number)) + 1),
        None => write_number(f, 0_u8),
    }
}

impl fmt::Display for SortKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(earlier) = &self.after {
            earlier.fmt(f)?;
        }

        write_number(f, self.epoch_ms.map_or(0, non_negative))?;
        write_number(f, self.version_number())?;
        write_optional(f, self.position.occurred_at)?;
        write_optional(f, Some(self.position.rank))?;
        write_number(f, self.sequence_number())?;
        self.tie.write(f)?;

        // The id is written in hex, so that no character set or collation of a database changes its
        // order.
        for byte in self.position.event_id.bytes() {
            write!(f, "{byte:02x}")?;
        }
        f.write_char('.')
    }
}

impl SortKey {
    /// Returns the key of an event whose position alone decides, because no other event of its
    /// entity has the same time.
    pub fn of_position(position: Position) -> Self {
        Self {
            after: None,
            epoch_ms: None,
            outranks_versions: false,
            position,
            sequence: None,
            tie: TiePlace::Id,
        }
    }

    /// Returns the number that stands for the version. A missing version is 0, below all others.
    fn version_number(&self) -> u128 {
        const ABOVE_ALL_VERSIONS: u128 = 1 << 64;

        if self.outranks_versions {
            return ABOVE_ALL_VERSIONS;
        }
        match self.position.version {
            Some(version) => u128::from(non_negative(version) + 1),
            None => 0,
        }
    }

    /// Returns the number that stands for the place in the sender's sequence.
    fn sequence_number(&self) -> u128 {
        match self.sequence {
            // Flipping the sign bit keeps the order, as in `to_unsigned`.
            Some(SequenceValue::Number(number)) => number.cast_unsigned() ^ (1 << 127),
            Some(SequenceValue::Gregorian(time) | SequenceValue::Unix(time)) => u128::from(time),
            None => 0,
        }
    }
}

impl TiePlace {
    /// Writes its part of a sort key. The first number orders the variants.
    fn write(self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `Arrival` and `Revised` share their first number, so that an event which arrives after a
        // revision sorts above it. Within one millisecond the revision wins, because it has the
        // number of tied events where `Arrival` has 0.
        let numbers: &[u64] = match self {
            Self::Overruled(time_ns) => &[0, time_ns.map_or(0, to_unsigned)],
            Self::First(tied) => &[1, u64::from(u8::MAX).saturating_sub(tied as u64)],
            Self::Id => &[2],
            Self::Arrival {
                received_at_ms,
                seq,
            } => &[3, non_negative(received_at_ms), 0, non_negative(seq)],
            Self::Revised(generation, index) => &[
                3,
                non_negative(generation.received_at_ms),
                generation.tied as u64,
                generation.known as u64,
                index as u64,
            ],
        };

        for number in numbers {
            write_number(f, *number)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use sekali_model::order::EqualVersion;

    use super::*;
    use crate::{Freshness, RULES, compare};

    fn key(position: Position, tie: TiePlace) -> SortKey {
        SortKey {
            after: None,
            epoch_ms: None,
            outranks_versions: false,
            position,
            sequence: None,
            tie,
        }
    }

    fn at(occurred_at: i64) -> Position {
        Position {
            version: None,
            occurred_at: Some(occurred_at),
            rank: 0,
            event_id: "evt_1".into(),
        }
    }

    #[test]
    fn keys_are_in_the_order_of_the_gate() {
        let mut positions = Vec::new();
        for version in [None, Some(0), Some(15), Some(16), Some(i64::MAX)] {
            for occurred_at in [None, Some(i64::MIN), Some(-1), Some(0), Some(i64::MAX)] {
                for rank in [-1, 0, 16] {
                    for id in ["a", "a-", "ab", "B", "é"] {
                        positions.push(Position {
                            version,
                            occurred_at,
                            rank,
                            event_id: id.into(),
                        });
                    }
                }
            }
        }

        positions.retain(Position::is_placed);
        let keys: Vec<_> = positions
            .iter()
            .map(|at| (at, key(at.clone(), TiePlace::Id).to_string()))
            .collect();

        for (one, one_key) in &keys {
            for (other, other_key) in &keys {
                let freshness = compare(RULES, one, Some(other), EqualVersion::TieBreak);
                assert_eq!(
                    one_key > other_key,
                    freshness == Freshness::Newer,
                    "{one:?} {other:?}"
                );
            }
        }
    }

    #[test]
    fn each_field_takes_precedence_over_the_next() {
        let arrival = |received_at_ms, seq| TiePlace::Arrival {
            received_at_ms,
            seq,
        };
        let revised = |tied, index| {
            TiePlace::Revised(
                TieGeneration {
                    received_at_ms: 16,
                    tied,
                    known: 9,
                },
                index,
            )
        };
        let with_sequence = |number| SortKey {
            sequence: Some(SequenceValue::Number(number)),
            ..key(at(1), TiePlace::Id)
        };
        let following = |time| SortKey {
            after: Some(Box::new(key(at(1), arrival(16, 1)))),
            ..key(at(time), TiePlace::Id)
        };

        let rising = [
            key(at(1), TiePlace::Overruled(Some(2))),
            key(at(1), TiePlace::Overruled(Some(3))),
            key(at(1), TiePlace::First(3)),
            key(at(1), TiePlace::First(2)),
            key(at(1), TiePlace::Id),
            key(at(1), arrival(15, 900)),
            key(at(1), arrival(16, 1)),
            following(0),
            following(9),
            key(at(1), arrival(16, 900)),
            key(at(1), revised(2, 1)),
            key(at(1), revised(3, 0)),
            key(at(1), revised(3, 1)),
            key(at(1), arrival(17, 1)),
            with_sequence(-1),
            with_sequence(9),
            with_sequence(i128::MAX),
            key(at(2), TiePlace::First(2)),
            key(
                Position {
                    version: Some(i64::MAX),
                    ..at(0)
                },
                TiePlace::Id,
            ),
            SortKey {
                outranks_versions: true,
                ..key(at(0), TiePlace::Id)
            },
            SortKey {
                epoch_ms: Some(1),
                ..key(at(0), TiePlace::Id)
            },
        ];

        for pair in rising.windows(2) {
            assert!(pair[0].to_string() < pair[1].to_string(), "{pair:?}");
        }
    }

    #[test]
    fn the_form_that_applications_have_stored_is_kept() {
        let tie = TiePlace::Arrival {
            received_at_ms: 1_767_225_600_500,
            seq: 7,
        };
        assert_eq!(
            key(at(1_767_225_600_000_000_000), tie).to_string(),
            "10.10.g98867251edfa0001.g8000000000000001.10.13.b19b76daa9f4.10.17.6576745f31."
        );
        assert_eq!(time_key(None, 1_767_225_600_000), "98867251edfa0000");
    }

    #[test]
    fn only_the_events_from_the_first_difference_on_are_raised() {
        let generation = TieGeneration {
            received_at_ms: 1,
            tied: 3,
            known: 3,
        };
        let raised = |index| TiePlace::Revised(generation, index);
        assert_eq!(revise(&[], &[1], generation), []);
        assert_eq!(revise(&[1, 2], &[1, 2], generation), []);
        assert_eq!(revise(&[1, 2], &[1, 2, 3], generation), [(3, raised(2))]);
        assert_eq!(
            revise(&[1, 3], &[1, 2, 3], generation),
            [(2, raised(1)), (3, raised(2))]
        );
        assert_eq!(
            revise(&[2, 3], &[1, 2, 3], generation),
            [(1, TiePlace::First(3))]
        );
        assert_eq!(
            revise(&[2, 1], &[1, 2], generation),
            [(1, raised(0)), (2, raised(1))]
        );
    }
}

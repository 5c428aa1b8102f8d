//! Writes an event's place in the order of its entity as text that is compared as bytes.
//!
//! An application stores the key of the last event that it handled, and skips events with a lower one. It needs no
//! knowledge of providers for that. Applications keep these keys for ever, so their form must never change.

use std::fmt::{self, Write as _};

use sekali_model::order::Position;

use super::tick::SequenceValue;

/// An event's place among the events of its entity. Earlier fields take precedence.
#[derive(Clone, Debug)]
pub struct SortKey {
    /// A key that this one directly follows. The other fields then only order it among those that do the same.
    pub after: Option<Box<SortKey>>,
    /// When an operator last reset the entity before this event, in milliseconds UTC.
    pub epoch: Option<i64>,
    /// Whether earlier events of the entity have versions that no longer count.
    pub outranks_versions: bool,
    /// Its version, time and rank. Its id comes last.
    pub position: Position,
    /// Its place in the sender's own sequence.
    pub sequence: Option<SequenceValue>,
    /// Its place among the events that are equal so far.
    pub tie: TiePlace,
}

/// An event's place among those with the same version, time and rank. A later variant is a later place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TiePlace {
    /// It lost to an event with this position, although its own is higher. Holds its own time.
    Overruled(Option<i64>),
    /// It arrived late, and is the first of so many events.
    First(usize),
    /// The event id decides.
    Id,
    /// The arrival decides. A restore turns `seq` back, so it only counts within one millisecond.
    Arrival {
        /// When it was received, in milliseconds UTC.
        received_at: i64,
        /// Its number in the inbox.
        seq: i64,
    },
    /// It has this index in an order that replaces all earlier ones.
    Revised(Generation, usize),
}

/// What was known when tied events were put in order. It rises with every event that becomes known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation {
    /// The latest arrival among the known events, in milliseconds UTC.
    pub received_at: i64,
    /// The number of tied events.
    pub tied: usize,
    /// The number of known events up to their time.
    pub known: usize,
}

/// Returns the new places that turn the order `before` into `after`, which may have one more event.
///
/// A key that an application has stored cannot be lowered. So all events from the first difference on are raised:
///
/// | before | after | new places |
/// | ------ | ----- | ---------- |
/// | a b    | a b c | c          |
/// | a c    | a b c | b, c       |
/// | b c    | a b c | a, which goes below the others |
pub(crate) fn revise(
    before: &[i64],
    after: &[i64],
    generation: Generation,
) -> Vec<(i64, TiePlace)> {
    match after {
        [] | [_] => Vec::new(),
        [first, others @ ..] if others == before => vec![(*first, TiePlace::First(after.len()))],
        _ => {
            let kept = before
                .iter()
                .zip(after)
                .take_while(|(one, other)| one == other)
                .count();
            let raise = |(index, seq): (usize, &i64)| (*seq, TiePlace::Revised(generation, index));
            after.iter().enumerate().skip(kept).map(raise).collect()
        }
    }
}

/// Writes the time by which events of different entities are compared: the event's own, or else its arrival.
pub fn time_key(occurred_at: Option<i64>, received_at: i64) -> String {
    let nanoseconds = occurred_at.unwrap_or(received_at.saturating_mul(1_000_000));
    format!("{:016x}", unsigned(nanoseconds))
}

/// Maps a number to one without a sign, in the same order.
fn unsigned(number: i64) -> u64 {
    number.cast_unsigned() ^ (1 << 63)
}

/// Writes a number after the count of its digits, so that a shorter one is lower.
fn write_number(f: &mut fmt::Formatter<'_>, number: impl Into<u128>) -> fmt::Result {
    let digits = format!("{:x}", number.into());
    let count = char::from_digit(digits.len() as u32, 36).ok_or(fmt::Error)?;
    write!(f, "{count}{digits}.")
}

/// Writes 0 for a missing number, which is lower than any other.
fn write_optional(f: &mut fmt::Formatter<'_>, number: Option<i64>) -> fmt::Result {
    write_number(
        f,
        number.map_or(0, |number| u128::from(unsigned(number)) + 1),
    )
}

impl fmt::Display for SortKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let positive = |number: i64| u64::try_from(number).unwrap_or(0);
        let position = &self.position;
        if let Some(earlier) = &self.after {
            earlier.fmt(f)?;
        }
        write_number(f, self.epoch.map_or(0, positive))?;
        match position.version {
            _ if self.outranks_versions => write_number(f, 1_u128 << 64),
            Some(version) => write_number(f, positive(version) + 1),
            None => write_number(f, 0_u8),
        }?;
        write_optional(f, position.occurred_at)?;
        write_optional(f, Some(position.rank))?;
        match self.sequence {
            Some(SequenceValue::Number(number)) => {
                write_number(f, number.cast_unsigned() ^ (1 << 127))
            }
            Some(SequenceValue::Gregorian(time) | SequenceValue::Unix(time)) => {
                write_number(f, time)
            }
            None => write_number(f, 0_u8),
        }?;
        let tie: &[u64] = match self.tie {
            TiePlace::Overruled(time) => &[0, time.map_or(0, unsigned)],
            TiePlace::First(of) => &[1, u64::from(u8::MAX).saturating_sub(of as u64)],
            TiePlace::Id => &[2],
            TiePlace::Arrival { received_at, seq } => &[3, positive(received_at), 0, positive(seq)],
            TiePlace::Revised(
                Generation {
                    received_at,
                    tied,
                    known,
                },
                index,
            ) => &[
                3,
                positive(received_at),
                tied as u64,
                known as u64,
                index as u64,
            ],
        };
        tie.iter().try_for_each(|number| write_number(f, *number))?;
        // In hex, so that no character set or collation of a database changes it.
        position
            .event_id
            .bytes()
            .try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_char('.')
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
            epoch: None,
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
        for (one, own_key) in &keys {
            for (other, other_key) in &keys {
                let standing = compare(RULES, one, Some(other), EqualVersion::TieBreak);
                assert_eq!(
                    own_key > other_key,
                    standing == Freshness::Newer,
                    "{one:?} {other:?}"
                );
            }
        }
    }

    #[test]
    fn each_field_takes_precedence_over_the_next() {
        let arrival = |received_at, seq| TiePlace::Arrival { received_at, seq };
        let revised = |tied, index| {
            TiePlace::Revised(
                Generation {
                    received_at: 16,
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
                epoch: Some(1),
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
            received_at: 1_767_225_600_500,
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
        let generation = Generation {
            received_at: 1,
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

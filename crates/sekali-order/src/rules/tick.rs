//! Orders events that have the same timestamp, using the sequence information in their payloads.
//!
//! Most providers stamp events with whole seconds, so several events of one entity can share a tick
//! of that clock. Two kinds of clue can still order them:
//!
//! - A value that rises with each event, such as a counter or the time inside an id.
//!   See [`SequenceValue`].
//! - The previous values that an event reports, such as Stripe's `previous_attributes`.
//!   See [`link`].

use std::cmp::{Ordering, Reverse};

use sekali_verify::Json;

/// A value that increases with each event. Only values of the same variant can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceValue {
    /// A number.
    Number(i128),
    /// The time in a UUID of version 1 or 6, in tenths of microseconds.
    Gregorian(u64),
    /// The time in a ULID or a UUID of version 7, in milliseconds.
    Unix(u64),
}

impl SequenceValue {
    /// Parses an integer, a ULID or a time-based UUID.
    pub fn read(text: &str) -> Option<Self> {
        let text = text.trim();
        if let Ok(number) = text.parse() {
            return Some(Self::Number(number));
        }
        match text.len() {
            26 => ulid(text),
            36 => uuid(text),
            _ => None,
        }
    }

    /// Compares two values. Returns `None` if they are equal or not comparable.
    pub fn compare(self, other: Self) -> Option<Ordering> {
        let ordering = match (self, other) {
            (Self::Number(one), Self::Number(other)) => one.cmp(&other),
            (Self::Gregorian(one), Self::Gregorian(other))
            | (Self::Unix(one), Self::Unix(other)) => one.cmp(&other),
            _ => return None,
        };
        if ordering == Ordering::Equal {
            None
        } else {
            Some(ordering)
        }
    }
}

/// Reads the time from a ULID. It is in the first ten characters, each of which holds five bits.
fn ulid(text: &str) -> Option<SequenceValue> {
    const CROCKFORD: &[u8] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    let digit = |byte: u8| {
        let upper = byte.to_ascii_uppercase();
        let index = CROCKFORD.iter().position(|known| *known == upper)?;
        u64::try_from(index).ok()
    };

    // All characters are decoded, so that another id of the same length is not taken for a ULID.
    let digits = text.bytes().map(digit).collect::<Option<Vec<u64>>>()?;
    let time_ms = digits[..10].iter().fold(0, |sum, digit| sum << 5 | digit);
    Some(SequenceValue::Unix(time_ms))
}

/// Reads the time from a UUID, if its version has one.
/// The time is in the first three of the five groups.
fn uuid(text: &str) -> Option<SequenceValue> {
    let groups: Vec<&str> = text.split('-').collect();
    let [first, second, third, _, _] = groups[..] else {
        return None;
    };
    let hex = |group: &str| u64::from_str_radix(group, 16).ok();
    let first = hex(first)?;
    let second = hex(second)?;
    let third = hex(third)?;

    // The third group starts with the version.
    // Version 1 has the lowest bits of its time first, and the others have the highest first.
    let version = third >> 12;
    let rest = third & 0xfff;
    match version {
        1 => Some(SequenceValue::Gregorian(rest << 48 | second << 32 | first)),
        6 => Some(SequenceValue::Gregorian(first << 28 | second << 12 | rest)),
        7 => Some(SequenceValue::Unix(first << 16 | second)),
        _ => None,
    }
}

/// The change that an event reports.
#[derive(Clone, Copy)]
pub(crate) struct ChangedFields<'j> {
    /// The previous values of the changed fields.
    pub previous: Option<&'j Json<'j>>,
    /// The current values of all fields.
    pub current: Option<&'j Json<'j>>,
    /// How far the entity has come among states that it passes in one direction only, as an invoice
    /// is open before it is paid. It is `None` if that is unknown.
    pub stage: Option<usize>,
}

impl ChangedFields<'_> {
    /// Returns whether this event can directly follow `other`, because its previous values match
    /// the other's current ones.
    ///
    /// Example: an update whose previous values have the name Ada can follow an event whose object
    /// has that name.
    fn follows(self, other: ChangedFields<'_>) -> bool {
        // An event without previous values would match every other event, which shows nothing.
        let has_previous_values =
            matches!(self.previous, Some(Json::Object(previous)) if !previous.is_empty());
        has_previous_values
            && other.current.is_some()
            && matches_previous(self.previous, other.current)
    }
}

/// The maximum number of tied events that are linked. Each further event doubles the work.
pub(crate) const MAX_CHAIN: usize = 10;

/// The score of an event that follows another of the tied events.
const LINK_SCORE: u8 = 2;
/// The score of the first event if it follows the base.
/// It is lower, because an event between the two may be missing.
const BASE_SCORE: u8 = 1;

/// Finds the order in which most events follow the one before them.
/// `base` is the event before all of them, if that is known.
///
/// Returns indexes into `events`, oldest first, or `None` if the events imply no order. No event
/// comes before an event of a lower stage. Among equally good orders, the one closest to the input
/// wins.
///
/// Example: a status goes from `trial` to `active`, to `past_due` and back to `active` within one
/// second.
///
/// | event | previous   | current    | can follow |
/// | ----- | ---------- | ---------- | ---------- |
/// | 0     | `past_due` | `active`   | 2          |
/// | 1     | `trial`    | `active`   | the base   |
/// | 2     | `active`   | `past_due` | 0 or 1     |
///
/// Only in the order 1, 2, 0 does each event follow the one before it.
pub(crate) fn link(
    events: &[ChangedFields<'_>],
    base: Option<ChangedFields<'_>>,
) -> Option<Vec<usize>> {
    let scores = Scores::new(events, base);
    let (order, total) = scores.best_order();

    // With symmetric scores, every order is as good as its reverse. For two events, that says
    // nothing. For more, the links still show which events are neighbours, and the input decides
    // the direction.
    //
    // Example: two events switch a flag on, and one switches it off.
    // The one that switches it off must be in the middle.
    let shows_direction = !scores.are_symmetric();
    let shows_neighbours = events.len() > 2 && total >= LINK_SCORE;

    let stages = || events.iter().filter_map(|event| event.stage);
    let stages_differ = stages().min() != stages().max();

    if shows_direction || shows_neighbours || stages_differ {
        Some(order)
    } else {
        None
    }
}

/// The score of each event after each possible predecessor.
/// It is 0 if the event cannot follow that predecessor.
struct Scores {
    /// Indexed by the predecessor, then by the event. The base is the last predecessor.
    after: Vec<Vec<u8>>,
    /// The stage of each event.
    stages: Vec<Option<usize>>,
    /// The number of events, which is also the index of the base.
    len: usize,
}

/// The best way to order a set of events after a given predecessor.
/// The greater of two is the better.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Continuation {
    /// The sum of the scores of all events in the set.
    total: u8,
    /// The event to take first. With equal totals, the one that is earlier in the input wins.
    first: Reverse<usize>,
}

/// A set of tied events, with one bit for the index of each.
type EventSet = usize;

fn contains(set: EventSet, event: usize) -> bool {
    set & (1 << event) != 0
}

fn without(set: EventSet, event: usize) -> EventSet {
    set & !(1 << event)
}

impl Scores {
    fn new(events: &[ChangedFields<'_>], base: Option<ChangedFields<'_>>) -> Self {
        let scores_after = |predecessor: ChangedFields<'_>, score: u8| -> Vec<u8> {
            events
                .iter()
                .map(|event| if event.follows(predecessor) { score } else { 0 })
                .collect()
        };

        let mut after = Vec::with_capacity(events.len() + 1);
        for predecessor in events {
            after.push(scores_after(*predecessor, LINK_SCORE));
        }
        after.push(match base {
            Some(base) => scores_after(base, BASE_SCORE),
            None => vec![0; events.len()],
        });

        Self {
            after,
            stages: events.iter().map(|event| event.stage).collect(),
            len: events.len(),
        }
    }

    /// Returns the order with the highest total score, and that total.
    fn best_order(&self) -> (Vec<usize>, u8) {
        let all_events: EventSet = (1 << self.len) - 1;
        let base = self.len;
        let best = self.best_continuations(all_events);

        // Start after the base, and take the best next event until none remains.
        let mut order = Vec::new();
        let mut remaining = all_events;
        let mut predecessor = base;
        while remaining != 0 {
            let Reverse(next) = best[remaining][predecessor].first;
            order.push(next);
            remaining = without(remaining, next);
            predecessor = next;
        }

        (order, best[all_events][base].total)
    }

    /// Finds the best continuation for each set of remaining events and each predecessor.
    /// The result is indexed in that order.
    ///
    /// This is the Held–Karp search for a best path. Removing an event from a set lowers the set's
    /// number. So if the sets are solved in ascending order, whatever remains after a set's first
    /// event is already solved.
    fn best_continuations(&self, all_events: EventSet) -> Vec<Vec<Continuation>> {
        let mut best = vec![vec![Continuation::default(); self.len + 1]; all_events + 1];
        for remaining in 1..=all_events {
            let events = || (0..self.len).filter(|event| contains(remaining, *event));

            // Only an event of the lowest stage may come next.
            // An unknown stage is `None`, which passes that test too.
            let lowest_stage = events().filter_map(|event| self.stages[event]).min();
            for (predecessor, scores) in self.after.iter().enumerate() {
                best[remaining][predecessor] = events()
                    .filter(|next| self.stages[*next] <= lowest_stage)
                    .map(|next| Continuation {
                        total: scores[next] + best[without(remaining, next)][next].total,
                        first: Reverse(next),
                    })
                    .max()
                    .unwrap_or_default();
            }
        }
        best
    }

    /// Returns whether every link also holds backwards, and the base favours no event.
    fn are_symmetric(&self) -> bool {
        let after_base = &self.after[self.len];
        for one in 0..self.len {
            for other in 0..self.len {
                let holds_backwards = self.after[one][other] == self.after[other][one];
                if !holds_backwards || after_base[one] != after_base[other] {
                    return false;
                }
            }
        }
        true
    }
}

/// Returns whether `previous` matches `current`. In objects, only the members of `previous` count.
/// Null equals a missing value.
fn matches_previous(previous: Option<&Json<'_>>, current: Option<&Json<'_>>) -> bool {
    match (previous, current) {
        (Some(Json::Object(previous)), Some(Json::Object(current))) => {
            previous.iter().all(|(name, value)| {
                let found = current.iter().find(|(other, _)| other == name);
                matches_previous(Some(value), found.map(|(_, value)| value))
            })
        }
        (None | Some(Json::Null), None | Some(Json::Null)) => true,
        (previous, current) => previous == current,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(one: &str, other: &str) -> Option<Ordering> {
        SequenceValue::read(one)?.compare(SequenceValue::read(other)?)
    }

    #[test]
    fn time_based_ids_are_ordered() {
        // RFC 9562 has the first of each pair, which all hold 2022-02-22T19:22:22Z.
        let later = [
            (
                "C232AB00-9414-11EC-B3C8-9F6BDECED846",
                "c232ab01-9414-11ec-8000-000000000000",
            ),
            (
                "1EC9414C-232A-6B00-B3C8-9F6BDECED846",
                "1ec9414c-232a-6b01-8000-000000000000",
            ),
            (
                "017F22E2-79B0-7CC3-98C4-DC0C0C07398F",
                "017f22e2-79b1-7000-8000-000000000000",
            ),
            ("01ARZ3NDEKTSV4RRFFQ69G5FAV", "01ARZ3NDEM0000000000000000"),
            ("9", "10"),
        ];
        for (one, other) in later {
            assert_eq!(order(one, other), Some(Ordering::Less), "{one}");
            assert_eq!(order(other, one), Some(Ordering::Greater), "{one}");
            assert_eq!(order(one, one), None, "{one}");
        }

        let random = "919108f7-52d1-4320-9bac-f847db4148a8";
        assert_eq!(SequenceValue::read(random), None);
        assert_eq!(SequenceValue::read("evt_1"), None);
        assert_eq!(order("12", "01ARZ3NDEKTSV4RRFFQ69G5FAV"), None);
    }

    /// Compares two events, each of which reports its previous status.
    fn chain(
        previous: [Option<&str>; 2],
        current: [&str; 2],
        base: Option<&str>,
    ) -> Option<Ordering> {
        let text = |value: &str| format!(r#"{{"status":"{value}","other":1}}"#);
        let before = previous.map(|value| value.map(|value| format!(r#"{{"status":"{value}"}}"#)));
        let (now, base) = (current.map(text), base.map(text));

        let json = |text: &'static str| Json::parse(text.as_bytes()).unwrap();
        // Leaked because `Json` borrows from its text.
        let read = |text: String| -> &'static Json<'static> {
            Box::leak(Box::new(json(Box::leak(text.into_boxed_str()))))
        };
        let [one, other] = before.map(|text| text.map(read));
        let [one_now, other_now] = now.map(read);

        let changed = |previous, current| ChangedFields {
            previous,
            current: Some(current),
            stage: None,
        };
        let base = base.map(|text| changed(None, read(text)));
        link(&[changed(one, one_now), changed(other, other_now)], base)
            .map(|order| order[0].cmp(&order[1]))
    }

    /// Orders events that each change a status, given as its previous and current value.
    fn link_statuses(changes: &[[&str; 2]], base: Option<&str>) -> Option<Vec<usize>> {
        let text = |status: &str| format!(r#"{{"status":"{status}"}}"#);
        let texts: Vec<_> = changes.iter().map(|change| change.map(text)).collect();
        let documents: Vec<_> = texts
            .iter()
            .map(|texts| {
                texts
                    .each_ref()
                    .map(|text| Json::parse(text.as_bytes()).unwrap())
            })
            .collect();

        let events: Vec<_> = documents
            .iter()
            .map(|[previous, current]| ChangedFields {
                previous: Some(previous),
                stage: None,
                current: Some(current),
            })
            .collect();

        let base = base.map(text);
        let base = base
            .as_ref()
            .map(|text| Json::parse(text.as_bytes()).unwrap());
        let base = base.as_ref().map(|json| ChangedFields {
            stage: None,
            previous: None,
            current: Some(json),
        });
        link(&events, base)
    }

    #[test]
    fn several_events_form_the_longest_chain() {
        let changes = [
            ["past_due", "active"],
            ["trial", "active"],
            ["active", "past_due"],
        ];
        assert_eq!(link_statuses(&changes, Some("trial")), Some(vec![1, 2, 0]));
        // Every link holds backwards too, but the last event must be between the others.
        let changes = [["off", "on"], ["off", "on"], ["on", "off"]];
        assert_eq!(link_statuses(&changes, None), Some(vec![0, 2, 1]));
        // That all of them can follow the base shows no order.
        let changes = [["a", "b"], ["a", "c"], ["a", "d"]];
        assert_eq!(link_statuses(&changes, Some("a")), None);
    }

    #[test]
    fn previous_values_order_tied_events() {
        let created = chain([Some("incomplete"), None], ["active", "incomplete"], None);
        assert_eq!(created, Some(Ordering::Greater));
        // Either may follow the other, unless the state before both is known.
        let (previous, current) = ([Some("active"), Some("past_due")], ["past_due", "active"]);
        assert_eq!(chain(previous, current, None), None);
        assert_eq!(
            chain(previous, current, Some("active")),
            Some(Ordering::Less)
        );
        // An event between them is still missing.
        let (previous, current) = ([Some("a"), Some("c")], ["b", "d"]);
        assert_eq!(chain(previous, current, Some("a")), Some(Ordering::Less));
        assert_eq!(chain(previous, current, Some("x")), None);
        assert_eq!(chain([None, None], ["a", "b"], Some("a")), None);
    }
}

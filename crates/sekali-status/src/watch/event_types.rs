//! Each source's statistics about its event types: how many events arrived, and whether any event
//! has ever done something.
//!
//! Workers count nothing, and only mark an event that needs an operator. A background task counts
//! the inbox ([`count_event_types`]), and a reader adds the newest events itself. An event's result
//! changes with a retry or a replay, so results are not summed up. Instead, the statistics keep the
//! sequence numbers of each type's newest events, and a reader looks up their results.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::findings::JobFindings;

mod marks;
mod report;
mod shifted;
mod store;
pub(crate) mod typos;

pub(crate) use marks::{MAX_MARKED, Mismatch, UndoneEvent};
pub use report::{EventTypeRow, ResultCount, SourceTypes, read_event_types, read_type_names};
pub use store::count_event_types;
pub use store::{AllEventTypeStats, DismissCauses, ReadDismissed, first_webhooks};

/// The most types of a source that are counted separately. Senders choose the types.
const MAX_TYPES: usize = 250;
/// How many of a type's newest events are remembered.
const MAX_NEWEST: usize = 100;

/// The statistics of one source. They are stored as JSON, so the names of the fields must not
/// change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EventTypeStats {
    /// When the first counted event arrived, in milliseconds UTC.
    since: Option<i64>,
    pub(crate) types: BTreeMap<String, TypeCount>,
    /// The types beyond [`MAX_TYPES`], together.
    others: TypeCount,
    /// Whether an event has done something, or that can no longer be ruled out.
    pub(crate) has_acted: bool,
    /// While `has_acted` is false, the events that may still do something, because they wait or
    /// have failed.
    unfinished: Vec<i64>,
    /// The events that lose against an older event, which was stored with another `time_offset`.
    /// Oldest first.
    pub(crate) shifted: Vec<i64>,
    /// The events that a misspelled pattern has left out, by their type.
    pub(crate) mistyped: BTreeMap<String, typos::MistypedEvents>,
    /// The candidates for `mismatches` and `undone`: events that are marked, or that a worker may
    /// still mark.
    suspects: Vec<i64>,
    /// The events among `suspects` that do not match their effects, by `seq`.
    /// `find_marked` fills it.
    #[serde(skip)]
    pub(crate) mismatches: BTreeMap<i64, Mismatch>,
    /// The events among `suspects` that have left work undone, by `seq`. `find_marked` fills it.
    #[serde(skip)]
    pub(crate) undone: BTreeMap<i64, UndoneEvent>,
}

/// The events of one type.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TypeCount {
    pub(crate) received: i64,
    /// When the last one arrived, in milliseconds UTC.
    pub(crate) last_at: i64,
    /// How many of them `reconcile` has filled in.
    filled: i64,
    /// The time of the first one that came as a webhook, in milliseconds UTC. Old counts lack it.
    first_webhook_at: Option<i64>,
    /// The `seq` of the newest ones, oldest first.
    newest: Vec<i64>,
}

impl TypeCount {
    fn has_webhook(&self) -> bool {
        self.received > self.filled
    }

    fn newest(&self, len: usize) -> &[i64] {
        &self.newest[self.newest.len().saturating_sub(len)..]
    }
}

/// Why the events of a source do nothing.
/// The serialized names are stored when an operator dismisses one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IdleCause {
    /// They are Stripe's thin events.
    Thin,
    /// No type was found in them.
    Untyped,
    /// This pattern of an effect or a handler almost matches their type.
    NearMiss(String),
    /// No cause is known.
    Unknown,
}

/// Something about a source that an operator has accepted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dismissal {
    /// The order of this key, list or column is lost.
    LostOrder(String),
    /// The events up to this `seq` have lost against an event with another `time_offset`.
    ShiftedUpTo(i64),
    /// Events of this type get this detail code, because they do not match their effects.
    Mismatch {
        /// The type of the events.
        event_type: String,
        /// What they lack.
        detail: String,
    },
    /// A cause that a detector has found, with its count at that time.
    Found {
        /// The cause, in words that no other problem of the source uses.
        cause: String,
        /// How many rows or events had it.
        count: u64,
        /// When it was found, in milliseconds UTC.
        at: i64,
    },
    /// The source's events do nothing, for this cause.
    #[serde(untagged)]
    Idle(IdleCause),
}

/// All that an operator has accepted for a source.
pub(crate) type Dismissals = BTreeSet<Dismissal>;

/// Returns the causes that a job has found and no operator has dismissed, each with its count.
pub fn open_causes(findings: &JobFindings, dismissed: &Dismissals) -> BTreeMap<String, u64> {
    let mut open = findings.causes.clone();
    open.retain(|cause, count| {
        let since = findings.since.get(cause).copied();
        !is_dismissed(dismissed, cause, *count, since)
    });
    open
}

/// Returns whether a [`Dismissal::Found`] covers a cause that `count` rows or events have now.
///
/// A dismissed cause is reported again if its count grows, or if it has ended and come back.
/// `since_ms` is the time since which it has been present without a break, if that is known.
///
/// Example: an import at noon finds 3 missing rows, and an operator dismisses them. Later imports
/// may find up to 3 missing rows. But if one finds none and the next finds 1, that row is reported.
pub(crate) fn is_dismissed(
    dismissed: &Dismissals,
    cause: &str,
    count: u64,
    since_ms: Option<i64>,
) -> bool {
    dismissed.iter().any(|dismissal| {
        let Dismissal::Found {
            cause: dismissed_cause,
            count: dismissed_count,
            at: found_at,
        } = dismissal
        else {
            return false;
        };
        let has_grown = count > *dismissed_count;
        let has_returned = since_ms.is_some_and(|since| since > *found_at);
        dismissed_cause == cause && !has_grown && !has_returned
    })
}

impl EventTypeStats {
    /// Counts an event. Events must come in the order of `seq`, and [`Self::trim`] must follow the
    /// last.
    ///
    /// `webhook_at` is the event's own time in milliseconds UTC, or `None` if it was filled in.
    fn add(&mut self, event_type: &str, seq: i64, received_at: i64, webhook_at: Option<i64>) {
        self.since.get_or_insert(received_at);
        let count = self.types.entry(event_type.to_owned()).or_default();
        if !count.has_webhook() {
            count.first_webhook_at = webhook_at;
        }
        count.filled += i64::from(webhook_at.is_none());
        count.received += 1;
        count.last_at = count.last_at.max(received_at);
        count.newest.push(seq);
    }

    /// Enforces the limits. The rarest types are merged into `others`, so that a flood of types
    /// cannot push out those that matter.
    fn trim(&mut self) {
        let mut ranked: Vec<_> = self
            .types
            .iter()
            .map(|(name, count)| (count.received, count.last_at, name.clone()))
            .collect();
        ranked.sort_unstable();
        ranked.truncate(ranked.len().saturating_sub(MAX_TYPES));
        for rare in ranked
            .iter()
            .filter_map(|(.., name)| self.types.remove(name))
        {
            self.others.received += rare.received;
            self.others.last_at = self.others.last_at.max(rare.last_at);
            self.others.newest.extend(rare.newest);
        }
        self.others.newest.sort_unstable();
        for count in self.types.values_mut().chain([&mut self.others]) {
            count.newest = count.newest(MAX_NEWEST).to_vec();
        }
    }

    /// Lists each type's name and count.
    /// The last entry is the count of `others`, without a name, unless it is zero.
    fn counts(&self) -> impl Iterator<Item = (Option<&str>, &TypeCount)> {
        let named = self
            .types
            .iter()
            .map(|(name, count)| (Some(&**name), count));
        named.chain((self.others.received > 0).then_some((None, &self.others)))
    }

    /// Returns the number of events.
    pub(crate) fn received(&self) -> i64 {
        self.counts().map(|(_, count)| count.received).sum()
    }

    /// Returns how many events have finished without doing anything, if no event has done
    /// something.
    pub(crate) fn idle_events(&self) -> Option<i64> {
        (!self.has_acted).then(|| self.received() - self.unfinished.len() as i64)
    }

    /// Returns the `seq` and the type of the source's newest events, newest first.
    pub(crate) fn newest(&self, len: usize) -> Vec<(i64, Option<&str>)> {
        let mut newest: Vec<_> = self
            .counts()
            .flat_map(|(name, count)| count.newest(len).iter().map(move |seq| (*seq, name)))
            .collect();
        newest.sort_unstable_by(|one, other| other.cmp(one));
        newest.truncate(len);
        newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dismissed_cause_returns_when_it_grows_or_appears_again() {
        let dismissed = Dismissals::from([Dismissal::Found {
            cause: "row missing".to_owned(),
            count: 3,
            at: 1000,
        }]);
        assert!(is_dismissed(&dismissed, "row missing", 3, Some(1000)));
        assert!(is_dismissed(&dismissed, "row missing", 2, None));

        assert!(!is_dismissed(&dismissed, "row missing", 4, Some(1000)));
        assert!(!is_dismissed(&dismissed, "row missing", 3, Some(1001)));
        assert!(!is_dismissed(&dismissed, "row differs", 3, Some(1000)));
    }

    #[test]
    fn endless_types_lose_no_event_and_push_out_no_frequent_type() {
        let mut stats = EventTypeStats::default();
        for seq in 1..=30_000 {
            let is_real = seq > 20_000 && seq % 10 == 0;
            let name = if is_real {
                "paid".to_owned()
            } else {
                format!("type-{seq}")
            };
            stats.add(&name, seq, seq, Some(0));
            if seq % 1000 == 0 {
                stats.trim();
            }
        }
        assert_eq!((stats.types.len(), stats.received()), (MAX_TYPES, 30_000));
        assert_eq!(stats.types["paid"].received, 1000);
        assert!(
            stats
                .counts()
                .all(|(_, count)| count.newest.len() <= MAX_NEWEST)
        );
        assert_eq!(
            stats.newest(2),
            [(30_000, Some("paid")), (29_999, Some("type-29999"))]
        );
    }
}

//! Decides whether an observation is newer than a row of the mirror. No I/O.
//!
//! Nobody knows exactly when an object was in a state. An event has its time in whole seconds, and
//! the API may answer with a state that is some seconds old. So each observation has an
//! [`Interval`]. If two intervals do not overlap, the later one wins. If they do and the objects
//! differ, the likelier one is kept, and a read of the object settles it.
//!
//! Example: a subscription is set to cancel, and that is taken back in the same second. Each event
//! names the other's state as its former one, so neither is known to be newer. Sekali reads the
//! subscription, and repeats that until a read began surely after that second.

/// The provider's time at which an object was in a state, in nanoseconds UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interval {
    /// The state includes every change before this time.
    pub earliest_ns: i64,
    /// The state includes no change at this time or later.
    pub latest_ns: i64,
}

/// A state of an object, as far as the order needs it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectVersion {
    /// When the object was in this state.
    pub interval: Interval,
    /// The hash of the state. `None` if the object is deleted.
    pub digest: Option<i64>,
    /// The hash of the state before, if an event has named the former values.
    pub previous_digest: Option<i64>,
    /// Whether an event has reported this state as the object's first.
    pub is_first: bool,
    /// Whether the API has shown this state, and no event has come since.
    pub is_read: bool,
}

/// How Sekali learned of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// From a webhook, or from the provider's log.
    Event,
    /// From the API.
    Read,
}

/// How an observation compares with a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It replaces the row.
    Newer,
    /// It shows the row's state again.
    Same,
    /// It changes nothing.
    Older,
    /// It replaces the row, until a read shows whether that was right.
    ProbablyNewer,
    /// It changes nothing, and a read has to show whether that was right.
    ProbablyOlder,
}

impl Interval {
    /// Returns the interval of a state that was seen in both.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self {
            earliest_ns: self.earliest_ns.max(other.earliest_ns),
            latest_ns: self.latest_ns.max(other.latest_ns),
        }
    }
}

impl ObjectVersion {
    /// Compares this state with the stored one. `resolution_ns` is the precision of events' times.
    pub fn compare(&self, stored: &Self, evidence: Evidence, resolution_ns: i64) -> Verdict {
        let (own, other) = (self.interval, stored.interval);
        let is_surely_newer = match evidence {
            Evidence::Event => own.earliest_ns >= other.latest_ns,
            // The API does not go back in time, so of two reads the later one wins.
            Evidence::Read if stored.is_read => own.earliest_ns > other.earliest_ns,
            Evidence::Read => own.earliest_ns >= other.earliest_ns.saturating_add(resolution_ns),
        };
        if is_surely_newer {
            return Verdict::Newer;
        }
        if own.latest_ns <= other.earliest_ns {
            return Verdict::Older;
        }
        if self.digest == stored.digest {
            return Verdict::Same;
        }

        // Nothing follows a deletion so closely. An id that is used again gets a later event, or
        // comes with the next list.
        if stored.digest.is_none() {
            return Verdict::Older;
        }
        match evidence {
            Evidence::Read => Verdict::ProbablyOlder,
            Evidence::Event => self.break_tie(stored),
        }
    }

    /// Compares an event with a state whose interval overlaps its own.
    ///
    /// Three changes within one second that end where they began can fool this, if they also arrive
    /// out of order. The daily import repairs that row.
    fn break_tie(&self, stored: &Self) -> Verdict {
        let follows = self.previous_digest.is_some() && self.previous_digest == stored.digest;
        let precedes = stored.previous_digest.is_some() && stored.previous_digest == self.digest;
        // A read may have seen the stored state again after this event.
        let ends_last = self.interval.latest_ns >= stored.interval.latest_ns;

        if self.digest.is_none() {
            Verdict::Newer
        } else if self.is_first || precedes && !follows {
            Verdict::Older
        } else if !ends_last {
            Verdict::ProbablyOlder
        } else if stored.is_first || follows && stored.previous_digest.is_some() && !precedes {
            Verdict::Newer
        } else {
            Verdict::ProbablyNewer
        }
    }

    /// Returns what is known after the stored state was seen again.
    #[must_use]
    pub fn seen_again(&self, stored: &Self) -> Self {
        Self {
            interval: self.interval.max(stored.interval),
            digest: stored.digest,
            previous_digest: self.previous_digest.or(stored.previous_digest),
            is_first: self.is_first && stored.is_first,
            is_read: self.is_read,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Evidence::{Event, Read};
    use super::Verdict::{Newer, Older, ProbablyNewer, ProbablyOlder, Same};
    use super::*;

    fn read(earliest_ns: i64, latest_ns: i64, digest: i64) -> ObjectVersion {
        ObjectVersion {
            interval: Interval {
                earliest_ns,
                latest_ns,
            },
            digest: Some(digest),
            ..ObjectVersion::default()
        }
    }

    fn event(at: i64, from: i64, to: i64) -> ObjectVersion {
        ObjectVersion {
            previous_digest: Some(from),
            ..read(at, at + 1, to)
        }
    }

    #[test]
    fn a_read_needs_to_wait_only_for_the_end_of_an_events_second() {
        let [stored, later] = [read(10, 20, 1), read(11, 21, 2)];
        assert_eq!(later.compare(&stored, Read, 10), ProbablyOlder);
        let stored = ObjectVersion {
            is_read: true,
            ..stored
        };
        assert_eq!(later.compare(&stored, Read, 10), Newer);
    }

    #[test]
    fn only_what_cannot_be_told_needs_a_read() {
        let created = ObjectVersion {
            is_first: true,
            ..read(10, 11, 1)
        };
        let deleted = ObjectVersion {
            digest: None,
            ..read(10, 11, 0)
        };
        for (case, stored, new, evidence, expected) in [
            (
                "a later second",
                event(10, 1, 2),
                event(11, 7, 8),
                Event,
                Newer,
            ),
            (
                "an earlier second",
                event(10, 1, 2),
                event(9, 7, 8),
                Event,
                Older,
            ),
            ("a chain", event(10, 1, 2), event(10, 2, 3), Event, Newer),
            (
                "a chain in reverse",
                event(10, 2, 3),
                event(10, 1, 2),
                Event,
                Older,
            ),
            (
                "there and back",
                event(10, 2, 1),
                event(10, 1, 2),
                Event,
                ProbablyNewer,
            ),
            (
                "a gap",
                event(10, 1, 2),
                event(10, 3, 4),
                Event,
                ProbablyNewer,
            ),
            (
                "an unknown past",
                read(10, 11, 2),
                event(10, 2, 3),
                Event,
                ProbablyNewer,
            ),
            ("after the creation", created, read(10, 11, 5), Event, Newer),
            ("a late creation", read(10, 11, 5), created, Event, Older),
            ("a deletion", event(10, 1, 2), deleted, Event, Newer),
            ("after a deletion", deleted, event(10, 1, 2), Event, Older),
            (
                "a page from before a deletion",
                deleted,
                read(6, 13, 2),
                Read,
                Older,
            ),
            (
                "an id that is used again",
                deleted,
                read(11, 18, 2),
                Read,
                Newer,
            ),
            (
                "an event within a read",
                read(6, 13, 2),
                event(10, 2, 3),
                Event,
                ProbablyOlder,
            ),
            (
                "a read that confirms",
                event(10, 1, 2),
                read(6, 13, 2),
                Read,
                Same,
            ),
            (
                "a read that may lag",
                event(10, 1, 2),
                read(6, 13, 1),
                Read,
                ProbablyOlder,
            ),
            ("a later read", read(6, 13, 1), read(7, 14, 2), Read, Newer),
        ] {
            assert_eq!(new.compare(&stored, evidence, 1), expected, "{case}");
        }
    }
}

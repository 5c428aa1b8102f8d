//! The low-water mark of a queue: no row is below it, and no open transaction can still insert one there.

use std::time::{Duration, Instant};

/// Tracks the mark of a sequence that grows at its end, although an older transaction may commit a lower position late.
#[derive(Default)]
pub(super) struct LowWaterMark {
    /// The position at which claims start to scan.
    pub(super) from: i64,
    /// Earlier ends of the queue, oldest first.
    ends: Vec<EndMark>,
}

/// The end of a queue at one time.
pub(super) struct EndMark {
    at: Instant,
    position: i64,
    /// Every transaction that could still insert a lower position has an id below this.
    before: Option<i64>,
}

/// When the queue's bounds were read, and which transactions were open.
pub(super) struct BoundsObservation {
    pub(super) began: Instant,
    pub(super) open: Option<(i64, i64)>,
    /// After this time a transaction is assumed to have ended.
    pub(super) max_transaction_age: Duration,
}

impl LowWaterMark {
    /// Returns whether the last recorded end is above `position`.
    pub(super) fn ended_above(&self, position: i64) -> bool {
        self.ends
            .last()
            .is_some_and(|last| last.position > position)
    }

    /// Updates the mark. `first` is the lowest row that exists. Transactions that begin from now on insert above `end`.
    pub(super) fn update(
        &mut self,
        first: Option<i64>,
        end: Option<i64>,
        observation: BoundsObservation,
    ) {
        let BoundsObservation {
            began,
            open,
            max_transaction_age,
        } = observation;
        if let Some(position) = end
            && self.ends.last().is_none_or(|last| last.position < position)
        {
            self.ends.push(EndMark {
                at: began,
                position,
                before: open.map(|(_, next)| next),
            });
        }
        // An end is safe once all transactions that were open at its time have ended.
        let is_over = |end: &EndMark| {
            let oldest = open.map(|(oldest, _)| oldest);
            began.duration_since(end.at) >= max_transaction_age
                || end.before.is_some_and(|before| oldest >= Some(before))
        };
        let over = self.ends.partition_point(is_over);
        let Some(safe) = over.checked_sub(1).map(|last| self.ends[last].position) else {
            return;
        };
        self.ends.drain(..over - 1);
        self.from = first.map_or(safe, |first| safe.min(first));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_AGE: Duration = Duration::from_secs(30);

    fn observation(open: Option<(i64, i64)>, began: Instant) -> BoundsObservation {
        BoundsObservation {
            began,
            open,
            max_transaction_age: MAX_AGE,
        }
    }

    #[test]
    fn the_mark_waits_for_late_commits() {
        let mut mark = LowWaterMark::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        mark.update(Some(5), Some(10), observation(None, at(0)));
        assert_eq!(mark.from, 0, "a lower one may still come");
        mark.update(Some(90), Some(100), observation(None, at(15)));
        assert_eq!(mark.from, 0);
        mark.update(Some(190), Some(200), observation(None, at(30)));
        assert_eq!(mark.from, 10, "those up to 10 are all there");
        mark.update(Some(90), Some(200), observation(None, at(45)));
        assert_eq!(mark.from, 90, "the lowest existing row");
        mark.update(None, None, observation(None, at(90)));
        assert_eq!(mark.from, 200);
    }

    #[test]
    fn the_mark_advances_once_older_transactions_end() {
        let mut mark = LowWaterMark::default();
        let now = Instant::now();
        mark.update(Some(5), Some(10), observation(Some((70, 80)), now));
        mark.update(Some(90), Some(100), observation(Some((79, 90)), now));
        assert_eq!(mark.from, 0, "transaction 79 is still open");
        mark.update(Some(190), Some(200), observation(Some((80, 99)), now));
        assert_eq!(mark.from, 10);
        mark.update(None, None, observation(Some((99, 99)), now));
        assert_eq!(mark.from, 200);
    }
}

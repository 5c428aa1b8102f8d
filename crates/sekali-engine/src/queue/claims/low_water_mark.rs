//! The low-water mark of a queue: no row is below it, and no open transaction can still insert one
//! there.

use std::time::{Duration, Instant};

/// Tracks the low-water mark of a sequence of positions, which are chunk ids or due times.
///
/// The sequence grows at its end, but a transaction that began earlier may still commit a lower
/// position. So the mark cannot simply follow the lowest visible row. It moves up to a past end of
/// the queue only once that end is *safe*: all transactions that were open at its time have ended.
#[derive(Default)]
pub(super) struct LowWaterMark {
    /// The position at which claims start to scan.
    pub(super) from: i64,
    /// Earlier ends of the queue, oldest first.
    ends: Vec<EndMark>,
}

/// The end of a queue at one time.
pub(super) struct EndMark {
    observed_at: Instant,
    position: i64,
    /// Every transaction that could still insert a lower position has an id below this.
    /// `None` if the database reports no ids.
    next_transaction_id: Option<i64>,
}

/// When the queue's bounds were read, and which transactions were open.
pub(super) struct BoundsObservation {
    pub(super) began: Instant,
    /// The id of the oldest open transaction and that of the next one to begin, if the database
    /// reports them.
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

    /// Updates the mark. `first` is the lowest row that exists.
    /// Transactions that begin from now on insert above `end`.
    ///
    /// Example: the queue ends at 10 while transactions 70 to 79 are open. Later its lowest visible
    /// row is 90, but transaction 79 is still open and might commit row 9, so the mark stays at 0.
    /// Once the oldest open transaction is 80, the mark moves to 10.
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
        let oldest_transaction_id = open.map(|(oldest, _)| oldest);
        let next_transaction_id = open.map(|(_, next)| next);

        // Remember the present end if the queue has grown, so that the mark can move there later.
        if let Some(position) = end
            && self.ends.last().is_none_or(|last| last.position < position)
        {
            self.ends.push(EndMark {
                observed_at: began,
                position,
                next_transaction_id,
            });
        }

        // An end is safe once all transactions that were open at its time have ended.
        // Either their age or their ids show that.
        let is_safe = |end: &EndMark| {
            let is_old_enough = began.duration_since(end.observed_at) >= max_transaction_age;
            let have_all_ended = end
                .next_transaction_id
                .is_some_and(|next_id| oldest_transaction_id >= Some(next_id));
            is_old_enough || have_all_ended
        };
        let safe_count = self.ends.partition_point(is_safe);
        if safe_count == 0 {
            return;
        }

        // The newest safe end is kept, because a row below it may hold the mark back until a later
        // update.
        let newest_safe_index = safe_count - 1;
        let safe_position = self.ends[newest_safe_index].position;
        self.ends.drain(..newest_safe_index);
        self.from = first.map_or(safe_position, |first| safe_position.min(first));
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

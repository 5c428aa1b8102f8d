//! Where a queue begins, as far as that is known: behind whatever no open transaction can add any more.

use std::time::{Duration, Instant};

/// Things in their order, which are added at the end, but for what transactions add that began earlier.
#[derive(Default)]
pub(super) struct LowWaterMark {
    /// Where it begins.
    pub(super) from: i64,
    /// Where it ended, some times ago.
    ends: Vec<EndMark>,
}

/// Where a queue ended at a time.
pub(super) struct EndMark {
    at: Instant,
    place: i64,
    /// Every transaction that could still add something lower is below this number.
    before: Option<i64>,
}

/// When somebody looked, and which transactions were at work.
pub(super) struct Observation {
    pub(super) began: Instant,
    pub(super) open: Option<(i64, i64)>,
    /// After how long a transaction is over, whatever is known.
    pub(super) over_after: Duration,
}

impl LowWaterMark {
    /// Tells whether it ended behind a place before.
    pub(super) fn ends_behind(&self, place: i64) -> bool {
        self.ends.last().is_some_and(|last| last.place > place)
    }

    /// Notes the first that is there, and behind what everything will stand that is added from now on.
    pub(super) fn looked(&mut self, first: Option<i64>, end: Option<i64>, look: Observation) {
        let Observation {
            began,
            open,
            over_after,
        } = look;
        if let Some(place) = end
            && self.ends.last().is_none_or(|last| last.place < place)
        {
            self.ends.push(EndMark {
                at: began,
                place,
                before: open.map(|(_, next)| next),
            });
        }
        // No transaction that is open now began before the queue ended there.
        let is_over = |end: &EndMark| {
            let oldest = open.map(|(oldest, _)| oldest);
            began.duration_since(end.at) >= over_after
                || end.before.is_some_and(|before| oldest >= Some(before))
        };
        let over = self.ends.partition_point(is_over);
        let Some(safe) = over.checked_sub(1).map(|last| self.ends[last].place) else {
            return;
        };
        self.ends.drain(..over - 1);
        self.from = first.map_or(safe, |first| safe.min(first));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADMITTED_AFTER: Duration = Duration::from_secs(30);

    fn look(open: Option<(i64, i64)>, began: Instant) -> Observation {
        Observation {
            began,
            open,
            over_after: ADMITTED_AFTER,
        }
    }

    #[test]
    fn a_queue_begins_where_no_open_admission_can_still_add() {
        let mut line = LowWaterMark::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        line.looked(Some(5), Some(10), look(None, at(0)));
        assert_eq!(line.from, 0, "a lower one may still come");
        line.looked(Some(90), Some(100), look(None, at(15)));
        assert_eq!(line.from, 0);
        line.looked(Some(190), Some(200), look(None, at(30)));
        assert_eq!(line.from, 10, "those up to 10 are all there");
        line.looked(Some(90), Some(200), look(None, at(45)));
        assert_eq!(line.from, 90, "the lowest that is there");
        line.looked(None, None, look(None, at(90)));
        assert_eq!(line.from, 200);
    }

    #[test]
    fn a_queue_begins_behind_its_last_end_once_all_transactions_of_that_time_are_over() {
        let mut line = LowWaterMark::default();
        let now = Instant::now();
        line.looked(Some(5), Some(10), look(Some((70, 80)), now));
        line.looked(Some(90), Some(100), look(Some((79, 90)), now));
        assert_eq!(line.from, 0, "one of those that were open is still at it");
        line.looked(Some(190), Some(200), look(Some((80, 99)), now));
        assert_eq!(line.from, 10);
        line.looked(None, None, look(Some((99, 99)), now));
        assert_eq!(line.from, 200);
    }
}

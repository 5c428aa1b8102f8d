//! Finds out whether an event that runs again was replayed by force.
//! Its application must then not take it for a duplicate.

use std::collections::{HashMap, HashSet};

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::ClaimedEvent;
use sekali_model::reason::Status;

use crate::apply::prepare::is_first_attempt;
use crate::store::{PastAttempt, read_attempts_of_each, read_destinations};

/// The past of those events that have had a forced replay.
#[derive(Default)]
pub(crate) struct EarlierRuns {
    /// The attempts of each, oldest first, by its `seq`.
    attempts: HashMap<i64, Vec<PastAttempt>>,
    /// Each `seq` with the destinations for which it has a message.
    sent: HashSet<(i64, String)>,
}

impl EarlierRuns {
    /// Reads the past of events. If all are in their first attempt, that takes no statement.
    pub(crate) async fn read(conn: &mut Conn<'_>, events: &[&ClaimedEvent]) -> Result<Self> {
        let repeated = events.iter().filter(|event| !is_first_attempt(event));
        let seqs = Vec::from_iter(repeated.map(|event| event.seq));
        let attempts = read_attempts_of_each(conn, &seqs).await?;

        let mut attempts = HashMap::from_iter(seqs.into_iter().zip(attempts));
        attempts.retain(|_, all: &mut Vec<_>| all.iter().any(PastAttempt::is_forced_replay));
        let forced = Vec::from_iter(attempts.keys().copied());
        let sent = HashSet::from_iter(read_destinations(conn, &forced).await?);
        Ok(Self { attempts, sent })
    }

    /// Returns whether an event's messages get derived ids.
    ///
    /// After a forced replay they do not, because the application would drop them as duplicates.
    pub(crate) fn derives_ids(&self, seq: i64) -> bool {
        !self.attempts.contains_key(&seq)
    }

    /// Returns the time of the last forced replay, in milliseconds UTC, if that has to make the
    /// event's handlers run again. `to` is the destination, or `None` for a forward.
    ///
    /// An application stores a receipt for each event, and this time gives the replay a new one.
    /// But an event that never reached the application keeps its usual receipt. Otherwise a later
    /// `replay --to` would not find it, and would repeat the handlers.
    ///
    /// Example: an event is a dead letter, so its message was never written.
    /// After a forced replay, this returns `None`.
    pub(crate) fn forced_replay(&self, seq: i64, to: Option<&str>) -> Option<i64> {
        let attempts = self.attempts.get(&seq)?;
        let last_forced = attempts.iter().rposition(PastAttempt::is_forced_replay)?;

        // A replay that follows a failed one keeps its receipt, because the application may have
        // committed although its answer was lost.
        let has_applied = |attempt: &PastAttempt| {
            !attempt.is_replay && attempt.status.is_some_and(Status::is_applied)
        };
        let last_applied = attempts[..last_forced].iter().rposition(has_applied);
        let forced = (last_applied.unwrap_or(0)..last_forced)
            .find(|index| attempts[*index].is_forced_replay())
            .unwrap_or(last_forced);

        // If the attempts before the replay were pruned, the event is taken to have reached the
        // application.
        let earlier = &attempts[..forced];
        let is_pruned = earlier.iter().all(|attempt| attempt.is_replay);
        let was_sent = match to {
            Some(to) => self.sent.contains(&(seq, to.to_owned())),
            None => earlier
                .iter()
                .any(|attempt| attempt.status == Some(Status::Processed)),
        };
        if was_sent || is_pruned {
            Some(attempts[forced].started_at_ms)
        } else {
            None
        }
    }
}

//! What the senders are answered whose events were applied while they waited.
use super::Batch;
use crate::apply::decide::delivery_answer;
use crate::apply::prepare::Prepared;
use crate::model::event::StoredAnswer;
use crate::model::reason::Status;
use crate::store::{DeliveryAnswer, EncodedAnswer, Leases};

impl Batch<'_> {
    /// Makes the answers that are kept: of events that are done, where their senders wait for that.
    pub(in crate::apply) fn answers(&self) -> Vec<(i64, StoredAnswer)> {
        let done = self.done.iter().filter_map(|done| {
            let (prepared, settlement) = (&self.events[done.index], &done.settlement);
            let is_done =
                !settlement.status.is_pending() && settlement.status != Status::DeadLetter;
            (is_done && prepared.source.is_synchronous()).then(|| {
                let answers = &prepared.source.sender.answers;
                let standing = (settlement.status, settlement.reason);
                let event_id = &prepared.event.position.event_id;
                let own = || StoredAnswer::of(answers, standing, event_id);
                let answer = self
                    .given
                    .iter()
                    .find(|(seq, _)| *seq == settlement.seq)
                    .map(|(_, answer)| answer)
                    .or(prepared.answer.as_ref())
                    .cloned()
                    .unwrap_or_else(own);
                (settlement.seq, answer)
            })
        });
        done.collect()
    }

    /// Says what the deliveries are answered that wait for these events.
    pub(in crate::apply) fn waited_for(
        &self,
        events: &[Prepared],
        taken: &Leases,
        answers: &[(i64, StoredAnswer)],
    ) -> Vec<DeliveryAnswer> {
        let waited_for = self.done.iter().filter_map(|done| {
            let received_at = taken.waited_for(done.settlement.seq)?;
            let source = &events[done.index].source;
            let answer = delivery_answer(source, &done.settlement, received_at);
            let kept = answers.iter().find(|(seq, _)| *seq == answer.seq);
            Some(DeliveryAnswer {
                http_status: kept.map_or(answer.http_status, |(_, kept)| kept.status),
                ..answer
            })
        });
        waited_for.collect()
    }
}

/// Writes answers as they are kept.
pub(in crate::apply) fn kept(answers: &[(i64, StoredAnswer)]) -> Vec<EncodedAnswer> {
    answers
        .iter()
        .map(|(seq, answer)| (*seq, answer.to_bytes(), answer.status))
        .collect()
}

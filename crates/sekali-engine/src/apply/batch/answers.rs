//! Builds the answers for synchronous sources, whose senders wait until the event is applied.

use sekali_model::event::StoredAnswer;

use super::Batch;
use crate::apply::decide::settlement::delivery_answer;
use crate::apply::prepare::MatchedEvent;
use crate::store::{DeliveryAnswer, Leases, StatusUpdate};

impl Batch<'_> {
    /// Returns the answers to store, by `seq`: one for each applied event of a synchronous source.
    ///
    /// A dead letter gets none, and neither does an event that waits.
    pub(crate) fn answers(&self) -> Vec<(i64, StoredAnswer)> {
        let mut answers = Vec::new();
        for outcome in &self.done {
            let matched = self.events[outcome.index].matched;
            let update = &outcome.update;
            if update.status.is_applied() && matched.source.is_synchronous() {
                answers.push((update.seq, self.answer_of(matched, update)));
            }
        }
        answers
    }

    /// Returns the answer of the event's first handler, or else that of its application or route,
    /// or else the source's default.
    fn answer_of(&self, matched: &MatchedEvent, update: &StatusUpdate) -> StoredAnswer {
        let of_handler = self
            .handler_answers
            .iter()
            .find(|(seq, _)| *seq == update.seq);
        if let Some((_, answer)) = of_handler {
            return answer.clone();
        }
        if let Some(answer) = &matched.answer {
            return answer.clone();
        }

        StoredAnswer::of(
            &matched.source.sender.answers,
            (update.status, update.reason),
            &matched.event.position.event_id,
        )
    }

    /// Returns the results to record for the deliveries that still wait for these events.
    ///
    /// If an event has one of `answers`, the HTTP status of that answer replaces the source's usual
    /// one.
    pub(crate) fn delivery_answers(
        &self,
        leases: &Leases,
        answers: &[(i64, StoredAnswer)],
    ) -> Vec<DeliveryAnswer> {
        self.done
            .iter()
            .filter_map(|outcome| {
                let received_at_ms = leases.waiting_delivery_at_ms(outcome.update.seq)?;
                let source = &self.events[outcome.index].matched.source;
                let answer = delivery_answer(source, &outcome.update, received_at_ms);
                let stored = answers.iter().find(|(seq, _)| *seq == answer.seq);
                Some(DeliveryAnswer {
                    http_status: stored.map_or(answer.http_status, |(_, stored)| stored.status),
                    ..answer
                })
            })
            .collect()
    }
}

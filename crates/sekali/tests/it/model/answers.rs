//! The answers that senders got during a run, which is all that they know.

use std::collections::{BTreeMap, BTreeSet};

use sekali_model::reason::Outcome;

use super::events::Body;

/// The index of the receiving node, and the request's events.
pub(super) type Request = (usize, Vec<Body>);

/// The answers to each event's deliveries.
#[derive(Default)]
pub(super) struct Answers {
    by_id: BTreeMap<String, Answered>,
    /// Unanswered deliveries, as `[lost, stored]`. The test must produce both.
    pub(super) unanswered: [usize; 2],
}

#[derive(Default)]
struct Answered {
    accepted: usize,
    /// The body that was accepted.
    body: Option<String>,
    duplicates: usize,
    inconsistent: usize,
    /// Unanswered deliveries, which may or may not be stored.
    unknown: usize,
}

impl Answers {
    pub(super) fn record(&mut self, sent: &[Request], outcomes: Vec<Option<Vec<Outcome>>>) {
        for ((_, bodies), outcomes) in sent.iter().zip(outcomes) {
            for (index, body) in bodies.iter().enumerate() {
                let outcome = outcomes.as_ref().map(|outcomes| outcomes[index]);
                self.record_one(body, outcome);
            }
        }
    }

    fn record_one(&mut self, body: &Body, outcome: Option<Outcome>) {
        let of_id = self.by_id.entry(body.id.clone()).or_default();
        match outcome {
            None => of_id.unknown += 1,
            Some(Outcome::Accepted) => {
                of_id.accepted += 1;
                of_id.body = Some(body.json());
            }
            Some(Outcome::Duplicate) => of_id.duplicates += 1,
            Some(Outcome::InconsistentDuplicate) => of_id.inconsistent += 1,
            Some(other) => panic!("{} was answered {other:?}", body.id),
        }
    }

    /// Counts the unanswered deliveries of new events as lost or stored.
    pub(super) fn record_unanswered(
        &mut self,
        sent: &[Request],
        outcomes: &[Option<Vec<Outcome>>],
        before: &BTreeSet<String>,
        after: &BTreeSet<String>,
    ) {
        let [lost, stored] = &mut self.unanswered;
        for ((_, bodies), outcomes) in sent.iter().zip(outcomes) {
            if outcomes.is_some() {
                continue;
            }
            for body in bodies.iter().filter(|body| !before.contains(&body.id)) {
                if after.contains(&body.id) {
                    *stored += 1;
                } else {
                    *lost += 1;
                }
            }
        }
    }

    /// Lists the events whose answers contradict each other.
    pub(super) fn wrong(&self) -> Vec<String> {
        let is_wrong = |answered: &Answered| {
            let has_duplicates = answered.duplicates + answered.inconsistent > 0;
            // A duplicate implies another delivery that was accepted or went unanswered.
            let may_be_stored = answered.accepted + answered.unknown > 0;
            answered.accepted > 1 || (has_duplicates && !may_be_stored)
        };
        self.by_id
            .iter()
            .filter(|(_, answered)| is_wrong(answered))
            .map(|(id, _)| format!("{id} was answered wrongly"))
            .collect()
    }

    /// Lists the events that must be stored, each with its body if that is known.
    pub(super) fn answered(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let is_answered = |answered: &Answered| {
            answered.accepted + answered.duplicates + answered.inconsistent > 0
        };
        self.by_id
            .iter()
            .filter(move |(_, of_id)| is_answered(of_id))
            .map(|(id, of_id)| (id.as_str(), of_id.body.as_deref()))
    }
}

//! Database checks that run after each step and at the end.

use std::collections::{BTreeMap, BTreeSet};

use super::answers::{Answers, Request};
use super::events::Events;
use super::invariants::INVARIANTS;
use super::world::World;

/// The immutable fields of the events seen so far.
#[derive(Default)]
pub(super) struct Seen {
    /// Identity, entity, position and body, by `seq`.
    events: BTreeMap<String, Vec<String>>,
    bodies: BTreeMap<String, String>,
}

impl World {
    pub(super) fn stored(&self) -> BTreeSet<String> {
        self.rows("select event_id from webhook_inbox")
            .concat()
            .into_iter()
            .collect()
    }

    /// Lists the violated invariants.
    pub(super) fn violations(&self, answers: &Answers, seen: &mut Seen) -> Vec<String> {
        let mut violations = Vec::new();
        for (what, sql) in INVARIANTS {
            let found = self.rows(sql).concat();
            if !found.is_empty() {
                violations.push(format!("{what}: {found:?}"));
            }
        }

        violations.extend(self.changed(seen));
        let bodies = &seen.bodies;
        for (id, body) in answers.answered() {
            match bodies.get(id) {
                None => violations.push(format!("{id} was answered and is lost")),
                Some(stored) if body.is_some_and(|body| body != stored) => {
                    violations.push(format!("{id} has another body than was accepted"));
                }
                Some(_) => {}
            }
        }

        violations.extend(self.out_of_order());
        violations
    }

    /// Lists the events whose immutable fields have changed.
    fn changed(&self, seen: &mut Seen) -> Vec<String> {
        const EVENTS: &str = "select i.seq, i.event_id, i.source, i.entity_type, i.entity_id, \
            i.source_version, i.event_type, i.received_at, cast(body as text) \
            from webhook_inbox i join webhook_payloads p on p.seq = i.seq";

        let mut changed = Vec::new();
        for row in self.rows(EVENTS) {
            seen.bodies.insert(row[1].clone(), row[8].clone());
            let known = seen.events.entry(row[0].clone()).or_insert(row.clone());
            if *known != row {
                changed.push(format!("{known:?} has become {row:?}"));
            }
        }
        changed
    }

    /// Lists the writes to the user's table that did not advance their entity.
    fn out_of_order(&self) -> Vec<String> {
        const WRITES: &str = "select w.entity, i.source_version, w.event from writes w \
            join webhook_inbox i on i.event_id = w.event order by w.n";
        let mut last: BTreeMap<String, (i64, String)> = BTreeMap::new();
        let mut violations = Vec::new();
        for row in self.rows(WRITES) {
            let position = (row[1].parse().unwrap(), row[2].clone());
            let before = last.insert(row[0].clone(), position.clone());
            if before.is_some_and(|before| before >= position) {
                violations.push(format!("{row:?} was written after a newer one"));
            }
        }
        violations
    }

    /// Lists partly stored requests. It only considers requests whose events were all new and sent
    /// once.
    pub(super) fn torn(&self, sent: &[Request], before: &BTreeSet<String>) -> Vec<String> {
        let stored = self.stored();
        let all = || sent.iter().flat_map(|(_, bodies)| bodies);
        let times = |id: &str| all().filter(|body| body.id == id).count();
        let is_new = |id: &str| !before.contains(id) && times(id) == 1;

        let mut torn = Vec::new();
        for (_, bodies) in sent {
            let there = bodies
                .iter()
                .filter(|body| stored.contains(&body.id))
                .count();
            let is_torn = there > 0 && there < bodies.len();
            if is_torn && bodies.iter().all(|body| is_new(&body.id)) {
                torn.push(format!("of {bodies:?} only {there} are stored"));
            }
        }
        torn
    }

    /// Lists how the user's table and the events' final statuses differ from the model.
    pub(super) fn mismatches(&self, events: &Events) -> Vec<String> {
        let stored: BTreeSet<String> = self
            .rows("select cast(body as text) from webhook_payloads")
            .concat()
            .into_iter()
            .collect();

        let mut mismatches = Vec::new();
        let rows = self.rows("select entity, event, title from docs");
        let mut expected = events.expected(&stored);
        for row in rows {
            let wanted = expected.remove(&row[0]);
            let is_right = wanted.is_some_and(|wanted| wanted[..] == row[1..]);
            if !is_right {
                mismatches.push(format!("{row:?} is not what it should be"));
            }
        }
        let missing = expected.into_iter();
        mismatches.extend(missing.map(|row| format!("{row:?} is missing")));

        let refused = events.refused();
        const ENDS: &str = "select event_id, processing_status, status_reason from webhook_inbox";
        for row in self.rows(ENDS) {
            let is_right = match row[1].as_str() {
                "processed" | "ignored_out_of_order" => true,
                "dead_letter" => row[2] == "constraint" && refused.contains(&*row[0]),
                _ => false,
            };
            if !is_right {
                mismatches.push(format!("{row:?} is not a valid final state"));
            }
        }
        mismatches
    }
}

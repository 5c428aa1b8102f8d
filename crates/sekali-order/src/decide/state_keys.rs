//! Places an event for handlers that follow states, so that `latest` ends at the event that a row would show.
//!
//! The event's report is added to those of its order, by the rules of rows. [`HandlerStateUpdate`] has the keys that result.

use std::sync::Arc;

use sekali_model::order::{EffectOrder, Position};
use sekali_model::reason::Status;

use super::effects::comparer::OriginComparer;
use super::entity::EntityBefore;
use super::entity::tie::PositionedEvent;
use crate::decision::{Comparison, Decision, Disposition, LatestResend, Placement, StatePlacement};
use crate::event::OrderEvent;
use crate::ids::EventRef;
use crate::mode::DecisionMode;
use crate::rules::compare::moment;
use crate::rules::handler_states::{HandlerStateUpdate, HighestKey};
use crate::rules::states::{PaymentHistory, PaymentRank, PaymentUpdate};
use crate::snapshot::Snapshot;
use crate::snapshot::missing::{Result, for_all};
use crate::stored::origin::Origin;
use crate::stored::shared::SharedRow;

/// Adds a key for each destination that follows states to a decision's placement.
pub(super) fn place<'s>(
    event: &OrderEvent<'s>,
    entity: Option<&EntityBefore<'_, 's>>,
    occasion: DecisionMode,
    snapshot: &Snapshot<'s>,
    decision: &mut Decision<'s>,
) -> Result<()> {
    let is_replay = match occasion {
        DecisionMode::Apply(_) => false,
        DecisionMode::Replay => true,
        DecisionMode::Forward | DecisionMode::Rewrite(_) => return Ok(()),
    };
    let Some(placement) = &mut decision.placement else {
        return Ok(());
    };
    if !snapshot.stores_rows()? {
        let problem = "follow_states needs the table webhook_origins; run this release's grants, then redrive";
        decision.disposition = Disposition::LacksGrant(problem.to_owned());
        return Ok(());
    }
    let last = entity.and_then(|entity| entity.state.position.as_ref());
    let own = Origin {
        position: PositionedEvent::of(event).position_after(last),
        epoch: entity.and_then(|entity| entity.origins.epoch),
        ..event.origin()
    };
    for followed in &event.handler_states {
        let placing = StateKeyBuilder {
            event,
            followed,
            own: followed.report(Arc::new(own.clone()), event.is_timed()),
            last,
            comparison: decision.comparison,
            placement,
            is_replay,
            snapshot,
        };
        if let Some(sort_key) = placing.key_in_later_order()? {
            placement.by_states.push(StatePlacement {
                destination: followed.destination.clone(),
                sort_key,
                resend: None,
            });
            continue;
        }
        let mut entry = snapshot.row(&followed.entry)?;
        let was_reported = entry.payments.find(&own).is_some();
        let resend = match placing.add_report(&mut entry.payments)? {
            Some(arrived_by) => placing.show(&mut entry, arrived_by, was_reported)?,
            None => None,
        };
        if let Some(sort_key) = followed.key(&entry, &own, &placement.sort_key) {
            placement.by_states.push(StatePlacement {
                destination: followed.destination.clone(),
                sort_key,
                resend,
            });
            decision.changes.rows.insert(followed.entry.clone(), entry);
        }
    }
    Ok(())
}

/// One event that is being placed for one destination.
struct StateKeyBuilder<'a, 's> {
    event: &'a OrderEvent<'s>,
    followed: &'a HandlerStateUpdate,
    own: PaymentUpdate,
    /// The position of the entity's last event.
    last: Option<&'a Position>,
    comparison: Comparison,
    /// The keys without states.
    placement: &'a Placement,
    is_replay: bool,
    snapshot: &'a Snapshot<'s>,
}

impl StateKeyBuilder<'_, '_> {
    fn last_event_id(&self) -> Option<&str> {
        Some(&self.last?.event_id)
    }

    /// Returns the key of a late event that has no order id, if its entity's newest event has one.
    ///
    /// The library stores the newest event's position under that id. Under the entity, it would find none, and run `latest`.
    fn key_in_later_order(&self) -> Result<Option<String>> {
        let Some(last) = self.last_event_id() else {
            return Ok(None);
        };
        if self.followed.spans_entities || !self.comparison.is_late() {
            return Ok(None);
        }
        let past = self
            .snapshot
            .facts
            .past_of(&EventRef::new(&self.event.entity, last))?;
        let mut orders = past.into_iter().flat_map(|past| &past.followed);
        let Some(order) = orders
            .find(|order| order.spans_entities && order.destination == self.followed.destination)
        else {
            return Ok(None);
        };
        // Its highest key only rises, so a key below it needs no lock.
        let entry = self.snapshot.peek(&order.entry)?;
        Ok(order.key(&entry, &self.own.origin, &self.placement.sort_key))
    }

    /// Adds the event's report. Returns the last arrival among the events that were added, or `None` if the event does not count.
    fn add_report(&self, reports: &mut PaymentHistory) -> Result<Option<i64>> {
        let Self { event, own, .. } = self;
        if self.comparison.precedes_reset {
            return Ok(None);
        }
        let is_of_entity = |report: &PaymentUpdate| own.origin.has_entity_of(&report.origin);
        reports
            .0
            .retain(|report| !is_of_entity(report) || report.origin.epoch >= own.origin.epoch);
        let mut arrived_by = event.received_at_ms;
        if let Some(last) = self.last_event_id()
            && !reports.0.iter().any(is_of_entity)
        {
            // Nothing shows that a late event is better than one whose state is lost.
            let last = EventRef::new(&event.entity, last);
            if self.comparison.is_late() && self.snapshot.facts.past_of(&last)?.is_none() {
                return Ok(None);
            }
            arrived_by = arrived_by.max(self.learn(reports)?);
        }
        let mut rivals = OriginComparer::new(
            event,
            Origin::clone(&own.origin),
            self.comparison.freshness,
            self.last_event_id(),
            self.snapshot,
        );
        let mut older = Vec::new();
        for other in reports.of_attempt(&own.attempt) {
            if other.origin.is(&own.origin) {
                continue;
            }
            let follows = match (self.followed.states).follows(own, other, event.source.own_order) {
                Some(follows) => follows,
                None => rivals.overwrites(EffectOrder::LatestWins, &other.origin)?,
            };
            if follows {
                older.push(other.origin.clone());
            }
        }
        reports.insert(own.clone(), |other| older.contains(&other.origin));
        self.revise_ties(reports)?;
        Ok(Some(arrived_by))
    }

    /// Adds the reports of the entity's events that were sent before the effect followed states. Returns their last arrival.
    fn learn(&self, reports: &mut PaymentHistory) -> Result<i64> {
        let recent = self.snapshot.facts.recent(&self.event.entity, None)?;
        let mut sent: Vec<_> = recent
            .iter()
            .filter(|other| {
                let status = self.snapshot.status(other);
                other.seq != self.event.seq
                    && Some(other.received_at) > self.own.origin.epoch
                    && matches!(status, Some(Status::Processed | Status::IgnoredOutOfOrder))
            })
            .collect();
        // If states leave a tie, the entity knows which event came last.
        sent.sort_by_key(|other| Some(&*other.position.event_id) == self.last_event_id());
        for report in for_all(&sent, |other| self.stored_report(other.seq))?
            .iter()
            .flatten()
        {
            let is_last = Some(&*report.origin.position.event_id) == self.last_event_id();
            self.add_stored(reports, report, is_last);
        }
        Ok(sent
            .iter()
            .map(|other| other.received_at)
            .max()
            .unwrap_or(0))
    }

    /// Adds the reports of tied events again, if this event shows that they are newer than they seemed.
    fn revise_ties(&self, reports: &mut PaymentHistory) -> Result<()> {
        let own_key = self.placement.sort_key.to_string();
        let raised = self.placement.raised.iter();
        let newer = raised.filter(|(_, placed)| placed.sort_key > own_key);
        for report in for_all(newer, |(other, _)| self.stored_report(other.seq))?
            .iter()
            .flatten()
        {
            self.add_stored(reports, report, true);
        }
        Ok(())
    }

    /// Returns what another event of the entity reports about this order, unless its body is gone.
    fn stored_report(&self, seq: i64) -> Result<Option<PaymentUpdate>> {
        let past = self.snapshot.facts.past(seq)?;
        let report = past.and_then(|past| past.report(&self.followed.entry));
        Ok(report.map(|report| {
            report.with_origin(Arc::new(Origin {
                epoch: self.own.origin.epoch,
                ..Origin::clone(&report.origin)
            }))
        }))
    }

    fn add_stored(&self, reports: &mut PaymentHistory, report: &PaymentUpdate, wins_ties: bool) {
        let is_newer = |one: &Origin, other: &Origin| {
            let is_tied =
                one.has_entity_of(other) && moment(&one.position) == moment(&other.position);
            (wins_ties && is_tied) || one.is_newer(other)
        };
        let own_order = self.event.source.own_order;
        reports.add(report, &self.followed.states, own_order, is_newer);
    }

    /// Gives the event that is now shown the highest key, unless it has that. Returns the event that has to be sent again for it.
    ///
    /// `was_reported` says whether the entry had this event's report before.
    fn show(
        &self,
        entry: &mut SharedRow,
        arrived_by: i64,
        was_reported: bool,
    ) -> Result<Option<LatestResend>> {
        let Self { event, own, .. } = self;
        let shown = entry.payments.winning_update().unwrap_or(own).clone();
        let before = entry.origins.newest.clone();
        // A replayed event whose report is new was first sent without `follow_states`. That key may be above the highest one.
        let was_unfollowed =
            self.is_replay && !was_reported && entry.payments.find(&own.origin).is_some();
        if let Some(key) = entry.highest_key
            && !was_unfollowed
            && before
                .as_ref()
                .is_some_and(|before| before.is(&shown.origin))
        {
            // A restored application may have lost the resend. Otherwise it has the receipt.
            if self.is_replay && key.is_resent {
                let resend = self.resend(&shown.origin, key)?;
                return Ok(matches!(resend, LatestResend::Event { .. }).then_some(resend));
            }
            return Ok(None);
        }
        let usual = &self.placement.sort_key;
        let mut key = HighestKey::next(self.followed, entry, event, usual, self.last, arrived_by);
        // A replay may have only some attempts of an order from before. An unpaid one must not replace what the handler has.
        let is_unsure = self.is_replay
            && self.followed.spans_entities
            && before.is_none()
            && shown
                .state
                .is_none_or(|(_, merit)| merit <= PaymentRank::Pending);
        if !is_unsure {
            // If the application has the event's receipt, its own message runs nothing. After a restore, only its time hints at that.
            let may_be_handled = self.is_replay
                || !event.is_first_attempt
                || before.is_some_and(|before| before.time > own.origin.time);
            key.is_resent = may_be_handled || !shown.origin.is(&own.origin);
            entry.origins.newest = Some(shown.origin.clone());
        }
        entry.highest_key = Some(key);
        key.is_resent
            .then(|| self.resend(&shown.origin, key))
            .transpose()
    }

    fn resend(&self, shown: &Origin, key: HighestKey) -> Result<LatestResend> {
        let past = self.snapshot.facts.past_of(&shown.event())?;
        Ok(
            match past.and_then(|past| past.report(&self.followed.entry)) {
                Some(report) => LatestResend::Event {
                    seq: report.origin.seq,
                    sort_key: self.followed.highest(key),
                },
                None => LatestResend::Lost(shown.position.event_id.clone()),
            },
        )
    }
}

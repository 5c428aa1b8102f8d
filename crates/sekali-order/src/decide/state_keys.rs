//! Gives an event its sort key for handlers that follow states (`follow_states`).
//!
//! A `latest` handler ends at the event with the highest key. With the usual keys that is the
//! newest event, even if it is the expiry of an abandoned payment attempt. With the keys of this
//! module, it is the event that a row with `states` would show.
//!
//! In this file, an *order* is what the buyer pays for. If an event names an order id, that order
//! may span several entities, such as one charge for each payment attempt. Otherwise the event's
//! entity is the order.
//!
//! Each order has an *entry* for each destination, which is stored like a shared row. The entry has
//! the order's payment history, its highest key so far, and in `origins.newest` the event with that
//! key.
//!
//! Each event is added to the history, by the same rules as for rows: a paid attempt wins, or else
//! a refunded, a pending, a failed one. If that changes the winning update, the winner gets a new
//! highest key. If the winner is an earlier event, it is sent again with that key, or is reported
//! as lost if its body is gone. [`HandlerStateUpdate`] formats the keys.
//!
//! | event | says            | winner | result                                                     |
//! | ----- | --------------- | ------ | ---------------------------------------------------------- |
//! | `e1`  | `a` is paid     | `e1`   | `e1` gets the highest key.                                 |
//! | `e2`  | `c` has expired | `e1`   | `e2` gets a low key, so `latest` does not run.             |
//! | `e3`  | `b` is paid     | `e3`   | `e3` gets a new highest key.                               |
//! | `e4`  | `b` is refunded | `e1`   | `e4` gets a low key. `e1` is sent again, with the highest. |

use std::sync::Arc;

use sekali_model::order::{EffectOrder, Position};
use sekali_model::reason::Status;

use super::effects::comparer::OriginComparer;
use super::entity::EntityBefore;
use super::entity::tie::PositionedEvent;
use crate::decision::{Comparison, Decision, LatestResend, Placement, StatePlacement};
use crate::event::OrderEvent;
use crate::ids::EventRef;
use crate::mode::DecisionMode;
use crate::rules::compare::moment;
use crate::rules::handler_states::{HandlerStateUpdate, HighestKey};
use crate::rules::states::{PaymentHistory, PaymentRank, PaymentUpdate};
use crate::snapshot::Snapshot;
use crate::snapshot::facts::EventSummary;
use crate::snapshot::missing::{Result, for_all};
use crate::stored::origin::Origin;
use crate::stored::shared::SharedRow;

/// Adds the event's key for each destination that follows states to the decision's placement.
///
/// A destination for which no key is added gets the usual one.
pub(super) fn place<'s>(
    event: &OrderEvent<'s>,
    entity: Option<&EntityBefore<'_, 's>>,
    mode: DecisionMode,
    snapshot: &Snapshot<'s>,
    decision: &mut Decision<'s>,
) -> Result<()> {
    let is_replay = match mode {
        DecisionMode::Apply(_) => false,
        DecisionMode::Replay => true,
        DecisionMode::Forward | DecisionMode::Rewrite(_) => return Ok(()),
    };
    let Some(placement) = &mut decision.placement else {
        return Ok(());
    };

    let last = entity.and_then(|entity| entity.state.position.as_ref());
    let event_origin = Origin {
        position: PositionedEvent::of(event).position_after(last),
        epoch_ms: entity.and_then(|entity| entity.origins.epoch_ms),
        ..event.origin()
    };

    for followed in &event.handler_states {
        let builder = StateKeyBuilder {
            event,
            followed,
            update: followed.payment_update(Arc::new(event_origin.clone()), event.is_timed()),
            last,
            comparison: decision.comparison,
            usual_placement: placement,
            is_replay,
            snapshot,
        };

        if let Some(sort_key) = builder.key_in_order_of_last_event()? {
            placement.by_states.push(StatePlacement {
                destination: followed.destination.clone(),
                sort_key,
                resend: None,
            });
            continue;
        }

        let mut entry = snapshot.row(&followed.entry)?;
        let resend = builder.update_entry(&mut entry)?;

        // There is no key if this event was left out of the history, and no other event of the
        // order has followed states yet.
        if let Some(sort_key) = followed.key(&entry, &event_origin, &placement.sort_key) {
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

/// Builds the key of one event for one destination.
struct StateKeyBuilder<'a, 's> {
    event: &'a OrderEvent<'s>,
    /// The destination, the event's order, and the rules of its states.
    followed: &'a HandlerStateUpdate,
    /// What the event says about its payment attempt.
    update: PaymentUpdate,
    /// The position of the entity's last event.
    last: Option<&'a Position>,
    comparison: Comparison,
    /// The keys for destinations that do not follow states.
    usual_placement: &'a Placement,
    /// Whether a replay is sending the event to the destination again.
    is_replay: bool,
    snapshot: &'a Snapshot<'s>,
}

impl StateKeyBuilder<'_, '_> {
    fn last_event_id(&self) -> Option<&str> {
        Some(&self.last?.event_id)
    }

    fn is_last_event(&self, position: &Position) -> bool {
        self.last_event_id() == Some(position.event_id.as_str())
    }

    /// Returns the key of a late event that names no order, if the last event of its entity names
    /// one. Otherwise returns `None`.
    ///
    /// Example: a charge is paid, then gets an order id, and is refunded. The refund arrives first,
    /// and the application's library stores its key under the order id. The late payment has no
    /// order id. Under the charge's id the library would find no key, and would run `latest`. So
    /// the payment gets a key within the refund's order.
    fn key_in_order_of_last_event(&self) -> Result<Option<String>> {
        let Some(last_event_id) = self.last_event_id() else {
            return Ok(None);
        };
        let names_order = self.followed.spans_entities;
        if names_order || !self.comparison.is_late() {
            return Ok(None);
        }

        let last_event_ref = EventRef::new(&self.event.entity, last_event_id);
        let Some(last_event) = self.snapshot.facts.past_of(&last_event_ref)? else {
            return Ok(None);
        };
        let order = last_event
            .handler_states
            .iter()
            .find(|order| order.spans_entities && order.destination == self.followed.destination);
        let Some(order) = order else {
            return Ok(None);
        };

        // The order's highest key only rises, so the entry need not be locked to find a key below
        // it.
        let entry = self.snapshot.peek(&order.entry)?;
        let usual_key = &self.usual_placement.sort_key;
        Ok(order.key(&entry, &self.update.origin, usual_key))
    }

    /// Adds the event to its order's entry, and gives the winner the highest key.
    /// Returns the event to send again, if there is one.
    ///
    /// The entry stays without the event if a reset has discarded the event, or if it is late and
    /// the newer event's state is lost.
    fn update_entry(&self, entry: &mut SharedRow) -> Result<Option<LatestResend>> {
        let event = self.event;
        let event_origin = &self.update.origin;
        let was_in_history = entry.payments.find(event_origin).is_some();
        if self.comparison.precedes_reset {
            return Ok(None);
        }

        // An operator who resets an entity says that its earlier events no longer count.
        //
        // Example: "`a` is paid" is sent, the entity is reset, and "`b` is pending" arrives.
        // The pending attempt wins.
        let history = &mut entry.payments;
        let is_of_entity = |other: &PaymentUpdate| event_origin.has_entity_of(&other.origin);
        history
            .0
            .retain(|other| !is_of_entity(other) || other.origin.epoch_ms >= event_origin.epoch_ms);

        // If the entity has events but the history has none of them, they were sent before the
        // effect followed states.
        let mut last_arrival_ms = event.received_at_ms;
        if let Some(last_event_id) = self.last_event_id()
            && !history.0.iter().any(is_of_entity)
        {
            // Example: "`a` is paid" was sent, and its body has been erased. A late "`a` is
            // pending" would be the only update in the history, and would win. Nothing shows that
            // it is better than the lost state, so it stays late.
            let last_event = EventRef::new(&event.entity, last_event_id);
            if self.comparison.is_late() && self.snapshot.facts.past_of(&last_event)?.is_none() {
                return Ok(None);
            }
            last_arrival_ms = last_arrival_ms.max(self.restore_history(history)?);
        }

        self.add_event(history)?;
        self.add_raised_events(history)?;
        self.give_winner_highest_key(entry, last_arrival_ms, was_in_history)
    }

    /// Adds the entity's recent events that were sent before the effect followed states.
    ///
    /// Returns the last arrival among them in milliseconds, or 0 if there are none.
    ///
    /// Example: "`a` is paid" and "`b` has expired" were sent. Then the user turns on
    /// `follow_states`, and a late "`a` is pending" arrives. With the first two in the history, the
    /// payment wins, and is sent again.
    fn restore_history(&self, history: &mut PaymentHistory) -> Result<i64> {
        let last_reset_ms = self.update.origin.epoch_ms;
        let was_sent = |other: &&EventSummary| {
            let arrived_after_reset =
                last_reset_ms.is_none_or(|reset_ms| other.received_at_ms > reset_ms);
            let has_finished = matches!(
                self.snapshot.status(other),
                Some(Status::Processed | Status::IgnoredOutOfOrder)
            );
            other.seq != self.event.seq && arrived_after_reset && has_finished
        };
        let recent = self.snapshot.facts.recent(&self.event.entity, None)?;
        let mut sent: Vec<_> = recent.iter().filter(was_sent).collect();

        // If the states leave a tie, the gate's earlier decision holds: the entity's last event is
        // added last, and wins ties.
        sent.sort_by_key(|other| self.is_last_event(&other.position));
        let updates = for_all(&sent, |other| self.stored_update(other.seq))?;
        for update in updates.iter().flatten() {
            let wins_ties = self.is_last_event(&update.origin.position);
            self.add_stored_update(history, update, wins_ties);
        }

        let last_arrival_ms = sent.iter().map(|other| other.received_at_ms).max();
        Ok(last_arrival_ms.unwrap_or(0))
    }

    /// Inserts the event's update into the history, after the updates of its payment attempt that
    /// it follows.
    ///
    /// Example: "`a` is paid" and "`a` is pending" have the same time. The order of the states puts
    /// the payment last, whichever arrives first. If the times differ, or the states show no order,
    /// the usual order of events decides.
    fn add_event(&self, history: &mut PaymentHistory) -> Result<()> {
        let update = &self.update;
        let states = &self.followed.states;
        let tie_breakers = self.event.source.tie_breakers;
        let mut comparer = OriginComparer::new(
            self.event,
            Origin::clone(&update.origin),
            self.comparison.freshness,
            self.last_event_id(),
            self.snapshot,
        );

        let mut older = Vec::new();
        for other in history.of_attempt(&update.attempt) {
            if other.origin.is(&update.origin) {
                continue;
            }

            let follows = match states.follows(update, other, tie_breakers) {
                Some(follows) => follows,
                None => comparer.overwrites(EffectOrder::LatestWins, &other.origin)?,
            };
            if follows {
                older.push(other.origin.clone());
            }
        }

        history.insert(update.clone(), |other| older.contains(&other.origin));
        Ok(())
    }

    /// Adds the updates of tied events again, if this event has shown that they come after it.
    ///
    /// Those are the events whose usual keys [`placement`](super::placement) has raised above this
    /// event's key.
    fn add_raised_events(&self, history: &mut PaymentHistory) -> Result<()> {
        let event_key = self.usual_placement.sort_key.to_string();
        let newer_events = self
            .usual_placement
            .raised
            .iter()
            .filter(|(_, raised)| raised.sort_key > event_key);

        let updates = for_all(newer_events, |(other, _)| self.stored_update(other.seq))?;
        for update in updates.iter().flatten() {
            let wins_ties = true;
            self.add_stored_update(history, update, wins_ties);
        }
        Ok(())
    }

    /// Returns what another event of the entity says about this order.
    /// Returns `None` if it says nothing, or its body is gone.
    fn stored_update(&self, seq: i64) -> Result<Option<PaymentUpdate>> {
        let past = self.snapshot.facts.past(seq)?;
        let Some(update) = past.and_then(|past| past.payment_update(&self.followed.entry)) else {
            return Ok(None);
        };

        // A stored event is read without an epoch, and would look older than the entity's last
        // reset.
        let origin = Origin {
            epoch_ms: self.update.origin.epoch_ms,
            ..Origin::clone(&update.origin)
        };
        Ok(Some(update.with_origin(Arc::new(origin))))
    }

    /// Adds another event's update to the history.
    ///
    /// With `wins_ties`, it counts as newer than the events of its entity that have the same
    /// version, time and rank. The order of the states still takes precedence.
    fn add_stored_update(
        &self,
        history: &mut PaymentHistory,
        update: &PaymentUpdate,
        wins_ties: bool,
    ) {
        let is_newer = |added: &Origin, other: &Origin| {
            let are_tied =
                added.has_entity_of(other) && moment(&added.position) == moment(&other.position);
            (wins_ties && are_tied) || added.is_newer(other)
        };
        let tie_breakers = self.event.source.tie_breakers;
        history.add(update, &self.followed.states, tie_breakers, is_newer);
    }

    /// Gives the winning update's event a new highest key, unless it has the highest already.
    /// Returns the event to send again.
    ///
    /// `last_arrival_ms` is the last arrival among the events that were just added to the history.
    /// `was_in_history` says whether the history had this event before.
    fn give_winner_highest_key(
        &self,
        entry: &mut SharedRow,
        last_arrival_ms: i64,
        was_in_history: bool,
    ) -> Result<Option<LatestResend>> {
        let event = self.event;
        let event_origin = &self.update.origin;
        let winner = entry.payments.winning_update().unwrap_or(&self.update);
        let winner = winner.clone();
        let previous_winner = entry.origins.newest.clone();

        // If a replayed event is new to the history, it was first sent without `follow_states`. The
        // usual key that it had then may be above the highest key, so the winner needs a new key
        // even if it is the same event as before.
        //
        // Example: "`a` is paid" is sent with `follow_states`, and "`b` has expired" without it, so
        // the handler ends at the expiry. With `follow_states` on again, a replay of the expiry
        // sends the payment again.
        let was_sent_with_usual_key =
            self.is_replay && !was_in_history && entry.payments.find(event_origin).is_some();
        let is_same_winner = previous_winner
            .as_ref()
            .is_some_and(|previous| previous.is(&winner.origin));
        if let Some(highest_key) = entry.highest_key
            && is_same_winner
            && !was_sent_with_usual_key
        {
            return self.repeat_resend(&winner.origin, highest_key);
        }

        let mut new_key = HighestKey::next(
            self.followed,
            entry,
            event,
            &self.usual_placement.sort_key,
            self.last,
            last_arrival_ms,
        );

        // A replay may cover only some payment attempts of an order from before `follow_states`. A
        // winner without money is then neither sent again nor recorded as the winner, because it
        // must not replace what the handler has.
        //
        // Example: the handler has seen that charge `a` is paid. An operator replays only "charge
        // `b` has failed". That is the only update in the history, but `latest` must not run for
        // it.
        let winner_has_no_money = winner
            .state
            .as_ref()
            .is_none_or(|(_, rank)| *rank <= PaymentRank::Pending);
        let history_may_be_partial =
            self.is_replay && self.followed.spans_entities && previous_winner.is_none();
        let is_winner_uncertain = history_may_be_partial && winner_has_no_money;

        if !is_winner_uncertain {
            // If this event wins, its own message usually carries the new key. But if the
            // application already has the event's receipt, that message runs nothing, so the event
            // must be sent again for `latest`. After a restore of Sekali's database, the only hint
            // of such a receipt is that the event is dated before the previous winner.
            let is_dated_before_previous =
                previous_winner.is_some_and(|previous| previous.time_ns > event_origin.time_ns);
            let may_have_receipt =
                self.is_replay || !event.is_first_attempt || is_dated_before_previous;
            let other_event_wins = !winner.origin.is(event_origin);

            new_key.is_resent = may_have_receipt || other_event_wins;
            entry.origins.newest = Some(winner.origin.clone());
        }
        entry.highest_key = Some(new_key);

        if new_key.is_resent {
            Ok(Some(self.resend(&winner.origin, new_key)?))
        } else {
            Ok(None)
        }
    }

    /// Returns the resend that a replay repeats for a winner that keeps its key.
    /// Outside of a replay, there is none.
    ///
    /// An application that was restored from a backup may have lost the first resend. Any other has
    /// its receipt, and ignores the repeat. If the winner can no longer be sent, that is not
    /// reported here.
    fn repeat_resend(&self, winner: &Origin, key: HighestKey) -> Result<Option<LatestResend>> {
        if !self.is_replay || !key.is_resent {
            return Ok(None);
        }

        match self.resend(winner, key)? {
            resend @ LatestResend::Event { .. } => Ok(Some(resend)),
            LatestResend::Lost(_) => Ok(None),
        }
    }

    /// Describes sending the winner again with `key`.
    /// The winner is lost if its body is gone, or the effect no longer sends it.
    fn resend(&self, winner: &Origin, key: HighestKey) -> Result<LatestResend> {
        let past = self.snapshot.facts.past_of(&winner.event())?;
        let Some(update) = past.and_then(|past| past.payment_update(&self.followed.entry)) else {
            return Ok(LatestResend::Lost(winner.position.event_id.clone()));
        };
        Ok(LatestResend::Event {
            seq: update.origin.seq,
            sort_key: self.followed.highest(key),
        })
    }
}

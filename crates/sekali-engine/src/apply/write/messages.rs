//! Turns the message effects of events into outbox rows.
//!
//! A message for an application's handlers carries a sort key, by which the application orders
//! events. A new event can change the order of earlier ones. Those are then "raised": they are sent
//! again, with a higher key.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::{CUSTOMER_STATE, EntityKey};
use sekali_model::placed::HandlerPosition;
use sekali_order::{LatestResend, Placement, SortKey, StatePlacement};
use sekali_sources::{Effect, PlannedMessage};
use sha2::{Digest as _, Sha256};

use super::earlier_runs::EarlierRuns;
use crate::apply::prepare::{MatchedEvent, is_first_attempt, prepare_stored};
use crate::store::{
    EventSummary, LeasedMessage, NewMessage, WrittenMessages, has_message, is_imported,
};

/// A message that is not yet in the outbox.
pub(crate) struct PendingMessage<'e> {
    pub(crate) matched: &'e MatchedEvent,
    pub(crate) effect: &'e Effect,
    pub(crate) planned: &'e PlannedMessage,
    /// Whether a newer event of the entity was already applied.
    pub(crate) is_stale: bool,
    /// Whether the message's id is derived from its event.
    /// A message that is sent again on purpose needs a new id instead.
    pub(crate) has_derived_id: bool,
}

/// The messages of one transaction.
#[derive(Default)]
pub(crate) struct MessageBuffer<'e> {
    /// The past of the events that have run before. It decides the ids of their messages.
    pub(crate) earlier: EarlierRuns,
    /// The messages of the batch's events.
    /// Those for handlers get their position in [`Self::assign_sort_keys`].
    pending: Vec<(PendingMessage<'e>, Option<HandlerPosition>)>,
    /// Stored events that are sent again with a higher sort key, each with its destination.
    raised: Vec<(Arc<MatchedEvent>, Arc<str>, HandlerPosition)>,
    /// A dead letter, with its explanation, for each stored event that should be sent again but
    /// cannot be. The dead letter is a message of the new event that has changed the order.
    lost: Vec<(PendingMessage<'e>, HandlerPosition, String)>,
}

impl<'e> MessageBuffer<'e> {
    /// Creates the buffer for events that are about to be applied.
    pub(crate) async fn for_events(
        conn: &mut Conn<'_>,
        events: Vec<&MatchedEvent>,
    ) -> Result<Self> {
        let sending = events
            .into_iter()
            .filter(|matched| planned_messages(matched).next().is_some());
        let sending = Vec::from_iter(sending.map(|matched| &matched.event));
        Ok(Self {
            earlier: EarlierRuns::read(conn, &sending).await?,
            ..Self::default()
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Drops the messages of an event that was rolled back.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.pending.truncate(len);
    }

    /// Adds a message. An event reaches an application's handlers only once, however many of its
    /// effects name that application.
    ///
    /// Example: two effects send an event to the application `shop`, and two to a Kafka
    /// destination. It gets three messages.
    pub(crate) fn push(&mut self, message: PendingMessage<'e>) {
        let seq = message.matched.event.seq;
        let mut of_event = self
            .pending
            .iter()
            .rev()
            .take_while(|(other, _)| other.matched.event.seq == seq);
        let is_duplicate = message.effect.is_for_app()
            && of_event.any(|(other, _)| other.planned.to == message.planned.to);
        if !is_duplicate {
            self.pending.push((message, None));
        }
    }

    /// Gives the messages that were just added for an event their sort key, and adds messages for
    /// the earlier events that it raises.
    ///
    /// `replayed_to` is set for a replay that only delivers the event, and names its destination.
    pub(crate) async fn assign_sort_keys(
        &mut self,
        conn: &mut Conn<'_>,
        matched: &'e MatchedEvent,
        placement: Placement,
        replayed_to: Option<&str>,
    ) -> Result<()> {
        let MatchedEvent { source, event, .. } = matched;
        let of_event = self
            .pending
            .iter_mut()
            .rev()
            .take_while(|(message, _)| message.matched.event.seq == event.seq);
        let for_apps: Vec<_> = of_event
            .filter(|(message, _)| message.effect.is_for_app())
            .collect();

        for (message, placed) in for_apps {
            let replayed_at = match replayed_to {
                Some(_) => None,
                None => self
                    .earlier
                    .forced_replay(event.seq, Some(&message.planned.to)),
            };
            // Handlers that follow states get a key from the payment history instead.
            let by_states = placement
                .by_states
                .iter()
                .find(|by_states| by_states.destination == message.planned.to);
            let sort_key = match by_states {
                Some(by_states) => by_states.sort_key.clone(),
                // `refresh` hands a state to the application before it is applied. So the key of a
                // state must not depend on what is stored about its entity, such as a reset.
                None if event.event_type == CUSTOMER_STATE => {
                    SortKey::of_position(event.position.clone()).to_string()
                }
                None => placement.sort_key.to_string(),
            };
            *placed = Some(HandlerPosition {
                sort_key,
                replayed_at,
                is_latest_only: false,
            });
        }

        // Example: A and B have the same time, and were sent with B as the newer one. This event
        // shows that A is newer. So A is sent again with a key above B's, but only to the
        // applications that it was sent to before.
        for (EventSummary { seq, .. }, placed) in placement.raised {
            let Some(raised) = prepare_stored(conn, source, seq, Effect::is_for_app).await? else {
                continue;
            };
            let raised = Arc::new(raised);
            for to in
                BTreeSet::from_iter(planned_messages(&raised).map(|message| &message.planned.to))
            {
                // If the handlers follow states, `resend_latest` decides what they get again.
                if raised.handler_state_for(to).is_some() {
                    continue;
                }

                let was_sent = match replayed_to {
                    Some(only) => only == &**to && has_message(conn, seq, to).await?,
                    None => self.has_pending(seq, to) || has_message(conn, seq, to).await?,
                };
                if was_sent {
                    self.raise(raised.clone(), to.clone(), placed.clone());
                }
            }
        }

        for by_states in placement.by_states {
            self.resend_latest(conn, matched, by_states).await?;
        }
        Ok(())
    }

    /// Returns whether this transaction has a new message of the event `seq` for a destination.
    fn has_pending(&self, seq: i64, to: &str) -> bool {
        self.pending
            .iter()
            .any(|(message, _)| message.matched.event.seq == seq && *message.planned.to == *to)
    }

    /// Adds a stored event to send again, unless it is already added for that destination with that
    /// sort key.
    fn raise(&mut self, matched: Arc<MatchedEvent>, to: Arc<str>, placed: HandlerPosition) {
        let is_known = |(event, other_to, other): &(Arc<MatchedEvent>, _, HandlerPosition)| {
            event.event.seq == matched.event.seq
                && *other_to == to
                && other.sort_key == placed.sort_key
        };
        if !self.raised.iter().any(is_known) {
            self.raised.push((matched, to, placed));
        }
    }

    /// Sends an earlier event to the `latest` handlers again, if the new event has made that one's
    /// payment attempt win. If the earlier event cannot be sent, this adds a dead letter that tells
    /// an operator to correct the order.
    ///
    /// Example: `a` is paid, `b` is paid, then `b` is refunded.
    /// The order is paid by `a` again, so the payment of `a` is sent again.
    async fn resend_latest(
        &mut self,
        conn: &mut Conn<'_>,
        matched: &'e MatchedEvent,
        placement: StatePlacement,
    ) -> Result<()> {
        let to = placement.destination;
        let latest_only = |sort_key| HandlerPosition {
            sort_key,
            replayed_at: None,
            is_latest_only: true,
        };

        let unsendable = match placement.resend {
            None => return Ok(()),
            Some(LatestResend::Lost(event_id)) => format!("the event {event_id}"),
            Some(LatestResend::Event { seq, sort_key }) => {
                let winner = prepare_stored(conn, &matched.source, seq, Effect::is_for_app).await?;
                if let Some(winner) = winner {
                    self.raise(Arc::new(winner), to, latest_only(sort_key));
                    return Ok(());
                }
                "an earlier event".to_owned()
            }
        };

        if let Some(message) = planned_messages(matched).find(|message| message.planned.to == to) {
            let problem = format!(
                "`latest` handlers should now get the payment attempt of {unsendable}, \
                 whose payload is no longer stored or sent; \
                 correct the order in your application, then discard this message"
            );
            self.lost
                .push((message, latest_only(placement.sort_key), problem));
        }
        Ok(())
    }

    /// Builds the outbox rows. Messages for the destinations in `in_order` get a key that orders
    /// them per entity.
    pub(crate) fn rows(&self, in_order: &HashSet<Arc<str>>) -> Vec<NewMessage<'_>> {
        let pending = self
            .pending
            .iter()
            .map(|(message, placed)| message.row(placed.as_ref(), in_order));
        let raised = self.raised.iter().filter_map(|(matched, to, placed)| {
            let message = planned_messages(matched).find(|message| message.planned.to == *to)?;
            Some(message.row(Some(placed), in_order))
        });
        let lost = self
            .lost
            .iter()
            .map(|(message, placed, problem)| NewMessage {
                order_key: None,
                problem: Some(problem),
                ..message.row(Some(placed), in_order)
            });
        pending.chain(raised).chain(lost).collect()
    }

    /// Returns a destination's messages as the relay would read them, given their [`Self::rows`].
    ///
    /// Returns `None` if the relay has to read them itself. That is so if a message may have to
    /// wait for another one, or is not one of `pending`, like that of a raised event.
    pub(crate) fn for_relay(
        &self,
        destination: &str,
        rows: &[NewMessage<'_>],
        written: &WrittenMessages<'_>,
    ) -> Option<Vec<LeasedMessage>> {
        let mut messages = Vec::new();
        for (index, row) in rows.iter().enumerate() {
            if row.destination != destination {
                continue;
            }
            if row.order_key.is_some() {
                return None;
            }

            // `rows` starts with the rows of `pending`.
            let (pending, _) = self.pending.get(index)?;
            let matched = pending.matched;
            // A replay's message must not meet the event's earlier one in the application.
            if row.handler_position.is_some() && !is_first_attempt(&matched.event) {
                return None;
            }

            if let Some(message) = written.leased(index, row, &matched.event, &matched.body) {
                messages.push(LeasedMessage {
                    occurred_at_ns: matched.occurred_at_ns(),
                    ..message
                });
            }
        }
        Some(messages)
    }

    /// Describes each message that could not be built, for the log.
    pub(crate) fn problems(&self) -> Vec<String> {
        let describe = |(message, _): &(PendingMessage<'_>, _)| {
            let event = &message.matched.event;
            let problem = event.loggable(message.planned.problem.as_ref()?);
            let event_id = &event.position.event_id;
            Some(format!(
                "{} of event {event_id}: {problem}",
                message.effect.name()
            ))
        };
        let lost = self.lost.iter().map(|(.., problem)| problem.clone());
        self.pending
            .iter()
            .filter_map(describe)
            .chain(lost)
            .collect()
    }
}

/// Lists the messages that an event's effects have planned.
pub(crate) fn planned_messages(matched: &MatchedEvent) -> impl Iterator<Item = PendingMessage<'_>> {
    matched.plans.iter().filter_map(move |(index, plan)| {
        Some(PendingMessage {
            matched,
            effect: &matched.source.effects[*index],
            planned: plan.as_ref().ok()?.message()?,
            is_stale: false,
            has_derived_id: false,
        })
    })
}

impl<'e> PendingMessage<'e> {
    /// Builds the message's outbox row.
    fn row(
        &self,
        placed: Option<&'e HandlerPosition>,
        in_order: &HashSet<Arc<str>>,
    ) -> NewMessage<'e> {
        let event = &self.matched.event;
        let planned = self.planned;
        let entity = if in_order.contains(&planned.to) {
            event.entity()
        } else {
            None
        };
        let id = if self.has_derived_id {
            Some(self.derived_id())
        } else {
            None
        };
        // A message without a body of its own sends the event's body.
        let len = planned
            .body
            .as_ref()
            .map_or(self.matched.body.len(), Vec::len);

        NewMessage {
            id,
            destination: &planned.to,
            inbox_seq: event.seq,
            effect: self.effect.name(),
            order_key: entity.map(|entity| order_key(&planned.to, &entity)),
            topic: planned.topic.as_deref(),
            body: planned.body.as_deref(),
            bytes: i64::try_from(len).unwrap_or(i64::MAX),
            is_stale: self.is_stale,
            problem: planned.problem.as_deref(),
            handler_position: placed,
            // The import wakes the relays for these messages. It would not for those of a replay.
            has_low_priority: placed.is_some()
                && self.has_derived_id
                && is_first_attempt(event)
                && is_imported(&event.headers),
        }
    }

    /// Returns an id that depends on nothing that a restore of the database changes. Applications
    /// remember these ids to drop duplicates, so the way they are derived must never change.
    ///
    /// Several effects may have the same name and destination, so the id also counts the earlier
    /// ones of those. It counts only the effects that match this event, so that an effect for other
    /// event types can be added without changing any id.
    ///
    /// Example: two effects with one name send an event to one destination.
    /// Their messages hash the counts 0 and 1.
    fn derived_id(&self) -> String {
        let event = &self.matched.event;
        let name = self.effect.name();
        let to = &*self.planned.to;

        let earlier_namesakes = self
            .matched
            .plans
            .iter()
            .map(|(index, _)| &self.matched.source.effects[*index])
            .take_while(|effect| !std::ptr::eq(*effect, self.effect))
            .filter(|effect| effect.name() == name && effect.destination() == Some(to))
            .count();

        let hash = hash_parts(&[
            to,
            &event.source,
            &event.scope,
            &event.position.event_id,
            name,
            &earlier_namesakes.to_string(),
        ]);
        format!("msg_{}", hex::encode(&hash[..16]))
    }
}

/// Hashes strings, each after its length, so that "ab", "c" and "a", "bc" differ.
fn hash_parts(parts: &[&str]) -> [u8; 32] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hasher.finalize().into()
}

/// Hashes a destination and an entity.
/// A collision is harmless: the messages of two entities wait for each other.
fn order_key(to: &str, entity: &EntityKey) -> i64 {
    let hash = hash_parts(&[
        to,
        &entity.source,
        &entity.scope,
        &entity.entity_type,
        &entity.entity_id,
    ]);
    hash[..8]
        .iter()
        .fold(0_i64, |number, byte| number << 8 | i64::from(*byte))
}

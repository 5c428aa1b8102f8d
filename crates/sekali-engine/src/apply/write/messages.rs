//! Turns the message effects of events into outbox rows.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::{ClaimedEvent, EntityKey};
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::Status;
use sekali_order::{LatestResend, Placement, StatePlacement};
use sha2::{Digest as _, Sha256};

use crate::apply::prepare::{MatchedEvent, is_first_attempt, prepare_stored};
use crate::sources::effect::{Effect, PlannedMessage};
use crate::store::{
    EventSummary, LeasedMessage, NewMessage, PastAttempt, WrittenMessages, has_message,
    read_attempts,
};

/// A message that is not yet in the outbox.
pub(crate) struct PendingMessage<'e> {
    pub(crate) prepared: &'e MatchedEvent,
    pub(crate) effect: &'e Effect,
    pub(crate) planned: &'e PlannedMessage,
    /// Whether a newer event of the entity was already applied.
    pub(crate) is_stale: bool,
    /// Whether its id is derived from its event. One that is sent again on purpose needs a new id.
    pub(crate) has_derived_id: bool,
}

/// The messages of one transaction.
#[derive(Default)]
pub(crate) struct MessageBuffer<'e> {
    pending: Vec<(PendingMessage<'e>, Option<HandlerPosition>)>,
    /// Stored events that are sent to applications again, with a higher sort key.
    raised: Vec<(Arc<MatchedEvent>, Arc<str>, HandlerPosition)>,
    /// A dead letter for each event that had to be sent again and cannot be. It belongs to the event that showed this.
    lost: Vec<(PendingMessage<'e>, HandlerPosition, String)>,
}

impl<'e> MessageBuffer<'e> {
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Drops the messages of an event that was rolled back.
    pub(crate) fn truncate(&mut self, len: usize) {
        self.pending.truncate(len);
    }

    /// Adds a message. An event reaches an application's handlers once, however many effects name them.
    pub(crate) fn push(&mut self, message: PendingMessage<'e>) {
        let seq = message.prepared.event.seq;
        let mut of_event = self
            .pending
            .iter()
            .rev()
            .take_while(|(other, _)| other.prepared.event.seq == seq);
        if !message.effect.is_for_app()
            || of_event.all(|(other, _)| other.planned.to != message.planned.to)
        {
            self.pending.push((message, None));
        }
    }

    /// Gives the messages that were just added for an event their sort key, and adds those of the events that it raises.
    /// `replayed_to` is the destination of a replay that only delivers it.
    pub(crate) async fn place(
        &mut self,
        conn: &mut Conn<'_>,
        prepared: &'e MatchedEvent,
        placement: Placement,
        replayed_to: Option<&str>,
    ) -> Result<()> {
        let MatchedEvent { source, event, .. } = prepared;
        let of_event = self
            .pending
            .iter_mut()
            .rev()
            .take_while(|(message, _)| message.prepared.event.seq == event.seq);
        let for_apps: Vec<_> = of_event
            .filter(|(message, _)| message.effect.is_for_app())
            .collect();
        for (message, placed) in for_apps {
            let replayed_at = match replayed_to {
                Some(_) => None,
                None => forced_replay(conn, event, Some(&message.planned.to)).await?,
            };
            let mut by_states = placement.by_states.iter();
            let sort_key = match by_states.find(|own| own.destination == message.planned.to) {
                Some(by_states) => by_states.sort_key.clone(),
                None => placement.sort_key.to_string(),
            };
            *placed = Some(HandlerPosition {
                sort_key,
                replayed_at,
                is_latest_only: false,
            });
        }
        for (EventSummary { seq, .. }, placed) in placement.raised {
            let Some(other) = prepare_stored(conn, source, seq, Effect::is_for_app).await? else {
                continue;
            };
            let other = Arc::new(other);
            for to in BTreeSet::from_iter(planned(&other).map(|message| &message.planned.to)) {
                // States decide whether such an event is sent again.
                if other.followed_by(to).is_some() {
                    continue;
                }
                let is_pending = || {
                    self.pending.iter().any(|(message, _)| {
                        message.prepared.event.seq == seq && message.planned.to == *to
                    })
                };
                let was_sent = match replayed_to {
                    Some(only) => only == &**to && has_message(conn, seq, to).await?,
                    None => is_pending() || has_message(conn, seq, to).await?,
                };
                if was_sent {
                    self.raise(other.clone(), to.clone(), placed.clone());
                }
            }
        }
        for by_states in placement.by_states {
            self.resend(conn, prepared, by_states).await?;
        }
        Ok(())
    }

    fn raise(&mut self, prepared: Arc<MatchedEvent>, to: Arc<str>, placed: HandlerPosition) {
        let is_known = |(event, other_to, other): &(Arc<MatchedEvent>, _, HandlerPosition)| {
            event.event.seq == prepared.event.seq
                && *other_to == to
                && other.sort_key == placed.sort_key
        };
        if !self.raised.iter().any(is_known) {
            self.raised.push((prepared, to, placed));
        }
    }

    /// Adds the message of the event that a row would show after `prepared`, or a dead letter if that cannot be sent.
    async fn resend(
        &mut self,
        conn: &mut Conn<'_>,
        prepared: &'e MatchedEvent,
        placement: StatePlacement,
    ) -> Result<()> {
        let to = placement.destination;
        let latest_only = |sort_key| HandlerPosition {
            sort_key,
            replayed_at: None,
            is_latest_only: true,
        };
        let shown = match placement.resend {
            None => return Ok(()),
            Some(LatestResend::Lost(event_id)) => format!("the event {event_id}"),
            Some(LatestResend::Event { seq, sort_key }) => {
                match prepare_stored(conn, &prepared.source, seq, Effect::is_for_app).await? {
                    Some(shown) => {
                        self.raise(Arc::new(shown), to, latest_only(sort_key));
                        return Ok(());
                    }
                    None => "an earlier event".to_owned(),
                }
            }
        };
        if let Some(message) = planned(prepared).find(|message| message.planned.to == to) {
            let problem = format!(
                "`latest` handlers should now get the payment attempt of {shown}, whose payload is no longer stored or sent; \
                 correct the order in your application, then discard this message"
            );
            self.lost
                .push((message, latest_only(placement.sort_key), problem));
        }
        Ok(())
    }

    /// Builds the outbox rows. Messages for the destinations in `in_order` get a key that orders them per entity.
    pub(crate) fn rows(&self, in_order: &HashSet<Arc<str>>) -> Vec<NewMessage<'_>> {
        let pending = self
            .pending
            .iter()
            .map(|(message, placed)| message.row(placed.as_ref(), in_order));
        let raised = self.raised.iter().filter_map(|(prepared, to, placed)| {
            let message = planned(prepared).find(|message| message.planned.to == *to)?;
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
    /// Returns `None` if the relay has to read them itself: to find a predecessor, or a raised event as it is stored.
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
            let prepared = self.pending.get(index)?.0.prepared;
            messages.extend(
                written
                    .leased(index, row, &prepared.event, &prepared.body)
                    .map(|message| LeasedMessage {
                        occurred_at: prepared.occurred_at(),
                        ..message
                    }),
            );
        }
        Some(messages)
    }

    /// Describes each message that could not be built, for the log.
    pub(crate) fn problems(&self) -> Vec<String> {
        let describe = |(message, _): &(PendingMessage<'_>, _)| {
            let problem = message.planned.problem.as_ref()?;
            let event_id = &message.prepared.event.position.event_id;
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
pub(crate) fn planned(prepared: &MatchedEvent) -> impl Iterator<Item = PendingMessage<'_>> {
    prepared.plans.iter().filter_map(move |(index, plan)| {
        Some(PendingMessage {
            prepared,
            effect: &prepared.source.effects[*index],
            planned: plan.as_ref().ok()?.message()?,
            is_stale: false,
            has_derived_id: false,
        })
    })
}

impl<'e> PendingMessage<'e> {
    fn row(
        &self,
        placed: Option<&'e HandlerPosition>,
        in_order: &HashSet<Arc<str>>,
    ) -> NewMessage<'e> {
        let (event, planned) = (&self.prepared.event, self.planned);
        let entity = if in_order.contains(&planned.to) {
            event.entity()
        } else {
            None
        };
        let len = planned
            .body
            .as_ref()
            .map_or(self.prepared.body.len(), Vec::len);
        NewMessage {
            id: self.has_derived_id.then(|| self.derived_id()),
            destination: &planned.to,
            inbox_seq: event.seq,
            effect: self.effect.name(),
            order_key: entity.map(|entity| order_key(&planned.to, &entity)),
            topic: planned.topic.as_deref(),
            body: planned.body.as_deref(),
            bytes: i64::try_from(len).unwrap_or(i64::MAX),
            is_stale: self.is_stale,
            problem: planned.problem.as_deref(),
            placed,
        }
    }

    /// Returns an id that depends on nothing that a restore changes. Applications remember it, so its form must not change.
    ///
    /// Effects may share a name. They are then counted among those that this event has, so that an effect for other types
    /// can be added without changing any id.
    fn derived_id(&self) -> String {
        let (event, name, to) = (&self.prepared.event, self.effect.name(), &*self.planned.to);
        let effects = self
            .prepared
            .plans
            .iter()
            .map(|(index, _)| &self.prepared.source.effects[*index]);
        let earlier = effects.take_while(|effect| !std::ptr::eq(*effect, self.effect));
        let twins = earlier
            .filter(|effect| effect.name() == name && effect.destination() == Some(to))
            .count();
        let hash = hash_parts(&[
            to,
            &event.source,
            &event.scope,
            &event.position.event_id,
            name,
            &twins.to_string(),
        ]);
        format!("msg_{}", hex::encode(&hash[..16]))
    }
}

/// Returns whether the messages that applying an event writes get derived ids. After a forced replay they do not.
pub(crate) async fn derives_ids(conn: &mut Conn<'_>, prepared: &MatchedEvent) -> Result<bool> {
    if !prepared.source.derives_message_ids || is_first_attempt(&prepared.event) {
        return Ok(prepared.source.derives_message_ids);
    }
    let attempts = read_attempts(conn, prepared.event.seq).await?;
    Ok(!attempts.iter().any(PastAttempt::is_forced_replay))
}

/// Returns the time of the forced replay that makes an event's handlers run again. `to` is `None` for a forward.
///
/// An event that never reached the application keeps its usual receipt. Otherwise a later `replay --to` would repeat it.
pub(crate) async fn forced_replay(
    conn: &mut Conn<'_>,
    event: &ClaimedEvent,
    to: Option<&str>,
) -> Result<Option<i64>> {
    if is_first_attempt(event) {
        return Ok(None);
    }
    let attempts = read_attempts(conn, event.seq).await?;
    let Some(forced) = attempts.iter().rposition(PastAttempt::is_forced_replay) else {
        return Ok(None);
    };
    let earlier = &attempts[..forced];
    let is_pruned = earlier.iter().all(|attempt| attempt.is_replay);
    let was_sent = match to {
        Some(to) => has_message(conn, event.seq, to).await?,
        None => earlier
            .iter()
            .any(|attempt| attempt.status == Some(Status::Processed)),
    };
    Ok((was_sent || is_pruned).then_some(attempts[forced].started_at))
}

fn hash_parts(parts: &[&str]) -> [u8; 32] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    hasher.finalize().into()
}

/// Hashes a destination and an entity. A collision is harmless: the messages of two entities wait for each other.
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

//! Recalls stored events as an application has had them, so that a command can send them to one handler.
//!
//! Nothing here writes. Unlike a replay, it raises no other event, since that would run other handlers.

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::headers;
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::Reason;
use sekali_order::{DecisionMode, SortKey, TiePlace};

use crate::apply::decide::place;
use crate::apply::load::{OwnerCache, SnapshotLoader};
use crate::apply::prepare::{Exclusion, MatchedEvent, prepare};
use crate::apply::write::messages::planned;
use crate::sources::app::{AppEvent, FORWARD};
use crate::sources::outbox::Destination;
use crate::sources::source::{ORIGIN_HEADER, Sources};
use crate::store::{UnleasedEvent, read_attempts, read_placements};

/// A stored event, ready to be sent.
pub struct ResendableEvent {
    /// The event, with the key of its first receipt.
    pub event: AppEvent,
    /// The time of each forced replay that is still known. Each has a receipt of its own.
    pub forced_at: Vec<i64>,
    /// Whether its first attempts were pruned, so that `forced_at` may lack a replay.
    pub is_history_pruned: bool,
}

/// Why a stored event is not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResendObstacle {
    /// No effect sends it to the destination, or its source ignores its environment.
    NotRouted,
    /// It is pending, a dead letter, or dismissed.
    NotApplied,
    /// Its body was erased or pruned.
    BodyGone,
    /// Its body, its headers or the order of its entity cannot be read.
    Damaged,
    /// An unsigned field contradicts its signature.
    Contradicted,
}

/// Returns whether an event's object was read from the API, and must not reach a handler that runs for each event.
fn is_for_latest_only(prepared: &MatchedEvent, to: Option<&Destination>) -> bool {
    let event = &prepared.event;
    let mut accepting = prepared.source.accepting_fetched(&event.event_type);
    headers::read(&event.headers).contains_key(ORIGIN_HEADER)
        && (event.position.is_import() || !accepting.any(|id| to.is_some_and(|to| *to.id == *id)))
}

/// Recalls one event. As a transaction, it reads the keys that the event was sent with.
pub struct Recall {
    prepared: MatchedEvent,
    sources: Sources,
    to: String,
    body: bytes::Bytes,
}

impl Recall {
    /// Prepares an event for a destination, or without one for the forward of its source.
    pub fn new(
        past: UnleasedEvent,
        sources: &Sources,
        to: Option<&Destination>,
    ) -> Result<Self, ResendObstacle> {
        if past.damage.is_some() {
            return Err(ResendObstacle::Damaged);
        }
        let prepared =
            prepare(sources, past.event, true).map_err(|failed| match failed.1.reason {
                Reason::PayloadUnseen => ResendObstacle::BodyGone,
                Reason::SourceRetired => ResendObstacle::NotRouted,
                _ => ResendObstacle::NotApplied,
            })?;
        let is_routed = match to {
            Some(to) => planned(&prepared).any(|message| message.planned.to == to.id),
            None => prepared.payload.is_some(),
        };
        if matches!(prepared.excluded, Some(Exclusion::Contradiction(_))) {
            return Err(ResendObstacle::Contradicted);
        }
        if !is_routed || is_for_latest_only(&prepared, to) {
            return Err(ResendObstacle::NotRouted);
        }
        if !past.status.is_applied() {
            return Err(ResendObstacle::NotApplied);
        }
        let body = prepared.body.clone();
        Ok(Self {
            to: to.map_or(FORWARD, |to| &to.id).to_owned(),
            body: match to {
                Some(to) => to.edited(body, &prepared.event.source, sources),
                None => body,
            },
            prepared,
            sources: sources.clone(),
        })
    }

    /// Computes the sort key of an event that has no message, because that was pruned or the event was forwarded.
    ///
    /// A replay gives all events of a tie new, higher keys. Here only the last of them gets one, and the others go below
    /// it. Say b follows a, and the application has stored b's first key. With a new key, a would pass that one.
    async fn place(&self, conn: &mut Conn<'_>, loader: &mut SnapshotLoader<'_>) -> Result<SortKey> {
        let (_, placement) = place(
            conn,
            loader,
            &self.prepared,
            DecisionMode::Replay,
            true,
            None,
        )
        .await?;
        let mut key = placement.ok_or(DbError::Gone).step(Self::STEP)?.sort_key;
        if let TiePlace::Revised(generation, index) = key.tie
            && index + 1 < generation.tied
        {
            key.tie = TiePlace::First(generation.tied - index);
        }
        Ok(key)
    }

    /// Returns the key that the event has now, if the handlers follow the states of its order. Its messages may be older than that.
    async fn key_by_states(
        &self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
    ) -> Result<Option<String>> {
        let Some(followed) = self.prepared.followed_by(&self.to) else {
            return Ok(None);
        };
        let entry = loader.peek(conn, followed.entry()).await?;
        let own = self.prepared.for_order(&self.prepared.source).origin();
        Ok(followed.key(&entry, &own, &self.place(conn, loader).await?))
    }
}

impl Transaction for Recall {
    type Output = ResendableEvent;
    const STEP: &'static str = "read how an event was sent";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<ResendableEvent> {
        let seq = self.prepared.event.seq;
        let sent = read_placements(conn, seq, &self.to).await?;
        // A forward has no messages, and messages and attempts are pruned at different times.
        let attempts = read_attempts(conn, seq).await?;
        let forced = attempts.iter().filter(|attempt| attempt.is_forced_replay());
        let mut forced_at: Vec<i64> = forced
            .map(|attempt| attempt.started_at)
            .chain(sent.iter().filter_map(|placed| placed.replayed_at))
            .collect();
        forced_at.sort_unstable();
        forced_at.dedup();
        let mut loader = SnapshotLoader::new(&self.sources, &OwnerCache::default(), 0);
        let highest = sent.into_iter().map(|placed| placed.sort_key).max();
        let sort_key = match self.key_by_states(conn, &mut loader).await?.or(highest) {
            Some(key) => key,
            None => self.place(conn, &mut loader).await?.to_string(),
        };
        let placed = HandlerPosition {
            sort_key,
            ..HandlerPosition::default()
        };
        let mut event = self.prepared.for_app(placed, self.body.clone());
        event.message.attempt = 1;
        Ok(ResendableEvent {
            event,
            forced_at,
            is_history_pruned: attempts.first().is_none_or(|first| first.is_replay),
        })
    }
}

//! Reads stored events as an application has received them, so that a command can send them again
//! to one handler.
//!
//! Nothing here writes. Unlike a replay, it gives no other event a higher sort key,
//! since sending that event would run other handlers.

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::headers;
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::Reason;
use sekali_order::{DecisionMode, SortKey, TiePlace};
use sekali_sources::app::{AppEvent, FORWARD, read_summary};
use sekali_sources::outbox::Destination;
use sekali_sources::{ORIGIN_HEADER, Sources};

use crate::apply::decide::compare_for_sending;
use crate::apply::load::{OwnerCache, SnapshotLoader};
use crate::apply::prepare::{Exclusion, MatchedEvent, prepare};
use crate::apply::write::messages::planned_messages;
use crate::store::{UnleasedEvent, has_pending_message, read_attempts, read_handler_positions};

/// A stored event, ready to be sent.
pub struct ResendableEvent {
    /// The event, with the key of its first receipt.
    pub event: AppEvent,
    /// The time of each forced replay that is still known, in milliseconds UTC.
    /// Each has a separate receipt.
    pub forced_at: Vec<i64>,
    /// Whether the event's first attempts were pruned, so that `forced_at` may lack a replay.
    pub is_history_pruned: bool,
    /// Whether one of its messages to the destination is in flight, or will be sent.
    pub has_pending_message: bool,
    /// Whether the application has had it, and each answer said that no handler matched.
    pub had_no_handler: bool,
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

/// Returns whether an event's object was read from the API, and must not reach a handler that runs
/// for each event.
///
/// That holds for every imported object.
/// It holds for a fetched one unless the destination accepts fetched objects of its type.
fn is_for_latest_only(matched: &MatchedEvent, to: Option<&Destination>) -> bool {
    let event = &matched.event;
    let is_from_api = headers::read(&event.headers).contains_key(ORIGIN_HEADER);
    if !is_from_api {
        return false;
    }
    if event.position.is_import() {
        return true;
    }

    let accepts_fetched = matched
        .source
        .accepting_fetched(&event.event_type)
        .any(|id| to.is_some_and(|to| *to.id == *id));
    !accepts_fetched
}

/// A stored event that is to be sent again.
/// As a transaction, it reads the sort keys that the event was sent with.
pub struct PrepareResend {
    matched: MatchedEvent,
    sources: Sources,
    /// The id of the destination, or [`FORWARD`].
    to: String,
    body: bytes::Bytes,
}

impl PrepareResend {
    /// Prepares an event for a destination.
    /// If `to` is `None`, it prepares the event for the forward of its source.
    pub fn new(
        past: UnleasedEvent,
        sources: &Sources,
        to: Option<&Destination>,
    ) -> Result<Self, ResendObstacle> {
        if past.damage.is_some() {
            return Err(ResendObstacle::Damaged);
        }
        let matched =
            prepare(sources, past.event, true).map_err(|failed| match failed.1.reason {
                Reason::PayloadUnseen => ResendObstacle::BodyGone,
                Reason::SourceRetired => ResendObstacle::NotRouted,
                _ => ResendObstacle::NotApplied,
            })?;

        let is_routed = match to {
            Some(to) => planned_messages(&matched).any(|message| message.planned.to == to.id),
            None => matched.payload.is_some(),
        };
        if matches!(matched.excluded, Some(Exclusion::Contradiction(_))) {
            return Err(ResendObstacle::Contradicted);
        }
        if !is_routed || is_for_latest_only(&matched, to) {
            return Err(ResendObstacle::NotRouted);
        }
        if !past.status.is_applied() {
            return Err(ResendObstacle::NotApplied);
        }

        let body = matched.body.clone();
        Ok(Self {
            to: to.map_or(FORWARD, |to| &to.id).to_owned(),
            body: match to {
                Some(to) => to.edited(body, &matched.event.source, sources),
                None => body,
            },
            matched,
            sources: sources.clone(),
        })
    }

    /// Computes the sort key of an event that has no message, because the message was pruned or the
    /// event was forwarded.
    ///
    /// A replay gives all events of a tie new, higher keys.
    /// Here only the last of them gets one, and the others get keys below it.
    ///
    /// Example: `b` follows `a` in a tie, and the application has stored the first key of `b`.
    /// With a new key, `a` would pass `b`.
    async fn place(&self, conn: &mut Conn<'_>, loader: &mut SnapshotLoader<'_>) -> Result<SortKey> {
        let (_, placement) = compare_for_sending(
            conn,
            loader,
            &self.matched,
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

    /// Reads [`ResendableEvent::had_no_handler`].
    ///
    /// Such an event has no receipt. Nor has one whose receipt was pruned, and that must not run
    /// again.
    async fn had_no_handler(&self, conn: &mut Conn<'_>) -> Result<bool, DbError> {
        const MESSAGES: &str = "select case when processing_status = 'processed' then error_message end \
            from webhook_outbox where inbox_seq = ? and destination = ?";
        const FORWARDS: &str = "select message from webhook_attempts where inbox_seq = ? and attempt > 0 and status = 'processed'";

        let seq = self.matched.event.seq.into();
        let mut notes: Vec<Option<String>> = conn
            .query_column(MESSAGES, &[seq, Value::Text(&self.to)])
            .await?;
        if notes.is_empty() && self.to == FORWARD {
            notes = conn.query_column(FORWARDS, &[seq]).await?;
        }
        let reason = |note: &Option<String>| read_summary(note.as_deref()?)?.0;
        Ok(!notes.is_empty()
            && notes
                .iter()
                .all(|note| reason(note) == Some(Reason::NoEffect)))
    }

    /// Returns the event's present sort key, if the handlers follow the payment states of its
    /// order. The keys in the event's messages may be older than that.
    async fn key_by_states(
        &self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
    ) -> Result<Option<String>> {
        let Some(followed) = self.matched.handler_state_for(&self.to) else {
            return Ok(None);
        };
        let entry = loader.peek(conn, followed.entry()).await?;
        let origin = self.matched.for_order(&self.matched.source).origin();
        let sort_key = self.place(conn, loader).await?;
        Ok(followed.key(&entry, &origin, &sort_key))
    }
}

impl Transaction for PrepareResend {
    type Output = ResendableEvent;
    const STEP: &'static str = "read how an event was sent";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<ResendableEvent> {
        let seq = self.matched.event.seq;
        let sent = read_handler_positions(conn, seq, &self.to).await?;

        // Forced replays are collected from both attempts and messages.
        // A forward has no messages, and the two are pruned at different times.
        let attempts = read_attempts(conn, seq).await?;
        let forced = attempts.iter().filter(|attempt| attempt.is_forced_replay());
        let mut forced_at: Vec<i64> = forced
            .map(|attempt| attempt.started_at_ms)
            .chain(sent.iter().filter_map(|placed| placed.replayed_at))
            .collect();
        forced_at.sort_unstable();
        forced_at.dedup();

        // Prefer the key that follows the payment states, then the highest key that was sent.
        // Compute one only if there is neither.
        let mut loader = SnapshotLoader::new(&self.sources, &OwnerCache::default(), 0);
        let highest_sent = sent.into_iter().map(|placed| placed.sort_key).max();
        let sort_key = match self
            .key_by_states(conn, &mut loader)
            .await?
            .or(highest_sent)
        {
            Some(key) => key,
            None => self.place(conn, &mut loader).await?.to_string(),
        };

        let placed = HandlerPosition {
            sort_key,
            ..HandlerPosition::default()
        };
        let mut event = self.matched.for_app(placed, self.body.clone());
        event.message.attempt = 1;
        Ok(ResendableEvent {
            event,
            forced_at,
            is_history_pruned: attempts.first().is_none_or(|first| first.is_replay),
            has_pending_message: has_pending_message(conn, seq, &self.to).await?,
            had_no_handler: self.had_no_handler(conn).await.step(Self::STEP)?,
        })
    }
}

//! The outbox: messages for destinations, written in the transaction that applies their events.
//!
//! Each message has its own id. A destination can use it to detect a duplicate caused by a lost
//! answer. A deliberate replay creates a new message with a new id. The id of an
//! event's first message is derived from the event, so the message has the same id if it is sent
//! again after a restore of the database.
//!
//! Messages with the same `order_key` are sent one at a time, in the order of their `seq`. An
//! event's messages to one application are sent one at a time too, but in any order: see `rivals`.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, Select, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Transaction, Value};
use sekali_model::event::ClaimedEvent;
use sekali_model::limits::NEVER_MS;
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::{Reason, Status};

use super::chunks::{EncodedChunk, NewChunk};
use super::leases::{LeasedRows, Leases, is_still_leased, read_leased};
use super::low_priority::LOW_PRIORITY_MS;
use super::past::find_event;
use super::payloads::StoredBody;
use super::queue::MESSAGES;
use super::timeout::WORKER_TIMEOUT;

mod leased_message;
mod predecessor;
mod repeats;
mod rivals;
mod settle;
mod settle_alone;
mod settled_message;
mod states;

pub(crate) use leased_message::LeasedMessage;
use predecessor::PREDECESSOR;
pub(crate) use predecessor::Predecessor;
pub use settle::wake;
pub(super) use settle::wake_seqs;
pub(crate) use settle::{ATTEMPTS, SettleMessages};
pub(crate) use settled_message::{NextAttempt, SettledMessage};
pub(crate) use states::HandledState;

/// Maximum total body size per insert, because MySQL receives a statement as one packet.
const MAX_INSERT_BYTES: usize = 4 << 20;

/// A message to insert.
pub(crate) struct NewMessage<'m> {
    /// The id that was derived from the event. If it is `None`, the message gets a random id.
    pub(crate) id: Option<String>,
    pub(crate) destination: &'m str,
    /// The event that the message delivers.
    pub(crate) inbox_seq: i64,
    pub(crate) effect: &'m str,
    /// Messages with the same key are sent in order.
    pub(crate) order_key: Option<i64>,
    pub(crate) topic: Option<&'m str>,
    /// A transformed body to send instead of the event's own.
    pub(crate) body: Option<&'m [u8]>,
    pub(crate) bytes: i64,
    /// Whether the entity was already past this event.
    pub(crate) is_stale: bool,
    /// The transform error, if any. Such a message becomes a dead letter and can never be sent.
    pub(crate) problem: Option<&'m str>,
    /// The event's position for an application's handlers.
    /// `None` if the message goes to another kind of destination.
    pub(crate) handler_position: Option<&'m HandlerPosition>,
    /// Whether it is sent after all others. Such a message is scheduled, and is in no chunk.
    pub(crate) has_low_priority: bool,
}

/// Inserts messages. MySQL does not report new rows, so there `lease_holder` gets a random tag by
/// which they are found again.
static INSERT: Insert = Insert::new(
    "webhook_outbox",
    &[
        ("nonce", Kind::Key),
        ("destination", Kind::Key),
        ("inbox_seq", Kind::Int),
        ("effect", Kind::Text),
        ("order_key", Kind::Int),
        ("topic", Kind::Text),
        ("body", Kind::Bytes),
        ("bytes", Kind::Int),
        ("stale", Kind::Int),
        ("created_at", Kind::Int),
        ("processing_status", Kind::Key),
        ("status_reason", Kind::Key),
        ("error_message", Kind::Text),
        ("next_attempt_at", Kind::Int),
        ("sort_key", Kind::Text),
        ("replayed_at", Kind::Int),
        ("latest_only", Kind::Int),
        ("message_id", Kind::Key),
        ("lease_holder", Kind::Key),
    ],
    OnConflict::Fail,
)
.returning("seq, nonce")
.marked_by("lease_holder");

/// The result of [`write_messages`].
#[derive(Default)]
pub(crate) struct WrittenMessages<'m> {
    /// The `seq` and nonce of each message.
    rows: Vec<(Option<i64>, String)>,
    /// One chunk for each destination. The caller must queue them.
    pub(crate) chunks: Vec<EncodedChunk<'m>>,
}

impl WrittenMessages<'_> {
    /// Builds the message at `index` from memory, as its first attempt would read it from the
    /// database.
    ///
    /// `event` is the message's event as it is stored, and `body` is that event's body.
    /// Returns `None` if the message is in no chunk.
    pub(crate) fn leased(
        &self,
        index: usize,
        message: &NewMessage<'_>,
        event: &ClaimedEvent,
        body: &Bytes,
    ) -> Option<LeasedMessage> {
        let (seq, nonce) = self.rows.get(index)?;
        let seq = (*seq)?;
        if message.problem.is_some() || message.has_low_priority {
            return None;
        }

        let body = match message.body {
            Some(transformed) => Bytes::copy_from_slice(transformed),
            None => body.clone(),
        };
        Some(LeasedMessage {
            seq,
            id: message.id.clone().unwrap_or_else(|| random_id(seq, nonce)),
            destination: message.destination.to_owned(),
            inbox_seq: message.inbox_seq,
            order_key: message.order_key,
            topic: message.topic.map(str::to_owned),
            is_stale: message.is_stale,
            attempt: 1,
            token: None,
            source: event.source.clone(),
            scope: event.scope.clone(),
            event_id: event.position.event_id.clone(),
            event_type: event.event_type.clone(),
            entity_type: event.entity_type.clone(),
            entity_id: event.entity_id.clone(),
            version: event.position.version,
            occurred_at_ns: event.position.occurred_at,
            received_at_ms: event.received_at,
            traceparent: event.traceparent.clone(),
            headers: event.headers.clone(),
            body: Some(body),
            is_damaged: false,
            is_transformed: message.body.is_some(),
            original: None,
            event_at_test: None,
            handler_position: message.handler_position.cloned(),
            waits_since_ms: None,
            first_wait_ms: None,
            predecessor: None,
            rivals: Vec::new(),
        })
    }
}

/// Inserts messages, and groups them into chunks.
pub(crate) async fn write_messages<'m>(
    conn: &mut Conn<'_>,
    messages: &[NewMessage<'m>],
    now_ms: i64,
) -> Result<WrittenMessages<'m>> {
    if messages.is_empty() {
        return Ok(WrittenMessages::default());
    }

    let mut rows = Vec::with_capacity(messages.len());
    let mut remaining = messages;
    while !remaining.is_empty() {
        let (batch, rest) = remaining.split_at(next_insert_len(remaining));
        rows.extend(insert(conn, batch, now_ms).await?);
        remaining = rest;
    }

    let mut chunks: BTreeMap<&str, NewChunk<'_>> = BTreeMap::new();
    for (message, (seq, _)) in messages.iter().zip(&rows) {
        let Some(seq) = *seq else {
            continue;
        };
        // A message whose transform failed is a dead letter, so it is not queued.
        if message.problem.is_some() || message.has_low_priority {
            continue;
        }

        let chunk = chunks
            .entry(message.destination)
            .or_insert_with(|| NewChunk {
                source: message.destination,
                seqs: Vec::new(),
                bytes: 0,
                received_at_ms: now_ms,
            });
        chunk.seqs.push(seq);
        chunk.bytes += message.bytes;
    }

    let chunks = chunks.into_values().map(EncodedChunk::from).collect();
    Ok(WrittenMessages { rows, chunks })
}

/// Returns how many of these messages the next insert takes: as many as fit in
/// [`MAX_INSERT_BYTES`], but at least one.
fn next_insert_len(messages: &[NewMessage<'_>]) -> usize {
    let mut bytes = 0;
    for (index, message) in messages.iter().enumerate() {
        bytes += message.body.map_or(0, <[u8]>::len);
        if bytes > MAX_INSERT_BYTES {
            return index.max(1);
        }
    }
    messages.len()
}

/// Inserts messages and returns the `seq` and nonce of each.
async fn insert(
    conn: &mut Conn<'_>,
    messages: &[NewMessage<'_>],
    now_ms: i64,
) -> Result<Vec<(Option<i64>, String)>> {
    let insert_tag = if conn.reports_new_rows() {
        None
    } else {
        Some(format!("new-{:032x}", fastrand::u128(..)))
    };
    let nonces: Vec<String> = messages
        .iter()
        .map(|_| format!("{:016x}", fastrand::u64(..)))
        .collect();

    let mut rows = ValueRows::with_capacity(19, messages.len());
    for (message, nonce) in messages.iter().zip(&nonces) {
        let mut status = Status::Received;
        let mut reason = None;
        let mut next_attempt_at_ms = None;
        if message.problem.is_some() {
            status = Status::DeadLetter;
            reason = Some(Reason::TransformFailed.code());
            next_attempt_at_ms = Some(NEVER_MS);
        } else if message.has_low_priority {
            next_attempt_at_ms = Some(LOW_PRIORITY_MS);
        }

        // The column `latest_only` is 1 or null.
        let is_latest_only = message
            .handler_position
            .is_some_and(|position| position.is_latest_only);
        let latest_only = if is_latest_only { Some(1_i64) } else { None };

        rows.push([
            Value::Text(nonce),
            Value::Text(message.destination),
            message.inbox_seq.into(),
            Value::Text(message.effect),
            message.order_key.into(),
            message.topic.into(),
            message.body.into(),
            message.bytes.into(),
            i64::from(message.is_stale).into(),
            now_ms.into(),
            Value::Text(status.code()),
            reason.into(),
            message.problem.into(),
            next_attempt_at_ms.into(),
            message
                .handler_position
                .map(|position| position.sort_key.as_str())
                .into(),
            message
                .handler_position
                .and_then(|position| position.replayed_at)
                .into(),
            latest_only.into(),
            message.id.as_deref().into(),
            insert_tag.as_deref().into(),
        ]);
    }

    let seqs = conn
        .insert_new(&INSERT, 1, &rows)
        .await
        .step("write messages")?;
    Ok(seqs.into_iter().zip(nonces).collect())
}

/// Lists the `seq` of each of these events with the destination of each of its messages.
pub(crate) async fn read_destinations(
    conn: &mut Conn<'_>,
    seqs: &[i64],
) -> Result<Vec<(i64, String)>> {
    static DESTINATIONS: Select = Select::new(
        "inbox_seq, destination",
        "webhook_outbox",
        "inbox_seq = {0}",
        &[Kind::Int],
    );
    let seqs: ValueRows<'_> = seqs.iter().copied().collect();
    let found = conn.select_all(&DESTINATIONS, &seqs, |_, row| {
        Ok((row.get("inbox_seq")?, row.get("destination")?))
    });
    found.await.step("look for the messages of events")
}

/// Returns whether an event already has a message for a destination.
pub(crate) async fn has_message(
    conn: &mut Conn<'_>,
    inbox_seq: i64,
    destination: &str,
) -> Result<bool> {
    const ANY: &str =
        "select seq from webhook_outbox where inbox_seq = ? and destination = ? limit 1";
    let found = conn
        .query_value::<i64>(ANY, &[inbox_seq.into(), Value::Text(destination)])
        .await;
    Ok(found.step("look for an event's messages")?.is_some())
}

/// Returns whether the relay is sending a message of an event to a destination, or will do so.
pub(crate) async fn has_pending_message(
    conn: &mut Conn<'_>,
    inbox_seq: i64,
    destination: &str,
) -> Result<bool> {
    const ALL: &str =
        "select processing_status from webhook_outbox where inbox_seq = ? and destination = ?";
    let values = [inbox_seq.into(), Value::Text(destination)];
    let statuses = conn.query(ALL, &values, |row| row.get("processing_status"));
    let statuses: Vec<Option<Status>> = statuses.await.step("look for an event's messages")?;
    Ok(statuses.into_iter().flatten().any(Status::is_pending))
}

/// Reads the handler position, with its sort key, of each message that an event has for an
/// application.
pub(crate) async fn read_handler_positions(
    conn: &mut Conn<'_>,
    inbox_seq: i64,
    destination: &str,
) -> Result<Vec<HandlerPosition>> {
    const ALL: &str = "select sort_key, replayed_at, latest_only from webhook_outbox where inbox_seq = ? and destination = ?";
    let values = [inbox_seq.into(), Value::Text(destination)];
    let found = conn.query(ALL, &values, handler_position).await;
    Ok(found
        .step("read an event's messages")?
        .into_iter()
        .flatten()
        .collect())
}

/// Builds the insert that queues message chunks.
pub(super) fn queue<'p>(chunks: &'p [EncodedChunk<'_>]) -> BulkWrite<'p> {
    MESSAGES.chunks.queue(chunks)
}

/// Reads the messages that a claim took.
pub(crate) struct ReadMessages {
    pub(crate) leases: Leases,
    /// The destinations at which a dead letter blocks later messages.
    pub(crate) blocking: Arc<HashSet<Arc<str>>>,
    /// The sources whose events can contradict their signatures. The relay checks that against the
    /// signed body, so it needs the original body of a transformed message.
    pub(crate) with_claims: Arc<HashSet<Arc<str>>>,
    /// The sources that are set to the test environment. The relay checks whether their events are
    /// live.
    pub(crate) at_test: Arc<HashSet<Arc<str>>>,
}

/// Reads the untransformed body of a message's event.
const ORIGINAL_BODY: &str = "select p.body, p.encoding, p.raw_bytes \
    from webhook_outbox o join webhook_payloads p on p.seq = o.inbox_seq where o.seq = ?";

/// Reads a message (`o`) with its event (`i`) and that event's payload (`p`).
///
/// A message stores a body only if it was transformed, and otherwise sends the event's. `encoding`
/// and `payload_hash` describe the event's body, so they are null for a transformed one. If a
/// handler has asked the message to wait, `waits_since` is the start of its latest recorded
/// attempt. `first_wait` is read only for a scheduled message, because a message in a chunk has
/// never waited.
static LEASED: Select = Select::new(
    "o.processing_status, o.lease_holder, o.next_attempt_at, o.seq, o.message_id, o.nonce, o.destination, o.inbox_seq, o.order_key, o.topic, o.stale, \
     o.attempts, i.source, i.scope, i.event_id, i.event_type, i.entity_type, i.entity_id, i.source_version, \
     i.occurred_at, i.received_at, i.traceparent, p.headers, coalesce(o.body, p.body) as body, \
     case when o.body is null then p.encoding end as encoding, p.raw_bytes, case when o.body is null then i.payload_hash end as payload_hash, \
     case when o.body is null then 0 else 1 end as is_transformed, o.sort_key, o.replayed_at, o.latest_only, \
     case when o.status_reason = 'waiting_for_row' then \
     (select max(a.started_at) from webhook_outbox_attempts a where a.message_seq = o.seq) end as waits_since, \
     case when o.sort_key is not null and o.next_attempt_at is not null then \
     (select min(a.started_at) from webhook_outbox_attempts a where a.message_seq = o.seq and a.reason = 'waiting_for_row') \
     end as first_wait",
    "webhook_outbox o join webhook_inbox i on i.seq = o.inbox_seq left join webhook_payloads p on p.seq = o.inbox_seq",
    "o.seq = {0}",
    &[Kind::Int],
);

impl Transaction for ReadMessages {
    type Output = LeasedRows<LeasedMessage>;
    const STEP: &'static str = "read messages";

    fn within(&self) -> Duration {
        WORKER_TIMEOUT
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<LeasedRows<LeasedMessage>> {
        let read = |row: &NamedRow<'_>, token: Option<&str>| {
            if is_still_leased(row, token)? {
                decode_message(row, token).map(Some)
            } else {
                Ok(None)
            }
        };
        let mut messages = read_leased(conn, &self.leases, &LEASED, read).await?;

        self.read_original_bodies(conn, &mut messages.leased)
            .await?;
        self.read_events_at_test(conn, &mut messages.leased).await?;
        self.read_predecessors(conn, &mut messages.leased).await?;
        rivals::read(conn, &mut messages.leased).await?;
        Ok(messages)
    }
}

impl ReadMessages {
    /// Sets [`LeasedMessage::original`] for the messages that need it.
    async fn read_original_bodies(
        &self,
        conn: &mut Conn<'_>,
        messages: &mut [LeasedMessage],
    ) -> Result<()> {
        for message in messages {
            if message.is_transformed && self.with_claims.contains(&*message.source) {
                let seq = [message.seq.into()];
                let body = conn.query_one(ORIGINAL_BODY, &seq, StoredBody::read_bytes);
                message.original = body.await.step(Self::STEP)?.flatten().map(Bytes::from);
            }
        }
        Ok(())
    }

    /// Sets [`LeasedMessage::event_at_test`] for the messages that need it.
    async fn read_events_at_test(
        &self,
        conn: &mut Conn<'_>,
        messages: &mut [LeasedMessage],
    ) -> Result<()> {
        for message in messages {
            if self.at_test.contains(&*message.source) {
                message.event_at_test = find_event(conn, message.inbox_seq).await?.map(Box::new);
            }
        }
        Ok(())
    }

    /// Sets [`LeasedMessage::predecessor`] for the messages that have an order key.
    async fn read_predecessors(
        &self,
        conn: &mut Conn<'_>,
        messages: &mut [LeasedMessage],
    ) -> Result<()> {
        let ordered: Vec<(usize, i64)> = messages
            .iter()
            .enumerate()
            .filter_map(|(index, message)| Some((index, message.order_key?)))
            .collect();

        let mut rows = ValueRows::with_capacity(4, ordered.len());
        for &(message_index, order_key) in &ordered {
            let message = &messages[message_index];
            let dead_letters_block = i64::from(self.blocking.contains(&*message.destination));
            rows.push([
                order_key.into(),
                message.seq.into(),
                1.into(),
                dead_letters_block.into(),
            ]);
        }

        let found = conn.select_all(&PREDECESSOR, &rows, |index, row| {
            let predecessor = Predecessor {
                seq: row.get("seq")?,
                status: row
                    .get::<Option<Status>>("processing_status")?
                    .unwrap_or(Status::Received),
                due_at_ms: row.get("next_attempt_at")?,
            };
            Ok((index, predecessor))
        });
        for (index, predecessor) in found.await.step(Self::STEP)? {
            let (message_index, _) = ordered[index];
            messages[message_index].predecessor = Some(predecessor);
        }
        Ok(())
    }
}

/// Reads the id that a destination sees from the columns `message_id` and `nonce`.
pub fn message_id(row: &NamedRow<'_>, seq: i64) -> Result<String, DbError> {
    match row.get("message_id")? {
        Some(id) => Ok(id),
        None => Ok(random_id(seq, &row.get::<String>("nonce")?)),
    }
}

/// Formats the id of a message that has no derived id.
fn random_id(seq: i64, nonce: &str) -> String {
    format!("msg_{seq}_{nonce}")
}

/// Decodes a row of [`LEASED`]. `token` is set if the message is leased individually.
fn decode_message(row: &NamedRow<'_>, token: Option<&str>) -> Result<LeasedMessage, DbError> {
    let seq = row.get("seq")?;
    let stored = StoredBody::read(row)?;
    let is_damaged = stored.as_ref().is_some_and(StoredBody::is_damaged);
    let body = stored.and_then(StoredBody::intact).map(Bytes::from);

    Ok(LeasedMessage {
        seq,
        id: message_id(row, seq)?,
        destination: row.get("destination")?,
        inbox_seq: row.get("inbox_seq")?,
        order_key: row.get("order_key")?,
        topic: row.get("topic")?,
        is_stale: row.get("stale")?,
        // The claim already counted the attempt of a scheduled message, but not that of a message
        // in a chunk.
        attempt: row.get::<i64>("attempts")? + i64::from(token.is_none()),
        token: token.map(str::to_owned),
        source: row.get("source")?,
        scope: row.get("scope")?,
        event_id: row.get("event_id")?,
        event_type: row.get("event_type")?,
        entity_type: row.get("entity_type")?,
        entity_id: row.get("entity_id")?,
        version: row.get("source_version")?,
        occurred_at_ns: row.get("occurred_at")?,
        received_at_ms: row.get("received_at")?,
        traceparent: row.get("traceparent")?,
        headers: row.get::<Option<String>>("headers")?.unwrap_or_default(),
        body,
        is_damaged,
        is_transformed: row.get("is_transformed")?,
        original: None,
        event_at_test: None,
        handler_position: handler_position(row)?,
        waits_since_ms: row.get("waits_since")?,
        first_wait_ms: row.get("first_wait")?,
        predecessor: None,
        rivals: Vec::new(),
    })
}

/// Decodes a message's position for an application's handlers. Other messages have no sort key.
fn handler_position(row: &NamedRow<'_>) -> Result<Option<HandlerPosition>, DbError> {
    let Some(sort_key) = row.get("sort_key")? else {
        return Ok(None);
    };
    Ok(Some(HandlerPosition {
        sort_key,
        replayed_at: row.get("replayed_at")?,
        is_latest_only: row.get::<Option<i64>>("latest_only")?.is_some(),
    }))
}

//! Reads the events that a provider has sent about an entity, including those that are still
//! queued.
//!
//! `webhook_positions` lists an entity's events, but only from when a worker picks them up. An
//! event in a backlog is stored and will run, so an operator who took it for lost would book it
//! twice.

use std::collections::HashMap;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Transaction, Value, from_row};
use sekali_engine::store::chunks::parse_seqs;
use sekali_engine::store::entities::columns;
use sekali_model::event::EntityKey;
use sekali_model::reason::Status;
use sekali_sources::Notice;

use super::notices::notices_of;

const STEP: &str = "look for events that were never handled";

/// An event that is allowed to run all of its effects. An imported object, for example, is not.
#[derive(Clone)]
pub struct SentEvent {
    /// The event's sequence number in the inbox.
    pub seq: i64,
    /// The event's id.
    pub event_id: String,
    /// The event's type.
    pub event_type: String,
    /// Its version, if the sender has versions.
    pub version: Option<i64>,
    /// Its own time, in nanoseconds UTC.
    pub occurred_at_ns: Option<i64>,
    /// Its status, unless a later release wrote one that this release does not know.
    pub status: Option<Status>,
    /// Whether admission has made it a dead letter, such as a forgery or a full event at a source
    /// of thin ones.
    pub was_refused: bool,
    /// Whether only its notice is stored so far. The other fields then describe that notice, except
    /// for the type.
    pub awaits_fetch: bool,
    /// Whether its object was read from the provider's API. Its time may then be that of the read.
    is_fetched: bool,
}

/// The columns of `webhook_inbox i` that [`SentEvent::read`] needs.
macro_rules! sent_columns {
    () => {
        "i.seq, i.event_id, i.event_type, i.source_version, i.occurred_at, i.processing_status, \
         case when i.attempts = 0 and i.processing_status in ('dead_letter', 'discarded') then 1 else 0 end as was_refused, \
         case when i.origin = 'api' then 1 else 0 end as is_fetched"
    };
}

impl SentEvent {
    fn read(row: &NamedRow<'_>) -> Result<Self, DbError> {
        Ok(from_row!(row => Self {
            seq, event_id, event_type,
            version: row.get("source_version")?,
            occurred_at_ns: row.get("occurred_at")?,
            status: row.get("processing_status")?,
            awaits_fetch: false,
            was_refused, is_fetched,
        }))
    }
}

/// Reads the events of each entity that a worker has picked up.
pub struct ReadSent(pub Vec<EntityKey>);

impl Transaction for ReadSent {
    type Output = Vec<Vec<SentEvent>>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        picked_up(conn, &self.0).await
    }
}

/// Reads the events of each entity, with those that are still queued or wait for their fetch. All
/// entities must belong to one source.
pub struct ReadSentOrQueued(pub Vec<EntityKey>);

impl Transaction for ReadSentOrQueued {
    type Output = Vec<Vec<SentEvent>>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        // The queue is read first. An event that a worker picks up in between is then found twice,
        // and not missed by both reads.
        let queued = queued(conn, &self.0).await.step(STEP)?;
        let mut all = picked_up(conn, &self.0).await?;
        for (index, event) in queued {
            if all[index].iter().all(|known| known.seq != event.seq) {
                all[index].push(event);
            }
        }
        Ok(all)
    }
}

async fn picked_up(conn: &mut Conn<'_>, entities: &[EntityKey]) -> Result<Vec<Vec<SentEvent>>> {
    static PICKED_UP: Select = Select::new(
        sent_columns!(),
        "webhook_positions p join webhook_inbox i on i.seq = p.seq",
        "p.source = {0} and p.scope = {1} and p.entity_type = {2} and p.entity_id = {3} and i.allowed_effects is null",
        &[Kind::Key, Kind::Key, Kind::Key, Kind::Key],
    );
    let mut rows = ValueRows::with_capacity(4, entities.len());
    for entity in entities {
        rows.push(columns(entity));
    }
    let found = conn.select_all(&PICKED_UP, &rows, |index, row| {
        Ok((index, SentEvent::read(row)?))
    });

    let mut events = vec![Vec::new(); entities.len()];
    for (index, event) in found.await.step(STEP)? {
        events[index].push(event);
    }
    Ok(events)
}

/// Finds the unfinished events and notices of some entities. Each comes with its entity's index.
///
/// No index lists them by entity, so this reads the source's scheduled events, and the inbox from
/// its oldest chunk on. Without a backlog, that is next to nothing.
async fn queued(
    conn: &mut Conn<'_>,
    entities: &[EntityKey],
) -> Result<Vec<(usize, SentEvent)>, DbError> {
    const COLUMNS: &str = concat!(
        sent_columns!(),
        ", i.scope, i.entity_type, i.entity_id, case when i.allowed_effects = 'none' \
         then (select p.context from webhook_payloads p where p.seq = i.seq) end as notice"
    );
    // Chunks do not commit in the order of their events, so the oldest event may be in a later one.
    const OLDEST_CHUNKS: &str =
        "select seqs from webhook_parcels where source = ? order by id limit 100";
    const SCHEDULED: &str = "i.source = ? and i.next_attempt_at is not null";
    // `coalesce` keeps the planner on the range of `seq`.
    const IN_CHUNKS: &str =
        "coalesce(i.source, '') = ? and i.seq >= ? and i.processing_status = 'received'";

    let Some(first) = entities.first() else {
        return Ok(Vec::new());
    };
    let source = Value::Text(&first.source);
    let chunks: Vec<String> = conn.query_column(OLDEST_CHUNKS, &[source]).await?;
    let oldest_seq = chunks.iter().flat_map(|seqs| parse_seqs(seqs)).min();

    let mut places = Vec::from_iter(oldest_seq.map(|seq| (IN_CHUNKS, vec![source, seq.into()])));
    places.push((SCHEDULED, vec![source]));

    let mut indexes = HashMap::<_, Vec<usize>>::new();
    for (index, entity) in entities.iter().enumerate() {
        let key = (entity.scope.clone(), entity.entity_id.clone());
        indexes.entry(key).or_default().push(index);
    }
    let ids = vec!["?"; entities.len()].join(", ");

    let mut found = Vec::new();
    for (place, mut values) in places {
        // A bare notice is stored without its entity, since anyone may have sent it.
        let sql = format!(
            "select {COLUMNS} from webhook_inbox i where {place} and (i.allowed_effects = 'none' and i.entity_id = '' \
             or coalesce(i.allowed_effects, 'none') = 'none' and i.entity_id in ({ids}))"
        );
        values.extend(entities.iter().map(|entity| Value::Text(&entity.entity_id)));
        conn.query(&sql, &values, |row| {
            let mut event = SentEvent::read(row)?;
            let mut entity_id: String = row.get("entity_id")?;
            let entity_type: String = row.get("entity_type")?;

            let notice: Option<String> = row.get("notice")?;
            if let Some(notice) = notice.as_deref().and_then(Notice::from_context) {
                event.awaits_fetch = true;
                event.event_type = notice.event_type;
                if entity_id.is_empty() {
                    entity_id = notice.id;
                }
            }

            let key = (row.get("scope")?, entity_id);
            for &index in indexes.get(&key).into_iter().flatten() {
                if event.awaits_fetch || entities[index].entity_type == entity_type {
                    found.push((index, event.clone()));
                }
            }
            Ok(())
        })
        .await?;
    }
    Ok(found)
}

/// Gives each fetched event the time of its notice. One that is no thin event has no known time.
pub(super) async fn date_by_notices(
    conn: &mut Conn<'_>,
    entities: &[EntityKey],
    events: &mut [Vec<SentEvent>],
) -> Result<()> {
    let mut keys = Vec::new();
    let mut times = Vec::new();
    for (entity, events) in entities.iter().zip(events) {
        for event in events {
            if event.is_fetched {
                keys.push([&*entity.source, &entity.scope, &event.event_id]);
                times.push(&mut event.occurred_at_ns);
            }
        }
    }

    for (time, notice) in times.into_iter().zip(notices_of(conn, &keys).await?) {
        *time = notice.and_then(|notice| notice.occurred_at);
    }
    Ok(())
}

//! The transactions of an erasure.
//! They store erasure marks, remove content, and replace ids with their masks.

use ring::rand::{SecureRandom as _, SystemRandom};
use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Delete, Update, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_engine::store::entities::{OF_ENTITY, columns, key_rows};
use sekali_engine::store::erasures::{ErasureKey, ErasureMark, copy_entities, revive, save_marks};
use sekali_status::findings::unhandled;

use super::BATCH_LEN;
use super::entity_events::{IndexedEvents, WithOtherEvents};
use super::plan::EventToErase;
use crate::corrections::{ErasedEvents, erase_events, overwrite_deleted, run_for_events};

/// Reads the key of the masks, or creates it.
pub(super) struct ObtainKey;

impl Transaction for ObtainKey {
    type Output = ErasureKey;
    const STEP: &'static str = "create the erasure key";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<ErasureKey> {
        if let Some(key) = ErasureKey::read(conn).await? {
            return Ok(key);
        }
        let mut secret = [0; 32];
        SystemRandom::new()
            .fill(&mut secret)
            .map_err(|_| Error::Conflict {
                problem: "the system has no random numbers".to_owned(),
            })?;
        conn.execute(
            "insert into webhook_erasure_key (id, secret) values (1, ?)",
            &[Value::Bytes(&secret)],
        )
        .await
        .step(Self::STEP)?;
        Ok(ErasureKey::new(&secret))
    }
}

/// Stores erasure marks. Each is a mask with its highest version.
pub(super) struct SaveMarks {
    pub(super) marks: Vec<(String, Option<i64>)>,
    /// Events up to this time, in milliseconds UTC, are erased on arrival.
    pub(super) erased_at: Option<i64>,
}

impl Transaction for SaveMarks {
    type Output = ();
    const STEP: &'static str = "mark an erasure";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let mark = |(mask, version): &(String, Option<i64>)| {
            let mark = ErasureMark {
                erased_at_ms: self.erased_at,
                version: *version,
            };
            (mask.clone(), mark)
        };
        save_marks(conn, self.marks.iter().map(mark).collect()).await
    }
}

/// Erases events. The flag of each says whether its ids are masked, too.
pub(super) struct EraseEvents {
    pub(super) key: ErasureKey,
    pub(super) events: Vec<(EventToErase, bool)>,
}

impl Transaction for EraseEvents {
    /// The events that were skipped, because a worker is processing them.
    type Output = Vec<EventToErase>;
    const STEP: &'static str = "erase events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let seqs = Vec::from_iter(self.events.iter().map(|(event, _)| event.seq));
        let ErasedEvents { erased, running } = erase_events(conn, &seqs).await?;
        clear(conn, &erased).await?;

        let mut masked = Vec::new();
        let mut skipped = Vec::new();
        for (event, is_masked) in &self.events {
            if running.contains(&event.seq) {
                skipped.push(event.clone());
            } else if *is_masked {
                masked.push(event.clone());
            }
        }
        mask(conn, &self.key, &masked).await?;
        Ok(skipped)
    }
}

/// Removes what [`erase_events`] keeps as evidence: provenance, the ids of variants, operators'
/// notes and sort keys.
async fn clear(conn: &mut Conn<'_>, seqs: &[i64]) -> Result<()> {
    let statements = [
        "update webhook_inbox set source_url = null, content_hash = null, producer = null, delivered_at = null where seq in (?)",
        "delete from webhook_variants where inbox_seq in (?)",
        "update webhook_attempts set message = null where coalesce(reason, '') <> 'erased_by_operator' and inbox_seq in (?)",
        "update webhook_outbox set sort_key = null where inbox_seq in (?)",
    ];
    run_for_events(conn, &statements, seqs).await
}

/// Replaces the ids of the events' entities with their masks.
async fn mask(conn: &mut Conn<'_>, key: &ErasureKey, events: &[EventToErase]) -> Result<()> {
    static RENAME: Update = Update::new(
        "webhook_inbox",
        "entity_id = {1}, event_id = {2}",
        "seq = {0}",
        &[Kind::Int, Kind::Key, Kind::Key],
    );
    static MOVE: Update = Update::new(
        "webhook_positions",
        "entity_id = {6}",
        "source = {0} and scope = {1} and entity_type = {2} and entity_id = {3} and source_version = {4} and seq = {5}",
        &[
            Kind::Key,
            Kind::Key,
            Kind::Key,
            Kind::Key,
            Kind::Int,
            Kind::Int,
            Kind::Key,
        ],
    );
    static UNLIST: Delete = Delete::new(
        "webhook_missing",
        "source = {0} and scope = {1} and event_id = {2}",
        &[Kind::Key; 3],
    );

    let masks = Vec::from_iter(events.iter().map(|event| {
        let entity_id = key.entity(&event.about).entity_id;
        (entity_id, key.event_of(&event.about, &event.event_id))
    }));
    let mut renamed = ValueRows::with_capacity(3, events.len());
    let mut moved = ValueRows::with_capacity(7, events.len());
    let mut unlisted = ValueRows::with_capacity(3, 0);
    for (event, (entity_id, event_id)) in events.iter().zip(&masks) {
        let entity = &event.about;
        let seq = Value::Int(event.seq);
        let version = Value::Int(event.version.unwrap_or(-1));
        renamed.push([seq, Value::Text(entity_id), Value::Text(event_id)]);
        moved.push_both(columns(entity), [version, seq, Value::Text(entity_id)]);
        if *event_id != event.event_id {
            unlisted.push([&*entity.source, &entity.scope, &event.event_id].map(Value::Text));
        }
    }

    let changes = [
        BulkWrite::update(&RENAME, renamed),
        BulkWrite::update(&MOVE, moved),
        BulkWrite::delete(&UNLIST, unlisted),
    ];
    let changed = conn.change_all(&changes).await;
    changed.step("mask the ids of events").map(drop)
}

/// Moves the rows of entities to their masks, and masks those of their events that still name them.
/// All of those must be erased.
pub(super) struct HideEntities {
    pub(super) key: ErasureKey,
    pub(super) events: IndexedEvents,
}

impl Transaction for HideEntities {
    /// How many are hidden. An entity is not if a new event has arrived.
    type Output = usize;
    const STEP: &'static str = "hide entities";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<usize> {
        static DELETE: Delete =
            Delete::new("webhook_entities", OF_ENTITY, &[Kind::Key; 4]).by_primary_key();
        let key = &self.key;
        let all = &self.events.entities;
        overwrite_deleted(conn).await?;
        revive(conn, key, all).await?;
        unhandled::forget(conn, all).await?;

        let with_others = WithOtherEvents(all.clone()).run(conn).await?;
        let mut hidden = self.events.clone();
        hidden
            .entities
            .retain(|entity| !with_others.contains(entity));
        if hidden.entities.is_empty() {
            return Ok(0);
        }
        for events in hidden.run(conn).await?.chunks(BATCH_LEN) {
            clear(conn, &Vec::from_iter(events.iter().map(|event| event.seq))).await?;
            mask(conn, key, events).await?;
        }

        let entities = &hidden.entities;
        let masks = Vec::from_iter(entities.iter().map(|entity| key.entity(entity)));
        copy_entities(conn, entities, &masks, |entity, id| {
            key.event_of(entity, id)
        })
        .await?;
        let deleted = conn
            .change(BulkWrite::delete(&DELETE, key_rows(entities)))
            .await;
        deleted.step(Self::STEP)?;
        Ok(entities.len())
    }
}

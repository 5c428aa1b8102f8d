//! The transactions of an erasure.
//! They store erasure marks, remove content, and replace ids with their masks.

use ring::rand::{SecureRandom as _, SystemRandom};
use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::entities::columns;
use sekali_engine::store::erasures::{ErasureKey, ErasureMark, copy_entity, revive};
use sekali_status::findings::unhandled;

use super::plan::{EventToErase, HasOtherEvents, IndexedEvents};
use crate::corrections::{Erase, overwrite_deleted};

const OF_ENTITY: &str = "source = ? and scope = ? and entity_type = ? and entity_id = ?";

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
        for (mask, version) in &self.marks {
            ErasureMark {
                erased_at_ms: self.erased_at,
                version: *version,
            }
            .save(conn, mask)
            .await?;
        }
        Ok(())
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
        let mut running = Vec::new();
        for (event, is_masked) in &self.events {
            match (Erase { seq: event.seq }).run(conn).await {
                Ok(()) => {
                    clear(conn, event.seq).await?;
                    if *is_masked {
                        mask(conn, &self.key, event).await?;
                    }
                }
                Err(Error::Conflict { .. }) => running.push(event.clone()),
                // It was pruned meanwhile.
                Err(Error::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(running)
    }
}

/// Removes what [`Erase`] keeps as evidence: provenance, the ids of variants, operators' notes and
/// sort keys.
async fn clear(conn: &mut Conn<'_>, seq: i64) -> Result<()> {
    for sql in [
        "update webhook_inbox set source_url = null, content_hash = null, producer = null, delivered_at = null where seq = ?",
        "delete from webhook_variants where inbox_seq = ?",
        "update webhook_attempts set message = null where inbox_seq = ? and coalesce(reason, '') <> 'erased_by_operator'",
        "update webhook_outbox set sort_key = null where inbox_seq = ?",
    ] {
        conn.execute(sql, &[seq.into()])
            .await
            .step(EraseEvents::STEP)?;
    }
    Ok(())
}

/// Replaces the id of an event's entity with its mask.
async fn mask(conn: &mut Conn<'_>, key: &ErasureKey, event: &EventToErase) -> Result<()> {
    const STEP: &str = "mask an event's ids";
    const RENAME: &str = "update webhook_inbox set entity_id = ?, event_id = ? where seq = ?";
    const UNLIST: &str =
        "delete from webhook_missing where source = ? and scope = ? and event_id = ?";

    let entity = &event.about;
    let masked = key.entity(entity);
    let event_id = key.event_of(entity, &event.event_id);
    conn.execute(
        RENAME,
        &[
            Value::Text(&masked.entity_id),
            Value::Text(&event_id),
            event.seq.into(),
        ],
    )
    .await
    .step(STEP)?;

    let mut values = vec![Value::Text(&masked.entity_id)];
    values.extend(columns(entity));
    values.extend([event.version.unwrap_or(-1), event.seq].map(Value::Int));
    let sql = format!(
        "update webhook_positions set entity_id = ? where {OF_ENTITY} and source_version = ? and seq = ?"
    );
    conn.execute(&sql, &values).await.step(STEP)?;

    if event_id != event.event_id {
        conn.execute(
            UNLIST,
            &[&*entity.source, &entity.scope, &event.event_id].map(Value::Text),
        )
        .await
        .step(STEP)?;
    }
    Ok(())
}

/// Moves an entity's row to its mask, and masks those of its events that still name it.
/// All of them must be erased.
pub(super) struct HideEntity {
    pub(super) key: ErasureKey,
    pub(super) events: IndexedEvents,
}

impl Transaction for HideEntity {
    /// Whether the entity is hidden. It is not if a new event has arrived.
    type Output = bool;
    const STEP: &'static str = "hide an entity";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let key = &self.key;
        let entity = &self.events.entity;
        overwrite_deleted(conn).await?;
        revive(conn, key, entity).await?;
        unhandled::forget(conn, entity).await?;

        if HasOtherEvents(entity.clone()).run(conn).await? {
            return Ok(false);
        }
        for event in self.events.run(conn).await? {
            clear(conn, event.seq).await?;
            mask(conn, key, &event).await?;
        }

        copy_entity(conn, entity, &key.entity(entity), |id| {
            key.event_of(entity, id)
        })
        .await?;
        conn.execute(
            &format!("delete from webhook_entities where {OF_ENTITY}"),
            &columns(entity),
        )
        .await
        .step(Self::STEP)?;
        Ok(true)
    }
}

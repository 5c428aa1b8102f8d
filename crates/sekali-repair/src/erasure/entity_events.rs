//! Finds the events of some entities without reading the whole inbox, so that it can run while
//! those entities are locked.

use std::collections::BTreeSet;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, placeholders};
use sekali_db::{Conn, Kind, Transaction};
use sekali_engine::store::chunks::parse_seqs;
use sekali_engine::store::entities::{OF_ENTITY, key_rows};
use sekali_model::event::EntityKey;

use super::plan::{EventToErase, entity_of, ids_by_tenant};

const STEP: &str = "find the events of entities";

/// Finds those of the entities that have an event that is not erased.
pub(super) struct WithOtherEvents(pub(super) Vec<EntityKey>);

impl Transaction for WithOtherEvents {
    type Output = BTreeSet<EntityKey>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        static INDEXED: Select = Select::new(
            "i.seq",
            "webhook_positions p join webhook_inbox i on i.seq = p.seq",
            "p.source = {0} and p.scope = {1} and p.entity_type = {2} and p.entity_id = {3} \
             and i.processing_status <> 'erased'",
            &[Kind::Key; 4],
        )
        .first();
        const OLDEST_CHUNK: &str =
            "select seqs from webhook_parcels where source = ? order by id limit 1";

        let keys = key_rows(&self.0);
        let indexed = conn.select_all(&INDEXED, &keys, |index, _| Ok(self.0[index].clone()));
        let mut found = BTreeSet::from_iter(indexed.await.step(STEP)?);

        // An event that no worker has processed yet is not in the index, so the queued events are
        // searched too. Nodes commit out of order, hence the margin.
        for (tenant, ids) in ids_by_tenant(&self.0) {
            let oldest = conn.query_value::<String>(OLDEST_CHUNK, &tenant[..1]).await;
            let first = oldest
                .step(STEP)?
                .and_then(|seqs| parse_seqs(&seqs).into_iter().min());
            let mut queues = vec!["next_attempt_at is not null".to_owned()];
            queues.extend(first.map(|first| format!("seq >= {}", first - 10_000)));

            let values = [&tenant[..], &ids].concat();
            for is_queued in queues {
                let sql = format!(
                    "select source, scope, entity_type, entity_id from webhook_inbox where processing_status <> 'erased' \
                     and source = ? and scope = ? and entity_id in ({}) and {is_queued}",
                    placeholders(ids.len())
                );
                found.extend(conn.query(&sql, &values, entity_of).await.step(STEP)?);
            }
        }

        // An entity of another type may have the same id.
        found.retain(|entity| self.0.contains(entity));
        Ok(found)
    }
}

/// Reads the events of entities from the index of positions.
#[derive(Clone)]
pub(super) struct IndexedEvents {
    pub(super) entities: Vec<EntityKey>,
    /// An event that may be missing from the index, because it was erased before a worker processed
    /// it.
    pub(super) also: Option<i64>,
}

impl Transaction for IndexedEvents {
    type Output = Vec<EventToErase>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        static INDEXED: Select =
            Select::new("seq", "webhook_positions", OF_ENTITY, &[Kind::Key; 4]);
        let keys = key_rows(&self.entities);
        let seqs = conn.select_all(&INDEXED, &keys, |_, row| row.get("seq"));
        let mut seqs: Vec<i64> = seqs.await.step(STEP)?;
        seqs.extend(self.also.filter(|seq| !seqs.contains(seq)));
        EventToErase::by_seq(conn, &seqs).await
    }
}

//! Finds events whose statements ran before their effect had an order of rows: without `table` and
//! `key`, or with `order = "none"`.
//!
//! These events have left no former name.
//! Instead, their attempts show that the effect ran, while its row has no order at all.

use std::collections::BTreeSet;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::apply::side_paths::stored::{
    ChangedRows, OwnerCache, SnapshotLoader, TableEvent,
};
use sekali_engine::store::ReadAppliedEffects;
use sekali_model::order::EffectOrder;
use sekali_sources::{Source, Sources};

use super::candidates::{EVENTS, RenameCandidate};

/// Lists the name and the table of each effect whose statements take part in the order of a row.
pub(super) fn ordered_statements(source: &Source) -> Vec<(&str, &str)> {
    source
        .effects
        .iter()
        .filter(|effect| effect.statements().is_some() && effect.order() == EffectOrder::LatestWins)
        .filter_map(|effect| Some((effect.name(), &*effect.key()?.shape.table)))
        .collect()
}

/// Finds such events among the oldest and the newest of a source's events that have bodies.
pub(super) struct FindUnordered {
    pub(super) sources: Sources,
    pub(super) source: Arc<Source>,
}

impl Transaction for FindUnordered {
    type Output = Vec<RenameCandidate>;
    const STEP: &'static str = "look for statements that ran without an order";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<RenameCandidate>> {
        let mut seqs = BTreeSet::new();
        for direction in ["asc", "desc"] {
            let sql = format!(
                "select seq from webhook_inbox where source = ? and seq >= (select min(seq) from webhook_payloads) order by seq {direction} limit ?"
            );
            let values = [Value::Text(&self.source.id), EVENTS.into()];
            seqs.extend(
                conn.query(&sql, &values, |row| row.get::<i64>("seq"))
                    .await
                    .step(Self::STEP)?,
            );
        }

        let applied = ReadAppliedEffects {
            seqs: Vec::from_iter(seqs),
        }
        .run(conn)
        .await?;

        let owners = OwnerCache::default();
        let mut loader = SnapshotLoader::new(&self.sources, &owners, 0);
        let mut candidates = Vec::new();
        for (name, table) in ordered_statements(&self.source) {
            for (seq, effects) in &applied {
                if effects.contains_key(name)
                    && let Some(event) =
                        TableEvent::read(conn, &mut loader, &self.source, *seq, table).await?
                    && let Some(write) = event.opaque.iter().find(|write| write.effect == name)
                    && let ChangedRows::Row(id) = &write.changed_rows
                    && loader.find_owner(conn, id).await?.as_ref() != Some(&event.origin.entity)
                    && loader.peek(conn, id).await?.origins.newest.is_none()
                {
                    candidates.push(RenameCandidate {
                        origin: Arc::new(event.origin),
                        table: Some(table.to_owned()),
                        may_hide_columns: false,
                    });
                }
            }
        }
        Ok(candidates)
    }
}

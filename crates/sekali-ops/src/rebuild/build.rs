//! The transaction that rebuilds the rows of some entities.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::{Conn, ConvertedRow, Transaction, Write};
use sekali_engine::apply::stored::PlannedEvent;
use sekali_engine::store::{
    EntityState, EventSummary, ReadAppliedEffects, history, lock_entities, save_entities,
};
use sekali_model::event::EntityKey;
use sekali_model::order::origins::Origins;
use sekali_model::order::{EqualVersion, Position, Standing, compare};
use sekali_model::reason::Status;
use sekali_verify::Revision;

use super::merge::Merge;
use super::sort::sort;
use super::{Rebuild, SourceWriter};

/// After this time a transaction starts no more entities, because workers wait for its locks.
const BUDGET: Duration = Duration::from_millis(500);

pub(super) struct Build {
    pub(super) rebuild: Rebuild,
    pub(super) writer: Arc<SourceWriter>,
    pub(super) keys: Vec<EntityKey>,
    /// Whether it inserts rows that the old table lacks.
    pub(super) adds_rows: bool,
}

#[derive(Default)]
pub(super) struct Built {
    pub(super) entities: u64,
    pub(super) incomplete: u64,
    /// The last entity that was written.
    pub(super) last: Option<EntityKey>,
}

/// Why a merge ended. It cannot continue past an unknown event, because older values may be out of date.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum MergeEnd {
    /// Older events have nothing to add.
    Complete,
    /// A value may come from an event that is pruned, is stored under another entity, or ran the user's own SQL.
    Unknown,
    /// An event's body is gone, it lacks what an effect needs, or no effect matches it any more.
    Unusable,
}

impl Transaction for Build {
    type Output = Built;
    const STEP: &'static str = "rebuild rows";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Built> {
        let (now, began) = (conn.now_ms().await.step(Self::STEP)?, Instant::now());
        let mut states = lock_entities(conn, self.keys.iter().cloned(), now).await?;
        let mut built = Built::default();
        for key in &self.keys {
            let state = states.entry(key.clone()).or_default();
            built.incomplete += u64::from(!self.entity(conn, key, state).await?);
            built.entities += 1;
            built.last = Some(key.clone());
            if began.elapsed() > BUDGET {
                break;
            }
        }
        save_entities(conn, &states, now).await?;
        Ok(built)
    }
}

impl Build {
    /// Writes an entity's rows. Returns `false` if they may be incomplete.
    async fn entity(
        &self,
        conn: &mut Conn<'_>,
        key: &EntityKey,
        state: &mut EntityState,
    ) -> Result<bool> {
        let source = &self.writer.source;
        let mut origins = Origins::decode(state.origins.as_deref(), state.position.as_ref());
        let (mut merge, end) = self.merge(conn, key, &origins).await?;
        let mut is_complete = end != MergeEnd::Unusable;
        for row in &merge.rows {
            let (write, cells) = row.write();
            let refused = |problem| Error::config("into", merge.redact(problem));
            let row = write
                .convert(conn, cells.into(), source.time_offset())
                .await
                .step(Self::STEP)?
                .map_err(refused)?;
            is_complete &= match self.write(conn, write, row).await {
                Err(error) if error.kind().refuses_row() => return Err(refused(error.to_string())),
                written => written.step(Self::STEP)?,
            };
        }
        // Store the new origins, so that late events are compared with the rebuilt row.
        if let (Some(row), Some(last)) = (merge.rows.pop(), &state.position)
            && merge.rows.is_empty()
            && end == MergeEnd::Complete
            && self.rebuild.is_in_place
        {
            origins.adopt(row.origins);
            let text = origins.encode(last, source.ordered_table_names());
            state.has_moved = text != state.origins;
            state.origins = text;
        }
        Ok(is_complete)
    }

    async fn merge(
        &self,
        conn: &mut Conn<'_>,
        key: &EntityKey,
        origins: &Origins,
    ) -> Result<(Merge<'_>, MergeEnd)> {
        let SourceWriter {
            source,
            table,
            writes,
        } = &*self.writer;
        let events = history(conn, key).await?;
        let is_pruned = |origin: &&Position| {
            events
                .iter()
                .all(|event| event.position.event_id != origin.event_id)
        };
        let pruned: Vec<&Position> = origins
            .of_table(table)
            .flatten()
            .filter(is_pruned)
            .collect();
        // Set if a revision divides the entity. Older events may then be about other rows.
        let mut is_split = false;
        let mut merge = Merge::new(&self.writer);
        let mut end = if pruned.is_empty() {
            MergeEnd::Complete
        } else {
            MergeEnd::Unknown
        };
        for event in sort(conn, source, key, events, origins.events().first())
            .await?
            .iter()
            .rev()
        {
            if pruned.iter().any(|gone| {
                compare(
                    source.rules,
                    &event.position,
                    Some(gone),
                    EqualVersion::Ignore,
                ) != Standing::Newer
            }) {
                break;
            }
            let stored = PlannedEvent::read(conn, source, event.seq).await?;
            let has_effect = match &stored {
                Some(stored) => stored
                    .effects()
                    .any(|(index, _)| writes.contains_key(&index)),
                None => writes
                    .keys()
                    .any(|index| source.effects[*index].matches(&event.event_type)),
            };
            if !has_effect {
                // The user's SQL for this event may have erased what older events wrote.
                let is_opaque = |index: &usize| {
                    source
                        .ordered_table(table)
                        .is_some_and(|table| table.opaque.contains(index))
                };
                if !merge.rows.is_empty()
                    && stored
                        .iter()
                        .flat_map(PlannedEvent::effects)
                        .any(|(index, _)| is_opaque(&index))
                {
                    return Ok((merge, end.max(MergeEnd::Unknown)));
                }
                if event.status == Some(Status::Processed) && self.wrote_table(conn, event).await? {
                    end = MergeEnd::Unusable;
                }
                continue;
            }
            if let Some(stored) = stored.as_ref().filter(|stored| stored.has_new_entity()) {
                is_split = source.mapping.rules.revision == Revision::NEWEST;
                if stored.is_superseded(conn).await? {
                    end = end.max(MergeEnd::Unknown);
                    continue;
                }
            }
            if !stored.is_some_and(|stored| merge.add(&stored, &event.position)) {
                return Ok((merge, MergeEnd::Unusable));
            }
            if merge.is_complete() && !is_split {
                break;
            }
        }
        Ok((merge, end))
    }

    /// Returns whether an event that has no effect on the table today had one when it was applied.
    async fn wrote_table(&self, conn: &mut Conn<'_>, event: &EventSummary) -> Result<bool> {
        let SourceWriter {
            source,
            table,
            writes,
        } = &*self.writer;
        let applied = ReadAppliedEffects {
            seqs: vec![event.seq],
        }
        .run(conn)
        .await?
        .remove(&event.seq)
        .unwrap_or_default();
        // If the attempts are pruned, or the effect had a custom name, we only know that the event had some effect.
        let does_nothing =
            source.forward.is_none() && source.effects_for(&event.event_type).next().is_none();
        let is_of_table = |name: &String| {
            if source.effects.iter().any(|effect| effect.name() == name) {
                return writes
                    .keys()
                    .any(|index| source.effects[*index].name() == name);
            }
            // The effect is no longer configured. A default name still shows its kind and table.
            match name.split_once(' ') {
                Some(("upsert" | "delete", other)) => other == table,
                Some(("insert" | "update" | "message", _)) => false,
                _ => does_nothing,
            }
        };
        Ok(applied.keys().any(is_of_table) || (applied.is_empty() && does_nothing))
    }

    /// Writes a row. Returns `false` if it does not exist and lacks a value that an insert needs.
    async fn write(
        &self,
        conn: &mut Conn<'_>,
        write: &Write,
        mut row: ConvertedRow<'_>,
    ) -> Result<bool, DbError> {
        if write.kind().inserts() {
            if let Some(copy) = &self.rebuild.copy
                && copy.insert(conn, write, &row).await?
            {
                return Ok(true);
            }
            row.is_late = !self.adds_rows;
        }
        let may_lack = row.lacking().next().is_some();
        if may_lack {
            conn.savepoint(true).await?;
        }
        match write.run(conn, &[row], false).await {
            Err(error) if may_lack && error.violates_not_null() => {
                conn.roll_back_to_savepoint().await.map(|()| false)
            }
            result => result.map(|_| true),
        }
    }
}

//! Reads the rows that stored events write under the current configuration. Each event is read once.

use std::collections::HashMap;
use std::sync::Arc;

use sekali_db::error::Result;
use sekali_db::{Cell, Conn};
use sekali_model::order::shared::Origin;
use sekali_model::order::states::Report;

use super::order::{EventRef, Target, origin_of, targets};
use super::prepare::{Prepared, prepare_stored};
use crate::sources::effect::{Plan, RowEffect, RowId};
use crate::sources::source::Sources;
use crate::store::{find_entity, find_event_seq};

/// The rows of one stored event.
pub(super) struct PastEvent {
    pub(super) origin: Origin,
    /// Its writes to each row, in the order of its effects.
    rows: HashMap<RowId, Vec<PastWrite>>,
    /// What it reports about each row whose effect has `states`.
    reports: HashMap<RowId, Report>,
}

/// An effect, and the values that it read.
pub(super) type PastWrite = (Arc<RowEffect>, Vec<Cell>);

impl PastEvent {
    async fn of(conn: &mut Conn<'_>, sources: &Sources, prepared: &Prepared) -> Result<Self> {
        let mut rows = HashMap::<RowId, Vec<PastWrite>>::new();
        let (origin, mut reports) = (
            origin_of(prepared, prepared.event.position.clone(), None),
            HashMap::new(),
        );
        for ((_, plan), target) in prepared
            .plans
            .iter()
            .zip(targets(conn, prepared, sources.tables()).await?)
        {
            match (plan, target) {
                (Ok(Plan::Row(row)), Target::Row(id)) => {
                    reports.extend(
                        row.report(origin.clone().into(), prepared.is_timed())
                            .map(|report| (id.clone(), report)),
                    );
                    rows.entry(id)
                        .or_default()
                        .push((row.effect.clone(), row.cells.clone()));
                }
                (Ok(Plan::List(list)), Target::List(target)) => {
                    for (id, cells) in target
                        .rows
                        .into_iter()
                        .zip(&list.rows)
                        .filter_map(|(id, cells)| Some((id?, cells)))
                    {
                        rows.entry(id)
                            .or_default()
                            .push((target.form.upsert.clone(), cells.clone()));
                    }
                }
                _ => {}
            }
        }
        Ok(Self {
            origin,
            rows,
            reports,
        })
    }

    pub(super) fn report(&self, id: &RowId) -> Option<&Report> {
        self.reports.get(id)
    }

    pub(super) fn writes(&self, id: &RowId) -> &[PastWrite] {
        self.rows.get(id).map_or(&[], Vec::as_slice)
    }

    /// Returns the last value that it gives a column, and the effect that reads it.
    pub(super) fn value(&self, id: &RowId, column: &str) -> Option<(&Arc<RowEffect>, Cell)> {
        let writes = self.writes(id).iter().rev();
        writes
            .map(|(effect, cells)| (effect, effect.cell(cells, column)))
            .find(|(_, cell)| *cell != Cell::Keep)
    }
}

/// The stored events that one event has needed so far. An entry is `None` if the event's body is pruned or erased.
#[derive(Default)]
pub(super) struct PastEvents {
    by_seq: HashMap<i64, Option<Arc<PastEvent>>>,
    seqs: HashMap<EventRef, Option<i64>>,
}

impl PastEvents {
    pub(super) async fn find(
        &mut self,
        conn: &mut Conn<'_>,
        sources: &Sources,
        event: &EventRef,
    ) -> Result<Option<Arc<PastEvent>>> {
        let seq = match self.seqs.get(event) {
            Some(seq) => *seq,
            None => find_event_seq(conn, &event.entity, &event.event_id).await?,
        };
        self.seqs.insert(event.clone(), seq);
        match seq {
            Some(seq) => self.read(conn, sources, seq).await,
            None => Ok(None),
        }
    }

    pub(super) async fn read(
        &mut self,
        conn: &mut Conn<'_>,
        sources: &Sources,
        seq: i64,
    ) -> Result<Option<Arc<PastEvent>>> {
        if let Some(known) = self.by_seq.get(&seq) {
            return Ok(known.clone());
        }
        let mut event = None;
        if let Some(source) = find_entity(conn, seq)
            .await?
            .and_then(|(entity, _)| sources.get(&entity.source))
            && let Some(prepared) =
                prepare_stored(conn, source, seq, |effect| effect.any_row().is_some()).await?
        {
            event = Some(Arc::new(PastEvent::of(conn, sources, &prepared).await?));
        }
        self.by_seq.insert(seq, event.clone());
        Ok(event)
    }
}

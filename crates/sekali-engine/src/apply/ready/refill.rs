//! Creates a row with the values that other events gave it.
//!
//! An upsert may lack columns. If its row is absent although those columns have origins, the database removed it by a cascade,
//! it had left its list, or updates came first. The new row then gets the values of those events. Required columns are also
//! taken from events that wait for the row, so that two partial events do not wait for each other.

use std::cmp::Ordering;
use std::sync::Arc;

use sekali_db::error::StepContext as _;
use sekali_db::{Cell, Conn};
use sekali_model::order::shared::SharedRow;

use super::deleted::failed;
use super::rows::{Draft, RowValues};
use super::{Readying, Result};
use crate::apply::decide::Decision;
use crate::apply::lookups::{Unresolved, resolve, unresolved};
use crate::apply::order::{EventRef, Judged};
use crate::apply::past_rows::PastEvent;
use crate::apply::steps::IfAbsent;
use crate::sources::effect::RowId;

impl<'e, 's: 'e> Readying<'e, '_, 's> {
    /// Returns the write with which an upsert creates its row, or updates it.
    pub(super) async fn refilled(
        &mut self,
        conn: &mut Conn<'_>,
        values: RowValues<'_, 'e>,
        judged: &Judged<'e>,
        draft: Draft<'e>,
        decision: &mut Decision<'e>,
    ) -> Result<Draft<'e>> {
        let (keys, own) = (&values.row.write.columns().keys, &self.prepared.event);
        let mut origins = self.order.other_origins(judged, &values.table.columns);
        origins.retain(|(name, event)| {
            !keys.iter().any(|key| key == name) && event.event_id != own.position.event_id
        });
        let has_waiting = judged
            .row()
            .is_some_and(|row| row.waiting.iter().any(|seq| *seq != own.seq));
        let Some(id) = values.id.filter(|id| {
            (has_waiting || !origins.is_empty()) && self.touched.get(id) != Some(&true)
        }) else {
            return Ok(draft);
        };
        let is_absent = self.order.was_deleted(judged) && self.touched.contains_key(id);
        if !self.is_careful || (!is_absent && self.exists(conn, values).await?) {
            return Ok(Draft {
                if_absent: Some(IfAbsent::Refill),
                ..draft
            });
        }
        let write = values.table.widened(values.row);
        let cells: Vec<Cell> = write
            .columns()
            .names()
            .map(|name| values.row.cell(values.cells, name))
            .collect();
        let lookups = write
            .columns()
            .names()
            .map(|name| values.row.lookup(name).cloned());
        let mut whole = Draft {
            write,
            unresolved: unresolved(&Vec::from_iter(lookups), &cells),
            cells: cells.into(),
            ..draft
        };
        let lost = self.take_origins(conn, id, &origins, &mut whole).await?;
        if !lost.is_empty() {
            decision.note(format!("the row was created without the stored values of {}, whose events are no longer stored", lost.join(", ")));
        }
        if let Some(row) = judged.row() {
            self.take_required(conn, id, row, &mut whole).await?;
        }
        Ok(whole)
    }

    pub(super) async fn exists(
        &mut self,
        conn: &mut Conn<'_>,
        values: RowValues<'_, 'e>,
    ) -> Result<bool> {
        let (key, offset) = (
            values.row.key(values.cells),
            self.prepared.source.time_offset(),
        );
        let resolved = resolve(conn, key, &unresolved(&values.row.lookups, key), offset).await;
        let Ok(key) = resolved.map_err(|error| failed(values.effect, error))? else {
            return Ok(false);
        };
        let found = values.row.finder.find(conn, &[&key], offset).await;
        Ok(matches!(
            found
                .map_err(|error| failed(values.effect, error))?
                .as_deref(),
            Ok([Some(_)])
        ))
    }

    /// Gives each column the value of its origin. Returns the columns whose origins are pruned or erased.
    async fn take_origins(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        origins: &[(&'e str, EventRef)],
        draft: &mut Draft<'e>,
    ) -> Result<Vec<&'e str>> {
        let mut lost = Vec::new();
        for (name, event) in origins {
            match self.past.find(conn, self.ledger.sources, event).await? {
                Some(past) => take(draft, name, &past, id),
                None => lost.push(*name),
            }
        }
        Ok(lost)
    }

    /// Gives each required column that has no value the newest one among the events that wait for the row.
    async fn take_required(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        row: &SharedRow,
        draft: &mut Draft<'e>,
    ) -> Result<()> {
        let mut waiting: Vec<Arc<PastEvent>> = Vec::new();
        for seq in &row.waiting {
            waiting.extend(self.past.read(conn, self.ledger.sources, *seq).await?);
        }
        // The comparison may contradict itself across entities, which `sort` does not allow.
        let newest = |one: &&Arc<PastEvent>, other: &&Arc<PastEvent>| {
            if one.origin.is_after(&other.origin) {
                Ordering::Greater
            } else {
                Ordering::Less
            }
        };
        let speller = draft
            .write
            .speller(conn, None)
            .await
            .step("read the types of columns")?;
        for (index, name) in draft.write.columns().names().enumerate() {
            if draft.cells[index].is_value() || !speller.is_required(index) {
                continue;
            }
            // A delete is the origin of every column that no later event has given.
            let deleted_by = row.origins.of_column(name);
            let is_later =
                |past: &&Arc<PastEvent>| deleted_by.is_none_or(|other| past.origin.is_after(other));
            if let Some(past) = waiting
                .iter()
                .filter(is_later)
                .filter(|past| past.value(id, name).is_some())
                .max_by(newest)
            {
                take(draft, name, past, id);
            }
        }
        Ok(())
    }
}

/// Gives a column the value that a stored event has for it, if it has one.
pub(super) fn take(draft: &mut Draft<'_>, name: &str, past: &PastEvent, id: &RowId) {
    let index = draft.write.columns().names().position(|own| own == name);
    if let Some((index, (effect, cell))) = index.zip(past.value(id, name)) {
        draft.unresolved.retain(|other| other.index != index);
        draft
            .unresolved
            .extend(Unresolved::of(index, effect.lookup(name), &cell));
        draft.cells.to_mut()[index] = cell;
    }
}

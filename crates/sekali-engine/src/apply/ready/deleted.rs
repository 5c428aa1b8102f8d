//! Finds the lookups that would wait in vain, because Sekali has deleted their row. Only a careful batch asks.
//!
//! The table is searched first. If the application has created the row again, the lookup finds it.

use std::collections::HashSet;

use sekali_db::error::{Error, StepContext as _};
use sekali_db::{Cell, Conn, RowFinder};
use sekali_model::order::shared::SharedRow;

use super::rows::Draft;
use super::{NotReady, Readying, Result};
use crate::apply::lookups::{Found, Unresolved, unresolved};
use crate::apply::order::EventRef;
use crate::apply::writes::refused;
use crate::sources::effect::{Effect, PlannedList, RowId};

const STEP: &str = "look for deleted rows";

impl<'e, 's: 'e> Readying<'e, '_, 's> {
    /// Returns whether Sekali has deleted a row, perhaps in an earlier effect of this event.
    pub(super) async fn is_deleted(&mut self, conn: &mut Conn<'_>, id: &RowId) -> Result<bool> {
        if let Some(exists) = self.touched.get(id) {
            return Ok(!exists);
        } else if !self.is_careful || !self.tables.has_deletes(&id.shape.table) {
            return Ok(false);
        }
        let row = self.ledger.peek(conn, id).await?;
        Ok(row.origins.is_deleted || row.child.has_left)
    }

    /// Returns whether an absent row went with one that Sekali deleted: it was left out, or a cascade removed it.
    async fn is_orphaned(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        id: &RowId,
        one: &Unresolved,
    ) -> Result<bool> {
        Ok(self.tables.may_be_orphaned(&id.shape.table)
            && self.has_lost_an_ancestor(conn, effect, id).await?
            // Another worker may have created it since it was looked for.
            && self.is_absent(conn, effect, one).await?)
    }

    /// Returns whether Sekali wrote a row, and one that it looks up, directly or not, is absent or has ever been deleted.
    async fn has_lost_an_ancestor(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        id: &RowId,
    ) -> Result<bool> {
        let (row, offset) = (
            self.ledger.peek(conn, id).await?,
            self.prepared.source.time_offset(),
        );
        let (mut seen, mut next) = (HashSet::from([id.clone()]), vec![(id.clone(), row)]);
        while let Some((child, row)) = next.pop() {
            let Some(lookups) = self.lookups_of(conn, &child, &row).await? else {
                // No replay can bring back the row of an event that is pruned or erased.
                return Ok(true);
            };
            for one in &lookups {
                let id = one
                    .lookup
                    .identify(conn, &one.value, offset)
                    .await
                    .step(STEP)?;
                if !seen.insert(id.clone()) {
                    continue;
                }
                let parent = self.ledger.peek(conn, &id).await?;
                let was_deleted =
                    parent.origins.wiped_by().is_some() || self.touched.get(&id) == Some(&false);
                if was_deleted || self.is_absent(conn, effect, one).await? {
                    return Ok(true);
                }
                next.push((id, parent));
            }
        }
        Ok(false)
    }

    /// Lists what a row's newest upsert and its current values look up. Returns `None` if one of those events no longer says.
    async fn lookups_of(
        &mut self,
        conn: &mut Conn<'_>,
        id: &RowId,
        row: &SharedRow,
    ) -> Result<Option<Vec<Unresolved>>> {
        let (Some(table), Some(presence)) =
            (self.tables.get(&id.shape.table), &row.origins.presence)
        else {
            return Ok(Some(Vec::new()));
        };
        let mut origins = HashSet::new();
        for effect in table.rows() {
            for name in effect.names().filter(|name| effect.lookup(name).is_some()) {
                origins.extend(
                    [Some(presence), row.origins.of_column(name)]
                        .into_iter()
                        .flatten()
                        .map(|origin| EventRef::of(origin)),
                );
            }
        }
        let mut lookups = Vec::new();
        for origin in &origins {
            let past = self.past.find(conn, self.ledger.sources, origin).await?;
            let Some(writes) = past
                .as_ref()
                .map(|past| past.writes(id))
                .filter(|writes| !writes.is_empty())
            else {
                return Ok(None);
            };
            lookups.extend(
                writes
                    .iter()
                    .flat_map(|(effect, cells)| unresolved(&effect.lookups, cells)),
            );
        }
        Ok(Some(lookups))
    }

    async fn is_absent(
        &self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        one: &Unresolved,
    ) -> Result<bool> {
        let found = Found::of(conn, vec![one], self.prepared.source.time_offset()).await;
        Ok(found
            .map_err(|error| failed(effect, error))?
            .is_ok_and(|found| found.get(one).is_none()))
    }

    /// Returns those of the values whose row is gone.
    pub(super) async fn deleted_among(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        values: &[Unresolved],
    ) -> Result<Vec<Unresolved>> {
        let offset = self.prepared.source.time_offset();
        let (mut asked, mut unknown) = (Vec::new(), Vec::new());
        let tables = self.tables;
        let may_be_gone = |table: &str| tables.has_deletes(table) || tables.may_be_orphaned(table);
        for one in values
            .iter()
            .filter(|one| self.is_careful && may_be_gone(&one.lookup.shape.table))
        {
            let id = one
                .lookup
                .identify(conn, &one.value, offset)
                .await
                .step(STEP)?;
            if !self.touched.contains_key(&id) && !self.is_gone.contains_key(&id) {
                unknown.push((id.clone(), one));
            }
            asked.push((id, one));
        }
        let found = Found::of(conn, unknown.iter().map(|(_, one)| *one).collect(), offset).await;
        let found = found
            .map_err(|error| failed(effect, error))?
            .map_err(|problem| NotReady::Refused(refused(effect, &problem)))?;
        for (id, one) in &unknown {
            if !self.is_gone.contains_key(id) {
                let is_gone = found.get(one).is_none()
                    && (self.is_deleted(conn, id).await?
                        || self.is_orphaned(conn, effect, id, one).await?);
                self.is_gone.insert(id.clone(), is_gone);
            }
        }
        asked.retain(|(id, _)| {
            self.touched
                .get(id)
                .map_or_else(|| self.is_gone[id], |exists| !exists)
        });
        Ok(asked.into_iter().map(|(_, one)| one.clone()).collect())
    }

    /// Asks about the lookups of all of a list's rows at once.
    pub(super) async fn ask_for_deleted(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        list: &PlannedList,
    ) -> Result<()> {
        let rows = list.rows.iter().filter(|_| self.is_careful);
        let values: Vec<_> = rows
            .flat_map(|cells| unresolved(&list.effect.row().lookups, cells))
            .collect();
        self.deleted_among(conn, effect, &values).await.map(drop)
    }

    /// Gives null to each column whose lookup is in vain. If a column cannot be null, returns the table of its lookup.
    pub(super) async fn drop_deleted(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        draft: &mut Draft<'e>,
    ) -> Result<Option<String>> {
        for one in self.deleted_among(conn, effect, &draft.unresolved).await? {
            if !draft
                .write
                .speller(conn, None)
                .await
                .step(STEP)?
                .is_nullable(one.index)
            {
                return Ok(Some(one.lookup.table().to_owned()));
            }
            draft.cells.to_mut()[one.index] = Cell::Null;
            draft.unresolved.retain(|other| other.index != one.index);
        }
        Ok(None)
    }

    /// Returns the table of a list's parent, if that parent is gone.
    pub(super) async fn deleted_parent(
        &mut self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        list: &PlannedList,
    ) -> Result<Option<String>> {
        let (key, offset) = (&list.effect.parent, self.prepared.source.time_offset());
        let looked_up = unresolved(&key.lookups, &list.parent);
        if !looked_up.is_empty() || !self.is_careful {
            let deleted = self.deleted_among(conn, effect, &looked_up).await?;
            return Ok(deleted.first().map(|one| one.lookup.table().to_owned()));
        }
        let Some(parent) = list.effect.parent_row(conn).await.step(STEP)? else {
            return Ok(None);
        };
        let mut values = Vec::new();
        for (((name, _), cell), theirs) in key.columns.iter().zip(&list.parent).zip(&parent.columns)
        {
            values.push((
                theirs,
                list.effect
                    .row()
                    .spell(conn, name, cell, offset)
                    .await
                    .step(STEP)?,
            ));
        }
        values.sort();
        let id = RowId {
            shape: parent.shape.clone(),
            values: values.into_iter().map(|(_, value)| value).collect(),
        };
        if !self.is_deleted(conn, &id).await? {
            return Ok(None);
        }
        let columns = parent
            .names
            .iter()
            .map(|name| (name.clone(), String::new()));
        let found = RowFinder::new(parent.table.clone(), columns.collect(), None)
            .find(conn, &[&list.parent], offset)
            .await;
        let exists = !self.touched.contains_key(&id)
            && matches!(
                found.map_err(|error| failed(effect, error))?.as_deref(),
                Ok([Some(_)])
            );
        Ok((!exists).then_some(parent.table))
    }
}

/// Blames a query of the user's table on the effect that needs it.
pub(super) fn failed(effect: &Effect, error: sekali_db::error::DbError) -> NotReady {
    NotReady::Store(
        match crate::apply::writes::classify(effect.name(), error, None) {
            Ok(failure) => Error::Together {
                places: Vec::new(),
                failure,
            },
            Err(error) => error,
        },
    )
}

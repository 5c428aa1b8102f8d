//! Finds the lookups that would wait in vain, because Sekali has deleted their row. That needs rows to be checked first.
//!
//! The table is searched first. If the application has created the row again, the lookup finds it.

use foldhash::HashSet;
use sekali_model::reason::Reason;

use super::draft::{DraftWrite, TargetRow};
use super::{EffectDecider, Result};
use crate::decision::{IfAbsent, Replacement};
use crate::event::{Lookup, ParentReference};
use crate::ids::RowId;
use crate::snapshot::facts::known;
use crate::snapshot::missing::{MissingTableFact, NoDecision, for_all};
use crate::stored::shared::SharedRow;

/// What has become of a write's lookups.
pub(super) enum LookupStatus<'a, 's> {
    /// None stops the write.
    Resolvable,
    /// This one finds a deleted row, and its column cannot be null. The row exists, so its other columns are written.
    Kept(&'a Lookup<'s>),
    /// The row cannot be written, because the one that it needs in this table is deleted.
    InVain(&'s str),
}

impl<'a, 's> EffectDecider<'a, 's> {
    /// Returns whether Sekali has deleted a row, perhaps in an earlier effect of this event.
    pub(super) fn is_deleted(&self, id: &RowId) -> Result<bool> {
        if let Some(exists) = self.touched.get(id) {
            return Ok(!exists);
        }
        Ok(self.checks_rows_first
            && self.snapshot.schema.has_deletes(&id.shape.table)
            && self.order.peek(id)?.is_gone())
    }

    /// Returns those of the lookups whose row is gone.
    pub(super) fn deleted_among(
        &mut self,
        lookups: impl IntoIterator<Item = &'a Lookup<'s>>,
    ) -> Result<Vec<&'a Lookup<'s>>> {
        if !self.checks_rows_first {
            return Ok(Vec::new());
        }
        let schema = self.snapshot.schema;
        let may_be_gone = |table: &str| schema.has_deletes(table) || schema.may_be_orphaned(table);
        let mut lookups: Vec<_> = lookups
            .into_iter()
            .filter(|lookup| may_be_gone(&lookup.row.shape.table))
            .collect();
        let rows = lookups.iter().map(|lookup| &lookup.row);
        let unknown: Vec<_> = rows
            .filter(|id| !self.touched.contains_key(id) && !self.is_gone.contains_key(id))
            .collect();
        let unasked = unknown
            .iter()
            .copied()
            .filter(|id| !self.facts.found.contains_key(id));
        let unasked: Vec<_> = unasked.cloned().collect();
        if !unasked.is_empty() {
            return Err(NoDecision::from(self.need(MissingTableFact::Found(unasked))).into());
        }
        for_all(unknown, |id| -> Result<()> {
            let is_gone = match &self.facts.found[id] {
                Ok(true) => false,
                Ok(false) => self.is_deleted(id)? || self.is_orphaned(id)?,
                Err(problem) => return Err(self.refuse(Reason::Constraint, problem)),
            };
            self.is_gone.insert(id.clone(), is_gone);
            Ok(())
        })?;
        lookups.retain(|lookup| match self.touched.get(&lookup.row) {
            Some(exists) => !exists,
            None => self.is_gone[&lookup.row],
        });
        Ok(lookups)
    }

    /// Takes the lookups that are in vain out of a write. Each column gets null if it can, and otherwise keeps its value.
    pub(super) fn drop_deleted(
        &mut self,
        row: TargetRow<'a, 's>,
        draft: &mut DraftWrite<'a, 's>,
    ) -> Result<LookupStatus<'a, 's>> {
        let mut lookups = LookupStatus::Resolvable;
        for lookup in self.deleted_among(draft.lookups.iter().copied())? {
            if lookup.is_optional {
                draft.set(lookup.name, Replacement::Null);
                continue;
            }
            let is_key = row.effect.key.columns.iter().any(|key| key == lookup.name);
            let is_deleted = row
                .id()
                .is_some_and(|id| self.touched.get(id) == Some(&false));
            if is_key || is_deleted || !self.exists(row)? {
                return Ok(LookupStatus::InVain(lookup.table));
            }
            draft.set(lookup.name, Replacement::Keep);
            draft.write.if_absent = Some(IfAbsent::Skip);
            lookups = LookupStatus::Kept(lookup);
        }
        Ok(lookups)
    }

    /// Returns the table of a list's parent, if that parent is gone.
    pub(super) fn deleted_parent(
        &mut self,
        parent: &'a ParentReference<'s>,
    ) -> Result<Option<&'a str>> {
        match parent {
            ParentReference::LookedUp(lookups) => Ok(self
                .deleted_among(lookups)?
                .first()
                .map(|lookup| lookup.table)),
            ParentReference::ForeignKey(id, table) if self.is_deleted(id)? => {
                let need = || self.need(MissingTableFact::ParentExists);
                let exists = !self.touched.contains_key(id)
                    && *known(&self.facts.parent_exists, &self.index, need)?;
                Ok((!exists).then_some(table))
            }
            ParentReference::ForeignKey(..) | ParentReference::Unknown => Ok(None),
        }
    }

    /// Returns whether an absent row went with one that Sekali deleted: it was left out, or a cascade removed it.
    fn is_orphaned(&self, id: &RowId) -> Result<bool> {
        let need = || self.need(MissingTableFact::FoundLater(id.clone()));
        Ok(self.snapshot.schema.may_be_orphaned(&id.shape.table)
            && self.has_lost_an_ancestor(id)?
            // Another worker may have created it since it was looked for.
            && !*known(&self.facts.found_later, id, need)?)
    }

    /// Returns whether Sekali wrote a row, and one that it looks up, directly or not, is absent or has ever been deleted.
    fn has_lost_an_ancestor(&self, id: &RowId) -> Result<bool> {
        let mut seen = HashSet::from_iter([id]);
        let mut next = vec![(id, self.order.peek(id)?)];
        while let Some((child, row)) = next.pop() {
            let Some(parents) = self.looked_up_by(child, &row)? else {
                // No replay can bring back the row of an event that is pruned or erased.
                return Ok(true);
            };
            for id in parents.into_iter().filter(|id| seen.insert(id)) {
                let parent = self.order.peek(id)?;
                let was_deleted =
                    parent.origins.wiped_by().is_some() || self.touched.get(id) == Some(&false);
                let need = || self.need(MissingTableFact::Found(vec![id.clone()]));
                if was_deleted || *known(&self.facts.found, id, need)? == Ok(false) {
                    return Ok(true);
                }
                next.push((id, parent));
            }
        }
        Ok(false)
    }

    /// Lists what a row's newest upsert and its current values look up. Returns `None` if one of those events no longer says.
    fn looked_up_by(&self, id: &RowId, row: &SharedRow) -> Result<Option<Vec<&'a RowId>>> {
        let table = self.snapshot.schema.tables.get(&id.shape.table);
        let (Some(table), Some(presence)) = (table, &row.origins.presence) else {
            return Ok(Some(Vec::new()));
        };
        let origins = table
            .lookups
            .iter()
            .flat_map(|(column, _)| [Some(presence), row.origins.of_column(column)]);
        let mut parents = Vec::new();
        for past in for_all(origins.flatten(), |origin| {
            self.facts.past_of(&origin.event())
        })? {
            let writes = past.map_or(&[][..], |past| past.writes(id));
            if writes.is_empty() {
                return Ok(None);
            }
            let lookups = writes.iter().flat_map(|write| &write.values.lookups);
            parents.extend(lookups.map(|lookup| &lookup.row));
        }
        Ok(Some(parents))
    }
}

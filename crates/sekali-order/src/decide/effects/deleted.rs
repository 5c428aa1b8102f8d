//! Finds the lookups that cannot succeed, because Sekali has deleted the row that they search for.
//!
//! If a lookup finds no row, its event normally waits for that row. But a deleted row will not
//! come, so the event must go on. The target is the row that the effect writes:
//!
//! | the column that is looked up         | result                                                 |
//! | ------------------------------------ | ------------------------------------------------------ |
//! | may be null                          | It gets null.                                          |
//! | is `not null`, and the target exists | It keeps its value, and the other columns are written. |
//! | is in the key, or there is no target | A new row is refused. Any other write is left out.     |
//!
//! Example: a customer is deleted, and then an event for a new invoice of that customer arrives.
//! The invoice gets a null `customer_id`. If that column is `not null`, the event becomes a dead
//! letter, because a payment could go unnoticed. So does an event for a ledger's statements. But if
//! the invoice was deleted together with its customer, its later events are only left out.
//!
//! The table is searched first, so if the application has created the row again, the lookup finds
//! it. All of this happens only if rows are checked first. Otherwise every lookup is assumed to
//! succeed.

use foldhash::HashSet;
use sekali_model::reason::Reason;

use super::draft::{DraftWrite, TargetRow};
use super::{EarlyExit, EffectDecider, Result};
use crate::RowChange;
use crate::decision::{IfAbsent, Replacement};
use crate::event::{Lookup, ParentReference};
use crate::ids::RowId;
use crate::rules::row::RowOrigins;
use crate::snapshot::facts::known;
use crate::snapshot::missing::{MissingTableFact, NoDecision, for_all};
use crate::stored::shared::SharedRow;

/// Whether a write can run, given the rows that it looks up.
pub(super) enum LookupStatus<'a, 's> {
    /// No lookup stops the write. Optional lookups of deleted rows have been replaced by null.
    Resolvable,
    /// This lookup's row is deleted, and its column cannot be null.
    /// The column keeps its value, and the others are written.
    ColumnKept(&'a Lookup<'s>),
    /// The write cannot run, because the row that it needs in this table is deleted.
    NeedsDeletedRow(&'s str),
}

impl<'a, 's> EffectDecider<'a, 's> {
    /// Returns whether Sekali has deleted a row, perhaps in an earlier effect of this event.
    pub(super) fn is_deleted(&self, id: &RowId) -> Result<bool> {
        if let Some(exists) = self.touched_rows.get(id) {
            return Ok(!exists);
        }

        let may_be_deleted =
            self.checks_rows_first && self.snapshot.schema.has_deletes(&id.shape.table);
        Ok(may_be_deleted && self.order.peek(id)?.is_gone())
    }

    /// Returns the lookups whose rows are gone: Sekali has deleted them, or a row that they depend
    /// on.
    pub(super) fn lookups_of_deleted_rows(
        &mut self,
        lookups: impl IntoIterator<Item = &'a Lookup<'s>>,
    ) -> Result<Vec<&'a Lookup<'s>>> {
        if !self.checks_rows_first {
            return Ok(Vec::new());
        }

        // The configuration rules most tables out, which saves their queries.
        let schema = self.snapshot.schema;
        let may_lose_rows =
            |table: &str| schema.has_deletes(table) || schema.may_be_orphaned(table);
        let mut candidates: Vec<_> = lookups
            .into_iter()
            .filter(|lookup| may_lose_rows(&lookup.row.shape.table))
            .collect();

        let unchecked_rows = candidates
            .iter()
            .map(|lookup| &lookup.row)
            .filter(|id| !self.touched_rows.contains_key(id))
            .filter(|id| !self.lookup_is_gone.contains_key(id))
            .collect();
        self.check_looked_up_rows(unchecked_rows)?;

        // What the event's own effects do to a row takes precedence over what the table has now.
        candidates.retain(|lookup| match self.touched_rows.get(&lookup.row) {
            Some(exists) => !exists,
            None => self.lookup_is_gone[&lookup.row],
        });
        Ok(candidates)
    }

    /// Finds out which of these rows are gone, and stores the answers in `lookup_is_gone`.
    fn check_looked_up_rows(&mut self, ids: Vec<&RowId>) -> Result<()> {
        // The rows are requested together, so that the caller can search for all of them at once.
        let not_searched: Vec<RowId> = ids
            .iter()
            .copied()
            .filter(|id| !self.facts.found.contains_key(id))
            .cloned()
            .collect();
        if !not_searched.is_empty() {
            let missing = self.missing_table_fact(MissingTableFact::Found(not_searched));
            return Err(NoDecision::from(missing).into());
        }

        // An absent row that is neither deleted nor orphaned may still come, so it is not gone.
        for_all(ids, |id| -> Result<()> {
            let is_found = match &self.facts.found[id] {
                Ok(is_found) => *is_found,
                Err(problem) => return Err(self.refuse(Reason::Constraint, problem)),
            };
            let is_gone = !is_found && (self.is_deleted(id)? || self.is_orphaned(id)?);
            self.lookup_is_gone.insert(id.clone(), is_gone);
            Ok(())
        })?;
        Ok(())
    }

    /// Takes the lookups of deleted rows out of a write.
    /// Each such column gets null if it can, and otherwise keeps its value.
    pub(super) fn drop_deleted_lookups(
        &mut self,
        row: TargetRow<'a, 's>,
        draft: &mut DraftWrite<'a, 's>,
    ) -> Result<LookupStatus<'a, 's>> {
        let mut status = LookupStatus::Resolvable;
        for lookup in self.lookups_of_deleted_rows(draft.lookups.iter().copied())? {
            if lookup.is_optional {
                draft.set(lookup.name, Replacement::Null);
                continue;
            }

            // A column can keep its value only if the row can be found without it, and exists.
            let is_in_key = row.effect.key.columns.iter().any(|key| key == lookup.name);
            let event_deletes_row = row.id().is_some_and(|id| self.event_deletes(id));
            if is_in_key || event_deletes_row || !self.row_exists(row)? {
                return Ok(LookupStatus::NeedsDeletedRow(lookup.table));
            }

            draft.set(lookup.name, Replacement::Keep);
            draft.write.if_absent = Some(IfAbsent::Skip);
            status = LookupStatus::ColumnKept(lookup);
        }
        Ok(status)
    }

    /// Returns whether an upsert would insert a row that no event has written before.
    /// An imported object does not count, since it is only a copy of what the provider still has.
    pub(super) fn inserts_new_row(&self, row: TargetRow<'a, 's>) -> Result<bool> {
        if row.effect.change != RowChange::Upsert || self.event.position.is_import() {
            return Ok(false);
        }
        match row.id() {
            Some(id) => Ok(self.order.peek(id)?.origins == RowOrigins::default()),
            None => Ok(true),
        }
    }

    /// Makes the event a dead letter, because what it reports would be stored nowhere.
    pub(super) fn refuse_without_deleted_row(&self, table: &str) -> EarlyExit {
        let problem = format!(
            "it needs a row of {table} that an event has deleted; create that row again and redrive \
             the event, or discard the event"
        );
        self.refuse(Reason::Constraint, &problem)
    }

    /// Returns the table of a list's parent if that parent is gone, and `None` otherwise.
    pub(super) fn table_of_deleted_parent(
        &mut self,
        parent: &'a ParentReference<'s>,
    ) -> Result<Option<&'a str>> {
        match parent {
            ParentReference::LookedUp(lookups) => {
                let deleted = self.lookups_of_deleted_rows(lookups)?;
                Ok(deleted.first().map(|lookup| lookup.table))
            }
            ParentReference::ForeignKey(id, table) => {
                if !self.is_deleted(id)? {
                    return Ok(None);
                }
                if self.event_deletes(id) {
                    return Ok(Some(table));
                }

                // An earlier event deleted the parent, but the application may have created it
                // again.
                let missing = || self.missing_table_fact(MissingTableFact::ParentExists);
                let exists = *known(&self.facts.parent_exists, &self.plan_index, missing)?;
                if exists { Ok(None) } else { Ok(Some(table)) }
            }
            ParentReference::Unknown => Ok(None),
        }
    }

    /// Returns whether a row is absent because Sekali deleted another: a cascade removed it, or its
    /// write was left out.
    ///
    /// Example: a subscription looks up its customer. The customer is deleted, and a foreign key
    /// removes the subscription. Sekali never deleted the subscription itself, but an invoice that
    /// looks it up must not wait for it.
    fn is_orphaned(&self, id: &RowId) -> Result<bool> {
        let may_be_orphaned = self.snapshot.schema.may_be_orphaned(&id.shape.table);
        if !may_be_orphaned || !self.has_lost_an_ancestor(id)? {
            return Ok(false);
        }

        // Another worker may have created the row since the first search, so the table is searched
        // once more.
        let missing = || self.missing_table_fact(MissingTableFact::FoundLater(id.clone()));
        let is_found_now = *known(&self.facts.found_later, id, missing)?;
        Ok(!is_found_now)
    }

    /// Returns whether Sekali has written a row, and one of its ancestors is absent or has ever
    /// been deleted.
    ///
    /// A row's parents are the rows that it looks up.
    /// Its ancestors are its parents, their parents, and so on.
    fn has_lost_an_ancestor(&self, id: &RowId) -> Result<bool> {
        let mut seen = HashSet::from_iter([id]);
        let mut to_visit = vec![(id, self.order.peek(id)?)];

        while let Some((child_id, child)) = to_visit.pop() {
            let Some(parent_ids) = self.parents_of(child_id, &child)? else {
                // The event that wrote this row is pruned or erased.
                // No replay can bring the row back, so waiting cannot help.
                return Ok(true);
            };

            for parent_id in parent_ids {
                if !seen.insert(parent_id) {
                    continue;
                }

                // A parent that was deleted and created again counts too, because its deletion may
                // have cascaded.
                let parent = self.order.peek(parent_id)?;
                let was_ever_deleted =
                    parent.origins.wiped_by().is_some() || self.event_deletes(parent_id);
                let missing =
                    || self.missing_table_fact(MissingTableFact::Found(vec![parent_id.clone()]));
                if was_ever_deleted || *known(&self.facts.found, parent_id, missing)? == Ok(false) {
                    return Ok(true);
                }
                to_visit.push((parent_id, parent));
            }
        }
        Ok(false)
    }

    /// Lists the rows that a row looks up, according to its newest upsert and the origins of its
    /// looked-up columns.
    ///
    /// The list is empty if Sekali has never created the row. Returns `None` if one of those events
    /// has lost its body, or no longer writes the row under the present configuration.
    fn parents_of(&self, id: &RowId, row: &SharedRow) -> Result<Option<Vec<&'a RowId>>> {
        let Some(table) = self.snapshot.schema.tables.get(&id.shape.table) else {
            return Ok(Some(Vec::new()));
        };
        let Some(newest_upsert) = &row.origins.presence else {
            return Ok(Some(Vec::new()));
        };

        let origins = table
            .lookups
            .iter()
            .flat_map(|(column, _)| [Some(newest_upsert), row.origins.of_column(column)])
            .flatten();
        let events = for_all(origins, |origin| self.facts.past_of(&origin.event()))?;

        let mut parents = Vec::new();
        for past in events {
            let Some(past) = past else {
                return Ok(None);
            };
            let writes = past.writes(id);
            if writes.is_empty() {
                return Ok(None);
            }

            let lookups = writes.iter().flat_map(|write| &write.values.lookups);
            parents.extend(lookups.map(|lookup| &lookup.row));
        }
        Ok(Some(parents))
    }
}

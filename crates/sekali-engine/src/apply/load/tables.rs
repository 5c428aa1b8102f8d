//! Reads from the user's tables what a decision finds missing.

use sekali_db::error::DbError;
use sekali_db::{Cell, Conn, RowFinder};
use sekali_order::{ListId, MissingTableFact, RowId};

use super::loader::SnapshotLoader;
use super::lookups::{LookupFailure, LookupResults, resolve, unresolved};
use super::plans::EventWithValues;
use crate::sources::effect::{EffectPlan, PlannedList, PlannedTransition, RowEffect};

impl<'s> SnapshotLoader<'s> {
    /// Reads what an event's plan with this index needs.
    pub(crate) async fn read_table(
        &mut self,
        conn: &mut Conn<'_>,
        planned: &EventWithValues<'_>,
        index: usize,
        need: MissingTableFact,
    ) -> Result<(), DbError> {
        let offset = planned.prepared.source.time_offset();
        let row = |element| planned.row(index, element).ok_or(DbError::Gone);
        match (need, planned.prepared.plan(index)) {
            (MissingTableFact::Found(rows), _) => {
                let found = self.find(conn, planned, &rows).await?;
                for (place, id) in rows.into_iter().enumerate() {
                    let is_found = found
                        .as_ref()
                        .map(|found| found[place])
                        .map_err(String::clone);
                    self.snapshot.facts.found.insert(id, is_found);
                }
            }
            (MissingTableFact::FoundLater(id), _) => {
                let found = self.find(conn, planned, std::slice::from_ref(&id)).await?;
                self.snapshot
                    .facts
                    .found_later
                    .insert(id, found != Ok(vec![false]));
            }
            (MissingTableFact::Exists(element), _) => {
                let (effect, cells) = row(element)?;
                let exists = exists(conn, effect, cells, offset).await?;
                self.snapshot.facts.exists.insert((index, element), exists);
            }
            (MissingTableFact::Required, _) => {
                let required = self.required(conn, row(0)?.0).await?;
                self.snapshot.facts.required.insert(index, required);
            }
            (MissingTableFact::ParentExists, Some(EffectPlan::List(list))) => {
                let exists = parent_exists(conn, list, offset).await?;
                self.snapshot.facts.parent_exists.insert(index, exists);
            }
            (MissingTableFact::State, Some(EffectPlan::Transition(transition))) => {
                let state = read_state(conn, transition, offset).await?;
                self.snapshot.facts.states.insert(index, state);
            }
            (MissingTableFact::Guarded, _) => {
                let (effect, cells) = row(0)?;
                let values = self.read_guarded(conn, effect, cells, offset).await?;
                self.snapshot.facts.guarded.insert(index, values);
            }
            (MissingTableFact::Children(list, parent), plan) => {
                let rows = self.children(conn, &list, parent, plan, offset).await?;
                self.snapshot.facts.children.insert(list, rows);
            }
            (MissingTableFact::ParentExists | MissingTableFact::State, _) => {
                return Err(DbError::Gone);
            }
        }
        Ok(())
    }

    /// Returns whether lookups of the event, or of a stored one, find these rows. The inner error names a refused value.
    async fn find(
        &self,
        conn: &mut Conn<'_>,
        planned: &EventWithValues<'_>,
        rows: &[RowId],
    ) -> Result<Result<Vec<bool>, String>, DbError> {
        let lookup_of = |id| {
            let of_past = || {
                self.past
                    .values()
                    .find_map(|(_, looked_up)| looked_up.get(id))
            };
            planned
                .looked_up
                .get(id)
                .or_else(of_past)
                .ok_or(DbError::Gone)
        };
        let lookups: Vec<_> = rows.iter().map(lookup_of).collect::<Result<_, _>>()?;
        let found =
            LookupResults::of(conn, lookups.clone(), planned.prepared.source.time_offset()).await?;
        Ok(found.map(|found| {
            lookups
                .into_iter()
                .map(|one| found.get(one).is_some())
                .collect()
        }))
    }

    /// Lists the rows that a table has for the list under a `parent`, or else for the list of a `plan`.
    async fn children(
        &self,
        conn: &mut Conn<'_>,
        list: &ListId,
        parent: Option<RowId>,
        plan: Option<&EffectPlan>,
        offset: Option<&str>,
    ) -> Result<Vec<RowId>, DbError> {
        let table = self.sources.tables().get(&list.table);
        let effect = table.and_then(|table| table.list(&list.name));
        let effect = effect.ok_or(DbError::Gone)?;
        let (cells, offset) = match (parent, plan.and_then(EffectPlan::list)) {
            (Some(parent), _) => (effect.parent_cells(conn, &parent).await?, None),
            (None, Some(planned)) => (planned.parent.clone(), offset),
            (None, None) => return Err(DbError::Gone),
        };
        let reader = &effect.rows(conn).await?.reader;
        let rows = reader.rows(conn, &[&cells], offset, None).await?;
        Ok(rows.into_iter().filter_map(|row| row.id).collect())
    }

    /// Lists the columns that a new row needs a value for, apart from its key and version.
    async fn required(
        &self,
        conn: &mut Conn<'_>,
        effect: &RowEffect,
    ) -> Result<Vec<&'s str>, DbError> {
        let table = self.sources.tables().get(&effect.key.shape.table);
        let own = table.and_then(|table| {
            Some((
                table,
                table.rows().find(|row| std::ptr::eq(&***row, effect))?,
            ))
        });
        let write = own
            .map(|(table, effect)| table.widened(effect))
            .ok_or(DbError::Gone)?;
        let speller = write.speller(conn, None).await?;
        let others = write.columns().names().enumerate().skip(write.key_len());
        Ok(others
            .filter(|(index, name)| {
                speller.is_required(*index) && write.columns().version.as_ref() != Some(name)
            })
            .map(|(_, name)| &**name)
            .collect())
    }
}

async fn exists(
    conn: &mut Conn<'_>,
    effect: &RowEffect,
    cells: &[Cell],
    offset: Option<&str>,
) -> Result<bool, DbError> {
    let key = effect.key(cells);
    match resolve(conn, key, &unresolved(&effect.lookups, key), offset).await? {
        Ok(key) => finds(conn, &effect.finder, &key, offset).await,
        Err(_) => Ok(false),
    }
}

async fn parent_exists(
    conn: &mut Conn<'_>,
    list: &PlannedList,
    offset: Option<&str>,
) -> Result<bool, DbError> {
    let parent = list.effect.parent_row(conn).await?.ok_or(DbError::Gone)?;
    let columns = parent.names.into_iter().map(|name| (name, String::new()));
    let finder = RowFinder::new(parent.table, columns.collect(), None);
    finds(conn, &finder, &list.parent, offset).await
}

async fn finds(
    conn: &mut Conn<'_>,
    finder: &RowFinder,
    key: &[Cell],
    offset: Option<&str>,
) -> Result<bool, DbError> {
    Ok(matches!(
        finder.find(conn, &[key], offset).await?.as_deref(),
        Ok([Some(_)])
    ))
}

/// Returns the key of the row that holds a machine's state, after its lookups.
pub(crate) async fn resolved_key(
    conn: &mut Conn<'_>,
    planned: &PlannedTransition,
    offset: Option<&str>,
) -> Result<Result<Vec<Cell>, LookupFailure>, DbError> {
    let lookups = planned
        .transition
        .key
        .as_ref()
        .map_or(&[][..], |key| &key.lookups);
    resolve(
        conn,
        &planned.key,
        &unresolved(lookups, &planned.key),
        offset,
    )
    .await
}

/// Locks the row that holds the state, and reads the state if there is such a row. The inner error names a refused value.
async fn read_state(
    conn: &mut Conn<'_>,
    planned: &PlannedTransition,
    offset: Option<&str>,
) -> Result<Result<Option<String>, String>, DbError> {
    let transition = &planned.transition;
    let (column, to) = transition
        .column
        .as_ref()
        .zip(planned.to.as_ref())
        .ok_or(DbError::Gone)?;
    let key = match resolved_key(conn, planned, offset).await? {
        Ok(key) => key,
        Err(LookupFailure::Refused(problem)) => return Ok(Err(problem)),
        Err(LookupFailure::Absent(_)) => return Ok(Ok(None)),
    };
    match column.row(conn, &key, to, offset).await? {
        Ok(row) => row.read(conn, &transition.machine).await.map(Ok),
        Err(problem) => Ok(Err(problem)),
    }
}

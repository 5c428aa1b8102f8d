//! Reads the rows of a batch from the user's tables, with a few statements for each effect, and
//! compares their values.

use std::collections::BTreeSet;

use foldhash::{HashMap, HashSet};
use sekali_db::error::DbError;
use sekali_db::{
    Cell, ChildFinder, Conn, ConvertedRow, Likeness, RowFinder, is_same_document_without,
    is_same_table,
};
use sekali_model::private::{HIDDEN, without_client_secrets};
use sekali_order::RowChange;
use sekali_sources::{NoRow, ObjectForm, Source};

use super::facts::{ColumnDifference, Comparison, PredictedWrite, RowFacts};
use super::row::{ComparedRow, Slot};
use crate::apply::load::EventWithValues;
use crate::apply::load::lookups::{LookupResults, unresolved};

/// Compares each slot with its table, and adds the rows that have left a list.
/// `forms` has one form for each event.
pub(super) async fn compare<'e>(
    conn: &mut Conn<'_>,
    events: &[EventWithValues<'e>],
    forms: &[&'e ObjectForm],
    slots: &mut Vec<Slot<'e>>,
) -> Result<(), DbError> {
    let Some(source) = events.first().map(|planned| &*planned.matched.source) else {
        return Ok(());
    };
    slots.sort_by_key(|slot| slot.row.effect);
    // The tables in which each event creates a row, which its later effects may need.
    let mut created: HashMap<usize, BTreeSet<&str>> = HashMap::default();
    for group in slots.chunk_by_mut(|one, other| one.row.effect == other.row.effect) {
        let mut absent = look_up(conn, source, group).await?;
        read_rows(conn, events, group).await?;
        find_parents(conn, source, group, &mut absent).await?;
        for (slot, mut absent) in group.iter_mut().zip(absent) {
            let created = created.entry(slot.event).or_default();
            let is_created = |table: &str| created.iter().any(|own| is_same_table(own, table));
            absent.retain(|table| !is_created(table));

            let facts = &mut slot.row.facts;
            facts.is_created_by_same_event = is_created(slot.effect.write.table());
            if matches!(facts.comparison, Comparison::Absent | Comparison::Differs) {
                facts.absent_parent = absent.pop();
            }
            if facts.comparison == Comparison::Absent || facts.absent_parent.is_some() {
                created.insert(slot.effect.write.table());
            }
        }
    }

    // A list under a new row has no rows yet, and its table may lack an index to show that.
    let new: HashSet<usize> = slots
        .iter()
        .filter(|slot| {
            let facts = &slot.row.facts;
            facts.comparison == Comparison::Absent
                && facts.absent_parent.is_none()
                && source.effects[slot.row.effect].row().is_some()
        })
        .map(|slot| slot.event)
        .collect();
    for effect in 0..source.effects.len() {
        slots.extend(left_rows(conn, events, forms, effect, &new).await?);
    }
    Ok(())
}

/// Resolves lookups. A value whose row is absent becomes [`Cell::Default`].
/// Returns the tables that lack one, for each slot.
async fn look_up(
    conn: &mut Conn<'_>,
    source: &Source,
    group: &mut [Slot<'_>],
) -> Result<Vec<Vec<String>>, DbError> {
    let pending: Vec<_> = group
        .iter()
        .map(|slot| unresolved(&slot.effect.lookups, &slot.cells))
        .collect();
    let all = LookupResults::of(
        conn,
        pending.iter().flatten().collect(),
        source.time_offset(),
    )
    .await?;
    let mut absent = vec![Vec::new(); group.len()];
    for ((slot, pending), absent) in group.iter_mut().zip(&pending).zip(&mut absent) {
        // One refused value must not fail the others.
        let own = match all {
            Ok(_) => None,
            Err(_) => {
                Some(LookupResults::of(conn, pending.iter().collect(), source.time_offset()).await?)
            }
        };
        match own.as_ref().unwrap_or(&all) {
            Ok(found) => {
                for one in pending {
                    absent.extend(
                        found
                            .get(one)
                            .is_none()
                            .then(|| one.lookup.table().to_owned()),
                    );
                    slot.cells[one.index] = found.get(one).cloned().unwrap_or(Cell::Default);
                }
            }
            Err(problem) => slot.row.facts.unfit_value = Some(problem.clone()),
        }
    }
    Ok(absent)
}

async fn read_rows(
    conn: &mut Conn<'_>,
    events: &[EventWithValues<'_>],
    group: &mut [Slot<'_>],
) -> Result<(), DbError> {
    let source = &events[0].matched.source;
    let effect = group[0].effect;
    let columns = effect.write.columns();
    let key = columns.keys.iter().cloned().zip(effect.value_sources());
    let on_table = source
        .importing_effects()
        .filter_map(|other| other.row())
        .filter(|other| other.key.shape.table == effect.key.shape.table);
    let all_keys =
        BTreeSet::from_iter(on_table.map(|other| BTreeSet::from_iter(&other.write.columns().keys)));
    let other_keys = BTreeSet::from_iter(
        all_keys
            .iter()
            .flatten()
            .copied()
            .filter(|name| columns.names().all(|own| own != *name)),
    );
    let names = Vec::from_iter(columns.names().chain(other_keys).cloned());
    let finder = ChildFinder::new(columns.table.clone(), key.collect(), names.clone());
    let keys: HashSet<&[Cell]> = group.iter().map(|slot| effect.key(&slot.cells)).collect();
    let keys = Vec::from_iter(keys);
    let found = finder.find(conn, &keys, source.time_offset(), None).await?;
    let stored: HashMap<Vec<Cell>, Vec<Cell>> = found
        .into_iter()
        .map(|(index, cells)| (keys[index].to_vec(), cells))
        .collect();
    for slot in group {
        let found = stored.get(effect.key(&slot.cells));
        slot.row.facts.exists = found.is_some();
        slot.name_row(&all_keys, &names, found.map_or(&[], Vec::as_slice));
        let private = &events[slot.event].matched.event.private;
        let converted = match slot.row.facts.unfit_value.take() {
            Some(problem) => Err(problem),
            None => {
                source
                    .convert(conn, &effect.write, slot.cells.clone().into())
                    .await?
            }
        };
        let row = match converted {
            Ok(row) => row,
            Err(problem) => {
                slot.row.facts.unfit_value = Some(private.left_out_of(&problem));
                continue;
            }
        };

        slot.row.facts.comparison = match (found, effect.change()) {
            (None, RowChange::Upsert) => Comparison::Absent,
            (None, RowChange::Update) if effect.no_row == NoRow::Wait => {
                Comparison::AbsentForUpdate
            }
            (None, _) => Comparison::Same,
            (Some(_), RowChange::Delete) => Comparison::ToDelete,
            (Some(stored), _) => slot.compare(source, &row, stored),
        };
    }
    Ok(())
}

impl Slot<'_> {
    /// Names the row by each of its table's keys that the row or the event has values for.
    /// `stored` has the values of `columns`.
    fn name_row(
        &mut self,
        keys: &BTreeSet<BTreeSet<&String>>,
        columns: &[String],
        stored: &[Cell],
    ) {
        let id = &self.row.id;
        self.row.names.push(format!(
            "{} {} {:?}",
            id.shape.table, id.shape.columns, id.values
        ));
        if keys.len() == 1 {
            return;
        }
        let value = |name: &&String| {
            let index = columns.iter().position(|own| own == *name)?;
            [stored, &self.cells]
                .into_iter()
                .find_map(|cells| cells.get(index)?.to_text())
        };
        for key in keys {
            let values: Option<Vec<_>> = key.iter().map(value).collect();
            self.row
                .names
                .extend(values.map(|values| format!("{} {key:?} {values:?}", id.shape.table)));
        }
    }

    /// Compares one column with its stored text.
    /// The whole object is compared without the fields that differ between two reads.
    fn likeness(&self, row: &ConvertedRow<'_>, index: usize, stored: Option<&str>) -> Likeness {
        let mut values = self.effect.columns();
        let is_whole_object = values
            .nth(index)
            .is_some_and(|value| value.is_whole_object(&self.form.at));
        if is_whole_object
            && let Some((written, stored)) = row.cell(index).to_text().zip(stored)
            && is_same_document_without([&written, stored], &self.form.volatile_fields())
        {
            return Likeness::Same;
        }
        row.likeness(index, stored)
    }

    fn compare(&mut self, source: &Source, row: &ConvertedRow<'_>, stored: &[Cell]) -> Comparison {
        let columns = self.effect.write.columns();
        for (index, name) in columns.names().enumerate().skip(columns.keys.len()) {
            let stored = stored[index].to_text();
            if stored.is_none() && self.row.incidental.contains(name) {
                self.row.empty.push(name.clone());
            }
            let likeness = match &self.cells[index] {
                _ if columns.policy(name).only_fills_new_row() => Likeness::Same,
                // Its lookup has found nothing.
                Cell::Default if stored.is_some() => Likeness::Different,
                _ if self.row.incidental.contains(name)
                    && !(self.only_marks && stored.is_none()) =>
                {
                    Likeness::Same
                }
                _ => self.likeness(row, index, stored.as_deref()),
            };
            match likeness {
                Likeness::Same => {}
                Likeness::Unknown => self.row.unchecked.push(name.clone()),
                Likeness::Different => {
                    let is_private = self
                        .effect
                        .columns()
                        .nth(index)
                        .is_some_and(|value| value.may_read(&source.private));
                    let [stored, provider] = [stored, row.cell(index).to_text()].map(|text| {
                        if is_private {
                            Some(HIDDEN.to_owned())
                        } else {
                            text.map(|text| without_client_secrets(text.into()))
                        }
                    });
                    self.row.incidental.retain(|other| other != name);
                    self.row.facts.differences.push(ColumnDifference {
                        column: name.clone(),
                        stored,
                        provider,
                        is_written: true,
                    });
                }
            }
        }
        if self.row.facts.differences.is_empty() {
            Comparison::Same
        } else {
            Comparison::Differs
        }
    }
}

/// Adds the tables that lack a row which a foreign key needs.
async fn find_parents(
    conn: &mut Conn<'_>,
    source: &Source,
    group: &mut [Slot<'_>],
    absent: &mut [Vec<String>],
) -> Result<(), DbError> {
    let effect = group[0].effect;
    let table = effect.write.described_table(conn).await?;
    let dangling = |name: &str| {
        (
            name.to_owned(),
            table
                .columns
                .iter()
                .any(|column| column.name == name && column.is_nullable),
        )
    };

    for slot in &mut *group {
        let unresolved = effect
            .names()
            .zip(&slot.cells)
            .filter(|(_, cell)| **cell == Cell::Default);
        slot.row
            .dangling
            .extend(unresolved.map(|(name, _)| dangling(name)));
    }

    for foreign in &table.foreign_keys {
        let mut needed = Vec::new();
        for (index, slot) in group.iter().enumerate() {
            let cells = Vec::from_iter(
                foreign
                    .columns
                    .iter()
                    .map(|(own, _)| effect.cell(&slot.cells, own)),
            );
            if slot.row.facts.comparison != Comparison::Same
                && cells.iter().all(|cell| cell.to_text().is_some())
            {
                needed.push((index, cells));
            }
        }
        if needed.is_empty() || !is_written(source, &foreign.parent) {
            continue;
        }

        let columns = foreign
            .columns
            .iter()
            .map(|(_, theirs)| (theirs.clone(), String::new()));
        let finder = RowFinder::new(foreign.parent.clone(), columns.collect(), None);
        let keys = Vec::from_iter(needed.iter().map(|(_, cells)| &cells[..]));
        let found = finder
            .find(conn, &keys, source.time_offset())
            .await?
            .unwrap_or_default();
        for ((index, _), _) in needed.iter().zip(found).filter(|(_, row)| row.is_none()) {
            absent[*index].push(foreign.parent.clone());
            group[*index]
                .row
                .dangling
                .extend(foreign.columns.iter().map(|(own, _)| dangling(own)));
        }
    }
    Ok(())
}

/// The role may not be allowed to read any other table.
/// The write then shows whether its row is there.
fn is_written(source: &Source, table: &str) -> bool {
    source
        .ordered_table_names()
        .any(|own| is_same_table(own, table))
}

/// Lists the rows that the table of a list has for the events' parents, and the events lack.
async fn left_rows<'e>(
    conn: &mut Conn<'_>,
    events: &[EventWithValues<'e>],
    forms: &[&'e ObjectForm],
    effect: usize,
    skipped: &HashSet<usize>,
) -> Result<Vec<Slot<'e>>, DbError> {
    let source = &*events[0].matched.source;
    let Some(list) = source.effects[effect].list() else {
        return Ok(Vec::new());
    };
    let mut owners = HashMap::default();
    for (event, planned) in events.iter().enumerate() {
        if let Some(plan) = planned
            .matched
            .plans
            .iter()
            .position(|(index, _)| *index == effect)
            && let Some(list) = planned.matched.plan(plan).and_then(|plan| plan.list())
            && list.is_present()
            && !list.is_cut_short
            && !skipped.contains(&event)
        {
            owners.insert(&list.parent[..], (event, plan));
        }
    }
    let parents = Vec::from_iter(owners.keys().copied());
    let form = list.rows(conn).await?;
    let mut left = Vec::new();
    for child in form
        .reader
        .rows(conn, &parents, source.time_offset(), None)
        .await?
    {
        let (event, plan) = owners[parents[child.parent]];
        if let Some(id) = child.id
            && events[event].for_order.plans[plan]
                .rows()
                .all(|own| *own != id)
        {
            let row = ComparedRow {
                facts: RowFacts {
                    comparison: Comparison::NotInList,
                    exists: true,
                    write: PredictedWrite::None,
                    ..RowFacts::default()
                },
                ..ComparedRow::new(effect, form.upsert.key.table(), id)
            };
            left.push(Slot {
                event,
                plan,
                element: 0,
                effect: &form.upsert,
                form: forms[event],
                cells: Vec::new(),
                only_marks: false,
                row,
            });
        }
    }
    Ok(left)
}

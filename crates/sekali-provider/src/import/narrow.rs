//! Decides which differences of an event's rows count, and what that event must leave alone. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_db::is_same_table;
use sekali_engine::apply::side_paths::import::{ComparedRow, RowState};
use sekali_engine::sources::effect::{Effect, RowEffect};
use sekali_engine::sources::source::Source;
use sekali_order::RowChange;

use super::claims::{Claims, merit_of};
use super::narrowed::{Narrowed, TableUse};
use super::plan::{Pass, Planned};
use super::writers::{Writers, value_of};
use super::{Difference, DifferenceKind, ImportOptions, Report};
use crate::api::envelope::StateTime;

const BY_RIVAL: &str = "it has the value of another object, whose state may be the later one";

/// Fails if a name is that of no column which an import writes.
pub(super) fn check_columns<'e>(
    effects: impl Iterator<Item = &'e Effect>,
    names: &[String],
) -> Result<(), String> {
    let rows = effects.filter_map(Effect::any_row);
    let all = BTreeSet::from_iter(rows.flat_map(|row| {
        row.ordered_columns()
            .map(|column| (row.key.table(), column))
    }));
    let Some(name) = names.iter().find(|name| {
        !all.iter()
            .any(|(table, column)| is_name_of(name, table, column))
    }) else {
        return Ok(());
    };
    let all = Vec::from_iter(
        all.iter()
            .map(|(table, column)| format!("{table}.{column}")),
    );
    Err(format!(
        "no effect for these objects updates a column {name}; they update {}",
        all.join(", ")
    ))
}

fn is_name_of(name: &str, table: &str, column: &str) -> bool {
    let (own_table, own_column) = name.rsplit_once('.').unwrap_or((table, name));
    is_same_table(own_table, table) && own_column.eq_ignore_ascii_case(column)
}

/// Narrows one event.
pub(super) struct Narrower<'n> {
    pub(super) source: &'n Source,
    pub(super) options: &'n ImportOptions,
    pub(super) writers: &'n Writers,
    /// A file may have one object several times.
    pub(super) is_file: bool,
    pub(super) has_deleted_customer: bool,
    pub(super) claims: &'n mut Claims,
    pub(super) report: &'n mut Report,
    pub(super) object: &'n mut Planned,
    pub(super) pass: &'n Pass,
}

impl<'n> Narrower<'n> {
    pub(super) fn narrow(mut self, mut rows: Vec<ComparedRow>) -> Narrowed {
        let mut narrowed = Narrowed::default();
        let mut tables = BTreeMap::<String, TableUse>::new();
        for row in &mut rows {
            let Some(effect) = self.source.effects[row.effect].any_row() else {
                continue;
            };
            let table = tables.entry(row.table.clone()).or_default();
            self.assume(row, effect, table);
            if !self.counts(row, effect, table) {
                table.is_held = true;
                continue;
            }
            // Only its own object can create a row that has its id.
            narrowed.is_contested |= self.is_shared(row)
                && row.state != RowState::Equal
                && (row.exists || (!row.is_own && effect.change() == RowChange::Upsert));
            narrowed.lacks_row |= !row.exists && effect.change() == RowChange::Update;
            narrowed.lacks_parent |= matches!(row.state, RowState::Orphan(_));
            narrowed.others.extend(self.undecided(row, effect, table));
            table.needs_all_columns |= row.needs_all_columns();
            match self.difference(row) {
                Some(difference) if difference.kind.is_writable() => table.changes.push(difference),
                Some(difference) => {
                    let is_absent = matches!(
                        difference.kind,
                        DifferenceKind::DeletedHere
                            | DifferenceKind::NeedsRow
                            | DifferenceKind::Failed
                    );
                    let creates_parent = effect.change() == RowChange::Upsert
                        && self.source.effects[row.effect].list().is_none();
                    table.is_held |= is_absent;
                    narrowed.is_blocked |= is_absent && creates_parent;
                    narrowed.others.push(difference);
                }
                None => {}
            }
        }
        if self.has_deleted_customer {
            narrowed.lacks_parent = false;
            for one in narrowed
                .others
                .extract_if(.., |one| one.kind == DifferenceKind::NeedsRow)
            {
                self.object.skipped.insert((
                    one.object,
                    "its customer is deleted at the provider, and has no row",
                ));
            }
        }
        if !narrowed.is_blocked {
            narrowed
                .narrowing
                .skipped_tables
                .clone_from(&self.pass.skipped);
            narrowed.narrowing.keep_incidental(&rows);
            tables
                .into_iter()
                .for_each(|(name, table)| narrowed.add(name, table));
        }
        narrowed
    }

    fn time(&self, row: &ComparedRow) -> StateTime {
        self.object
            .read
            .state_time(&self.pass.event.event_type, row.is_own)
    }

    fn is_shared(&self, row: &ComparedRow) -> bool {
        !row.is_own || self.is_file || self.writers.shares_table(row.effect)
    }

    /// Corrects a row's state for `--include-deleted`, for a deleted customer, and for what a run without `--yes` would have created by now.
    fn assume(&self, row: &mut ComparedRow, effect: &RowEffect, table: &mut TableUse) {
        let would_exist = |table: &str| {
            !self.options.write
                && (self.report.lacks_rows_of(table) || self.object.has_created(table))
        };
        let with_parent = if row.exists {
            RowState::Differs
        } else {
            RowState::Missing
        };
        row.state = match &row.state {
            RowState::Removed if self.options.include_deleted => RowState::Missing,
            RowState::Orphan(_)
                if self.has_deleted_customer
                    && (row.exists || row.dangling.iter().all(|(_, is_nullable)| *is_nullable)) =>
            {
                table
                    .unset
                    .extend(row.dangling.iter().map(|(column, _)| column.clone()));
                table.kept.extend(table.unset.clone());
                with_parent
            }
            RowState::Orphan(table)
                if would_exist(table) && (row.exists || effect.change() == RowChange::Upsert) =>
            {
                with_parent
            }
            RowState::NotCreated if would_exist(&row.table) => RowState::Equal,
            _ => return,
        };
    }

    /// Claims a row, and returns the effects of the objects that it has to give way to.
    fn claim(&mut self, row: &ComparedRow) -> Vec<&'n Arc<RowEffect>> {
        if !self.is_shared(row) {
            return Vec::new();
        }
        // Such a row has only one object, which a file may repeat.
        let merit = if row.is_own && row.merit == 0 && !self.writers.shares_table(row.effect) {
            self.pass.event.position.version.unwrap_or(0)
        } else {
            let time = self.time(row);
            if row.exists && row.state == RowState::Equal && row.merit == 0 {
                self.claims.witness(row, self.object.ordinal, time.until_ms);
            }
            merit_of(row, time)
        };
        let better = self
            .claims
            .claim(row, self.object.ordinal, merit)
            .into_iter()
            .filter_map(|index| self.source.effects.get(index)?.any_row());
        // `states` must hear of every attempt, and then chooses one itself.
        let follows_states = row.has_attempts || (row.merit > 0 && !row.exists);
        better
            .filter(|other| !(follows_states && other.states.is_some()))
            .collect()
    }

    /// Drops the differences of the columns that the event must keep. Returns false if it must leave the whole row alone.
    fn counts(&mut self, row: &mut ComparedRow, effect: &RowEffect, table: &mut TableUse) -> bool {
        let scope = &self.options.scope;
        let claimers = self.claim(row);
        let better = Vec::from_iter(
            self.pass
                .better
                .iter()
                .filter(|other| has_same_key(other, effect)),
        );
        let gives = |others: &[&Arc<RowEffect>], column: &str| {
            others.iter().any(|other| {
                other.change() == RowChange::Delete || value_of(other, column).is_some()
            })
        };
        let shows_another = match row.state {
            // An update needs the row, and follows.
            RowState::Missing | RowState::Removed => claimers
                .iter()
                .any(|other| other.change() != RowChange::Update),
            RowState::Surplus | RowState::Unlisted => !claimers.is_empty(),
            _ => false,
        };
        if shows_another
            || row
                .differences
                .iter()
                .any(|one| gives(&claimers, &one.column))
        {
            self.object.skipped.insert((
                row.table.clone(),
                "several objects name the row, and it shows another one",
            ));
        }
        let is_unwanted = match row.state {
            RowState::Surplus | RowState::Unlisted | RowState::Unrecorded => {
                !better.is_empty() || scope.missing_only || !scope.columns.is_empty()
            }
            RowState::NotCreated => !better.is_empty(),
            _ => false,
        };
        if shows_another || is_unwanted {
            return false;
        }
        let is_new = self.object.has_created(&row.table);
        for (column, value) in effect
            .names()
            .zip(effect.columns())
            .skip(effect.key.columns.len())
        {
            let is_named = scope.columns.is_empty()
                || scope
                    .columns
                    .iter()
                    .any(|name| is_name_of(name, &row.table, column));
            let is_chosen = is_new || (is_named && !scope.missing_only);
            let is_of_past = self.pass.is_fallback && value.is_constant() && row.is_own && !is_new;
            if !is_chosen || gives(&better, column) || gives(&claimers, column) {
                table.kept.insert(column.to_owned());
            } else if is_of_past
                || row
                    .incidental
                    .iter()
                    .chain(&row.unchecked)
                    .any(|own| own == column)
            {
                table.kept.extend(is_of_past.then(|| column.to_owned()));
                self.report
                    .not_compared
                    .insert(format!("{}.{column}", row.table));
            }
        }
        table.drop_kept(row);
        true
    }

    /// Takes those differences out of a row that may be right, since something may have happened after the object got its state.
    fn undecided(
        &self,
        row: &mut ComparedRow,
        effect: &RowEffect,
        table: &mut TableUse,
    ) -> Option<Difference> {
        if row.state == RowState::Equal {
            return None;
        }
        let StateTime {
            since_ms,
            holds_now,
            ..
        } = self.time(row);
        let has_rival = !row.has_attempts && row.rival > Some(since_ms * 1_000_000);
        let is_own_and_current = row.is_own && holds_now;
        let undecided = Difference::of_row(DifferenceKind::Undecided, &self.object.read, row);
        if matches!(row.state, RowState::Missing | RowState::Surplus)
            && has_rival
            && !is_own_and_current
        {
            table.is_held = true;
            row.state = RowState::Equal;
            return Some(undecided.because(BY_RIVAL));
        } else if row.state != RowState::Differs || self.object.has_created(&row.table) {
            return None;
        }
        let witnesses = self.claims.witnesses(
            row,
            self.object.ordinal,
            if holds_now { i64::MAX } else { since_ms },
        );
        let has_witness = |column: &str| {
            witnesses
                .iter()
                .filter_map(|index| self.source.effects.get(*index)?.any_row())
                .any(|other| value_of(other, column).is_some())
        };
        let mut problem = None;
        for one in &row.differences {
            let is_certain = is_own_and_current
                && (self.object.read.is_deleted()
                    || value_of(effect, &one.column).is_some_and(|value| !value.is_constant()));
            // `states` orders what other row effects write, whenever they did.
            let may_be_later = |other: &&Effect| {
                other.acts_on_change()
                    || !(is_certain || (row.merit > 0 && other.states().is_some()))
            };
            problem = match self
                .writers
                .unseen(self.source, effect, &one.column)
                .find(may_be_later)
            {
                Some(other) => Some(format!(
                    "{} writes it too, and this import does not run that",
                    other.name()
                )),
                None if (has_rival || has_witness(&one.column)) && !is_certain => {
                    Some(BY_RIVAL.to_owned())
                }
                None => continue,
            };
            table.kept.insert(one.column.clone());
        }
        Some(Difference {
            problem: Some(problem?),
            columns: table.drop_kept(row),
            ..undecided
        })
    }

    fn difference(&mut self, row: &ComparedRow) -> Option<Difference> {
        let of = |kind| Difference::of_row(kind, &self.object.read, row);
        Some(match &row.state {
            RowState::Equal => return None,
            RowState::Kept => {
                self.object.skipped.insert((
                    row.table.clone(),
                    "states keeps another payment attempt, or the application's value",
                ));
                return None;
            }
            RowState::Missing => match self.pass.overwritten.get(&row.table) {
                Some(name) => of(DifferenceKind::NeedsRow).because(format!(
                    "its present state is written by {name}, which an import leaves out"
                )),
                _ => of(DifferenceKind::Missing),
            },
            RowState::Differs => of(DifferenceKind::Differs),
            RowState::Unrecorded => Difference {
                columns: Vec::new(),
                ..of(DifferenceKind::AttemptMissing)
            },
            RowState::Surplus => of(DifferenceKind::Surplus),
            RowState::Unlisted => of(DifferenceKind::NotAtProvider)
                .because("the object's list lacks a row that the table has"),
            RowState::Newer => of(DifferenceKind::Newer),
            RowState::PaidElsewhere => of(DifferenceKind::PaidOnlyHere),
            RowState::Removed => of(DifferenceKind::DeletedHere),
            RowState::NotCreated => of(DifferenceKind::NeedsRow)
                .because("the table lacks its row, and the effect only updates"),
            RowState::Orphan(table) => of(DifferenceKind::NeedsRow)
                .because(format!("{table} lacks the row that it refers to")),
            RowState::Unfit(problem) => of(DifferenceKind::Failed).because(problem),
        })
    }
}

/// Returns whether two effects write one row for an object. Only a literal in their keys tells two rows apart.
fn has_same_key(one: &RowEffect, other: &RowEffect) -> bool {
    let literals = |effect: &RowEffect| {
        Vec::from_iter(
            effect
                .key
                .columns
                .iter()
                .filter(|(_, value)| value.is_constant())
                .map(|(_, value)| value.from.to_string()),
        )
    };
    one.key.shape.table == other.key.shape.table && literals(one) == literals(other)
}

//! Decides which differences of an event's rows count, and what that event must leave alone. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use sekali_db::is_same_table;
use sekali_engine::apply::compare::{ComparedRow, RowState};
use sekali_engine::sources::effect::{Effect, Narrowing, RowEffect, ValueDefinition};
use sekali_engine::sources::source::Source;
use sekali_order::RowChange;

use super::claims::Claims;
use super::plan::{Pass, Planned};
use super::{Difference, DifferenceKind, ImportOptions, Report};

const SHOWS_ANOTHER: &str = "several objects name the row, and it shows another one";

/// Fails if a name is that of no column which an import writes.
pub(super) fn check_columns(source: &Source, names: &[String]) -> Result<(), String> {
    let rows = source.importing_effects().filter_map(Effect::any_row);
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
        "no effect of source {} updates a column {name}; they update {}",
        source.id,
        all.join(", ")
    ))
}

fn is_name_of(name: &str, table: &str, column: &str) -> bool {
    let (own_table, own_column) = name.rsplit_once('.').unwrap_or((table, name));
    is_same_table(own_table, table) && own_column.eq_ignore_ascii_case(column)
}

/// What to do with one event.
#[derive(Default)]
pub(super) struct Narrowed {
    /// What it would write.
    pub(super) changes: Vec<Difference>,
    /// What it cannot write.
    pub(super) others: Vec<Difference>,
    /// Whether nothing of its object may be written, since the object's other rows may need the one that cannot be.
    pub(super) is_blocked: bool,
    pub(super) narrowing: Narrowing,
}

/// What an event does to one table. An event is narrowed by table, so the rows of a list are treated alike.
#[derive(Default)]
struct TableUse {
    changes: Vec<Difference>,
    kept: BTreeSet<String>,
    /// Whether a kept column differs.
    keeps_difference: bool,
    /// Whether a row must not be written at all.
    is_held: bool,
}

/// Narrows the events of one batch.
pub(super) struct Narrower<'n> {
    pub(super) source: &'n Source,
    pub(super) options: &'n ImportOptions,
    /// The tables that several kinds of objects write.
    pub(super) shared_tables: &'n BTreeSet<String>,
    pub(super) claims: &'n mut Claims,
    pub(super) report: &'n mut Report,
}

impl Narrower<'_> {
    pub(super) fn narrow(
        &mut self,
        object: &Planned,
        pass: &Pass,
        mut rows: Vec<ComparedRow>,
    ) -> Narrowed {
        let mut narrowed = Narrowed::default();
        let mut tables = BTreeMap::<String, TableUse>::new();
        for row in &mut rows {
            let Some(effect) = self.source.effects[row.effect].any_row() else {
                continue;
            };
            let table = tables.entry(row.table.clone()).or_default();
            self.assume_options(row, effect);
            if !self.counts(object, pass, row, effect, table) {
                table.is_held = true;
                continue;
            }
            match self.difference(object, pass, row) {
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
        narrowed.narrowing.skipped_tables.clone_from(&pass.skipped);
        narrowed.narrowing.keep_incidental(&rows);
        for (name, table) in tables {
            // A new row needs all of its columns.
            let creates = table
                .changes
                .iter()
                .any(|change| change.kind == DifferenceKind::Missing);
            if narrowed.is_blocked {
                continue;
            } else if table.changes.is_empty()
                || table.is_held
                || (creates && table.keeps_difference)
            {
                let why =
                    "a list is written as a whole, and another of its rows must stay as it is";
                narrowed
                    .others
                    .extend(table.changes.into_iter().map(|change| change.because(why)));
                narrowed.narrowing.skipped_tables.insert(name);
                continue;
            }
            if !creates {
                narrowed
                    .narrowing
                    .kept_columns
                    .extend(table.kept.into_iter().map(|column| (name.clone(), column)));
            }
            narrowed.changes.extend(table.changes);
        }
        narrowed
    }

    /// Corrects a row's state for `--include-deleted`, and for the rows that a run without `--yes` would have created by now.
    fn assume_options(&self, row: &mut ComparedRow, effect: &RowEffect) {
        let would_exist = |table: &str| {
            !self.options.write
                && self.report.all_counts().any(|(place, kind, _)| {
                    kind == DifferenceKind::Missing && is_same_table(place, table)
                })
        };
        row.state = match &row.state {
            RowState::Removed if self.options.include_deleted => RowState::Missing,
            RowState::Orphan(table) if would_exist(table) && !row.differences.is_empty() => {
                RowState::Differs
            }
            RowState::Orphan(table)
                if would_exist(table) && effect.change() == RowChange::Upsert =>
            {
                RowState::Missing
            }
            RowState::NotCreated if would_exist(&row.table) => RowState::Equal,
            _ => return,
        };
    }

    /// Drops the differences of the columns that the event must keep. Returns false if it must leave the whole row alone.
    fn counts(
        &mut self,
        object: &Planned,
        pass: &Pass,
        row: &mut ComparedRow,
        effect: &RowEffect,
        table: &mut TableUse,
    ) -> bool {
        let scope = &self.options.scope;
        // An object does not say when it last changed. So it beats the event of another one only if it was created later.
        let yields = row.rival.is_some_and(|rival| {
            let is_payment = object.read.kind.object.paid_types().next().is_some();
            (rival.is_same_kind || is_payment)
                && object.read.created_ms() <= Some(rival.at / 1_000_000)
        });
        let may_be_shared = !row.is_own || self.shared_tables.contains(&row.table);
        let claimers = if may_be_shared && !yields {
            self.claims.claim(row, object.ordinal)
        } else {
            Vec::new()
        };
        let claimers = Vec::from_iter(
            claimers
                .into_iter()
                .filter_map(|index| self.source.effects.get(index)?.any_row()),
        );
        let is_claimed = |column: &str| {
            claimers.iter().any(|other| {
                other.change() == RowChange::Delete
                    || other.ordered_columns().any(|own| own == column)
            })
        };
        let changes_presence = matches!(
            row.state,
            RowState::Missing | RowState::Removed | RowState::Surplus
        );
        let shows_another = yields || (changes_presence && !claimers.is_empty());
        if shows_another || row.differences.iter().any(|one| is_claimed(&one.column)) {
            self.report.skip(&row.table, SHOWS_ANOTHER);
        }
        let only_creates = pass.only_creates.contains(&row.table);
        let is_new = object.created_tables.contains(&row.table);
        let is_unwanted = match row.state {
            RowState::Surplus | RowState::Unlisted => {
                only_creates || scope.missing_only || !scope.columns.is_empty()
            }
            RowState::NotCreated => only_creates,
            _ => false,
        };
        if shows_another || is_unwanted {
            return false;
        }
        for (column, value) in effect
            .names()
            .zip(effect.columns())
            .skip(effect.key.columns.len())
        {
            let is_chosen = is_new
                || (!scope.missing_only
                    && (scope.columns.is_empty()
                        || scope
                            .columns
                            .iter()
                            .any(|name| is_name_of(name, &row.table, column))));
            let is_of_past = only_creates || (pass.is_fallback && value.is_constant());
            if !is_chosen || is_of_past || is_claimed(column) {
                table.kept.insert(column.to_owned());
            } else if row
                .incidental
                .iter()
                .chain(&row.unchecked)
                .any(|own| own == column)
            {
                self.report
                    .not_compared
                    .insert(format!("{}.{column}", row.table));
            }
        }
        let before = row.differences.len();
        row.differences
            .retain(|one| !table.kept.contains(&one.column));
        table.keeps_difference |= row.differences.len() < before;
        if before > 0 && row.differences.is_empty() {
            row.state = RowState::Equal;
        }
        true
    }

    fn difference(
        &mut self,
        object: &Planned,
        pass: &Pass,
        row: &ComparedRow,
    ) -> Option<Difference> {
        let of = |kind| Difference::of_row(kind, &object.read, row);
        let has_constants = || {
            self.source.effects[row.effect]
                .any_row()
                .is_some_and(|effect| effect.columns().any(ValueDefinition::is_constant))
        };
        Some(match &row.state {
            RowState::Equal => return None,
            RowState::Kept => {
                self.report.skip(
                    &row.table,
                    "states keeps another payment attempt, or the application's value",
                );
                return None;
            }
            RowState::Missing => match pass.overwritten.get(&row.table) {
                Some(name) if has_constants() => of(DifferenceKind::NeedsRow).because(format!(
                    "its present state is written by {name}, which an import leaves out"
                )),
                _ => of(DifferenceKind::Missing),
            },
            RowState::Differs => of(DifferenceKind::Differs),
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

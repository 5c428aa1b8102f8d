//! Describes an event's plans in the terms of `sekali_order`: which rows they name, and which
//! columns they have values for.
//!
//! A row is named by its key in one canonical spelling, which depends on the types of the key
//! columns. Those types may have to be read from the database. No lookup is run here.

use std::collections::BTreeMap;

use foldhash::{HashMap, HashMapExt as _};
use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Cell, ChangeKind, Conn};
use sekali_model::error::Failure;
use sekali_model::reason::Reason;
use sekali_order::{
    self as order, ListPlan, ListValues, Lookup, OrderEvent, ParentReference, Parents, PlanAction,
    RowChange, RowId, RowPlan, RowValues, StateRow, StatementRow, StatementsPlan, TransitionPlan,
    parent_digest,
};
use sekali_sources::{
    ColumnLookups, Effect, EffectAction, EffectPlan, ImportWriteMask, ListEffect, NoRow,
    PlannedList, PlannedRow, PlannedStatements, PlannedTransition, RowEffect, RowKey, Source,
    Statements, Transition, WrittenTables, column_signature,
};

use super::lookups::{PendingLookup, unresolved};
use crate::apply::prepare::MatchedEvent;

/// For each row that an event looks up, one of the lookups that search for it.
pub(crate) type LookedUp = HashMap<RowId, PendingLookup>;

/// An event in two forms, whose plans have the same indexes.
pub(crate) struct EventWithValues<'e> {
    /// The event with the values that its effects would write.
    pub(crate) matched: &'e MatchedEvent,
    /// The event as the order sees it.
    pub(crate) for_order: OrderEvent<'e>,
    pub(crate) looked_up: LookedUp,
}

impl<'e> EventWithValues<'e> {
    pub(crate) async fn of(
        conn: &mut Conn<'_>,
        tables: &'e WrittenTables,
        matched: &'e MatchedEvent,
    ) -> Result<Self> {
        let (event, looked_up) = describe(conn, tables, &matched.source, matched).await?;
        Ok(Self {
            matched,
            for_order: event,
            looked_up,
        })
    }

    /// Returns the effect and the cells of a plan's row.
    /// `element` selects a row of a list, and is 0 for any other plan.
    pub(crate) fn row(&self, index: usize, element: usize) -> Option<(&'e RowEffect, &'e [Cell])> {
        let shape = self.for_order.plans[index].key()?.shape;
        self.matched.plan(index)?.row_values(shape, element)
    }
}

/// Describes an event to the order.
/// The result borrows from `source`, which is the event's source, and so can outlive `matched`.
pub(super) async fn describe<'s>(
    conn: &mut Conn<'_>,
    tables: &'s WrittenTables,
    source: &'s Source,
    matched: &MatchedEvent,
) -> Result<(OrderEvent<'s>, LookedUp)> {
    let mut describer = PlanDescriber {
        conn,
        tables,
        source,
        time_offset: source.time_offset(),
        looked_up: LookedUp::new(),
    };

    let right_tables = ImportWriteMask::of(&matched.event).right_tables;
    let mut event = matched.for_order(source);
    event.plans.reserve_exact(matched.plans.len());
    for (index, plan) in &matched.plans {
        let effect = &source.effects[*index];
        let action = describer.action(effect, plan.as_ref().ok()).await;
        event.plans.push(order::Plan {
            name: effect.name(),
            order: effect.order(),
            action: action.step("read the types of columns")?,
            failure: plan.as_ref().err().cloned(),
            is_found_right: effect
                .key()
                .is_some_and(|key| right_tables.contains(key.table())),
            runs_afresh: matched.event.runs_afresh(effect.name()),
            is_new: matched.event.is_new_effect(effect.name()),
        });
    }

    Ok((event, describer.looked_up))
}

/// Describes the plans of one event.
/// Most methods take an effect and its planned values, which are `None` if planning failed.
struct PlanDescriber<'p, 'c, 's> {
    conn: &'p mut Conn<'c>,
    tables: &'s WrittenTables,
    source: &'s Source,
    time_offset: Option<&'s str>,
    looked_up: LookedUp,
}

impl<'s> PlanDescriber<'_, '_, 's> {
    async fn action(
        &mut self,
        effect: &'s Effect,
        plan: Option<&EffectPlan>,
    ) -> Result<PlanAction<'s>, DbError> {
        Ok(match effect.action() {
            EffectAction::Row(row) => {
                PlanAction::Row(self.row(row, plan.and_then(EffectPlan::row)).await?)
            }
            EffectAction::List(list) => PlanAction::List(
                self.list(effect.name(), list, plan.and_then(EffectPlan::list))
                    .await?,
            ),
            EffectAction::Statements(statements) => PlanAction::Statements(
                self.statements(statements, plan.and_then(EffectPlan::statements))
                    .await?,
            ),
            EffectAction::Transition(transition) => PlanAction::Transition(
                self.transition(transition, plan.and_then(EffectPlan::transition))
                    .await?,
            ),
            EffectAction::Message(_) => PlanAction::Run { may_write: false },
            EffectAction::Handler(_) => PlanAction::Run { may_write: true },
        })
    }

    async fn row(
        &mut self,
        effect: &'s RowEffect,
        planned: Option<&PlannedRow>,
    ) -> Result<RowPlan<'s>, DbError> {
        let (Some(planned), Some(table)) = (planned, self.tables.get(&effect.key.shape.table))
        else {
            return Ok(RowPlan {
                effect: effect.for_order(),
                values: RowValues {
                    columns: effect.given(None),
                    ..RowValues::default()
                },
                parents: Parents::default(),
                states: None,
                guards: Vec::new(),
            });
        };

        // A delete has no values, but it affects every ordered column that an effect of the table
        // writes.
        let mut values = self.values(effect, &planned.cells).await?;
        if effect.change() == RowChange::Delete {
            let mapped = table.widened(effect).columns().others.iter();
            values.columns = mapped
                .filter(|name| table.columns.contains(name))
                .map(String::as_str)
                .collect();
        }

        // A guard compares what the row has with what the event would write.
        let guards: Vec<_> = self.tables.guards(effect).map(|(guard, _)| guard).collect();
        for guard in &guards {
            let text = effect.cell(&planned.cells, &guard.column).into_text();
            values
                .guarded
                .extend(text.map(|text| (&*guard.column, text)));
        }

        // The values in these columns say to which lists the row belongs.
        let mut parents = BTreeMap::new();
        for (name, _) in table.lists.iter().flat_map(|list| list.parent_columns()) {
            let cell = effect.cell(&planned.cells, name);
            if cell.is_value() {
                let value = effect
                    .spell(self.conn, name, &cell, self.time_offset)
                    .await?;
                let signature = column_signature(name, effect.lookup(name).map(|lookup| &**lookup));
                parents.insert(name.to_owned(), parent_digest(&signature, value.as_deref()));
            }
        }

        Ok(RowPlan {
            effect: effect.for_order(),
            values,
            parents: parents.into(),
            states: effect
                .states
                .as_ref()
                .map(|rule| &rule.states)
                .zip(planned.state.clone()),
            guards,
        })
    }

    /// Describes one row: its id, the columns that have a value, and its lookups.
    async fn values(
        &mut self,
        effect: &'s RowEffect,
        cells: &[Cell],
    ) -> Result<RowValues<'s>, DbError> {
        let mut values = RowValues {
            id: effect
                .key
                .identify(self.conn, cells, self.time_offset)
                .await?,
            columns: effect.given(Some(cells)),
            new_row_columns: effect
                .write
                .columns()
                .only_for_new_row()
                .filter(|name| effect.cell(cells, name).is_value())
                .collect(),
            lookups: Vec::new(),
            guarded: Vec::new(),
        };

        if effect.lookups.iter().any(Option::is_some) {
            let speller = effect.write.speller(self.conn, None).await?;
            let column = |index| {
                (
                    effect.names().nth(index).unwrap_or_default(),
                    speller.is_nullable(index),
                )
            };
            values.lookups = self.lookups(&effect.lookups, cells, column).await?;
        }
        Ok(values)
    }

    /// Describes the cells that are looked up.
    /// `column` maps a cell's index to its name, and to whether it may be null.
    async fn lookups(
        &mut self,
        lookups: &'s ColumnLookups,
        cells: &[Cell],
        column: impl Fn(usize) -> (&'s str, bool),
    ) -> Result<Vec<Lookup<'s>>, DbError> {
        let mut described = Vec::new();
        for pending in unresolved(lookups, cells) {
            let row = pending
                .lookup
                .identify(self.conn, &pending.value, self.time_offset)
                .await?;
            let (name, is_optional) = column(pending.index);
            described.push(Lookup {
                name,
                row: row.clone(),
                table: lookups[pending.index]
                    .as_ref()
                    .map_or("", |lookup| lookup.table()),
                is_optional,
            });
            self.looked_up.entry(row).or_insert(pending);
        }
        Ok(described)
    }

    /// Describes the lookups in a key. None of them is optional.
    async fn key_lookups(
        &mut self,
        key: &'s RowKey,
        cells: &[Cell],
    ) -> Result<Vec<Lookup<'s>>, DbError> {
        self.lookups(&key.lookups, cells, |index| (&key.columns[index].0, false))
            .await
    }

    /// Identifies the row that statements or a transition name, if its table has an order.
    /// `cells` is empty if they name none.
    async fn named_row(&mut self, key: &RowKey, cells: &[Cell]) -> Result<Option<RowId>, DbError> {
        if cells.is_empty() || self.tables.get(&key.shape.table).is_none() {
            return Ok(None);
        }
        key.identify(self.conn, cells, self.time_offset).await
    }

    async fn list(
        &mut self,
        name: &str,
        effect: &'s ListEffect,
        planned: Option<&PlannedList>,
    ) -> Result<ListPlan<'s>, DbError> {
        let mut plan = ListPlan {
            effect: effect.row().for_order(),
            columns: effect.row().given(None),
            values: None,
        };
        let Some(planned) = planned.filter(|planned| planned.is_present()) else {
            return Ok(plan);
        };

        let upsert = &*effect.rows(self.conn).await?.upsert;
        let mut rows = Vec::with_capacity(planned.rows.len());
        for cells in &planned.rows {
            rows.push(self.values(upsert, cells).await?);
        }

        // The parent's values, in their canonical spelling, identify the list.
        let mut parent = Vec::new();
        let mut digests = BTreeMap::new();
        for ((name, signature), cell) in effect.parent_columns().zip(&planned.parent) {
            let value = upsert
                .spell(self.conn, name, cell, self.time_offset)
                .await?;
            digests.insert(name.to_owned(), parent_digest(signature, value.as_deref()));
            parent.push(value);
        }

        let list = self
            .tables
            .schema
            .list(&effect.parent.shape.table, effect.name());
        plan.effect = upsert.for_order();
        plan.values = Some(ListValues {
            id: list
                .and_then(|list| list.of(&digests))
                .ok_or(DbError::Gone)?,
            parents: digests.into(),
            parent: self.parent(effect, &planned.parent, parent).await?,
            is_cut_short: planned.is_cut_short,
            failure: check_keys(name, planned, upsert, &rows).err(),
            rows,
        });
        Ok(plan)
    }

    /// Describes how to find the row of a list's parent.
    /// `spelled` has the canonical spelling of each of the parent's `cells`.
    async fn parent(
        &mut self,
        effect: &'s ListEffect,
        cells: &[Cell],
        spelled: Vec<Option<String>>,
    ) -> Result<ParentReference<'s>, DbError> {
        let lookups = self.key_lookups(&effect.parent, cells).await?;
        if !lookups.is_empty() {
            return Ok(ParentReference::LookedUp(lookups));
        }

        let Some(parent) = effect.parent_row(self.conn).await? else {
            return Ok(ParentReference::Unknown);
        };

        let mut values: Vec<_> = parent.columns.iter().zip(spelled).collect();
        values.sort();
        let id = RowId {
            shape: parent.shape,
            values: values.into_iter().map(|(_, value)| value).collect(),
        };
        Ok(ParentReference::ForeignKey(id, parent.table))
    }

    async fn statements(
        &mut self,
        effect: &'s Statements,
        planned: Option<&PlannedStatements>,
    ) -> Result<StatementsPlan<'s>, DbError> {
        let mut row = None;
        if let Some((key, _)) = &effect.row {
            let cells = planned.map_or(&[][..], |planned| &planned.key);
            row = Some(StatementRow {
                key: key.for_order(),
                id: self.named_row(key, cells).await?,
                lookups: self.key_lookups(key, cells).await?,
                write: effect.keyed_write().map(|(_, write)| write),
            });
        }

        let ordered_tables = self.source.ordered_tables().iter();
        let writes = ordered_tables
            .filter_map(|table| Some((table, effect.write_to(&table.name)?)))
            .collect();
        let are_changes_known = effect.all().iter().all(|sql| sql.changes().is_some())
            && effect.changes().next().is_some();

        // If the effect is one statement that makes one update, this is the number of columns that
        // it sets.
        let only_sets = if let [statement] = effect.all()
            && let Some([change]) = statement.changes()
            && let ChangeKind::Update(columns) = &change.kind
        {
            Some(columns.len())
        } else {
            None
        };

        let cells = planned.map_or(&[][..], |planned| &planned.cells);
        let parameter = |index| {
            let (name, value) = effect.parameter(index);
            (name, value.optional)
        };
        Ok(StatementsPlan {
            row,
            writes,
            compares_columns: are_changes_known,
            only_sets,
            waits_for_row: effect.no_row == Some(NoRow::Wait),
            lookups: self.lookups(&effect.lookups, cells, parameter).await?,
        })
    }

    async fn transition(
        &mut self,
        effect: &'s Transition,
        planned: Option<&PlannedTransition>,
    ) -> Result<TransitionPlan<'s>, DbError> {
        let mut plan = TransitionPlan {
            machine: &effect.machine,
            to: planned.and_then(|planned| planned.to.clone()),
            wait_ms: effect.wait_ms,
            row: None,
            on: None,
        };

        if let Some(key) = &effect.key
            && let Some(column) = &effect.column
        {
            let cells = planned.map_or(&[][..], |planned| &planned.key);
            plan.row = Some(StateRow {
                key: key.for_order(),
                id: self.named_row(key, cells).await?,
                lookups: self.key_lookups(key, cells).await?,
                column: column.column(),
            });
        }

        if let Some(on) = plan.to.as_ref().and_then(|state| effect.on.get(state)) {
            let planned = planned.and_then(|planned| planned.on.as_ref());
            // A transition's own state orders its statements.
            plan.on = Some(Box::new(StatementsPlan {
                compares_columns: false,
                ..self.statements(on, planned).await?
            }));
        }
        Ok(plan)
    }
}

/// Checks that each element of a list names a row.
/// Two elements with the same key must be equal, or one of them would be lost.
///
/// Example: an order's items are keyed by `sku`, and the same `sku` appears with the quantities 1
/// and 2. The list is refused.
fn check_keys(
    name: &str,
    list: &PlannedList,
    upsert: &RowEffect,
    rows: &[RowValues<'_>],
) -> Result<(), Failure> {
    let mut first_index_by_id = HashMap::with_capacity(rows.len());
    for (index, (row, cells)) in rows.iter().zip(&list.rows).enumerate() {
        let refuse = |reason, problem| {
            let key = upsert.names().zip(upsert.key(cells));
            let key: Vec<_> = key.map(|(name, cell)| format!("{name} = {cell}")).collect();
            let path = &list.effect.from().from;
            Err(Failure {
                reason,
                message: format!(
                    "{name}: element {index} of {path} has the key {}, {problem}",
                    key.join(", ")
                ),
                is_permanent: true,
                retry_after: None,
            })
        };

        let Some(id) = &row.id else {
            return refuse(Reason::FieldMissing, "which names no row");
        };

        let first = *first_index_by_id.entry(id).or_insert(index);
        let differs = |column| upsert.cell(&list.rows[first], column) != upsert.cell(cells, column);
        if first != index && upsert.ordered_columns().any(differs) {
            let problem = "as an earlier one with other values has; \
                           add item:index or another field to the key";
            return refuse(Reason::FieldInvalid, problem);
        }
    }
    Ok(())
}

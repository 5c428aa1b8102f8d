//! Lists what a stored event does to one table under the current configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Cell, ChangeKind, Conn, TableChange};
use sekali_model::event::ClaimedEvent;
use sekali_model::order::EffectOrder;
use sekali_model::private::Private;
use sekali_order::{
    self as order, ListId, ListPlan, OrderSchema, Origin, Parents, PaymentUpdate, PlanAction,
    RowChange, RowId, TableWrite, table_identity,
};
use sekali_sources::{
    Effect, EffectPlan, PlannedList, PlannedStatements, RowEffect, Source, WrittenTable,
};

use crate::apply::load::{EventWithValues, SnapshotLoader};
use crate::apply::prepare::{Exclusion, MatchedEvent, prepare_again};
use crate::store::EventPages;

/// What one stored event does to a table.
pub struct TableEvent {
    /// The event, under the entity that it would have today.
    pub origin: Origin,
    /// The event's source.
    pub source: Arc<Source>,
    /// The size of the event's body.
    pub body_bytes: usize,
    /// The private values of the event's body, which no error message may quote.
    pub private: Private,
    /// The event's upserts, updates and deletes of each row, in the order of its effects.
    pub rows: BTreeMap<RowId, Vec<ComputedWrite>>,
    /// What the event's statements, transitions and handlers write.
    pub opaque: Vec<OpaqueWrite>,
    /// The lists that the event has in full, or whose parent it deletes.
    pub lists: Vec<ListId>,
    /// Those of `lists` that delete unknown rows, each with the values of its parent's columns.
    pub clearing_lists: Vec<(ListId, Vec<Cell>)>,
    /// Whether the event lacks a value that one of the table's effects needs.
    pub is_unusable: bool,
    /// Whether the event contradicts its signature, and so writes nothing.
    pub is_contradicted: bool,
    is_timed: bool,
}

/// A write whose values are known.
pub struct ComputedWrite {
    /// The effect that reads the values from the event.
    pub effect: Arc<RowEffect>,
    /// The values.
    pub cells: Vec<Cell>,
    /// The name of the list that the row belongs to.
    pub list: Option<Arc<str>>,
    /// The digests of the row's values in columns that name a parent.
    pub parents: Parents,
    /// The payment update, if the effect has `states`.
    pub payment_update: Option<PaymentUpdate>,
}

/// A write whose values cannot be computed from the event, such as that of a statement or a
/// handler. Only the table has them.
#[derive(Clone)]
pub struct OpaqueWrite {
    /// The rows that it may have written.
    pub changed_rows: ChangedRows,
    /// What it does to them.
    pub write: TableWrite,
    /// Whether it also runs for a late event.
    pub is_unordered: bool,
    /// The name of its effect.
    pub effect: String,
}

/// The rows that a write may have changed.
#[derive(Clone, PartialEq, Eq)]
pub enum ChangedRows {
    /// Exactly this row.
    Row(RowId),
    /// The rows that the other events of the same entity write. This is assumed for a handler.
    Entity,
    /// Any row.
    Table,
}

impl TableEvent {
    /// Reads events, and describes them like [`Self::of_each`].
    pub async fn read(
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        seqs: &[i64],
        table: &str,
    ) -> Result<BTreeMap<i64, Self>> {
        let mut found = BTreeMap::new();
        let mut pages = EventPages::new(seqs);
        while let Some(events) = pages.next(conn).await? {
            found.append(&mut Self::of_each(conn, loader, events, table).await?);
        }
        Ok(found)
    }

    /// Describes events, each with the type and entity that it would get today.
    /// Returns them by `seq`, without those that have lost their bodies.
    pub async fn of_each(
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        events: Vec<ClaimedEvent>,
        table: &str,
    ) -> Result<BTreeMap<i64, Self>> {
        let mut found = BTreeMap::new();
        let sources = loader.sources;
        let Some(written) = sources.tables().get(&table_identity(table)) else {
            return Ok(found);
        };

        let is_wanted = |effect: &Effect| effect.destination().is_none();
        for event in events {
            if let Some(source) = sources.get(&event.source)
                && let Some(matched) = prepare_again(source, event, is_wanted)
            {
                let event = Self::of(conn, loader, &matched, (table, written)).await?;
                found.insert(matched.event.seq, event);
            }
        }
        Ok(found)
    }

    async fn of(
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        matched: &MatchedEvent,
        (table, written): (&str, &WrittenTable),
    ) -> Result<Self> {
        let source = &matched.source;
        let ordered = EventWithValues::of(conn, loader.sources.tables(), matched)
            .await?
            .for_order;
        let mut event = Self {
            origin: ordered.origin(),
            source: source.clone(),
            body_bytes: matched.body.len(),
            private: matched.event.private.clone(),
            rows: BTreeMap::new(),
            opaque: Vec::new(),
            lists: Vec::new(),
            clearing_lists: Vec::new(),
            is_unusable: false,
            is_contradicted: matches!(matched.excluded, Some(Exclusion::Contradiction(_))),
            is_timed: ordered.is_timed(),
        };

        for ((index, plan), ordered_plan) in matched.plans.iter().zip(&ordered.plans) {
            let effect = &source.effects[*index];
            match plan {
                Ok(plan) => {
                    event
                        .add_plan(conn, loader, (table, written), (effect, plan), ordered_plan)
                        .await?
                }
                Err(_) => event.is_unusable |= may_write(effect, table),
            }
        }
        event.add_handlers(matched);
        Ok(event)
    }

    /// Adds what one effect writes to the table.
    /// `plan` has the effect's values, and `ordered` the rows that they go to.
    async fn add_plan(
        &mut self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        (name, table): (&str, &WrittenTable),
        (effect, plan): (&Effect, &EffectPlan),
        ordered: &order::Plan<'_>,
    ) -> Result<()> {
        // A delete in any table also concerns this table, if the deleted row is the parent of one
        // of its lists.
        let row_change = plan.row().map(|row| row.effect.change());
        let statement_change = effect
            .statements()
            .and_then(|sql| Some(sql.keyed_write()?.1.change));
        let is_delete = matches!(row_change.or(statement_change), Some(RowChange::Delete));
        if is_delete && let Some(parent_id) = ordered.row(0) {
            self.add_lists_under(conn, loader, (name, table), parent_id)
                .await?;
        }

        let is_of_table = effect
            .key()
            .is_some_and(|key| key.shape.table == table_identity(name));
        let id = if is_of_table {
            ordered.row(0).cloned()
        } else {
            None
        };

        match (plan, &ordered.action, id) {
            (EffectPlan::Row(row), PlanAction::Row(ordered), Some(id)) => {
                let write = ComputedWrite {
                    effect: row.effect.clone(),
                    cells: row.cells.clone(),
                    list: None,
                    parents: ordered.parents.clone(),
                    payment_update: ordered
                        .payment_update(&self.origin.clone().into(), self.is_timed),
                };
                self.rows.entry(id).or_default().push(write);
            }
            (EffectPlan::List(list), PlanAction::List(ordered), _) if is_of_table => {
                self.add_list(list, ordered, loader.snapshot.schema)
            }
            (EffectPlan::Statements(planned), _, Some(id)) => {
                let write = planned.statements.keyed_write();
                self.opaque
                    .extend(write.map(|(_, write)| opaque(effect, ChangedRows::Row(id), write)));
            }
            (EffectPlan::Statements(planned), ..) => {
                self.add_statements(conn, (name, table), effect, planned)
                    .await?
            }
            (EffectPlan::Transition(planned), _, id) => {
                if let Some(state) = &planned.transition.column
                    && let Some(id) = id
                {
                    let write = TableWrite {
                        change: RowChange::Update,
                        columns: vec![state.column().to_owned()],
                    };
                    self.opaque
                        .push(opaque(effect, ChangedRows::Row(id), write));
                }
                if let Some(on) = &planned.on {
                    self.add_statements(conn, (name, table), effect, on).await?;
                }
            }
            (
                EffectPlan::Row(_)
                | EffectPlan::List(_)
                | EffectPlan::Message(_)
                | EffectPlan::Handler(_),
                ..,
            ) => {}
        }
        Ok(())
    }

    /// Adds the table's lists whose parent is the row that the event deletes.
    async fn add_lists_under(
        &mut self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        (name, table): (&str, &WrittenTable),
        parent_id: &RowId,
    ) -> Result<()> {
        let lists = loader
            .ask(conn, |snapshot| snapshot.lists_under(parent_id))
            .await?;
        for list in lists {
            if *list.table != table_identity(name) {
                continue;
            }
            if let Some(effect) = table.list(&list.name)
                && loader.snapshot.schema.deletes_unknown(&list)
            {
                let parent_cells = effect
                    .parent_cells(conn, parent_id)
                    .await
                    .step("read the foreign keys of a table")?;
                self.clearing_lists.push((list.clone(), parent_cells));
            }
            self.lists.push(list);
        }
        Ok(())
    }

    /// Adds the rows of a list, and the list itself if the event has all of its elements.
    fn add_list(&mut self, planned: &PlannedList, ordered: &ListPlan<'_>, schema: &OrderSchema) {
        let form = planned.effect.form_with(&ordered.effect.key.shape.columns);
        let Some(list) = &ordered.values else {
            return;
        };
        let Some(form) = form else {
            return;
        };

        if !list.is_cut_short {
            self.lists.push(list.id.clone());
            if schema.deletes_unknown(&list.id) {
                self.clearing_lists
                    .push((list.id.clone(), planned.parent.clone()));
            }
        }

        for (row, cells) in list.rows.iter().zip(&planned.rows) {
            let Some(id) = row.id.clone() else { continue };
            self.rows.entry(id).or_default().push(ComputedWrite {
                effect: form.upsert.clone(),
                cells: cells.clone(),
                list: Some(list.id.name.clone()),
                parents: list.parents.clone(),
                payment_update: None,
            });
        }
    }

    /// Adds the writes of statements whose effect names no row.
    /// A condition such as `where id = :id` can still show which row they write.
    async fn add_statements(
        &mut self,
        conn: &mut Conn<'_>,
        (name, table): (&str, &WrittenTable),
        effect: &Effect,
        planned: &PlannedStatements,
    ) -> Result<()> {
        for sql in planned.statements.all() {
            // If it is not known what a statement changes, any mention of the table counts as a
            // write to all of it.
            if sql.changes().is_none() && sql.names(name) {
                self.opaque
                    .push(opaque(effect, ChangedRows::Table, TableWrite::ANYTHING));
            }

            for change in sql
                .changes()
                .into_iter()
                .flatten()
                .filter(|change| change.is_of(name))
            {
                let write = match &change.kind {
                    ChangeKind::Insert => TableWrite::ANYTHING,
                    ChangeKind::Delete => TableWrite {
                        change: RowChange::Delete,
                        columns: Vec::new(),
                    },
                    ChangeKind::Update(columns) => TableWrite {
                        change: RowChange::Update,
                        columns: columns.clone(),
                    },
                };
                let row =
                    pinned_row(conn, table, planned, change, self.source.time_offset()).await?;
                self.opaque.push(opaque(
                    effect,
                    row.map_or(ChangedRows::Table, ChangedRows::Row),
                    write,
                ));
            }
        }
        Ok(())
    }

    /// Adds the event's handlers. Each counts as writing the whole row, unless the event has an
    /// upsert or delete in this table, which then says which columns it writes.
    fn add_handlers(&mut self, matched: &MatchedEvent) {
        if !self.rows.is_empty() {
            return;
        }

        let handlers = matched
            .plans
            .iter()
            .map(|(index, _)| &matched.source.effects[*index])
            .filter(|effect| effect.is_handler());
        self.opaque.extend(
            handlers.map(|effect| opaque(effect, ChangedRows::Entity, TableWrite::ANYTHING)),
        );
    }
}

/// Returns whether an effect may write a table, other than as a handler.
pub fn may_write(effect: &Effect, table: &str) -> bool {
    effect
        .key()
        .is_some_and(|key| key.shape.table == table_identity(table))
        || effect
            .all_statements()
            .any(|statements| statements.write_to(table).is_some())
}

fn opaque(effect: &Effect, reach: ChangedRows, write: TableWrite) -> OpaqueWrite {
    OpaqueWrite {
        changed_rows: reach,
        write,
        is_unordered: effect.order() == EffectOrder::None,
        effect: effect.name().to_owned(),
    }
}

/// Returns the row that a statement changes, if it has a parameter for each column of one of the
/// table's keys.
async fn pinned_row(
    conn: &mut Conn<'_>,
    table: &WrittenTable,
    planned: &PlannedStatements,
    change: &TableChange,
    offset: Option<&str>,
) -> Result<Option<RowId>> {
    for key in table.rows().map(|row| &row.key) {
        let cells = key
            .columns
            .iter()
            .zip(&key.lookups)
            .map(|((name, _), key_lookup)| {
                let (_, parameter) = change
                    .pinned
                    .iter()
                    .find(|(column, _)| column.eq_ignore_ascii_case(name))?;

                // The parameter gives the key's value only if both use the same lookup, or neither
                // uses one.
                let parameter_lookup = &planned.statements.lookups[*parameter];
                let key_shape = key_lookup.as_ref().map(|lookup| &lookup.shape);
                let parameter_shape = parameter_lookup.as_ref().map(|lookup| &lookup.shape);
                if key_shape == parameter_shape {
                    Some(planned.cells[*parameter].clone())
                } else {
                    None
                }
            });

        if let Some(cells) = cells.collect::<Option<Vec<Cell>>>() {
            return key
                .identify(conn, &cells, offset)
                .await
                .step("read the types of columns");
        }
    }
    Ok(None)
}

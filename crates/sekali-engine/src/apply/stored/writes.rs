//! Lists what a stored event does to one table under the current configuration.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Cell, ChangeKind, Conn, TableChange};
use sekali_model::order::EffectOrder;
use sekali_model::order::row::RowChange;
use sekali_model::order::shared::{Origin, Parents};
use sekali_model::order::states::Report;
use sekali_model::private::Private;

use crate::apply::order::{Ledger, ListId, Target, origin_of, parents_in, targets};
use crate::apply::prepare::{Exclusion, Prepared, prepare_stored};
use crate::sources::effect::{
    Effect, Plan, PlannedStatements, RowEffect, RowId, TableWrite, WrittenTable, table_identity,
};
use crate::sources::source::Source;

/// What one stored event does to a table.
pub struct TableEvent {
    /// The event, under the entity that it would have today.
    pub origin: Origin,
    /// Its source.
    pub source: Arc<Source>,
    /// The private values of its body, which no message may quote.
    pub private: Private,
    /// Its upserts, updates and deletes of each row, in the order of its effects.
    pub rows: BTreeMap<RowId, Vec<ComputedWrite>>,
    /// What its statements, transitions and handlers write.
    pub opaque: Vec<OpaqueWrite>,
    /// The lists that it has in full, or whose parent it deletes.
    pub lists: Vec<ListId>,
    /// Whether it lacks a value that one of the table's effects needs.
    pub is_unusable: bool,
    /// Whether it contradicts its signature, and so writes nothing.
    pub is_contradicted: bool,
    is_timed: bool,
}

/// A write whose values are known.
pub struct ComputedWrite {
    /// The effect that reads them.
    pub effect: Arc<RowEffect>,
    /// The values.
    pub cells: Vec<Cell>,
    /// The name of the list that it belongs to.
    pub list: Option<Arc<str>>,
    /// The digests of its values in columns that name a parent.
    pub parents: Parents,
    /// What it reports, if its effect has `states`.
    pub report: Option<Report>,
}

/// A write whose values only the table has.
#[derive(Clone)]
pub struct OpaqueWrite {
    /// The rows that it may have written.
    pub reach: Reach,
    /// What it does to them.
    pub write: TableWrite,
    /// Whether it also runs for a late event.
    pub is_unordered: bool,
    /// The name of its effect.
    pub effect: String,
}

/// The rows that a write may have changed.
#[derive(Clone, PartialEq, Eq)]
pub enum Reach {
    /// This one.
    Row(RowId),
    /// Those that its entity's other events write, as is assumed of a handler.
    Entity,
    /// Any row.
    Table,
}

impl TableEvent {
    /// Reads an event, with the type and entity that it would get today. Returns `None` if it or its body is gone.
    pub async fn read(
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        source: &Arc<Source>,
        seq: i64,
        table: &str,
    ) -> Result<Option<Self>> {
        let prepared =
            prepare_stored(conn, source, seq, |effect| effect.destination().is_none()).await?;
        let (Some(prepared), Some(written)) = (
            prepared,
            ledger.sources.tables().get(&table_identity(table)),
        ) else {
            return Ok(None);
        };
        let mut event = Self {
            origin: origin_of(&prepared, prepared.event.position.clone(), None),
            source: source.clone(),
            private: prepared.event.private.clone(),
            rows: BTreeMap::new(),
            opaque: Vec::new(),
            lists: Vec::new(),
            is_unusable: false,
            is_contradicted: matches!(prepared.excluded, Some(Exclusion::Contradiction(_))),
            is_timed: prepared.is_timed(),
        };
        let targets = targets(conn, &prepared, ledger.sources.tables()).await?;
        for ((index, plan), target) in prepared.plans.iter().zip(targets) {
            let effect = &source.effects[*index];
            match plan {
                Ok(plan) => {
                    event
                        .add(conn, ledger, (table, written), (effect, plan), target)
                        .await?
                }
                Err(_) => event.is_unusable |= may_write(effect, table),
            }
        }
        event.add_handlers(&prepared);
        Ok(Some(event))
    }

    async fn add(
        &mut self,
        conn: &mut Conn<'_>,
        ledger: &mut Ledger<'_>,
        (name, table): (&str, &WrittenTable),
        (effect, plan): (&Effect, &Plan),
        target: Target<'_>,
    ) -> Result<()> {
        let is_of_table = effect
            .key()
            .is_some_and(|key| key.shape.table == table_identity(name));
        let change = plan.row().map(|row| row.effect.change()).or(effect
            .statements()
            .and_then(|sql| Some(sql.keyed_write()?.1.change)));
        if let (Some(RowChange::Delete), Target::Row(id)) = (change, &target) {
            let under = ledger.lists_under(conn, id).await?;
            self.lists.extend(
                under
                    .into_iter()
                    .filter(|list| *list.table == table_identity(name)),
            );
        }
        match (plan, target) {
            (Plan::Row(row), Target::Row(id)) if is_of_table => {
                let parents = parents_in(
                    conn,
                    table,
                    (&row.effect, &row.cells),
                    self.source.time_offset(),
                )
                .await?;
                let write = ComputedWrite {
                    effect: row.effect.clone(),
                    cells: row.cells.clone(),
                    list: None,
                    parents,
                    report: row.report(self.origin.clone().into(), self.is_timed),
                };
                self.rows.entry(id).or_default().push(write);
            }
            (Plan::List(list), Target::List(target)) if is_of_table => {
                self.lists
                    .extend((!list.is_cut_short).then(|| target.id.clone()));
                for (id, cells) in target
                    .rows
                    .into_iter()
                    .zip(&list.rows)
                    .filter_map(|(id, cells)| Some((id?, cells)))
                {
                    let (effect, list) = (target.form.upsert.clone(), Some(target.id.name.clone()));
                    self.rows.entry(id).or_default().push(ComputedWrite {
                        effect,
                        cells: cells.clone(),
                        list,
                        parents: target.parents.clone(),
                        report: None,
                    });
                }
            }
            (Plan::Statements(planned), Target::Row(id)) if is_of_table => {
                let write = planned
                    .statements
                    .keyed_write()
                    .map(|(_, write)| opaque(effect, Reach::Row(id), write));
                self.opaque.extend(write);
            }
            (Plan::Statements(planned), _) => {
                self.add_statements(conn, (name, table), effect, planned)
                    .await?
            }
            (Plan::Transition(planned), target) => {
                if let (Some(state), Target::Row(id), true) =
                    (&planned.transition.column, target, is_of_table)
                {
                    let write = TableWrite {
                        change: RowChange::Update,
                        columns: vec![state.column().to_owned()],
                    };
                    self.opaque.push(opaque(effect, Reach::Row(id), write));
                }
                if let Some(on) = &planned.on {
                    self.add_statements(conn, (name, table), effect, on).await?;
                }
            }
            (Plan::Row(_) | Plan::List(_) | Plan::Message(_) | Plan::Handler(_), _) => {}
        }
        Ok(())
    }

    /// Adds statements that name no row. A condition such as `where id = :id` still shows which one they write.
    async fn add_statements(
        &mut self,
        conn: &mut Conn<'_>,
        (name, table): (&str, &WrittenTable),
        effect: &Effect,
        planned: &PlannedStatements,
    ) -> Result<()> {
        for sql in planned.statements.all() {
            if sql.changes().is_none() && sql.names(name) {
                self.opaque
                    .push(opaque(effect, Reach::Table, TableWrite::ANYTHING));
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
                self.opaque
                    .push(opaque(effect, row.map_or(Reach::Table, Reach::Row), write));
            }
        }
        Ok(())
    }

    /// A handler counts as writing the whole row, unless the event's own upsert or delete says which columns.
    fn add_handlers(&mut self, prepared: &Prepared) {
        let effects = prepared
            .plans
            .iter()
            .map(|(index, _)| &prepared.source.effects[*index]);
        let handlers = effects.filter(|effect| effect.is_handler() && self.rows.is_empty());
        self.opaque
            .extend(handlers.map(|effect| opaque(effect, Reach::Entity, TableWrite::ANYTHING)));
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

fn opaque(effect: &Effect, reach: Reach, write: TableWrite) -> OpaqueWrite {
    OpaqueWrite {
        reach,
        write,
        is_unordered: effect.order() == EffectOrder::None,
        effect: effect.name().to_owned(),
    }
}

/// Returns the row that a statement changes, if it has a parameter for each column of one of the table's keys.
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
            .map(|((name, _), lookup)| {
                let (_, parameter) = change
                    .pinned
                    .iter()
                    .find(|(column, _)| column.eq_ignore_ascii_case(name))?;
                let [own, theirs] = [lookup, &planned.statements.lookups[*parameter]]
                    .map(|lookup| lookup.as_ref().map(|lookup| &lookup.shape));
                (own == theirs).then(|| planned.cells[*parameter].clone())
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

//! An event and the plans of its effects, as the order sees them: rows and columns, and hardly any of their values.

use std::sync::Arc;

use sekali_model::error::Failure;
use sekali_model::event::EntityKey;
use sekali_model::machine::Machine;
use sekali_model::order::{EffectOrder, Position};

use crate::ids::{KeyShape, ListId, RowId};
use crate::rules::guard::Guard;
use crate::rules::handler_states::HandlerStateUpdate;
use crate::rules::row::RowChange;
use crate::rules::states::{PaymentRank, PaymentUpdate, States};
use crate::rules::tick::SequenceValue;
use crate::schema::{OrderedTable, SourceRules};
use crate::stored::origin::Origin;
use crate::stored::shared::Parents;

/// One event. `'s` is the lifetime of the configuration.
#[derive(Clone, Debug)]
pub struct OrderEvent<'s> {
    /// The rules of its source.
    pub source: SourceRules<'s>,
    /// Its entity. The id is empty if the source maps none.
    pub entity: EntityKey,
    /// Its number in the inbox.
    pub seq: i64,
    /// Its position among its entity's events. An untimed event has the time of its arrival.
    pub position: Position,
    /// When it arrived, in milliseconds UTC.
    pub received_at_ms: i64,
    /// Its place in the sender's own sequence, if its sort key needs that.
    pub sequence: Option<SequenceValue>,
    /// What its preset's rules say about it.
    pub remapped: RemappedEvent,
    /// Whether it is a variant that an operator accepted. Such an event is never ignored for its equal version.
    pub is_accepted_variant: bool,
    /// Whether nothing has tried to apply it before.
    pub is_first_attempt: bool,
    /// Whether its last attempt waited for a row.
    pub has_waited_for_row: bool,
    /// Whether an application or a route has answered it. It then counts as applied, whatever its effects do.
    pub is_answered: bool,
    /// Whether an application's handlers get it.
    pub needs_sort_key: bool,
    /// What it reports to handlers that follow states. No destination is there twice.
    pub handler_states: Vec<HandlerStateUpdate>,
    /// The plans of the effects that match it, in their configured order.
    pub plans: Vec<Plan<'s>>,
}

impl OrderEvent<'_> {
    /// Returns its entity, if it has one.
    pub fn key(&self) -> Option<&EntityKey> {
        (!self.entity.entity_id.is_empty()).then_some(&self.entity)
    }

    /// Returns whether it has a time or version of its own.
    pub fn is_timed(&self) -> bool {
        self.position.is_placed() && !self.remapped.is_untimed
    }

    /// Returns its entity and the key of a plan, if that entity's origins can order the plan's write.
    pub fn possible_owner<'e>(
        &'e self,
        plan: &'e Plan<'e>,
    ) -> Option<(&'e EntityKey, &'e EffectKey<'e>)> {
        let key = plan.key()?;
        let may_own = self.source.table(key.table).is_some()
            && plan.row_order() == EffectOrder::LatestWins
            && !matches!(plan.action, PlanAction::List(_));
        may_own.then_some((self.key()?, key))
    }

    /// Returns it as an origin, at its own position and before any reset.
    pub fn origin(&self) -> Origin {
        Origin::new(&self.entity, &self.position, self.seq, self.received_at_ms)
    }
}

/// The result of applying a preset's rules to a stored event.
#[derive(Clone, Debug, Default)]
pub struct RemappedEvent {
    /// Other keys under which earlier events of the same entity may be stored.
    pub former_entities: Vec<EntityKey>,
    /// The entity key under the source's revision, or the second if that is the first, if it differs from the stored one.
    pub new_entity: Option<EntityKey>,
    /// Whether the event has no position of its own and is ordered after its entity's last event.
    pub is_untimed: bool,
    /// Whether it deletes its entity.
    pub deletes: bool,
    /// Whether it undoes a deletion.
    pub restores: bool,
    /// Whether earlier events of its entity have versions that no longer count.
    pub drops_version: bool,
}

/// What one effect would do for an event.
#[derive(Clone, Debug)]
pub struct Plan<'s> {
    /// The effect's name.
    pub name: &'s str,
    /// Whether it follows the order of events.
    pub order: EffectOrder,
    /// What it does.
    pub action: PlanAction<'s>,
    /// Set if its values cannot be read. The action then names no row, and has every column that the effect maps.
    pub failure: Option<Failure>,
}

/// The part of a plan that depends on the effect's kind.
#[derive(Clone, Debug)]
pub enum PlanAction<'s> {
    /// Upserts, updates or deletes a row.
    Row(RowPlan<'s>),
    /// Keeps the rows of a list.
    List(ListPlan<'s>),
    /// Runs the user's SQL.
    Statements(StatementsPlan<'s>),
    /// Advances a state machine.
    Transition(TransitionPlan<'s>),
    /// Queues a message.
    Message,
    /// Runs a Rust handler, which may write anything.
    Handler,
}

impl<'s> Plan<'s> {
    /// Returns the key by which it names rows.
    pub fn key(&self) -> Option<&EffectKey<'s>> {
        match &self.action {
            PlanAction::Row(row) => Some(&row.effect.key),
            PlanAction::List(list) => Some(&list.effect.key),
            PlanAction::Statements(statements) => Some(&statements.row.as_ref()?.key),
            PlanAction::Transition(transition) => Some(&transition.row.as_ref()?.key),
            PlanAction::Message | PlanAction::Handler => None,
        }
    }

    /// Lists the rows that it names.
    pub fn rows(&self) -> impl Iterator<Item = &RowId> {
        let (one, list) = match &self.action {
            PlanAction::Row(row) => (row.values.id.as_ref(), None),
            PlanAction::List(list) => (None, list.values.as_ref()),
            PlanAction::Statements(statements) => (
                statements.row.as_ref().and_then(|row| row.id.as_ref()),
                None,
            ),
            PlanAction::Transition(transition) => (
                transition.row.as_ref().and_then(|row| row.id.as_ref()),
                None,
            ),
            PlanAction::Message | PlanAction::Handler => (None, None),
        };
        let elements = list.into_iter().flat_map(|list| &list.rows);
        one.into_iter()
            .chain(elements.filter_map(|row| row.id.as_ref()))
    }

    /// Returns the row of its list's element with this index, or its one row.
    pub fn row(&self, element: usize) -> Option<&RowId> {
        match &self.action {
            PlanAction::List(list) => list.values.as_ref()?.rows.get(element)?.id.as_ref(),
            _ => self.rows().next(),
        }
    }

    /// Returns the order in which its writes replace others in a shared row or a list. Only upserts, updates and deletes can go by arrival.
    pub(crate) fn row_order(&self) -> EffectOrder {
        match self.action {
            PlanAction::Row(_) | PlanAction::List(_) => self.order,
            _ => EffectOrder::LatestWins,
        }
    }
}

/// The key by which an effect names rows.
#[derive(Clone, Copy, Debug)]
pub struct EffectKey<'s> {
    /// The table as the effect names it.
    pub table: &'s str,
    /// Its shape.
    pub shape: &'s KeyShape,
    /// Its columns as the effect names them.
    pub columns: &'s [String],
    /// For each column of the shape, whether it is a literal. `None` if a column is looked up or comes from a list.
    pub constants: Option<&'s [bool]>,
}

/// An upsert, update or delete, apart from any event.
#[derive(Clone, Copy, Debug)]
pub struct RowOperation<'s> {
    /// The key of its rows.
    pub key: EffectKey<'s>,
    /// What it does to them.
    pub change: RowChange,
    /// The column that stores the entity's version.
    pub version_column: Option<&'s str>,
    /// Whether an update waits for a row that does not exist.
    pub waits_for_row: bool,
}

/// The values that an event has for one row.
#[derive(Clone, Debug, Default)]
pub struct RowValues<'s> {
    /// The row. `None` if its whole key is null.
    pub id: Option<RowId>,
    /// The ordered columns that get a value. For a delete, they are those that it resets if the row stays.
    pub columns: Vec<&'s str>,
    /// The columns that get a value only in a new row.
    pub new_row_columns: Vec<&'s str>,
    /// The values that are looked up.
    pub lookups: Vec<Lookup<'s>>,
    /// Each [guarded](RowPlan::guards) column that gets a text, with that text. They are the only values that the order sees.
    pub guarded: Vec<(&'s str, String)>,
}

impl RowValues<'_> {
    pub(crate) fn guarded_text(&self, column: &str) -> Option<&str> {
        let (_, text) = self.guarded.iter().find(|(name, _)| *name == column)?;
        Some(text)
    }

    /// Returns whether a column gets a value, at least in a new row.
    pub(crate) fn has(&self, column: &str) -> bool {
        self.columns.contains(&column) || self.new_row_columns.contains(&column)
    }
}

/// A value that is replaced by a column of another row.
#[derive(Clone, Debug)]
pub struct Lookup<'s> {
    /// The column or parameter that gets it.
    pub name: &'s str,
    /// The row that it searches for.
    pub row: RowId,
    /// That row's table, as the effect names it.
    pub table: &'s str,
    /// Whether the column or parameter may be null.
    pub is_optional: bool,
}

/// The plan for one row.
#[derive(Clone, Debug)]
pub struct RowPlan<'s> {
    /// The effect.
    pub effect: RowOperation<'s>,
    /// Its values.
    pub values: RowValues<'s>,
    /// The digests of its values in columns that name the parent of some list.
    pub parents: Parents,
    /// The effect's `states`, and what the event reports.
    pub states: Option<(&'s States, PlannedState)>,
    /// The guards of the columns that it may write.
    pub guards: Vec<&'s Guard>,
}

impl RowPlan<'_> {
    /// Returns whether its decision may need the values that its row has in guarded columns.
    pub fn may_be_guarded(&self) -> bool {
        self.guards
            .iter()
            .any(|guard| !guard.keep.is_empty() || self.reports_no_money())
    }

    /// Returns whether a value in a guard's column may change a decision that was made while the row was absent.
    pub fn may_be_stopped_by(&self, guard: &Guard, value: &str) -> bool {
        self.values.guarded_text(&guard.column) != Some(value)
            && (guard.keeps(value) || (self.reports_no_money() && guard.stops_unpaid(value)))
    }

    fn reports_no_money(&self) -> bool {
        self.states.as_ref().is_some_and(|(_, planned)| {
            planned
                .state
                .as_ref()
                .is_none_or(|(_, merit)| !merit.has_money())
        })
    }

    /// Returns the report of the event `origin`, if the effect has `states`.
    pub fn payment_update(&self, origin: &Arc<Origin>, is_timed: bool) -> Option<PaymentUpdate> {
        let (_, planned) = self.states.as_ref()?;
        Some(planned.report(origin.clone(), is_timed, &self.values.columns))
    }
}

/// What one event reports about a payment attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedState {
    /// A digest of the payment attempt's id. It is empty if a row has only one.
    pub attempt: String,
    /// The state, if the event has one.
    pub state: Option<(String, PaymentRank)>,
}

impl PlannedState {
    /// Creates the report of the event `origin`, which gives a value to `columns`.
    pub(crate) fn report(
        &self,
        origin: Arc<Origin>,
        is_timed: bool,
        columns: &[&str],
    ) -> PaymentUpdate {
        PaymentUpdate {
            origin,
            attempt: self.attempt.clone(),
            state: self.state.clone(),
            is_timed,
            follows_payment: false,
            columns: columns.iter().map(|&name| name.to_owned()).collect(),
        }
    }
}

/// The plan for the rows of a list.
#[derive(Clone, Debug)]
pub struct ListPlan<'s> {
    /// The upsert of each row.
    pub effect: RowOperation<'s>,
    /// Every ordered column that it maps.
    pub columns: Vec<&'s str>,
    /// `None` if the event has no list, which changes nothing.
    pub values: Option<ListValues<'s>>,
}

/// The list that an event has.
#[derive(Clone, Debug)]
pub struct ListValues<'s> {
    /// The list.
    pub id: ListId,
    /// The digest of each of its parent's columns.
    pub parents: Parents,
    /// The row that its rows belong to.
    pub parent: ParentReference<'s>,
    /// The row of each element. One row may be there several times.
    pub rows: Vec<RowValues<'s>>,
    /// Whether the provider has more elements.
    pub is_cut_short: bool,
    /// Set if an element has no key, or two with one key differ.
    pub failure: Option<Failure>,
}

/// How a list names its parent's row.
#[derive(Clone, Debug)]
pub enum ParentReference<'s> {
    /// By values that are looked up.
    LookedUp(Vec<Lookup<'s>>),
    /// By a foreign key to this row, in the table that the database names so.
    ForeignKey(RowId, String),
    /// Nothing shows which table has the parent.
    Unknown,
}

/// The plan for the user's statements.
#[derive(Clone, Debug)]
pub struct StatementsPlan<'s> {
    /// The row that they write, if the configuration names it.
    pub row: Option<StatementRow<'s>>,
    /// What they do to each ordered table that they may write.
    pub writes: Vec<(&'s OrderedTable, TableWrite)>,
    /// Whether `latest_wins` compares the columns that they write. Otherwise any newer event of the entity skips them.
    pub compares_columns: bool,
    /// How many columns they set, if they are a single update.
    pub only_sets: Option<usize>,
    /// Whether the event waits if the first statement finds no row.
    pub waits_for_row: bool,
    /// The parameters that are looked up.
    pub lookups: Vec<Lookup<'s>>,
}

/// The row that statements name.
#[derive(Clone, Debug)]
pub struct StatementRow<'s> {
    /// Its key.
    pub key: EffectKey<'s>,
    /// `None` if that key is null, or its table has no order.
    pub id: Option<RowId>,
    /// The values of the key that are looked up.
    pub lookups: Vec<Lookup<'s>>,
    /// What the statements do to it, if they write it.
    pub write: Option<TableWrite>,
}

/// What statements do to one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableWrite {
    /// [`RowChange::Replace`] if they insert, or if it is unknown.
    pub change: RowChange,
    /// The columns that their updates set, in lower case.
    pub columns: Vec<String>,
}

impl TableWrite {
    /// What a handler or an unknown statement may do.
    pub const ANYTHING: Self = Self {
        change: RowChange::Replace,
        columns: Vec::new(),
    };

    /// Lists which of a table's columns it writes.
    pub fn among<'c>(&self, columns: &'c [String]) -> Vec<&'c str> {
        let is_written = |name: &&str| {
            matches!(self.change, RowChange::Delete | RowChange::Replace)
                || self
                    .columns
                    .iter()
                    .any(|set| set.eq_ignore_ascii_case(name))
        };
        columns
            .iter()
            .map(String::as_str)
            .filter(is_written)
            .collect()
    }
}

/// The plan for a step of a state machine.
#[derive(Clone, Debug)]
pub struct TransitionPlan<'s> {
    /// The machine.
    pub machine: &'s Machine,
    /// The target state, or `None` if the payload names no known state.
    pub to: Option<String>,
    /// How long an early event waits for its transition to become possible.
    pub wait_ms: i64,
    /// The row that has the state. Without one, the state is stored with the entity.
    pub row: Option<StateRow<'s>>,
    /// The statements of the target state.
    pub on: Option<Box<StatementsPlan<'s>>>,
}

/// The row that has a state machine's state.
#[derive(Clone, Debug)]
pub struct StateRow<'s> {
    /// Its key.
    pub key: EffectKey<'s>,
    /// `None` if that key is null, or its table has no order.
    pub id: Option<RowId>,
    /// The values of the key that are looked up.
    pub lookups: Vec<Lookup<'s>>,
    /// The column.
    pub column: &'s str,
}

//! The input of a decision: an event and the plans of its effects.
//!
//! The engine builds these types from the configuration and the payload.
//! They name rows and columns, and have hardly any values.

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

/// An event, with all that is needed to order it. `'s` is the lifetime of the configuration.
#[derive(Clone, Debug)]
pub struct OrderEvent<'s> {
    /// The rules of the event's source.
    pub source: SourceRules<'s>,
    /// The event's entity. Its id is empty if the source maps none.
    pub entity: EntityKey,
    /// The event's number in the inbox.
    pub seq: i64,
    /// The event's position among its entity's events.
    /// An untimed event has the time of its arrival.
    pub position: Position,
    /// When the event arrived, in milliseconds UTC.
    pub received_at_ms: i64,
    /// The event's place in the sender's own sequence, if its sort key needs that.
    pub sequence: Option<SequenceValue>,
    /// What the preset's rules say about the event.
    pub remapped: RemappedEvent,
    /// Whether the event is a variant that an operator accepted.
    /// Such an event is never ignored for its equal version.
    pub is_accepted_variant: bool,
    /// Whether this is the first attempt to apply the event.
    pub is_first_attempt: bool,
    /// Whether the event's last attempt waited for a row.
    pub has_waited_for_row: bool,
    /// Whether an application or a route has answered the event.
    /// It then counts as applied, whatever its effects do.
    pub is_answered: bool,
    /// Whether the event is sent to an application's handlers, which order it by its sort key.
    pub needs_sort_key: bool,
    /// The event's payment update for each destination with `follow_states`.
    /// No destination appears twice.
    pub handler_states: Vec<HandlerStateUpdate>,
    /// The plans of the effects that handle the event, in their configured order.
    pub plans: Vec<Plan<'s>>,
}

impl OrderEvent<'_> {
    /// Returns the event's entity, if it has one.
    pub fn key(&self) -> Option<&EntityKey> {
        if self.entity.entity_id.is_empty() {
            None
        } else {
            Some(&self.entity)
        }
    }

    /// Returns whether the sender gave the event a time or a version.
    pub fn is_timed(&self) -> bool {
        self.position.is_placed() && !self.remapped.is_untimed
    }

    /// Returns the event's entity and the plan's key, if the plan's row could be that entity's own
    /// row.
    ///
    /// An entity's origins describe one row in each table, and compare events by position.
    /// So they cannot order the rows of a list, or a write that goes by arrival.
    pub fn possible_owner<'e>(
        &'e self,
        plan: &'e Plan<'e>,
    ) -> Option<(&'e EntityKey, &'e EffectKey<'e>)> {
        let key = plan.key()?;
        let entity = self.key()?;

        let is_table_ordered = self.source.table(key.table).is_some();
        let goes_by_position = plan.row_order() == EffectOrder::LatestWins;
        let is_list = matches!(plan.action, PlanAction::List(_));
        if is_table_ordered && goes_by_position && !is_list {
            Some((entity, key))
        } else {
            None
        }
    }

    /// Returns the event as an origin, with its unchanged position and without an epoch.
    pub fn origin(&self) -> Origin {
        Origin::new(&self.entity, &self.position, self.seq, self.received_at_ms)
    }
}

/// The result of applying a preset's rules to a stored event.
#[derive(Clone, Debug, Default)]
pub struct RemappedEvent {
    /// Other keys under which earlier events of the same entity may be stored.
    pub former_entities: Vec<EntityKey>,
    /// The key of the event's entity under the source's current revision, if that differs from the
    /// stored key. A source on revision 1 uses revision 2 here, so that it can switch later.
    pub new_entity: Option<EntityKey>,
    /// Whether the event has no position of its own and is ordered after its entity's last event.
    pub is_untimed: bool,
    /// Whether the event deletes its entity.
    pub deletes: bool,
    /// Whether the event undoes a deletion.
    pub restores: bool,
    /// Whether earlier events of the entity have versions that no longer count.
    pub drops_version: bool,
}

/// What one effect would do for an event.
#[derive(Clone, Debug)]
pub struct Plan<'s> {
    /// The effect's name.
    pub name: &'s str,
    /// Whether the effect follows the order of events.
    pub order: EffectOrder,
    /// What the effect does.
    pub action: PlanAction<'s>,
    /// Set if the effect's values cannot be read from the event.
    /// The action then names no row, and has every column that the effect maps.
    pub failure: Option<Failure>,
    /// Whether an import has found that the plan's rows already have its values.
    /// The event then becomes their origin without writing them.
    pub is_found_right: bool,
    /// Whether a replay runs the effect as if the event had never been applied.
    pub runs_afresh: bool,
    /// Whether a replay runs the effect, and it did not exist when the event was applied.
    pub is_new: bool,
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
    /// Does something that names no row, such as queueing a message or running a Rust handler.
    Run {
        /// Whether it may write any of the user's tables, as a handler may.
        may_write: bool,
    },
}

impl<'s> Plan<'s> {
    /// Returns the key by which the plan names rows.
    pub fn key(&self) -> Option<&EffectKey<'s>> {
        match &self.action {
            PlanAction::Row(row) => Some(&row.effect.key),
            PlanAction::List(list) => Some(&list.effect.key),
            PlanAction::Statements(statements) => Some(&statements.row.as_ref()?.key),
            PlanAction::Transition(transition) => Some(&transition.row.as_ref()?.key),
            PlanAction::Run { .. } => None,
        }
    }

    /// Lists the rows that the plan names.
    pub fn rows(&self) -> impl Iterator<Item = &RowId> {
        let single_row = match &self.action {
            PlanAction::Row(row) => row.values.id.as_ref(),
            PlanAction::Statements(plan) => plan.row.as_ref().and_then(|row| row.id.as_ref()),
            PlanAction::Transition(plan) => plan.row.as_ref().and_then(|row| row.id.as_ref()),
            PlanAction::List(_) | PlanAction::Run { .. } => None,
        };

        let list = match &self.action {
            PlanAction::List(plan) => plan.values.as_ref(),
            _ => None,
        };
        let rows_of_list = list
            .into_iter()
            .flat_map(|list| &list.rows)
            .filter_map(|row| row.id.as_ref());

        single_row.into_iter().chain(rows_of_list)
    }

    /// Returns the row of the list element with this index.
    /// A plan that is not a list returns its single row.
    pub fn row(&self, element: usize) -> Option<&RowId> {
        match &self.action {
            PlanAction::List(list) => list.values.as_ref()?.rows.get(element)?.id.as_ref(),
            _ => self.rows().next(),
        }
    }

    /// Returns the order in which the plan's writes replace others in a shared row or a list.
    ///
    /// Only upserts, updates and deletes can go by arrival.
    /// All other writes are recorded by their event's position.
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
    /// The key's normalized form, by which the rows of different effects are compared.
    pub shape: &'s KeyShape,
    /// The key's columns as the effect names them.
    pub columns: &'s [String],
    /// For each column of the shape, whether its value is a literal.
    /// `None` if a column is looked up or comes from a list.
    pub constants: Option<&'s [bool]>,
}

/// An upsert, update or delete as it is configured, without the values of any event.
#[derive(Clone, Copy, Debug)]
pub struct RowOperation<'s> {
    /// The key by which the effect names rows.
    pub key: EffectKey<'s>,
    /// What the effect does to those rows.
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
    /// The ordered columns that get a value.
    /// For a delete, these are the columns that it resets if a newer upsert keeps the row.
    pub columns: Vec<&'s str>,
    /// The columns that get a value only in a new row.
    pub new_row_columns: Vec<&'s str>,
    /// The values that are looked up.
    pub lookups: Vec<Lookup<'s>>,
    /// Each [guarded](RowPlan::guards) column that gets a text, with that text.
    /// This crate sees no other column values.
    pub guarded: Vec<(&'s str, String)>,
}

impl RowValues<'_> {
    /// Returns the text that the event gives a guarded column.
    pub(crate) fn guarded_text(&self, column: &str) -> Option<&str> {
        let (_, text) = self.guarded.iter().find(|(name, _)| *name == column)?;
        Some(text)
    }

    /// Returns whether a column gets a value, at least in a new row.
    pub(crate) fn has(&self, column: &str) -> bool {
        self.columns.contains(&column) || self.new_row_columns.contains(&column)
    }
}

/// A value that is found in another row, such as the primary key of the customer with a given
/// Stripe id.
#[derive(Clone, Debug)]
pub struct Lookup<'s> {
    /// The column or parameter that gets the value.
    pub name: &'s str,
    /// The row to search for.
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
    /// The event's values for the row.
    pub values: RowValues<'s>,
    /// The digests of the values in columns that name the parent of some list.
    pub parents: Parents,
    /// The effect's `states`, and what the event says about its payment attempt.
    pub states: Option<(&'s States, PlannedState)>,
    /// The guards of the columns that the effect may write.
    pub guards: Vec<&'s Guard>,
}

impl RowPlan<'_> {
    /// Returns whether the decision may need the values that the user's row has in its guarded
    /// columns.
    pub fn may_be_guarded(&self) -> bool {
        self.guards
            .iter()
            .any(|guard| !guard.keep.is_empty() || self.reports_no_money())
    }

    /// Returns whether `value` in a guard's column may change a decision that was made while the
    /// row was absent.
    ///
    /// Example: an "expired" event finds no row for its order, and so cannot lock one. Before the
    /// event inserts the row, the shop creates it as PAID. The event has to be decided again, or it
    /// would overwrite that payment.
    pub fn may_be_stopped_by(&self, guard: &Guard, value: &str) -> bool {
        let writes_same_value = self.values.guarded_text(&guard.column) == Some(value);
        if writes_same_value {
            return false;
        }
        guard.keeps(value) || (self.reports_no_money() && guard.stops_unpaid(value))
    }

    /// Returns whether the effect has `states`, and the event's state is neither paid nor refunded.
    fn reports_no_money(&self) -> bool {
        let Some((_, planned)) = &self.states else {
            return false;
        };
        match &planned.state {
            Some((_, rank)) => !rank.has_money(),
            None => true,
        }
    }

    /// Returns the payment update of the event `origin`, if the effect has `states`.
    pub fn payment_update(&self, origin: &Arc<Origin>, is_timed: bool) -> Option<PaymentUpdate> {
        let (_, planned) = self.states.as_ref()?;
        Some(planned.payment_update(origin.clone(), is_timed, &self.values.columns))
    }
}

/// What one event says about a payment attempt, as it is read from the payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedState {
    /// A digest of the payment attempt's id. It is empty if a row has only one.
    pub attempt: String,
    /// The name and the rank of the state, if the event has one.
    pub state: Option<(String, PaymentRank)>,
    /// Whether an import has [found the row right](Plan::is_found_right).
    pub is_found_right: bool,
}

impl PlannedState {
    /// Creates the payment update of the event `origin`, which gives a value to `columns`.
    pub(crate) fn payment_update(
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
            is_found_right: self.is_found_right,
            columns: columns.iter().map(|&name| name.to_owned()).collect(),
        }
    }
}

/// The plan for the rows of a list.
#[derive(Clone, Debug)]
pub struct ListPlan<'s> {
    /// The upsert of each row.
    pub effect: RowOperation<'s>,
    /// Every ordered column that the effect maps.
    pub columns: Vec<&'s str>,
    /// `None` if the payload lacks the list. Unlike an empty list, that changes nothing.
    pub values: Option<ListValues<'s>>,
}

/// The list that an event has.
#[derive(Clone, Debug)]
pub struct ListValues<'s> {
    /// The list.
    pub id: ListId,
    /// The digest of each column that names the parent.
    pub parents: Parents,
    /// The parent's row.
    pub parent: ParentReference<'s>,
    /// The row of each element. Several elements may name the same row.
    pub rows: Vec<RowValues<'s>>,
    /// Whether the provider has more elements than the event lists. Such a list deletes no row.
    pub is_cut_short: bool,
    /// Set if an element has no key, or two elements have the same key and different values.
    pub failure: Option<Failure>,
}

/// How a list names its parent's row.
#[derive(Clone, Debug)]
pub enum ParentReference<'s> {
    /// By values that are looked up.
    LookedUp(Vec<Lookup<'s>>),
    /// By a foreign key to this row. The text is the name of the row's table, as the database
    /// spells it.
    ForeignKey(RowId, String),
    /// Nothing shows which table has the parent.
    Unknown,
}

/// The plan for the user's statements.
#[derive(Clone, Debug)]
pub struct StatementsPlan<'s> {
    /// The row that the statements write, if the configuration names it.
    pub row: Option<StatementRow<'s>>,
    /// What the statements do to each ordered table that they may write.
    pub writes: Vec<(&'s OrderedTable, TableWrite)>,
    /// Whether `latest_wins` compares the columns that the statements write.
    /// Otherwise any newer event of the entity skips them.
    pub compares_columns: bool,
    /// How many columns are set, if the only statement is an update.
    pub only_sets: Option<usize>,
    /// Whether the event waits if the first statement finds no row.
    pub waits_for_row: bool,
    /// The parameters that are looked up.
    pub lookups: Vec<Lookup<'s>>,
}

/// The row that statements name.
#[derive(Clone, Debug)]
pub struct StatementRow<'s> {
    /// The row's key.
    pub key: EffectKey<'s>,
    /// `None` if the key is null, or the table has no order.
    pub id: Option<RowId>,
    /// The values of the key that are looked up.
    pub lookups: Vec<Lookup<'s>>,
    /// What the statements do to the row, if they write it.
    pub write: Option<TableWrite>,
}

/// What statements do to one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableWrite {
    /// The kind of change. It is [`RowChange::Replace`] if the statements insert, or if it is
    /// unknown what they do.
    pub change: RowChange,
    /// The columns that the `update` statements set, in lower case.
    pub columns: Vec<String>,
}

impl TableWrite {
    /// What a handler or an unknown statement may do.
    pub const ANYTHING: Self = Self {
        change: RowChange::Replace,
        columns: Vec::new(),
    };

    /// Lists those of a table's `columns` that the statements write.
    /// A delete or an insert counts as writing all of them.
    pub fn among<'c>(&self, columns: &'c [String]) -> Vec<&'c str> {
        let writes_whole_row = matches!(self.change, RowChange::Delete | RowChange::Replace);
        let is_written = |name: &&str| {
            writes_whole_row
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
    /// The row's key.
    pub key: EffectKey<'s>,
    /// `None` if the key is null, or the table has no order.
    pub id: Option<RowId>,
    /// The values of the key that are looked up.
    pub lookups: Vec<Lookup<'s>>,
    /// The column that has the state.
    pub column: &'s str,
}

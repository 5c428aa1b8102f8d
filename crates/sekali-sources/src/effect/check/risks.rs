//! Finds effects that are valid, but that may write wrong rows. It needs no database.

use sekali_db::ChangeKind;
use sekali_model::machine::Machine;
use sekali_model::order::EffectOrder;
use sekali_model::warning::{Warning, WarningCode};
use sekali_order::RowChange;

use crate::effect::kind::row::NoRow;
use crate::effect::{Effect, Statements};

/// The advice on how to choose `order`. It ends an error or a warning about a missing `order`.
pub(crate) const ORDER_ADVICE: &str = "write order = \"none\" if it must run for every event, as \
    with `set credits = credits + :amount`, or order = \"latest_wins\" if a late event must not \
    undo a newer one, as with `set status = :status`";

/// The advice on how to choose `no_row`.
pub(crate) const NO_ROW_ADVICE: &str = "write no_row = \"wait\" if the row may be created later, \
    as when a purchase arrives before its customer, or no_row = \"skip\" if there may be nothing \
    to change, as with `delete from items where order_id = :order`";

impl Effect {
    /// Creates a warning about this effect.
    /// The message is the effect's name, followed by `problem`.
    pub(crate) fn warning(&self, code: WarningCode, problem: &str) -> Warning {
        Warning::new(code, format!("{} {problem}", self.name)).about(&self.name)
    }

    /// Lists the risks of this effect alone.
    pub fn risks(&self) -> Vec<Warning> {
        let mut risks = Vec::new();
        let mut warn = |code, message: String| risks.push(self.warning(code, &message));

        let adds = self
            .statements()
            .is_some_and(|sql| sql.changes().any(|change| change.adds_to_a_column));
        if self.order == EffectOrder::LatestWins && (adds || self.transition().is_some()) {
            let loss = if adds {
                ", and what they would add is lost"
            } else {
                ""
            };
            warn(
                WarningCode::LateEventSkipped,
                format!(
                    "has order = \"latest_wins\", so late events skip this effect{loss}; write \
                    order = \"none\" if it must also run for an event that arrives after a newer \
                    one"
                ),
            );
        } else if self.is_ordered() && self.statements().is_some_and(Statements::has_adding_merge) {
            let message = "has order = \"latest_wins\", so late events skip its merge, and what they would add to a column is lost; \
                write order = \"none\"";
            warn(WarningCode::LateMergeSkipped, message.to_owned());
        }

        if let Some(list) = self.list()
            && let Some(column) = list.unscoped_key_column()
        {
            let message = format!(
                "has {column} in its key, but not in its parent, so an event's list also deletes \
                 the parent's rows that have a different {column}; if that column is the tenant, \
                 move it from key to parent"
            );
            warn(WarningCode::UnknownParent, message);
        }
        if let Some(problem) = self.unordered_status.clone() {
            warn(WarningCode::MissingStates, problem);
        }
        if let Some(problem) = self.states().and_then(|rule| rule.blind_spot.clone()) {
            warn(WarningCode::UnguardedState, problem);
        }
        risks.extend(self.races());

        let Some(statements) = self.statements() else {
            return risks;
        };

        // A statement such as `update … set status = 'PAID' where status <> 'PAID'` changes no row
        // the second time either.
        let first = statements
            .all()
            .first()
            .and_then(|sql| sql.changes())
            .unwrap_or_default();
        if statements.no_row == Some(NoRow::Wait)
            && statements.row.is_none()
            && first.iter().any(|change| change.guards_itself)
        {
            let message = "waits if its first statement changes no row, but that statement's \
                condition reads a column that it sets. So a repeated event changes no row, waits, \
                and runs again once that column changes; add table and key, so that the effect \
                waits only for a missing row";
            risks.push(self.warning(WarningCode::GuardedWait, message));
        }
        risks
    }

    /// Reports each pair of transitions whose arrival order decides the entity's final state.
    /// That is an error if a payment can lose.
    fn races(&self) -> impl Iterator<Item = Warning> {
        let races = self.machine().map(Machine::races).unwrap_or_default();
        races.into_iter().map(|race| {
            let [one, other] = race.to;
            let [first, second] = race.ends;
            let message = format!(
                "{}: if the state is {}, and events for both {one} and {other} arrive, the final \
                 state is {first} or {second}, depending on which arrives first; add a transition \
                 between them if one of them should win",
                self.name, race.from
            );

            let warning = Warning::new(WarningCode::TransitionRace, message).about(&self.name);
            if means_paid(&first) == means_paid(&second) {
                warning.unsure()
            } else {
                warning
            }
        })
    }
}

/// Returns whether the name of a state says that money has arrived, even if it was returned since.
fn means_paid(state: &str) -> bool {
    const STEMS: [&str; 7] = [
        "paid", "succe", "settle", "captur", "complete", "refund", "lunas",
    ];
    let state = state.to_lowercase();
    !state.starts_with("un") && STEMS.iter().any(|stem| state.contains(stem))
}

impl Statements {
    /// Returns whether it matters what a missing row means, and the configuration does not say.
    pub(crate) fn lacks_no_row(&self) -> bool {
        self.no_row.is_none() && self.starts_with_existing_row()
    }
}

/// Finds a risk that only two effects together have.
/// `is_same_source` says whether they belong to one source.
pub(crate) fn between(one: &Effect, other: &Effect, is_same_source: bool) -> Option<Warning> {
    let within_source = || {
        overlapping(one, other)
            .or_else(|| own_row_awaited(one, other))
            .or_else(|| own_row_awaited(other, one))
    };
    different_keys(one, other)
        .or_else(|| twin_lists(one, other))
        .or_else(|| is_same_source.then(within_source)?)
        .or_else(|| moved_by_update(one, other))
        .or_else(|| moved_by_update(other, one))
}

/// Finds an update that gives a list's row another parent.
/// The lists learn of such a move only from an upsert.
fn moved_by_update(update: &Effect, of_list: &Effect) -> Option<Warning> {
    let list = of_list.list()?;
    let sets = |column: &str| match update.row() {
        Some(row) => {
            row.change() == RowChange::Update
                && row.key.shape.table == list.parent.shape.table
                && row.ordered_columns().any(|name| name == column)
        }
        None => update
            .all_statements()
            .filter_map(|statements| statements.write_to(list.parent.table()))
            .any(|write| {
                write
                    .columns
                    .iter()
                    .any(|name| name.eq_ignore_ascii_case(column))
            }),
    };

    let (column, _) = list.parent_columns().find(|(column, _)| sets(column))?;
    let message = format!(
        "{} sets {column}, which is the parent column of the list that {} writes. If that moves a \
         row to another parent, the old parent's list can still delete the row; move rows with an \
         upsert, or do not set that column",
        update.name, of_list.name
    );
    Some(Warning::new(WarningCode::MovedByUpdate, message).about(&update.name))
}

/// Finds two lists of one parent that differ only in their paths, so that nothing keeps their rows
/// apart.
fn twin_lists(one: &Effect, other: &Effect) -> Option<Warning> {
    let list = one.list()?;
    let other_list = other.list()?;
    if !list.is_twin_of(other_list) {
        return None;
    }

    let path = &list.from().from;
    let other_path = &other_list.from().from;
    let message = format!(
        "{} and {} keep the lists {path} and {other_path} of one parent in {}. If an element is in \
         both lists, its row is deleted when it leaves the list that wrote it last, even if the \
         other list still has it. If the two paths are the same list, write both paths in `each` \
         of both effects. Otherwise, add a column with a different literal to the key of each \
         effect, such as key.role = \"literal:author\". Run sekali rebuild after you add, remove \
         or edit either effect",
        one.name,
        other.name,
        list.row().write.table()
    );
    Some(Warning::new(WarningCode::OverlappingLists, message).about(&other.name))
}

/// Finds an upsert that can never create its row, because each of its events first reads a state
/// from that row.
fn own_row_awaited(upsert: &Effect, transition: &Effect) -> Option<Warning> {
    let row = upsert.row().filter(|row| row.write.kind().inserts())?;
    let (state, key) = transition
        .transition()?
        .column
        .as_ref()
        .zip(transition.key())?;

    let any = upsert.when.is_empty().then_some("*");
    let mut patterns = upsert.when.iter().map(String::as_str).chain(any);
    let always_runs = patterns.all(|pattern| transition.matches(pattern))
        && transition
            .condition()
            .is_none_or(|condition| Some(condition) == upsert.condition());
    let is_same_row = row.key.shape == key.shape
        && row
            .key
            .values()
            .zip(key.values())
            .all(|(one, other)| one.from == other.from);

    let message = format!(
        "{} never creates its row, because {} reads {}.{} before any effect runs, and waits while \
         the row is absent. Create the row with an event type that runs no transition, or write \
         kind = \"update\" if your application creates it",
        upsert.name,
        transition.name,
        state.table(),
        state.column()
    );
    (always_runs && is_same_row)
        .then(|| Warning::new(WarningCode::OwnRowAwaited, message).about(&upsert.name))
}

/// Finds two effects that write the same column through different keys.
/// Sekali then cannot know that they write the same row.
fn different_keys(one: &Effect, other: &Effect) -> Option<Warning> {
    let (key, other_key) = one.key().zip(other.key())?;
    let shapes = |effect: &Effect| match effect.list() {
        Some(list) => list
            .forms()
            .iter()
            .map(|form| form.upsert.key.shape.clone())
            .collect(),
        None => Vec::from_iter(effect.key().map(|key| key.shape.clone())),
    };
    if key.shape.table != other_key.shape.table
        || shapes(one)
            .iter()
            .any(|shape| shapes(other).contains(shape))
    {
        return None;
    }

    // An effect that writes all columns conflicts with any other.
    // Otherwise both must have a column in common.
    let subject = match (written_columns(one)?, written_columns(other)?) {
        (Some(columns), Some(other_columns)) => format!(
            ".{}",
            columns
                .into_iter()
                .find(|column| other_columns.contains(column))?
        ),
        _ => String::new(),
    };

    let message = format!(
        "{} and {} write {}{subject} through different keys ({}, and {}), so a late event of another entity can overwrite a newer \
         one; give both the same key",
        one.name,
        other.name,
        key.table(),
        key.shape.columns,
        other_key.shape.columns
    );
    Some(Warning::new(WarningCode::DifferentKeys, message).about(&other.name))
}

/// Lists the ordered columns that an effect sets in the row that it names.
///
/// Returns `None` if the effect writes no named row, and `Some(None)` if it writes all columns, as
/// a delete does.
fn written_columns(effect: &Effect) -> Option<Option<Vec<String>>> {
    if let Some(row) = effect.any_row() {
        let columns = row.ordered_columns().map(str::to_ascii_lowercase);
        return Some((!row.write.kind().deletes()).then(|| columns.collect()));
    }
    if let Some(state) = effect
        .transition()
        .and_then(|transition| transition.column.as_ref())
    {
        return Some(Some(vec![state.column().to_ascii_lowercase()]));
    }
    let (_, write) = effect.statements()?.keyed_write()?;
    Some((write.change == RowChange::Update).then_some(write.columns))
}

/// Finds two ordered `sql` effects that have some of their columns in common, but not all.
///
/// Statements are skipped as a whole.
/// So a late event also loses the columns that the newer event did not set.
fn overlapping(one: &Effect, other: &Effect) -> Option<Warning> {
    let columns = |effect: &Effect| -> Option<Vec<String>> {
        let statements = effect.statements()?;
        if !effect.is_ordered() {
            return None;
        }
        let updates = statements
            .changes()
            .filter_map(|change| match &change.kind {
                ChangeKind::Update(columns) => Some(
                    columns
                        .iter()
                        .map(|column| format!("{}.{column}", change.table)),
                ),
                ChangeKind::Insert | ChangeKind::Delete => None,
            });
        Some(updates.flatten().collect())
    };

    let first = columns(one)?;
    let second = columns(other)?;
    let shared = first.iter().find(|column| second.contains(column))?;
    let lost = first
        .iter()
        .chain(&second)
        .find(|column| !first.contains(column) || !second.contains(column))?;
    let message = format!(
        "{} and {} both set {shared}, but only one sets {lost}, so that column is not written if \
         that effect is skipped for a late event; use kind = \"update\", which decides column by \
         column, or split the statements",
        one.name, other.name
    );
    Some(Warning::new(WarningCode::OverlappingStatements, message).about(&other.name))
}

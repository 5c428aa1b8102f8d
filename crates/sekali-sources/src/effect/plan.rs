//! Plans: effects with the values that they read from one event.

use std::sync::Arc;

use sekali_db::Cell;
use sekali_order::KeyShape;

use super::key::RowKey;
use super::kind::list::PlannedList;
use super::kind::message::PlannedMessage;
use super::kind::row::{PlannedRow, RowEffect};
use super::kind::statements::PlannedStatements;
use super::kind::transition::PlannedTransition;
use super::value::column::ValueDefinition;
use crate::handler::ErasedHandler;

/// An effect with its values, ready to run. Each plan holds its own action, so the values cannot be used with another effect.
#[derive(Clone, Debug)]
pub enum EffectPlan {
    /// One row.
    Row(PlannedRow),
    /// The rows of a list.
    List(PlannedList),
    /// The user's statements.
    Statements(PlannedStatements),
    /// A step of a state machine.
    Transition(PlannedTransition),
    /// A message.
    Message(PlannedMessage),
    /// The handler reads the payload itself.
    Handler(Arc<dyn ErasedHandler>),
}

impl EffectPlan {
    /// Returns the key of the single row that the plan names, and cells that start with the values of that key.
    pub fn named_row(&self) -> Option<(&RowKey, &[Cell])> {
        match self {
            Self::Row(row) => Some((&row.effect.key, &row.cells)),
            Self::Statements(planned) => Some((&planned.statements.row.as_ref()?.0, &planned.key)),
            Self::Transition(planned) => planned
                .to
                .as_ref()
                .and(planned.transition.key.as_ref())
                .map(|key| (key, &planned.key[..])),
            Self::List(_) | Self::Message(_) | Self::Handler(_) => None,
        }
    }

    /// Returns the key by which the plan finds its rows, and cells that start with the values of that key. The rows of a list are
    /// found by their parent.
    fn key(&self) -> Option<(&RowKey, &[Cell])> {
        match self.list() {
            Some(list) => Some((&list.effect.parent, &list.parent)),
            None => self.named_row(),
        }
    }

    /// Returns the table that the plan writes, if its effect names one.
    pub fn table(&self) -> Option<&str> {
        Some(self.key()?.0.table())
    }

    /// Lists the values by which the plan finds rows, each with the name of its column or parameter, and with its definition.
    pub fn key_values(&self) -> Vec<(&str, &ValueDefinition, &Cell)> {
        let Some((key, cells)) = self.key() else {
            let compared = self.statements().map(PlannedStatements::compared);
            return compared.into_iter().flatten().collect();
        };
        key.columns
            .iter()
            .zip(cells)
            .map(|((name, value), cell)| (name.as_str(), value, cell))
            .collect()
    }

    /// Returns how many rows the plan may write, for time limits.
    pub fn row_count(&self) -> usize {
        match self {
            Self::List(list) => list.rows.len(),
            Self::Row(_)
            | Self::Statements(_)
            | Self::Transition(_)
            | Self::Message(_)
            | Self::Handler(_) => 1,
        }
    }

    /// Returns the plan of an upsert, update or delete of one row.
    pub fn row(&self) -> Option<&PlannedRow> {
        match self {
            Self::Row(row) => Some(row),
            Self::List(_)
            | Self::Statements(_)
            | Self::Transition(_)
            | Self::Message(_)
            | Self::Handler(_) => None,
        }
    }

    /// Returns the plan of an upsert with `each`.
    pub fn list(&self) -> Option<&PlannedList> {
        if let Self::List(list) = self {
            Some(list)
        } else {
            None
        }
    }

    /// Returns the plan of an `sql` effect.
    pub fn statements(&self) -> Option<&PlannedStatements> {
        if let Self::Statements(statements) = self {
            Some(statements)
        } else {
            None
        }
    }

    /// Returns the effect and the cells of the plan's row, or of one element of its list. `shape` selects the list's form of key.
    pub fn row_values(&self, shape: &KeyShape, element: usize) -> Option<(&RowEffect, &[Cell])> {
        if let Some(list) = self.list() {
            return Some((
                &list.effect.form_with(&shape.columns)?.upsert,
                list.rows.get(element)?,
            ));
        }
        self.row().map(|row| (&*row.effect, &row.cells[..]))
    }

    /// Returns the plan of a `transition` effect.
    pub fn transition(&self) -> Option<&PlannedTransition> {
        match self {
            Self::Transition(transition) => Some(transition),
            Self::Row(_)
            | Self::List(_)
            | Self::Statements(_)
            | Self::Message(_)
            | Self::Handler(_) => None,
        }
    }

    /// Returns the plan of a `message` effect.
    pub fn message(&self) -> Option<&PlannedMessage> {
        match self {
            Self::Message(message) => Some(message),
            Self::Row(_)
            | Self::List(_)
            | Self::Statements(_)
            | Self::Transition(_)
            | Self::Handler(_) => None,
        }
    }

    /// Returns the text of a problem that does not fail the event. It may quote the payload.
    pub fn problem_mut(&mut self) -> Option<&mut String> {
        match self {
            Self::Message(message) => message.problem.as_mut(),
            Self::Row(_)
            | Self::List(_)
            | Self::Statements(_)
            | Self::Transition(_)
            | Self::Handler(_) => None,
        }
    }
}

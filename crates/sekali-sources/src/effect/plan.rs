//! Reads the parts of an [`EffectPlan`], which is an effect with the values of one event.

use sekali_db::Cell;
use sekali_order::KeyShape;

use super::key::RowKey;
use super::kind::EffectPlan;
use super::kind::list::PlannedList;
use super::kind::message::PlannedMessage;
use super::kind::row::{PlannedRow, RowEffect};
use super::kind::statements::PlannedStatements;
use super::kind::transition::PlannedTransition;
use super::value::column::ValueDefinition;

impl EffectPlan {
    /// Returns the key by which the plan finds its rows, and cells that start with the values of
    /// that key. The rows of a list are found by their parent.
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

    /// Lists the values by which the plan finds rows, each with the name of its column or
    /// parameter, and with its definition.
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

    /// Returns the plan of an upsert, update or delete of one row.
    pub fn row(&self) -> Option<&PlannedRow> {
        if let Self::Row(row) = self {
            Some(row)
        } else {
            None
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

    /// Returns the effect and the cells of the plan's row, or of one element of its list.
    /// `shape` selects the list's form of key.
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
        if let Self::Transition(transition) = self {
            Some(transition)
        } else {
            None
        }
    }

    /// Returns the plan of a `message` effect.
    pub fn message(&self) -> Option<&PlannedMessage> {
        if let Self::Message(message) = self {
            Some(message)
        } else {
            None
        }
    }

    /// Returns the text of a problem that does not fail the event. It may quote the payload.
    pub fn problem_mut(&mut self) -> Option<&mut String> {
        if let Self::Message(message) = self {
            message.problem.as_mut()
        } else {
            None
        }
    }
}

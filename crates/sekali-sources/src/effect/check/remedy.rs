//! Suggests how to change an effect whose result depends on the order in which events arrive.

use sekali_db::ChangeKind;
use sekali_model::order::EffectOrder;

use crate::effect::{Effect, NoRow, Statements};

/// What a test saw when two orders of the same events ended differently.
#[derive(Clone, Copy, Debug)]
pub struct OrderDifference<'c> {
    /// The column that differs, or `None` if a row is missing in one order.
    pub column: Option<&'c str>,
    /// Whether an event of the effect changed no row in one of the orders.
    pub has_missed_row: bool,
    /// Whether the effect's events are about different entities.
    pub has_several_entities: bool,
}

impl Effect {
    /// Returns the change to this effect that most likely makes all orders of arrival end with the
    /// same rows, if one is known.
    pub fn remedy(&self, seen: OrderDifference<'_>) -> Option<&'static str> {
        if let Some(statements) = self.statements() {
            return statements.remedy(self.order, seen);
        }
        if self.transition().is_some() {
            return Some(if self.order == EffectOrder::LatestWins {
                "remove order = \"latest_wins\", so that a late step is still taken"
            } else {
                "the first of two states to arrive wins; let one follow the other in transitions, so that both orders reach the same state"
            });
        }

        let row = self.any_row()?;
        let only_fills_new_row = |column: &str| {
            row.write
                .columns()
                .only_for_new_row()
                .any(|name| name.eq_ignore_ascii_case(column))
        };

        if seen.has_missed_row && row.no_row == NoRow::Skip {
            Some("write no_row = \"wait\", so that an event that comes before its row waits for it")
        } else if seen.column.is_some_and(only_fills_new_row) {
            Some(
                "remove insert_only from the column, which keeps the value of the first event to arrive",
            )
        } else if self.order == EffectOrder::None {
            Some(
                "remove order = \"none\", with which the last event to arrive wins; the source needs a version or a time",
            )
        } else {
            None
        }
    }
}

impl Statements {
    fn remedy(&self, order: EffectOrder, seen: OrderDifference<'_>) -> Option<&'static str> {
        let adds = self.changes().any(|change| change.adds_to_a_column) || self.has_adding_merge();
        let has = |kind: ChangeKind| self.changes().any(|change| change.kind == kind);

        if has(ChangeKind::Delete) && has(ChangeKind::Insert) {
            Some(
                "keep the list with kind = \"upsert\" and each, which takes the newest event's elements",
            )
        } else if seen.has_missed_row
            && self.no_row != Some(NoRow::Wait)
            && self.starts_with_existing_row()
        {
            Some("write no_row = \"wait\", so that an event that comes before its row waits for it")
        } else if adds {
            (order == EffectOrder::LatestWins)
                .then_some("write order = \"none\", so that a late event still adds its amount")
        } else if order == EffectOrder::None {
            Some("write order = \"latest_wins\", so that a late event does not undo a newer one")
        } else if self.row.is_none() && seen.has_several_entities {
            Some(
                "add table and key, so that the events of different entities are ordered on the row that they share",
            )
        } else {
            Some(
                "use kind = \"update\" or \"upsert\", which decide column by column; statements run or are skipped as a whole",
            )
        }
    }
}

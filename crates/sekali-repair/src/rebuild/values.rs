//! The generic types of `sekali_order::rebuild`, filled in with the values of stored events.

use sekali_engine::apply::side_paths::stored::{ComputedWrite, TableEvent};
use sekali_order::rebuild::{self, WriteWithValues};

/// A write whose values are known, and its event.
pub(super) type EventWrite<'w> = (&'w TableEvent, &'w ComputedWrite);

pub(super) type RebuiltValues<'w> = rebuild::WriteValues<'w, EventWrite<'w>>;
pub(super) type StoredRowEvent<'w> = rebuild::RowEvent<'w, EventWrite<'w>>;
pub(super) type RebuiltRow<'w> = rebuild::FoldedRow<'w, EventWrite<'w>>;

/// Describes a write whose values are known to the fold.
pub(super) fn computed<'w>(event: &'w TableEvent, write: &'w ComputedWrite) -> RebuiltValues<'w> {
    let states = write.effect.states.as_ref().map(|rule| &rule.states);
    let payment_update = write.payment_update.as_ref().zip(states);
    let computed = WriteWithValues {
        effect: write.effect.for_order(),
        columns: write.effect.given(Some(&write.cells)),
        list: write.list.as_ref(),
        parents: &write.parents,
        payment_update: payment_update
            .map(|(update, states)| (update, states, event.source.own_order)),
    };
    RebuiltValues::Computed(computed, (event, write))
}

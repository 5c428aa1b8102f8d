//! The key by which the inbox recognises an event.

use sekali_model::event::Delivery;

/// An event's unique key: `(source, scope, event_id)`.
pub(super) type EventKey<'d> = (&'d str, &'d str, &'d str);

pub(super) fn event_key(delivery: &Delivery) -> EventKey<'_> {
    (
        &delivery.source.id,
        &delivery.event.scope,
        &delivery.event.event_id,
    )
}

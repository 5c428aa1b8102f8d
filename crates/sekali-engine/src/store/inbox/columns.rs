//! The columns of `webhook_inbox` that every path of admission fills alike.
//!
//! The slow path and the fast paths of PostgreSQL and MySQL each have their own insert, and all
//! three get these columns from here. To add a column, put it in the macro's list, and its value at
//! the same index in [`plain_values`] or [`fact_values`].
//!
//! The *facts* are an event's origin, its allowed effects and the form of its idempotency key.
//! Their usual values are stored as null, so most batches can use a statement without these three
//! columns.

use sekali_db::{Kind, Value};
use sekali_model::event::Delivery;
use sekali_model::facts::EventOrigin;

/// Expands to the columns, either `plain` or `with_facts`, in one of three forms:
///
/// | form | result |
/// | --- | --- |
/// | `typed [more]` | `&[("source", Kind::Key), …, more]` |
/// | `names` | `"source, scope, …, "` |
/// | `parameters` | `"?, ?, …, "` |
macro_rules! event_columns {
    (plain, $($form:tt)*) => { event_columns!(@with [] $($form)*) };
    (with_facts, $($form:tt)*) => {
        event_columns!(@with [origin: Key, allowed_effects: Key, key_form: Key,] $($form)*)
    };
    (@with [$($facts:tt)*] $($form:tt)*) => {
        event_columns!(@write [
            source: Key,
            scope: Key,
            event_id: Key,
            event_type: Key,
            entity_type: Key,
            entity_id: Key,
            customer_id: Key,
            source_version: Int,
            occurred_at: Int,
            type_rank: Int,
            source_url: Text,
            content_hash: Key,
            producer: Key,
            delivered_at: Key,
            payload_hash: Bytes,
            fingerprint: Bytes,
            replay_key: Bytes,
            signature_valid: Int,
            received_at: Int,
            $($facts)*
        ] $($form)*)
    };
    (@write [$($name:ident: $kind:ident,)*] typed [$($more:tt)*]) => {
        &[$((stringify!($name), Kind::$kind),)* $($more)*]
    };
    (@write [$($name:ident: $kind:ident,)*] names) => { concat!($(stringify!($name), ", "),*) };
    (@write [$($name:ident: $kind:ident,)*] parameters) => { concat!($(event_columns!(@parameter $name)),*) };
    (@parameter $name:ident) => { "?, " };
}
pub(super) use event_columns;

const PLAIN_LEN: usize = event_columns!(plain, typed []).len();
const FACTS_LEN: usize = event_columns!(with_facts, typed []).len() - PLAIN_LEN;

/// Returns how many of these shared columns a statement has.
pub(super) fn shared_len(with_facts: bool) -> usize {
    if with_facts {
        PLAIN_LEN + FACTS_LEN
    } else {
        PLAIN_LEN
    }
}

/// Returns the values for the shared columns, with or without the facts.
pub(super) fn shared_values<'r>(
    delivery: &'r Delivery,
    fingerprint: &'r [u8],
    with_facts: bool,
) -> impl Iterator<Item = Value<'r>> {
    plain_values(delivery, fingerprint)
        .into_iter()
        .chain(fact_values(delivery))
        .take(shared_len(with_facts))
}

/// Returns the values for the `plain` columns.
pub(super) fn plain_values<'r>(
    delivery: &'r Delivery,
    fingerprint: &'r [u8],
) -> [Value<'r>; PLAIN_LEN] {
    let event = &delivery.event;
    let provenance = &event.provenance;
    // A forgery never enters the inbox, so 0 means that the event came without a request.
    let signature_valid = match event.origin {
        EventOrigin::Webhook => event.is_signed.then_some(1),
        _ => Some(0),
    };
    [
        Value::Text(&delivery.source.id),
        Value::Text(&event.scope),
        Value::Text(&event.event_id),
        Value::Text(&event.event_type),
        Value::Text(&event.entity_type),
        Value::Text(&event.entity_id),
        event.customer_id.as_deref().into(),
        event.position.version.into(),
        event.position.occurred_at.into(),
        event.position.rank.into(),
        provenance.source_url.as_deref().into(),
        provenance.content_hash.as_deref().into(),
        provenance.producer.as_deref().into(),
        provenance.delivered_at.as_deref().into(),
        Value::Bytes(&event.payload_hash),
        Value::Bytes(fingerprint),
        event.replay_key.as_ref().map(|key| &key[..]).into(),
        signature_valid.into(),
        delivery.received_at.into(),
    ]
}

/// Returns the values for the columns that `with_facts` adds.
pub(super) fn fact_values(delivery: &Delivery) -> [Value<'static>; FACTS_LEN] {
    let event = &delivery.event;
    [
        event.origin.column().into(),
        event.allowed_effects.column().into(),
        event.key_form.column().into(),
    ]
}

/// Returns whether any of the [`fact_values`] is not null.
pub(super) fn has_facts(delivery: &Delivery) -> bool {
    !matches!(
        fact_values(delivery),
        [Value::Null(_), Value::Null(_), Value::Null(_)]
    )
}

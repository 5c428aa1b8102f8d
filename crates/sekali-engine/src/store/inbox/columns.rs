//! The columns of `webhook_inbox` that every path of admission fills alike.
//!
//! The slow path and the fast paths of PostgreSQL and MySQL each have their own insert, and all three get these columns from
//! here. To add one, put it in the list, and its value at the same place in [`identity`] or [`facts`].

use sekali_db::{Kind, Value};
use sekali_model::event::Delivery;

use crate::store::markers;

/// Writes the columns, either `plain` or `with_facts`, in one of three forms:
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

/// Returns how many of the columns a statement has.
pub(super) fn shared_len(has_facts: bool) -> usize {
    if has_facts {
        PLAIN_LEN + FACTS_LEN
    } else {
        PLAIN_LEN
    }
}

/// Returns the values for the `plain` columns.
pub(super) fn identity<'r>(
    delivery: &'r Delivery,
    fingerprint: &'r [u8],
) -> [Value<'r>; PLAIN_LEN] {
    let (event, provenance) = (&delivery.event, &delivery.event.provenance);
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
        markers::signature_valid(event).map(i64::from).into(),
        delivery.received_at.into(),
    ]
}

/// Returns the values for the columns that `with_facts` adds.
pub(super) fn facts(delivery: &Delivery) -> [Value<'static>; FACTS_LEN] {
    let event = &delivery.event;
    [
        event.origin.column().into(),
        event.allowed_effects.column().into(),
        event.key_form.column().into(),
    ]
}

/// Returns whether any of the [`facts`] is set. A batch without any takes a statement without their columns.
pub(super) fn has_facts(delivery: &Delivery) -> bool {
    !matches!(
        facts(delivery),
        [Value::Null(_), Value::Null(_), Value::Null(_)]
    )
}

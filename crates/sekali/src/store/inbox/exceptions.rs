//! The two exceptions that presets make to what counts as a new event: former ids, and bodies that repeat by design.

use std::borrow::Cow;

use sekali_verify::{MapRule, Repeats};
use sha2::{Digest as _, Sha256};

use super::EventKey;
use super::known::{find_by_replay_key, find_known, is_same_content};
use crate::db::Conn;
use crate::model::error::Result;
use crate::model::event::{Delivery, variant_id};
use crate::model::pattern::matches_pattern;

/// Gives a delivery its former id if an event of the same type and content is stored under that, so that it stays a duplicate.
pub(super) async fn under_former_ids<'d>(
    conn: &mut Conn<'_>,
    deliveries: &'d [Delivery],
) -> Result<Cow<'d, [Delivery]>> {
    let mut all = Cow::Borrowed(deliveries);
    let mut candidates = Vec::new();
    for (index, delivery) in deliveries.iter().enumerate() {
        if let Some(id) = delivery.former_id() {
            // Under the shared id it may have been a variant, which an operator accepted.
            candidates.extend(
                [id.to_owned(), variant_id(id, &delivery.event.payload_hash)].map(|id| (index, id)),
            );
        }
    }
    let keys: Vec<EventKey<'_>> = candidates
        .iter()
        .map(|(index, id)| {
            (
                &*deliveries[*index].source.id,
                &*deliveries[*index].event.scope,
                &**id,
            )
        })
        .collect();
    let known = find_known(conn, keys.iter().copied()).await?;
    for ((index, id), key) in candidates.iter().zip(&keys) {
        let delivery = &deliveries[*index];
        if let Some(known) = known.get(key)
            // A revision may have found a type for it since.
            && [&delivery.event.event_type, "unknown"].contains(&&*known.event_type)
            && is_same_content(conn, delivery, known).await?
        {
            all.to_mut()[*index].event.event_id.clone_from(id);
        }
    }
    Ok(all)
}

/// Returns the delivery with another replay key, if it may repeat the body of the event that holds its own.
///
/// Both have to be of one rule's types. Types are not signed, so a captured update could otherwise come back as a deletion.
pub(super) async fn past_replay_guard(
    conn: &mut Conn<'_>,
    delivery: &Delivery,
) -> Result<Option<Delivery>> {
    let own_type = &delivery.event.event_type;
    let covers = |rule: &MapRule, event_type: &str| {
        rule.repeats.is_some()
            && rule
                .types
                .iter()
                .any(|pattern| matches_pattern(pattern, event_type))
    };
    let rule = delivery
        .source
        .id_rules
        .iter()
        .rfind(|rule| covers(rule, own_type));
    let Some((rule, key)) = rule.zip(delivery.event.replay_key) else {
        return Ok(None);
    };
    let first = find_by_replay_key(conn, delivery)
        .await?
        .filter(|(_, first_type)| covers(rule, first_type));
    let replay_key = match (first, rule.repeats) {
        (None, _) => return Ok(None),
        (Some((_, first_type)), Some(Repeats::AcrossTypes)) if first_type == *own_type => {
            return Ok(None);
        }
        (_, Some(Repeats::AcrossTypes)) => Some(
            Sha256::new_with_prefix(key)
                .chain_update(own_type)
                .finalize()
                .into(),
        ),
        _ => None,
    };
    let mut repeated = delivery.clone();
    repeated.event.replay_key = replay_key;
    Ok(Some(repeated))
}

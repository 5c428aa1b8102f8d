//! The two exceptions that presets make to what counts as a new event: former ids, and bodies that repeat by design.

use std::borrow::Cow;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::{Delivery, variant_id};
use sekali_model::pattern::matches_pattern;
use sekali_verify::{MapRule, Repeats};
use sha2::{Digest as _, Sha256};

use super::EventKey;
use super::known::{find_by_replay_key, find_known, is_same_content};

/// Restores a delivery's former id if an event with the same type and content is stored under it. The delivery then
/// still counts as a duplicate.
pub(super) async fn restore_former_ids<'d>(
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
            // The event may have been stored before a preset revision could determine its type.
            && [&delivery.event.event_type, "unknown"].contains(&&*known.event_type)
            && is_same_content(conn, delivery, known).await?
        {
            all.to_mut()[*index].event.event_id.clone_from(id);
        }
    }
    Ok(all)
}

/// Returns a copy of the delivery that passes the replay guard, if a rule allows it to repeat a stored event's body.
///
/// The same rule must cover both event types. Types are not signed, so a captured update could otherwise be replayed as
/// a deletion.
pub(super) async fn exempt_from_replay_guard(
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

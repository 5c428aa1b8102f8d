//! The two exceptions that presets make to what counts as a new event: former ids, and bodies that repeat by design.

use std::borrow::Cow;
use std::iter::successors;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::{Delivery, variant_id};
use sekali_model::headers;
use sekali_model::pattern::matches_pattern;
use sekali_verify::{Decode, MapRule, Repeats, Request, View};
use sha2::{Digest as _, Sha256};

use super::EventKey;
use super::known::{ExistingEvent, find_by_replay_key, find_known, is_same_content};

/// Restores a delivery's former id if an event with the same type and content is stored under it. The delivery then
/// still counts as a duplicate.
pub(super) async fn restore_former_ids<'d>(
    conn: &mut Conn<'_>,
    deliveries: &'d [Delivery],
) -> Result<Cow<'d, [Delivery]>> {
    let mut all = Cow::Borrowed(deliveries);
    let mut candidates = Vec::new();
    for (index, delivery) in deliveries.iter().enumerate() {
        // An id with two suffixes got them in different releases.
        for id in successors(delivery.former_id(), |id| Some(id.rsplit_once('@')?.0)).take(2) {
            // Under the shared id it may have been a variant, which an operator accepted.
            candidates.extend(
                [id.to_owned(), variant_id(id, &delivery.event.payload_hash)].map(|id| (index, id)),
            );
        }
        // `import-keys` stores a delivery under the provider's own id.
        candidates.extend(delivery_id(delivery).map(|id| (index, id.to_owned())));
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
            && (delivery_id(delivery) == Some(id) || !is_another_change(delivery, known))
            && is_same_content(conn, delivery, known).await?
        {
            all.to_mut()[*index].event.event_id.clone_from(id);
        }
    }
    Ok(all)
}

/// Returns the second suffix of an id such as `HASH@Product@DELIVERY`.
fn delivery_id(delivery: &Delivery) -> Option<&str> {
    let mut rules = delivery.source.id_rules.iter();
    if rules.any(|rule| rule.delivery_id.is_some()) {
        delivery.event.event_id.splitn(3, '@').nth(2)
    } else {
        None
    }
}

/// Returns whether a delivery only shares the body of an event that was stored without its delivery's id.
///
/// A price goes from 20 to 15 and back. The first and the third change have the same former id, but not the same time.
fn is_another_change(delivery: &Delivery, known: &ExistingEvent) -> bool {
    let times = known.occurred_at.zip(delivery.event.position.occurred_at);
    let mut rules = delivery.source.id_rules.iter();
    times.is_some_and(|(stored, own)| stored != own)
        && rules.any(|rule| rule.delivery_id.is_some() && has_value(delivery, rule))
}

/// Returns whether a delivery has a value that the rule's `has` asks for.
fn has_value(delivery: &Delivery, rule: &MapRule) -> bool {
    let headers = headers::read(&delivery.event.headers);
    let body = &delivery.event.body;
    let opening = Decode::default().open(&Request::post(&headers, body));
    let json = opening.json().ok();
    let lineage = Vec::from_iter(&json);
    rule.has_value_in(&View::whole(&headers, None, &opening, body).with_json(&lineage, None))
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
        if rule.types.is_empty() {
            // An imported key may have no type.
            [own_type, "unknown"].contains(&event_type) && has_value(delivery, rule)
        } else {
            rule.types
                .iter()
                .any(|pattern| matches_pattern(pattern, event_type))
        }
    };
    let rule = delivery
        .source
        .id_rules
        .iter()
        .rfind(|rule| rule.repeats.is_some() && covers(rule, own_type));
    let Some((rule, key)) = rule.zip(delivery.event.replay_key) else {
        return Ok(None);
    };
    let first = find_by_replay_key(conn, delivery)
        .await?
        .filter(|first| covers(rule, &first.event_type))
        // The tenant is not signed either. A body of Shopify's Events names one shop's resources, so no other shop repeats it.
        .filter(|first| rule.delivery_id.is_none() || first.scope == delivery.event.scope);
    let replay_key = match (first, rule.repeats) {
        (None, _) => return Ok(None),
        (Some(first), Some(Repeats::AcrossTypes)) if first.event_type == *own_type => {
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

//! The two exceptions that presets make to what counts as a new event.
//!
//! - **Former ids.** If a provider gives distinct events the same id, its preset appends `@` and a
//!   suffix. An imported key lacks that suffix, and so does an event from before the preset had it.
//!   A retry of that event must still be a duplicate, although its id looks new.
//! - **Bodies that repeat by design.** Some providers send the same body for distinct events.
//!   Those must not be refused as replays.

use std::borrow::Cow;
use std::iter::successors;

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::{Delivery, variant_id};
use sekali_model::headers;
use sekali_model::pattern::matches_pattern;
use sekali_verify::{Decode, Json, MapRule, Repeats, Request, View};
use sha2::{Digest as _, Sha256};

use super::key::EventKey;
use super::known::{ExistingEvent, OriginalEvent, find_by_replay_key, find_known, is_same_content};

/// Gives a delivery its former id if an event with the same type and content is stored under that
/// id.
///
/// Example: the inbox has Shopify's event `e1`, of the type `orders/create`. Its retry is
/// identified as `e1@orders/create:7`. It gets the id `e1` back, and is a duplicate.
/// `e1@orders/paid:7` has another type, so it keeps its id.
pub(super) async fn restore_former_ids<'d>(
    conn: &mut Conn<'_>,
    deliveries: &'d [Delivery],
) -> Result<Cow<'d, [Delivery]>> {
    let candidates = candidate_ids(deliveries);
    let keys: Vec<EventKey<'_>> = candidates
        .iter()
        .map(|(index, id)| {
            let Delivery { source, event, .. } = &deliveries[*index];
            (&*source.id, &*event.scope, id.as_str())
        })
        .collect();
    let stored_events = find_known(conn, keys.iter().copied()).await?;

    let mut batch = Cow::Borrowed(deliveries);
    for ((index, id), key) in candidates.iter().zip(&keys) {
        let delivery = &deliveries[*index];
        if let Some(stored) = stored_events.get(key)
            && may_be_same_event(delivery, id, stored)
            && is_same_content(conn, delivery, stored).await?
        {
            batch.to_mut()[*index].event.event_id.clone_from(id);
        }
    }
    Ok(batch)
}

/// Lists the other ids under which the deliveries' events may be stored, each with the index of its
/// delivery.
fn candidate_ids(deliveries: &[Delivery]) -> Vec<(usize, String)> {
    let mut candidates = Vec::new();
    for (index, delivery) in deliveries.iter().enumerate() {
        // An id with two suffixes got them one after the other, so `a@b@c` has the former ids `a@b`
        // and `a`.
        let former_ids = successors(delivery.former_id(), |id| Some(id.rsplit_once('@')?.0));
        for id in former_ids.take(2) {
            candidates.push((index, id.to_owned()));
            // Another event may have had the former id first.
            // This one was then a variant, which an operator may have accepted.
            candidates.push((index, variant_id(id, &delivery.event.payload_hash)));
        }

        // `import-keys` stores an event under the provider's id of its delivery.
        if let Some(id) = delivery_id(delivery) {
            candidates.push((index, id.to_owned()));
        }
    }
    candidates
}

/// Returns whether the event that is stored under `stored_id` may be the delivery's event, before
/// their contents are compared.
fn may_be_same_event(delivery: &Delivery, stored_id: &str, stored: &ExistingEvent) -> bool {
    // The event may have been stored before a preset revision could determine its type.
    let has_same_type =
        stored.event_type == delivery.event.event_type || stored.event_type == "unknown";
    if !has_same_type {
        return false;
    }

    let is_stored_under_delivery_id = delivery_id(delivery) == Some(stored_id);
    is_stored_under_delivery_id || !is_another_change(delivery, stored)
}

/// Returns the provider's id of a delivery, which is the second suffix of an event id such as
/// `HASH@Product@DELIVERY`.
fn delivery_id(delivery: &Delivery) -> Option<&str> {
    let rules = &delivery.source.id_rules;
    if rules.iter().any(|rule| rule.delivery_id.is_some()) {
        delivery.event.event_id.splitn(3, '@').nth(2)
    } else {
        None
    }
}

/// Returns whether a delivery reports another change than an event that was stored without a
/// delivery id, whatever their bodies.
///
/// Example: a price goes to 20, then to 15, and back to 20. The first and the third event have the
/// same body and the same former id. Only their times show that the third is not a retry of the
/// first.
fn is_another_change(delivery: &Delivery, stored: &ExistingEvent) -> bool {
    let times_differ = match (stored.occurred_at_ns, delivery.event.position.occurred_at) {
        (Some(stored_ns), Some(delivered_ns)) => stored_ns != delivered_ns,
        _ => false,
    };
    let gives_delivery_id =
        |rule: &MapRule| rule.delivery_id.is_some() && has_value(delivery, rule);
    times_differ && delivery.source.id_rules.iter().any(gives_delivery_id)
}

/// Returns whether a delivery has a value that the rule's `has` asks for.
/// This parses the body again.
fn has_value(delivery: &Delivery, rule: &MapRule) -> bool {
    let headers = headers::read(&delivery.event.headers);
    let body = &delivery.event.body;
    let opening = Decode::default().open(&Request::post(&headers, body));
    let json = opening.json().ok();
    let lineage = Vec::from_iter(&json);
    rule.has_value_in(&View::whole(&headers, None, &opening, body).with_json(&lineage, None))
}

/// Returns a copy of a delivery that can pass the replay guard, if a rule of its preset allows it
/// to repeat a stored event's body.
///
/// Example: WooCommerce's rule for `order.created` and `order.updated` has
/// `repeats = "across_types"`. A body is stored as `order.created`. The same body under a new id is
/// a new event if its type is `order.updated`, but only once. It is a replay if its type is
/// `order.created` again, or `order.deleted`, which belongs to another rule.
pub(super) async fn exempt_from_replay_guard(
    conn: &mut Conn<'_>,
    delivery: &Delivery,
) -> Result<Option<Delivery>> {
    let event = &delivery.event;
    let rule = delivery
        .source
        .id_rules
        .iter()
        .rfind(|rule| rule.repeats.is_some() && covers_type(rule, &event.event_type, delivery));
    let Some(rule) = rule else {
        return Ok(None);
    };
    let Some(replay_key) = event.replay_key else {
        return Ok(None);
    };
    let Some(original) = find_by_replay_key(conn, delivery).await? else {
        return Ok(None);
    };

    if !may_repeat(rule, delivery, &original) {
        return Ok(None);
    }

    let new_replay_key = if rule.repeats == Some(Repeats::AcrossTypes) {
        if original.event_type == event.event_type {
            return Ok(None);
        }
        // With the type in the replay key, the guard lets the body through once for each type.
        let hash = Sha256::new_with_prefix(replay_key).chain_update(&event.event_type);
        Some(hash.finalize().into())
    } else {
        // Without a replay key, the body passes under every new id.
        None
    };

    let mut exempted = delivery.clone();
    exempted.event.replay_key = new_replay_key;
    Ok(Some(exempted))
}

/// Returns whether a rule lets a delivery repeat the body of `original`. Neither types nor tenants
/// are signed, so a captured request could claim any.
fn may_repeat(rule: &MapRule, delivery: &Delivery, original: &OriginalEvent) -> bool {
    let event = &delivery.event;

    // Example: Shopify's `app/uninstalled` has the shop's record, as `shop/update` does. It must
    // pass after either of them. The record names its shop, so it cannot uninstall another one.
    if let Some(path) = &rule.repeats_in_tenant {
        let Ok(body) = Json::parse(&event.body) else {
            return false;
        };
        let signed_tenant = body.get(path).ok().flatten().and_then(Json::as_str);
        return signed_tenant == Some(&event.scope);
    }

    // A body from Shopify's Events names one shop's resources, so no other shop repeats it.
    if rule.delivery_id.is_some() && original.scope != event.scope {
        return false;
    }

    // The rule must cover both types. A captured update could otherwise be replayed as a deletion.
    covers_type(rule, &original.event_type, delivery)
}

/// Returns whether a rule applies to an event type. A rule that lists no types applies to the type
/// of any delivery that has the value which its `has` asks for.
fn covers_type(rule: &MapRule, event_type: &str, delivery: &Delivery) -> bool {
    if rule.types.is_empty() {
        // An imported key may have no type.
        let has_same_type = event_type == delivery.event.event_type || event_type == "unknown";
        has_same_type && has_value(delivery, rule)
    } else {
        rule.types
            .iter()
            .any(|pattern| matches_pattern(pattern, event_type))
    }
}

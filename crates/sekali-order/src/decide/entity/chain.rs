//! Orders events with the same timestamp by the previous values that each of them reports, and by the states of their entity.

use sekali_model::event::EntityKey;
use sekali_model::order::{Position, Tie};
use sekali_verify::Json;

use crate::rules::compare::moment;
use crate::rules::tick::{ChangedFields, MAX_CHAIN, link};
use crate::schema::{SenderSequence, SourceRules};
use crate::snapshot::facts::{EventSummary, Facts};
use crate::snapshot::missing::{Result, for_all};

/// Events with one version, time and rank.
pub(crate) struct TiedEvents<'f> {
    /// Oldest first.
    pub(crate) events: Vec<&'f EventSummary>,
    /// Whether their payloads showed that order. If they did not, it is that of the source's tie-breaker.
    pub(crate) is_linked: bool,
}

/// Returns an entity's events with the version, time and rank of `at`, oldest first. The list is empty if their
/// payloads do not show an order.
pub(crate) fn chain<'f>(
    source: &SourceRules<'_>,
    key: &EntityKey,
    at: &Position,
    facts: &'f Facts<'_>,
) -> Result<Vec<&'f EventSummary>> {
    if !source.links_events() {
        return Ok(Vec::new());
    }
    let recent = facts.recent(key, Some(at))?.iter().collect();
    let tied = order_tied(source, key, at, recent, facts)?;
    Ok(if tied.is_linked {
        tied.events
    } else {
        Vec::new()
    })
}

/// Orders those of `recent` that are tied with `at`.
pub(crate) fn order_tied<'f>(
    source: &SourceRules<'_>,
    key: &EntityKey,
    at: &Position,
    recent: Vec<&'f EventSummary>,
    facts: &Facts<'_>,
) -> Result<TiedEvents<'f>> {
    let (mut events, others): (Vec<_>, Vec<_>) = recent
        .into_iter()
        .filter(|event| !event.position.is_import())
        .partition(|event| moment(&event.position) == moment(at));
    events.truncate(MAX_CHAIN);
    match source.tie {
        Tie::Arrival => events.sort_by_key(|event| event.seq),
        Tie::Id => events.sort_by_key(|event| &event.position.event_id),
    }
    let (Some(SenderSequence::Follows(change, progress)), 2..) = (source.sequence, events.len())
    else {
        return Ok(TiedEvents {
            events,
            is_linked: false,
        });
    };
    let positions = others.iter().map(|event| &event.position);
    let earlier = positions.filter(|other| moment(other) < moment(at));
    let base = match earlier.max_by_key(|other| moment(other)) {
        // The events before these may be tied too.
        Some(earlier) => order_tied(source, key, earlier, others, facts)?
            .events
            .pop(),
        None => None,
    };
    let payloads = for_all(events.iter().chain(&base), |event| facts.payload(event.seq))?;
    let documents: Vec<_> = payloads
        .into_iter()
        .map(|payload| Json::parse(payload?.document.as_deref()?).ok())
        .collect();
    let changes: Vec<_> = documents
        .iter()
        .map(Option::as_ref)
        .map(|json| ChangedFields {
            previous: json.and_then(|json| json.get(&change.previous).ok()?),
            current: json.and_then(|json| json.get(&change.current).ok()?),
            stage: progress
                .zip(json)
                .map(|(progress, json)| progress.stage(&key.entity_type, json)),
        })
        .collect();
    let (changes, base) = changes.split_at(events.len());
    Ok(match link(changes, base.first().copied()) {
        Some(order) => TiedEvents {
            events: order.into_iter().map(|index| events[index]).collect(),
            is_linked: true,
        },
        None => TiedEvents {
            events,
            is_linked: false,
        },
    })
}

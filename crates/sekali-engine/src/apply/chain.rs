//! Orders events with the same timestamp by the previous values that each of them reports, and by the states of their entity.

use bytes::Bytes;
use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_model::headers;
use sekali_model::order::tick::{ChangedFields, MAX_CHAIN, link};
use sekali_model::order::{Position, Tie};
use sekali_verify::{Json, Sequence};

use crate::sources::source::Source;
use crate::store::{EventSummary, find_event, recent_until};

/// Returns the parts of a position that tied events share.
pub(super) fn moment(position: &Position) -> (Option<i64>, Option<i64>, i64) {
    (position.version, position.occurred_at, position.rank)
}

/// Returns an entity's events with the version, time and rank of `at`, oldest first. The list is empty if their
/// payloads do not show an order.
pub(super) async fn chain(
    conn: &mut Conn<'_>,
    source: &Source,
    key: &EntityKey,
    at: &Position,
) -> Result<Vec<EventSummary>> {
    if !source.mapping.links_events() {
        return Ok(Vec::new());
    }
    let recent = recent_until(conn, key, at).await?;
    let (tied, is_linked) = order_tied(conn, source, key, at, recent).await?;
    Ok(if is_linked { tied } else { Vec::new() })
}

/// Orders those of `recent` that are tied with `at`, oldest first. Also returns whether their payloads showed that
/// order. If they did not, the source's tie-breaker decides.
pub(super) async fn order_tied(
    conn: &mut Conn<'_>,
    source: &Source,
    key: &EntityKey,
    at: &Position,
    recent: Vec<EventSummary>,
) -> Result<(Vec<EventSummary>, bool)> {
    let (mut tied, others): (Vec<_>, Vec<_>) = recent
        .into_iter()
        .partition(|event| moment(&event.position) == moment(at));
    tied.truncate(MAX_CHAIN);
    match source.tie {
        Tie::Arrival => tied.sort_by_key(|event| event.seq),
        Tie::Id => tied.sort_by(|one, other| one.position.event_id.cmp(&other.position.event_id)),
    }
    let (Some(Sequence::Follows(change)), 2..) = (&source.mapping.sequence, tied.len()) else {
        return Ok((tied, false));
    };
    let earlier = others
        .iter()
        .map(|event| &event.position)
        .filter(|other| moment(other) < moment(at));
    let base = match earlier.max_by_key(|other| moment(other)).cloned() {
        // The events before these may be tied too.
        Some(earlier) => Box::pin(order_tied(conn, source, key, &earlier, others))
            .await?
            .0
            .pop(),
        None => None,
    };
    let mut documents = Vec::new();
    for event in tied.iter().chain(&base) {
        documents.push(find_event(conn, event.seq).await?.and_then(|event| {
            Some(source.mapping.look(
                &headers::read(&event.headers),
                &Bytes::from(event.body?),
                |lookup| lookup.view.document().to_vec(),
            ))
        }));
    }
    let parsed: Vec<_> = documents
        .iter()
        .map(|document| Json::parse(document.as_deref()?).ok())
        .collect();
    let changes: Vec<_> = parsed
        .iter()
        .map(|json| {
            let [previous, current] = [&change.previous, &change.current]
                .map(|pointer| json.as_ref()?.get(pointer).ok()?);
            let progress = source.mapping.rules.progress.as_ref().zip(json.as_ref());
            let stage = progress.map(|(progress, json)| progress.stage(&key.entity_type, json));
            ChangedFields {
                previous,
                current,
                stage,
            }
        })
        .collect();
    Ok(
        match link(&changes[..tied.len()], changes.get(tied.len()).copied()) {
            Some(order) => (
                order.into_iter().map(|index| tied[index].clone()).collect(),
                true,
            ),
            None => (tied, false),
        },
    )
}

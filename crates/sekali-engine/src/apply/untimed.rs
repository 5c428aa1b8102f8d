//! Orders events around a deletion that has no time. Its position is only a guess, so the gate's comparison may not hold.
//!
//! | arrival | event                 | result                                       |
//! | ------- | --------------------- | -------------------------------------------- |
//! | 12:00   | deleted               | newer                                        |
//! | 12:01   | updated, dated 11:58  | stale: it must not bring the row back        |
//! | 12:02   | restored, dated 11:59 | newer, and the deletion is stale from now on |

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::EntityKey;
use sekali_model::order::Standing;
use sekali_model::reason::{Reason, Status};

use super::prepare::Prepared;
use crate::sources::mapping::RemappedEvent;
use crate::sources::source::Source;
use crate::store::{
    EntityState, EventSummary, RECENT_EVENTS, find_event, find_event_seq, history, recent_events,
};

/// Returns the standing that replaces `standing`, if an event without a time changes it.
pub(super) async fn compare_with_untimed(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    key: &EntityKey,
    state: &EntityState,
    standing: Standing,
) -> Result<Option<Standing>> {
    let Prepared {
        event,
        remapped,
        source,
        ..
    } = prepared;
    if remapped.is_untimed {
        return compare_with_overtakers(conn, prepared, (key, state), standing).await;
    }
    let is_about_deletion = state.is_deleted || remapped.restores;
    if source.mapping.rules.have_untimed()
        && let (Some(position), Some(at)) = (&state.position, event.position.occurred_at)
        && (is_about_deletion || source.mapping.may_be_deletion(position))
        && let Some(seq) = find_event_seq(conn, key, &position.event_id).await?
        && let Some(last) = find_event(conn, seq).await?
        && !last.position.is_placed()
        && (is_about_deletion || source.mapping.remap(&last).deletes)
        && at / 1_000_000 <= last.received_at
    {
        return Ok(Some(if remapped.restores && event.seq > seq {
            Standing::Newer
        } else {
            Standing::Stale(Reason::OlderTime)
        }));
    }
    Ok(None)
}

/// Compares an event without a time with its overtakers, and returns the standing that the order of arrival would have given.
///
/// A deletion is stale if a restore overtook it. It is newer if only delayed updates did.
async fn compare_with_overtakers(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    (key, state): (&EntityKey, &EntityState),
    standing: Standing,
) -> Result<Option<Standing>> {
    const OVERTAKEN: Standing = Standing::Stale(Reason::EarlierArrival);
    let event = &prepared.event;
    if standing != Standing::Newer && standing != OVERTAKEN {
        return Ok(None);
    }
    let mut later = overtakers(conn, key, event.seq).await?;
    later.retain(|other| other.status.is_some_and(Status::is_applied));
    if is_restored(conn, &prepared.source, event.seq, &later).await? {
        return Ok(Some(OVERTAKEN));
    }
    let was_delayed = |other: &EventSummary| {
        let at = other.position.occurred_at;
        at.is_some_and(|at| at / 1_000_000 <= event.received_at)
    };
    // What this transaction has applied is not in the list yet.
    let last = state.position.as_ref().map(|last| &last.event_id);
    let has_last = later
        .iter()
        .any(|other| Some(&other.position.event_id) == last);
    let outdates_all = prepared.remapped.deletes && has_last && later.iter().all(was_delayed);
    Ok(outdates_all.then_some(Standing::Newer))
}

/// Reads the events that arrived after the event `seq`, but were taken up first because it was retried or slow to forward.
pub(super) async fn overtakers(
    conn: &mut Conn<'_>,
    key: &EntityKey,
    seq: i64,
) -> Result<Vec<EventSummary>> {
    let mut events = recent_events(conn, key).await?;
    if events.len() == RECENT_EVENTS && events.iter().all(|other| other.seq > seq) {
        events = history(conn, key).await?;
    }
    events.retain(|other| other.seq > seq && other.status != Some(Status::IgnoredUnmatched));
    Ok(events)
}

/// Returns whether one of `others` is a restore that arrived after the event `seq`.
pub(super) async fn is_restored(
    conn: &mut Conn<'_>,
    source: &Source,
    seq: i64,
    others: &[EventSummary],
) -> Result<bool> {
    for other in others.iter().filter(|other| other.seq > seq) {
        if remap(conn, source, other.seq).await?.restores {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads what the preset's rules say about a stored event.
pub(super) async fn remap(conn: &mut Conn<'_>, source: &Source, seq: i64) -> Result<RemappedEvent> {
    let event = find_event(conn, seq).await?;
    Ok(event
        .map(|event| source.mapping.remap(&event))
        .unwrap_or_default())
}

//! Sorts an entity's stored events.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_engine::apply::stored::PositionedEvent;
use sekali_engine::sources::source::Source;
use sekali_engine::store::{EventSummary, read_attempts};
use sekali_model::event::EntityKey;
use sekali_model::order::origins::Origins;
use sekali_model::order::{Position, Standing};
use sekali_model::reason::{Reason, Status};

/// Returns whether an event with this status has had its turn. A dead letter has not.
pub(super) fn is_applied(status: Option<Status>) -> bool {
    matches!(
        status,
        Some(
            Status::Processed
                | Status::IgnoredOutOfOrder
                | Status::IgnoredUnmatched
                | Status::IgnoredTransition
        )
    )
}

/// Moves the events that arrived before the entity's last reset, and were applied after it, behind those that it discarded.
pub(super) async fn revive(
    conn: &mut Conn<'_>,
    origins: &Origins,
    events: &mut Vec<EventSummary>,
) -> Result<()> {
    let Some((reset_ms, last)) = origins
        .epoch
        .zip(events.iter().rposition(|event| event.precedes_reset))
    else {
        return Ok(());
    };
    let (later, mut revived) = (events.split_off(last + 1), Vec::new());
    for event in std::mem::take(events) {
        // A reset clears the origins, and they outlive the attempts.
        let is_origin = origins
            .events()
            .iter()
            .any(|origin| origin.event_id == event.position.event_id);
        let attempts = read_attempts(conn, event.seq).await?;
        if is_origin
            || attempts
                .iter()
                .any(|attempt| attempt.was_newest && attempt.started_at > reset_ms)
        {
            revived.push(EventSummary {
                precedes_reset: false,
                ..event
            });
        } else {
            events.push(event);
        }
    }
    if let Some(discarded) = events.last_mut() {
        discarded.precedes_reset = true;
    }
    events.extend(revived.into_iter().chain(later));
    Ok(())
}

/// Sorts events from oldest to newest. `events` is in arrival order, apart from what [`revive`] has moved, and `last` is the entity's position.
///
/// This is an insertion sort because it reuses the workers' comparison. That comparison may query the database, and it
/// prefers the earlier of two events with the same version.
pub(super) async fn sort(
    conn: &mut Conn<'_>,
    source: &Source,
    key: &EntityKey,
    events: Vec<EventSummary>,
    last: Option<&Position>,
) -> Result<Vec<EventSummary>> {
    let mut sorted: Vec<EventSummary> = Vec::with_capacity(events.len());
    // The events before this index came before a reset, and are older than all others.
    let mut reset_at = 0;
    let is_last =
        |event: &EventSummary| last.is_some_and(|last| last.event_id == event.position.event_id);
    for mut event in events {
        let precedes_reset = event.precedes_reset;
        if is_applied(event.status) || event.status == Some(Status::Erased) {
            let positioned = PositionedEvent::of_stored(source, key, &event);
            let mut index = sorted.len();
            while index > reset_at {
                let other = &sorted[index - 1];
                // Workers do not apply events strictly in arrival order, so their decision takes precedence.
                let were_compared = [event.status, other.status].iter().all(|status| {
                    matches!(status, Some(Status::Processed | Status::IgnoredOutOfOrder))
                });
                let is_newer = if were_compared && (is_last(&event) || is_last(other)) {
                    is_last(&event)
                } else {
                    match positioned.compare(conn, Some(&other.position)).await?.0 {
                        Standing::Stale(Reason::EqualVersion) => {
                            (event.status, other.status)
                                == (Some(Status::Processed), Some(Status::IgnoredOutOfOrder))
                        }
                        standing => standing == Standing::Newer,
                    }
                };
                if is_newer {
                    break;
                }
                index -= 1;
            }
            event.position = match last {
                Some(last) if is_last(&event) => last.clone(),
                _ => {
                    positioned.position_after(sorted[..index].last().map(|before| &before.position))
                }
            };
            sorted.insert(index, event);
        }
        if precedes_reset {
            reset_at = sorted.len();
        }
    }
    Ok(sorted)
}

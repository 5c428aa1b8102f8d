//! Puts an entity's stored events in their order.

use crate::db::Conn;
use crate::error::Result;
use crate::event::EntityKey;
use crate::order::{Position, Standing};
use crate::reason::{Reason, Status};
use crate::source::Source;
use crate::store::Known;
use crate::worker::tie::Placed;

/// Sorts events from the oldest to the newest. They are given as they arrived, and `last` is the entity's position.
///
/// It sorts by insertion, because the comparison is the workers' own: it may ask the database, and of two events with one version
/// it favours the one that was there first.
pub(super) async fn sort(
    conn: &mut Conn<'_>,
    source: &Source,
    key: &EntityKey,
    events: Vec<Known>,
    last: Option<&Position>,
) -> Result<Vec<Known>> {
    let mut sorted: Vec<Known> = Vec::with_capacity(events.len());
    // The events before this index came before a reset, and are older than all others.
    let mut reset_at = 0;
    for event in events {
        let precedes_reset = event.precedes_reset;
        if matches!(
            event.status,
            Some(Status::Processed | Status::IgnoredOutOfOrder | Status::IgnoredUnmatched)
        ) {
            let placed = Placed {
                source,
                key,
                seq: event.seq,
                position: &event.position,
                is_accepted_variant: event.is_accepted_variant,
            };
            let mut index = sorted.len();
            while index > reset_at {
                let other = &sorted[index - 1];
                let (standing, _) = placed.stand(conn, Some(&other.position)).await?;
                // Workers do not apply events strictly as they arrived, so what they decided counts too.
                let has_won = (last == Some(&event.position)
                    && other.status != Some(Status::IgnoredUnmatched))
                    || (standing == Standing::Stale(Reason::EqualVersion)
                        && event.status == Some(Status::Processed)
                        && other.status == Some(Status::IgnoredOutOfOrder));
                if standing == Standing::Newer || has_won {
                    break;
                }
                index -= 1;
            }
            sorted.insert(index, event);
        }
        if precedes_reset {
            reset_at = sorted.len();
        }
    }
    Ok(sorted)
}

//! Finds the notice of a thin event.
//! The event itself only says when its object was read, and not how or when it arrived.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, Value, from_row};
use sekali_sources::Notice;

/// What a notice knows about the event that it has announced.
#[derive(Clone, Copy)]
pub(crate) struct StoredNotice {
    /// The event's time at the provider, in nanoseconds UTC.
    pub(crate) occurred_at: Option<i64>,
    /// Whether `reconcile` has filled it in.
    pub(crate) is_filled: bool,
}

static NOTICE: Select = Select::new(
    "occurred_at, case when origin = 'reconciled' then 1 else 0 end as is_filled",
    "webhook_inbox",
    "source = {0} and scope = {1} and event_id = {2}",
    &[Kind::Key, Kind::Key, Kind::Key],
);

/// Returns the notice of each event that is a thin one.
/// An event is given by its source, its tenant and its id.
pub(crate) async fn notices_of(
    conn: &mut Conn<'_>,
    events: &[[&str; 3]],
) -> Result<Vec<Option<StoredNotice>>> {
    let mut notices = vec![None; events.len()];
    if events.is_empty() {
        return Ok(notices);
    }

    let ids = Vec::from_iter(events.iter().map(|[_, _, id]| Notice::stored_id(id)));
    let mut rows = ValueRows::with_capacity(3, events.len());
    for ([source, scope, _], id) in events.iter().zip(&ids) {
        rows.push([*source, scope, id].map(Value::Text));
    }

    let found = conn.select_all(&NOTICE, &rows, |index, row| {
        Ok((
            index,
            from_row!(row => StoredNotice { occurred_at, is_filled }),
        ))
    });
    for (index, notice) in found.await.step("read the notices of thin events")? {
        notices[index] = Some(notice);
    }
    Ok(notices)
}

//! A moment in Sekali's store, which tells a command's own events from earlier ones,
//! and the test of whether Sekali is still at work on one.

use sekali_db::Store;
use sekali_engine::store::EventFilter;
use sekali_model::reason::Status;
use sekali_status::reports::ListEvents;
use sekali_status::reports::messages::NewestMessages;

/// The sequence numbers of a source's newest event and newest message at some moment.
#[derive(Clone, Copy, Default)]
pub(crate) struct Mark {
    pub(crate) event: i64,
    pub(crate) message: i64,
}

impl Mark {
    /// Reads the mark of the present.
    pub(crate) async fn read(store: &Store, source: &str) -> anyhow::Result<Self> {
        let messages = store.read(NewestMessages::new(source, 0, 1)).await?;
        let newest = ListEvents {
            filter: EventFilter {
                source: Some(source.to_owned()),
                ..EventFilter::default()
            },
            before_seq: None,
            limit: 1,
        };
        let events = store.read(newest).await?.events;
        Ok(Self {
            event: events.first().map_or(0, |event| event.seq),
            message: messages.first().map_or(0, |message| message.seq),
        })
    }
}

/// Returns whether an event or a message is being worked on, has not been tried yet, or has a retry
/// that is due by `until_ms`.
pub(crate) fn is_at_work(
    status: &str,
    reason: &Option<String>,
    due_at: Option<i64>,
    until_ms: i64,
) -> bool {
    let status = Status::from_code(status);
    let is_due = reason.is_none() || due_at.is_some_and(|at| at <= until_ms);
    status == Some(Status::Processing) || (status.is_some_and(Status::is_pending) && is_due)
}

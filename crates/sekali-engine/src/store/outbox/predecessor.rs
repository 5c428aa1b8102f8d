//! Finds the earlier message with the same order key, for which a message may have to wait.

use sekali_db::Kind;
use sekali_db::rows::Select;
use sekali_model::reason::Status;

/// An earlier message with the same order key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Predecessor {
    pub(crate) seq: i64,
    pub(crate) status: Status,
    /// Its due time in milliseconds UTC, if it is scheduled.
    pub(crate) due_at_ms: Option<i64>,
}

/// Finds the nearest earlier message with the same order key that is either blocking or sent.
/// The search can stop at a sent message, because nothing before it was blocking.
///
/// Example: message 1 is sent, 2 is a dead letter, and 3 is claimed.
/// If dead letters block, the query finds 2, and 3 waits. Otherwise it finds 1, and 3 is sent.
///
/// Parameters: order key, message `seq`, limit (1), whether dead letters block.
pub(super) static PREDECESSOR: Select = Select::new(
    "seq, processing_status, next_attempt_at, processed_at",
    "webhook_outbox",
    "order_key = {0} and seq < {1} and (processing_status in ('processed', 'received', 'processing', 'failed') \
     or (processing_status = 'dead_letter' and {3} = 1))",
    &[Kind::Int, Kind::Int, Kind::Int, Kind::Int],
)
.reading("seq desc", 2, "webhook_outbox_order");

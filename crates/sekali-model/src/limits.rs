//! The limits on stored values, and the bounds on the engine's queues, batches and times.
//!
//! A limit that only one module needs is a constant in that module.

use std::time::Duration;

/// The longest event id, scope, event type, entity type and entity id, in bytes.
pub const MAX_KEY_BYTES: usize = 255;
/// The longest source URL, in bytes.
pub const MAX_URL_BYTES: usize = 2048;
/// The longest content hash and producer, in bytes.
pub const MAX_TEXT_BYTES: usize = 255;
/// The longest error message that is stored, in bytes.
pub const MAX_MESSAGE_BYTES: usize = 1000;
/// The longest detail and the longest secret of a handshake, in bytes.
pub const MAX_DETAIL_BYTES: usize = 2048;
/// How many variants of an event are kept as evidence; more are only counted.
pub const MAX_VARIANTS: i64 = 16;
/// Sentinel for `next_attempt_at`: never retried automatically. It is the end of the year 9999.
pub const NEVER_MS: i64 = 253_402_300_799_000;
/// The longest that an event dated in the future may be delayed, in milliseconds (24 h).
pub const MAX_HOLD_MS: i64 = 24 * 3600 * 1000;

/// Bounds on queues, batches and times of the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Requests that may wait for admission, however many events each has.
    /// Further requests get a 503.
    pub admission_queue_len: usize,
    /// Events per admission transaction. A larger request gets its own transaction.
    pub admission_batch_len: usize,
    /// Body bytes per admission transaction. A larger request gets its own transaction.
    pub admission_batch_bytes: usize,
    /// Concurrent admission transactions, if the store has more than one writer.
    pub admission_batches_at_once: usize,
    /// Rejected deliveries that may wait to be written; more are only counted.
    pub rejected_queue_len: usize,
    /// Rejected deliveries that get a row of their own per source and minute; more are only
    /// counted.
    pub rejected_rows_per_minute: u32,
    /// Events that a worker claims at once.
    pub claim_len: usize,
    /// Events per apply transaction.
    pub apply_len: usize,
    /// Body bytes that a worker claims at once.
    pub claim_bytes: usize,
    /// How long a lease lasts without renewal.
    pub lease: Duration,
    /// The time after which an apply transaction yields to waiting deliveries.
    pub apply_budget: Duration,
    /// The timeout for the statements of one event.
    pub effect_timeout: Duration,
    /// How often to poll for work that came without a notification.
    /// An idle node on a database server polls less often.
    pub poll: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            admission_queue_len: 4096,
            admission_batch_len: 256,
            admission_batch_bytes: 1024 * 1024,
            admission_batches_at_once: 2,
            rejected_queue_len: 1024,
            rejected_rows_per_minute: 600,
            claim_len: 256,
            apply_len: 256,
            claim_bytes: 4 * 1024 * 1024,
            lease: Duration::from_secs(30),
            apply_budget: Duration::from_millis(20),
            effect_timeout: Duration::from_secs(1),
            poll: Duration::from_secs(1),
        }
    }
}

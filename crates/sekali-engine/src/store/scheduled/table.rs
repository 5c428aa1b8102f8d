//! SQL for scheduled rows, shared by the inbox and the outbox.

use sekali_db::Kind;
use sekali_db::rows::{Select, Update};

/// The statements for the scheduled rows of one table.
pub(in crate::store) struct ScheduledTable {
    /// Locks a source's earliest due rows. A due row that is `processing` has an expired lease.
    pub(super) lock_due: Select,
    /// Reads the due time of a source's earliest due row, without locking it.
    pub(super) first_due: Select,
    /// Leases a row and counts an attempt.
    /// It needs no condition on the old state, because the transaction has locked the row.
    pub(super) lease_locked: Update,
    /// Leases a row and counts an attempt, if the row is still queued through its chunk: `received`
    /// and without a due time.
    pub(super) lease_from_chunk: Update,
    /// Ends a lease and takes back its attempt. Requires the lease's token.
    pub(super) release: Update,
    /// Extends a lease. Requires the lease's token.
    pub(super) renew: Update,
    /// Makes all leased rows due now, so that the next claims take them over.
    pub(super) expire: &'static str,
}

/// Builds the statements for `$table`. `$column` holds the source or destination, `$index` orders
/// its rows by due time, and `$bytes` is the SQL expression for a row's body size.
macro_rules! table {
    ($table:literal, $column:literal, $index:literal, $bytes:literal) => {
        ScheduledTable {
            // Parameters: source or destination, now, limit, earliest due time.
            lock_due: Select::new(
                concat!("seq, processing_status, ", $bytes, " as bytes, next_attempt_at"),
                $table,
                concat!(
                    $column,
                    " = {0} and next_attempt_at between {3} and {1} \
                     and processing_status in ('received', 'failed', 'processing')"
                ),
                &[Kind::Key, Kind::Int, Kind::Int, Kind::Int],
            )
            .taking("next_attempt_at, seq", 2, $index),
            // Parameters: source or destination, now, earliest due time, limit (1).
            first_due: Select::new(
                "next_attempt_at",
                $table,
                concat!(
                    $column,
                    " = {0} and next_attempt_at between {2} and {1} \
                     and processing_status in ('received', 'failed', 'processing')"
                ),
                &[Kind::Key, Kind::Int, Kind::Int, Kind::Int],
            )
            .reading("next_attempt_at, seq", 3, $index),
            lease_locked: Update::new(
                $table,
                "processing_status = 'processing', attempts = attempts + 1, lease_until = {1}, next_attempt_at = {1}, \
                 lease_holder = {2}",
                "seq = {0}",
                &[Kind::Int, Kind::Int, Kind::Key],
            ),
            lease_from_chunk: Update::new(
                $table,
                "processing_status = 'processing', attempts = attempts + 1, lease_until = {1}, next_attempt_at = {1}, \
                 lease_holder = {2}",
                "seq = {0} and processing_status = 'received' and next_attempt_at is null",
                &[Kind::Int, Kind::Int, Kind::Key],
            ),
            release: Update::new(
                $table,
                "processing_status = 'received', next_attempt_at = {1}, attempts = attempts - 1, lease_until = null, \
                 lease_holder = null",
                "seq = {0} and lease_holder = {2} and processing_status = 'processing'",
                &[Kind::Int, Kind::Int, Kind::Key],
            ),
            renew: Update::new(
                $table,
                "lease_until = {1}, next_attempt_at = {1}",
                "seq = {0} and lease_holder = {2} and processing_status = 'processing'",
                &[Kind::Int, Kind::Int, Kind::Key],
            ),
            // Only a row that is `processing` has a lease.
            expire: concat!(
                "update ",
                $table,
                " set next_attempt_at = ? \
                 where next_attempt_at > ? and processing_status = 'processing' and lease_until is not null"
            ),
        }
    };
}

pub(in crate::store) static OF_EVENTS: ScheduledTable = table!(
    "webhook_inbox",
    "source",
    "webhook_inbox_parked",
    "(select coalesce(p.raw_bytes, length(p.body)) from webhook_payloads p where p.seq = webhook_inbox.seq)"
);
pub(in crate::store) static OF_MESSAGES: ScheduledTable = table!(
    "webhook_outbox",
    "destination",
    "webhook_outbox_parked",
    "bytes"
);

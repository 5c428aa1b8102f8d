//! SQL for queue chunks, shared by the event queue and the message queue.

use sekali_db::Kind;
use sekali_db::rows::{Delete, Insert, OnConflict, Select, Update};

/// The statements for one chunk table.
pub(in crate::store) struct ChunkTable {
    pub(super) insert: Insert,
    /// Locks a source's oldest chunks whose lease is absent or expired.
    pub(super) lock_free: Select,
    /// Leases a chunk. It needs no condition on the old lease, because the claim has locked the
    /// row.
    pub(super) lease: Update,
    /// Removes from a locked, free chunk the events that a split has moved to a new chunk.
    pub(super) shrink_free: Update,
    /// Removes the finished events from a chunk, and extends or releases the lease.
    /// Requires the lease's token.
    pub(super) shrink_leased: Update,
    /// Deletes a chunk whose events are all finished. Requires the lease's token.
    pub(super) delete_leased: Delete,
    /// Extends a lease. Requires the lease's token.
    pub(super) renew: Update,
    /// Deletes a chunk that the claim has locked.
    pub(super) delete_locked: Delete,
    /// Ends all leases now. The tokens stay, and the next claim treats the chunks like those of a
    /// dead worker.
    pub(super) expire: &'static str,
    /// Finds a source's lowest and highest chunk id.
    pub(super) bounds: Select,
}

/// Builds the statements for `$table`.
/// `$column` holds the source or destination, and `$index` starts with it.
macro_rules! table {
    ($table:literal, $column:literal, $index:literal) => {
        ChunkTable {
            insert: Insert::new(
                $table,
                &[
                    ($column, Kind::Key),
                    ("seqs", Kind::Text),
                    ("events", Kind::Int),
                    ("bytes", Kind::Int),
                    ("received_at", Kind::Int),
                    ("lease_until", Kind::Int),
                    ("lease_holder", Kind::Key),
                ],
                OnConflict::Fail,
            )
            .returning(concat!("id, ", $column)),
            // Parameters: source or destination, lowest id, now, limit.
            lock_free: Select::new(
                "id, seqs, bytes, received_at, lease_until",
                $table,
                concat!(
                    $column,
                    " = {0} and id >= {1} and (lease_until is null or lease_until <= {2})"
                ),
                &[Kind::Key, Kind::Int, Kind::Int, Kind::Int],
            )
            .taking("id", 3, $index),
            lease: Update::new(
                $table,
                "lease_until = {1}, lease_holder = {2}",
                "id = {0}",
                &[Kind::Int, Kind::Int, Kind::Key],
            ),
            shrink_free: Update::new(
                $table,
                "seqs = {1}, events = {2}, bytes = {3}",
                "id = {0}",
                &[Kind::Int, Kind::Text, Kind::Int, Kind::Int],
            ),
            // Parameters: id, present token, seqs, number of events, new end of the lease, new
            // token.
            shrink_leased: Update::new(
                $table,
                "seqs = {2}, events = {3}, lease_until = {4}, lease_holder = {5}",
                "id = {0} and lease_holder = {1}",
                &[
                    Kind::Int,
                    Kind::Key,
                    Kind::Text,
                    Kind::Int,
                    Kind::Int,
                    Kind::Key,
                ],
            ),
            delete_leased: Delete::new(
                $table,
                "id = {0} and lease_holder = {1}",
                &[Kind::Int, Kind::Key],
            )
            .by_primary_key(),
            renew: Update::new(
                $table,
                "lease_until = {2}",
                "id = {0} and lease_holder = {1}",
                &[Kind::Int, Kind::Key, Kind::Int],
            ),
            delete_locked: Delete::new($table, "id = {0}", &[Kind::Int]).by_primary_key(),
            expire: concat!(
                "update ",
                $table,
                " set lease_until = ? where lease_holder is not null and lease_until > ?"
            ),
            bounds: Select::new(
                "min(id) as first_id, max(id) as last_id",
                $table,
                concat!($column, " = {0} and id >= {1}"),
                &[Kind::Key, Kind::Int],
            )
            .summing(),
        }
    };
}

pub(in crate::store) static OF_EVENTS: ChunkTable =
    table!("webhook_parcels", "source", "webhook_parcels_source");
pub(in crate::store) static OF_MESSAGES: ChunkTable = table!(
    "webhook_outbox_parcels",
    "destination",
    "webhook_outbox_parcels_line"
);

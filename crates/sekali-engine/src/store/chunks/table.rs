//! SQL for queue chunks, shared by the event queue and the message queue.

use sekali_db::Kind;
use sekali_db::rows::{Delete, Insert, OnConflict, Select, Update};

/// The statements for one chunk table.
pub(in crate::store) struct ChunkTable {
    pub(super) new: Insert,
    pub(super) free: Select,
    pub(super) lease: Update,
    pub(super) shrink_free: Update,
    pub(super) keep: Update,
    pub(super) done: Delete,
    pub(super) renew: Update,
    pub(super) remove: Delete,
    pub(super) expire: &'static str,
    pub(super) bounds: Select,
}

/// Builds the statements for `$table`. `$column` holds the source or destination, and `$index` starts with it.
macro_rules! table {
    ($table:literal, $column:literal, $index:literal) => {
        ChunkTable {
            new: Insert::new(
                $table,
                &[
                    ($column, Kind::Key),
                    ("seqs", Kind::Text),
                    ("events", Kind::Int),
                    ("bytes", Kind::Int),
                    ("received_at", Kind::Int),
                    ("lease_until", Kind::Int),
                    ("lease_token", Kind::Key),
                ],
                OnConflict::Fail,
            )
            .returning(concat!("id, ", $column)),
            // Parameters: source or destination, lowest id, now, limit.
            free: Select::new(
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
                "lease_until = {1}, lease_token = {2}",
                "id = {0}",
                &[Kind::Int, Kind::Int, Kind::Key],
            ),
            shrink_free: Update::new(
                $table,
                "seqs = {1}, events = {2}, bytes = {3}",
                "id = {0}",
                &[Kind::Int, Kind::Text, Kind::Int, Kind::Int],
            ),
            keep: Update::new(
                $table,
                "seqs = {2}, events = {3}, lease_until = {4}, lease_token = {5}",
                "id = {0} and lease_token = {1}",
                &[
                    Kind::Int,
                    Kind::Key,
                    Kind::Text,
                    Kind::Int,
                    Kind::Int,
                    Kind::Key,
                ],
            ),
            done: Delete::new(
                $table,
                "id = {0} and lease_token = {1}",
                &[Kind::Int, Kind::Key],
            )
            .by_primary_key(),
            renew: Update::new(
                $table,
                "lease_until = {2}",
                "id = {0} and lease_token = {1}",
                &[Kind::Int, Kind::Key, Kind::Int],
            ),
            remove: Delete::new($table, "id = {0}", &[Kind::Int]).by_primary_key(),
            expire: concat!(
                "update ",
                $table,
                " set lease_until = ? where lease_token is not null and lease_until > ?"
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

//! An index from the key of a user's row to the events that name that row.
//! Operators use it to learn why a row has its values.
//!
//! A key that equals its event's entity id is left out, because the position index finds those
//! events. So a table that simply mirrors entities needs no entries.

// Events that were applied before this index existed have no entries. `events list --key` finds
// those only by their entity's id.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind};
use sha2::{Digest as _, Sha256};

/// The name of the index's table.
pub const TABLE: &str = "webhook_row_keys";

/// The hash of a key's value, and the `seq` of an event that names it.
pub(crate) type RowKeyEntry = (i64, i64);

static ENTRIES: Insert = Insert::new(
    TABLE,
    &[("key_hash", Kind::Int), ("seq", Kind::Int)],
    OnConflict::Ignore,
);

/// Returns the hash under which a value is indexed: the first 8 bytes of its SHA-256, as a
/// big-endian integer.
pub fn hash(value: &str) -> i64 {
    Sha256::digest(value)[..8]
        .iter()
        .fold(0, |number, byte| number << 8 | i64::from(*byte))
}

/// Builds the insert for entries.
pub(super) fn record(entries: &[RowKeyEntry]) -> BulkWrite<'static> {
    let mut rows = ValueRows::with_capacity(2, entries.len());
    for (hash, seq) in entries {
        rows.push([(*hash).into(), (*seq).into()]);
    }
    BulkWrite::insert(&ENTRIES, rows)
}

/// Deletes the entries of the pruned or erased events whose `seq` is in `first..=last`.
pub async fn forget(conn: &mut Conn<'_>, first: i64, last: i64) -> Result<()> {
    const STEP: &str = "delete the keys of rows";
    const FORGET: &str = "delete from webhook_row_keys where seq >= ? and seq <= ? and not exists \
        (select 1 from webhook_inbox i where i.seq = webhook_row_keys.seq and i.processing_status <> 'erased')";
    let deleted = conn.execute(FORGET, &[first.into(), last.into()]).await;
    deleted.step(STEP).map(drop)
}

//! The loop that all watchers share: read the rows after a cursor, then save the result and move
//! the cursor together.
//!
//! Any number of nodes may run it. Each round reads outside of a write transaction, so that
//! SQLite's writer stays free for deliveries. The price is that two nodes may read the same rows.
//! Only the node that moves the cursor saves its result.

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value};

/// Follows a table, and keeps a summary of its rows.
pub(crate) trait Watcher: Sized + 'static {
    /// What a round changes in the summary.
    type Changes: Send + Sync;
    /// Names the work in errors, after the words "could not".
    const STEP: &'static str;

    /// Reads the rows after the cursor. Returns `None` if there is nothing to save.
    fn observe(
        &mut self,
        store: &Store,
    ) -> impl Future<Output = Result<Option<WatchBatch<Self>>>> + Send;

    /// Writes the changes of a round.
    fn save(
        conn: &mut Conn<'_>,
        changes: &Self::Changes,
    ) -> impl Future<Output = Result<()>> + Send;
}

/// The result of one round: a watcher's summary of the rows between two positions of its cursor.
pub(crate) struct WatchBatch<W: Watcher> {
    /// The name of the cursor in `webhook_cursors`.
    pub(crate) cursor: &'static str,
    /// The cursor's stored position, which starts at 0.
    pub(crate) from: i64,
    pub(crate) to: i64,
    /// Whether another round follows at once.
    pub(crate) has_more: bool,
    pub(crate) changes: W::Changes,
}

/// Runs rounds until the watcher has caught up, or another node was faster.
pub(crate) async fn follow(store: &Store, watcher: &mut impl Watcher) -> Result<()> {
    while let Some(round) = watcher.observe(store).await? {
        let has_more = round.has_more;
        let is_saved = store.write(round).await?;
        if !is_saved || !has_more {
            break;
        }
    }
    Ok(())
}

static NEW_CURSOR: Insert = Insert::new(
    "webhook_cursors",
    &[("name", Kind::Key), ("last_id", Kind::Int)],
    OnConflict::Ignore,
);

impl<W: Watcher> Transaction for WatchBatch<W> {
    /// False if another node has moved the cursor.
    type Output = bool;
    const STEP: &'static str = W::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        let moved = move_cursor(conn, self.cursor, self.from, self.to).await;
        let has_moved = moved.step(W::STEP)?;
        if has_moved {
            W::save(conn, &self.changes).await?;
        }
        Ok(has_moved)
    }
}

/// Reads a cursor's position, which starts at 0.
pub async fn read_cursor(conn: &mut Conn<'_>, name: &str) -> Result<i64, DbError> {
    const READ: &str = "select last_id from webhook_cursors where name = ?";
    Ok(conn.query_value(READ, &[name.into()]).await?.unwrap_or(0))
}

/// Moves a cursor. Returns `false` if another node has moved it away from `from`.
pub async fn move_cursor(
    conn: &mut Conn<'_>,
    name: &str,
    from: i64,
    to: i64,
) -> Result<bool, DbError> {
    const MOVE: &str = "update webhook_cursors set last_id = ? where name = ? and last_id = ?";
    if from == 0 {
        let mut rows = ValueRows::with_capacity(2, 1);
        rows.push([Value::Text(name), Value::Int(0)]);
        conn.change(BulkWrite::insert(&NEW_CURSOR, rows)).await?;
    }
    Ok(conn
        .execute(MOVE, &[to.into(), name.into(), from.into()])
        .await?
        > 0)
}

/// Keeps the rounds that are running from saving, so that they cannot overwrite an operator's
/// change. It moves the cursor back by one.
///
/// Nodes of every version notice a moved cursor. The price is that the next round sees one row
/// again, so this does not suit a watcher that counts.
pub(super) async fn cancel_rounds(conn: &mut Conn<'_>, cursor: &str) -> Result<()> {
    const STEP_BACK: &str = "update webhook_cursors set last_id = last_id - 1 where name = ?";
    let moved = conn.execute(STEP_BACK, &[cursor.into()]).await;
    moved.step("move a cursor back").map(drop)
}

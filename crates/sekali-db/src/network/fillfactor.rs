//! Lets PostgreSQL fill the pages of the inbox and the outbox, which the numbered migrations create
//! half empty.
//!
//! A finished event's row is updated once. With half of each page free, a whole batch is updated in
//! place, without new index entries. But most events arrive alone. Their updates need room for only
//! one row, and the rest of the page stays empty while their keys are kept. The price of full pages
//! is that a large batch moves its rows, and writes their index entries again.
//!
//! This migration has no number, because a release refuses to start on a schema with a higher
//! number than its own. Earlier releases work with any `fillfactor`, so their nodes and commands
//! can go on running beside this one.

use sqlx::PgConnection;

use super::migrate::script;
use crate::error::DbError;
use crate::namespace::{literal, qualified};

/// The percentage of a page that inserts fill. The rest is about as large as one row of the inbox.
const FILLFACTOR: u8 = 95;

/// Raises the `fillfactor` of each table that still has 50, if the role owns that table.
/// An operator's own value stays.
///
/// The statement rewrites no row, and its lock blocks neither readers nor writers. It waits for a
/// vacuum or an index build. PostgreSQL cancels an ordinary autovacuum after one second, so the
/// statement gives up after two.
pub(super) async fn raise(db: &mut PgConnection, namespace: Option<&str>) -> Result<(), DbError> {
    let [inbox, outbox] =
        ["webhook_inbox", "webhook_outbox"].map(|table| literal(&qualified(namespace, table)));
    let block = format!(
        "declare half_empty regclass; begin \
            set local lock_timeout = '2s'; \
            for half_empty in select oid from pg_class where oid in (to_regclass({inbox}), to_regclass({outbox})) \
                and 'fillfactor=50' = any(reloptions) and pg_has_role(relowner, 'usage') order by oid \
            loop \
                execute format('alter table %s set (fillfactor = {FILLFACTOR})', half_empty); \
            end loop; \
        end"
    );
    script(db, format!("do {}", literal(&block))).await
}

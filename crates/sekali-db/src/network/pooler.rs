//! Detects a transaction pooler in front of PostgreSQL.
//!
//! Such a pooler lends a server session to a client for one transaction. Whatever the client leaves
//! in the session reaches the next client: settings, temporary functions, prepared statements.
//! Poolers do not announce themselves, so this module compares the ids of the server processes that
//! answer. It only sends simple queries, which leave nothing behind.

// RDS Proxy may pin each connection to one session. That does no harm, since it then acts like a
// pooler in session mode.

use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection as _, PgConnection, Postgres};

use super::driver::Driver as _;
use super::reach::connect;

/// The message about a detected pooler. Callers put the setting's name in front.
pub(super) const FOUND: &str =
    "leads to a transaction pooler (such as PgBouncer, Neon's pooled URL or Supabase's port 6543)";

/// How often the session is checked, because a busy pooler may assign the same one again by chance.
const ROUNDS: usize = 4;
/// The timeout for the second client, which a session pooler keeps waiting if it has no free
/// session.
const SECOND_CLIENT_WITHIN: Duration = Duration::from_secs(3);

/// Returns whether a connection moves between sessions, or shares its session with a second
/// connection.
pub(super) async fn detect(
    db: &mut PgConnection,
    options: &PgConnectOptions,
) -> sqlx::Result<bool> {
    // This misses a pooler if each of the two connections happens to keep a session of its own.
    // So the manual asks users to set `store.pooler` anyway.
    let session = Postgres::backend(db).await?;
    let second = tokio::time::timeout(
        SECOND_CLIENT_WITHIN,
        second_client_is_pooled(options, session),
    );
    // A failed second connection is not evidence of a pooler.
    Ok(matches!(second.await, Ok(Ok(true))) || changes_session(db, session).await?)
}

async fn second_client_is_pooled(
    options: &PgConnectOptions,
    session_of_first: i64,
) -> sqlx::Result<bool> {
    let mut db = connect::<Postgres>(options.clone()).await?.db;
    let session = Postgres::backend(&mut db).await?;
    let is_pooled = session == session_of_first || changes_session(&mut db, session).await?;
    let _ = db.close().await;
    Ok(is_pooled)
}

async fn changes_session(db: &mut PgConnection, session: i64) -> sqlx::Result<bool> {
    for _ in 0..ROUNDS {
        if Postgres::backend(db).await? != session {
            return Ok(true);
        }
    }
    Ok(false)
}

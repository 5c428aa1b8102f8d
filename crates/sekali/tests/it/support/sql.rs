//! Raw SQL on the engine's database.

use sekali_db::error::{DbError, Result};
use sekali_db::{Conn, Database, Row, Setup, Store, Transaction};
use sekali_testkit::{mysql, postgres};

use super::Rig;

impl Rig {
    /// Runs a script.
    pub(crate) async fn script(&self, sql: &str) -> Result<()> {
        for sql in super::dialect::translated(sql) {
            self.engine.store().write(Setup { sql }).await?;
        }
        Ok(())
    }

    /// Runs a query and returns every value as text, with null as `-`.
    pub(crate) async fn query(&self, sql: &str) -> Vec<Vec<String>> {
        query(self.engine.store(), sql).await
    }

    /// Runs a query and joins all values with spaces.
    pub(crate) async fn column(&self, sql: &str) -> String {
        let rows = self.query(sql).await;
        rows.concat().join(" ")
    }

    /// Waits until a session on a database server is waiting for a lock.
    pub(crate) async fn blocked(&self) {
        let is_postgres = matches!(self.engine.store().database(), Database::Postgres(_));
        self.until("a session waits for a lock", async || {
            if is_postgres {
                return self.column(postgres::LOCK_WAITS).await != "0";
            }
            tokio::time::sleep(mysql::lock_waits_pause()).await;
            self.column(mysql::LOCK_WAITS).await != "0"
        })
        .await;
    }
}

/// Runs a query and returns every value as text, with null as `-`.
pub(crate) async fn query(store: &Store, sql: &str) -> Vec<Vec<String>> {
    let sql = super::dialect::query(sql);
    // `Query` uses `set local` on PostgreSQL, which needs a transaction.
    let rows = if store.is_alone() {
        store.read(Query { sql }).await
    } else {
        store.write(Query { sql }).await
    };
    rows.unwrap()
}

/// Runs a script.
pub(crate) async fn script(store: &Store, sql: &str) {
    for sql in super::dialect::translated(sql) {
        store.write(Setup { sql }).await.unwrap();
    }
}

pub(super) const QUERY_STEP: &str = "run a test's query";

struct Query {
    sql: String,
}

impl Transaction for Query {
    type Output = Vec<Vec<String>>;
    const STEP: &'static str = QUERY_STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        if let Conn::Postgres { .. } = conn {
            // The engine disables sequential scans because it reads by key.
            // Tests read whole tables.
            let all = "set local enable_seqscan = on";
            conn.script(all).await.unwrap();
        }
        conn.fetch(&self.sql, &[], |row| Ok(texts(row)))
            .await
            .map_err(|source: DbError| sekali_db::error::Error::Store {
                step: Self::STEP,
                source,
            })
    }
}

#[expect(clippy::disallowed_methods, reason = "reads the columns of any query")]
fn texts(row: &Row<'_>) -> Vec<String> {
    let mut texts = Vec::new();
    for index in 0..row.len() {
        texts.push(match (row.opt_int(index), row.opt_text(index)) {
            (Ok(number), _) => number.map_or_else(|| "-".to_owned(), |number| number.to_string()),
            (_, Ok(text)) => text.unwrap_or_else(|| "-".to_owned()),
            _ => "(bytes)".to_owned(),
        });
    }
    texts
}

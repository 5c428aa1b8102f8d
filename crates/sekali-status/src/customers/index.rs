//! Reads the index of stored customer ids.
//!
//! Each query repeats the condition of the partial index, and asks for an order that only this
//! index has. Otherwise the query planner could walk the whole inbox by `seq` if it estimates that
//! the customer has many events.
//!
//! That is not enough on PostgreSQL. Without statistics, it expects one row for `source = ?` and a
//! scope, and takes whichever index has fewer levels. If that is the index of event ids, it reads
//! all events of the source. So there the queries start at a position that only this index can
//! find, read the next few entries, and then drop those of other customers. MySQL and MariaDB
//! cannot seek to such a position.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::event::CustomerKey;

const STEP: &str = "look for a customer's id";
const WITH_ID: &str = "from webhook_inbox where customer_id = ? and customer_id <> '' and source = ? \
    and processing_status <> 'erased'";
const ENTRIES: &str = "select customer_id, source, scope, seq from webhook_inbox \
    where customer_id <> '' and processing_status <> 'erased'";

/// Lists the sequence numbers of a customer's newest events before `below`.
pub(super) struct NewestEvents {
    pub(super) customer: CustomerKey,
    pub(super) below: i64,
    pub(super) limit: usize,
}

impl Transaction for NewestEvents {
    type Output = Vec<i64>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        let CustomerKey { source, scope, id } = &self.customer;
        let [id, source, scope] = [id, source, scope].map(|text| Value::Text(text));
        let below = Value::Int(self.below);
        let limit = self.limit;

        let (sql, values) = if matches!(conn, Conn::Postgres { .. }) {
            let sql = format!(
                "select seq from ({ENTRIES} and (customer_id, source, scope, seq) < (?, ?, ?, ?) \
                 order by customer_id desc, source desc, scope desc, seq desc limit {limit}) entries \
                 where customer_id = ? and source = ? and scope = ? order by seq desc"
            );
            (sql, vec![id, source, scope, below, id, source, scope])
        } else {
            let sql = format!(
                "select seq {WITH_ID} and scope >= ? and scope <= ? and seq < ? \
                 order by scope desc, seq desc limit {limit}"
            );
            (sql, vec![id, source, scope, scope, below])
        };
        conn.query_column(&sql, &values).await.step(STEP)
    }
}

/// Lists the customers that have this id in the given sources.
/// Each tenant that uses the id is a separate customer.
pub(super) struct WithId {
    pub(super) id: String,
    pub(super) sources: Vec<String>,
    pub(super) limit: usize,
}

impl Transaction for WithId {
    type Output = Vec<CustomerKey>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<CustomerKey>> {
        let mut customers = Vec::new();
        for source in &self.sources {
            let mut last = None;
            while customers.len() < self.limit {
                let Some(scope) = next_scope(conn, &self.id, source, last.as_deref()).await? else {
                    break;
                };
                last = Some(scope.clone());
                customers.push(CustomerKey {
                    source: source.clone(),
                    scope,
                    id: self.id.clone(),
                });
            }
        }
        Ok(customers)
    }
}

/// Skips to the next tenant that uses an id. `distinct` would read every event of the customer.
async fn next_scope(
    conn: &mut Conn<'_>,
    id: &str,
    source: &str,
    after: Option<&str>,
) -> Result<Option<String>> {
    let operator = if after.is_some() { ">" } else { ">=" };
    let [id, source, scope] = [id, source, after.unwrap_or_default()].map(Value::Text);

    let (sql, values) = if matches!(conn, Conn::Postgres { .. }) {
        let sql = format!(
            "select scope from ({ENTRIES} and (customer_id, source, scope) {operator} (?, ?, ?) \
             order by customer_id, source, scope, seq limit 1) entries \
             where customer_id = ? and source = ?"
        );
        (sql, vec![id, source, scope, id, source])
    } else {
        let sql =
            format!("select scope {WITH_ID} and scope {operator} ? order by scope, seq limit 1");
        (sql, vec![id, source, scope])
    };
    conn.query_value(&sql, &values).await.step(STEP)
}

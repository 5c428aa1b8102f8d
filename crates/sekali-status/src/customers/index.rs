//! Reads the index of stored customer ids.
//!
//! Each query repeats the condition of the partial index, and asks for an order that only this index has. Otherwise the query planner
//! could walk the whole inbox by `seq` if it estimates that the customer has many events.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::event::CustomerKey;

const STEP: &str = "look for a customer's id";
const WITH_ID: &str = "from webhook_inbox where customer_id = ? and customer_id <> '' and source = ? \
    and processing_status <> 'erased'";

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
        let sql = format!(
            "select seq {WITH_ID} and scope >= ? and scope <= ? and seq < ? order by scope desc, seq desc limit {}",
            self.limit
        );
        let mut values = [id, source, scope, scope]
            .map(|text| Value::Text(text))
            .to_vec();
        values.push(self.below.into());
        conn.query_column(&sql, &values).await.step(STEP)
    }
}

/// Lists the customers that have this id in the given sources. Each tenant that uses the id is a separate customer.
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
            let (mut last, mut operator) = (String::new(), ">=");
            while customers.len() < self.limit {
                // Skips to the next tenant. `distinct` would read every event of the customer.
                let sql = format!(
                    "select scope {WITH_ID} and scope {operator} ? order by scope, seq limit 1"
                );
                let values = [&self.id, source, &last].map(|text| Value::Text(text));
                let Some(scope) = conn.query_value::<String>(&sql, &values).await.step(STEP)?
                else {
                    break;
                };
                (last, operator) = (scope.clone(), ">");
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

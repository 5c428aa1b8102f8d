//! Finds the customers that a mirror has. One that was only imported has no event.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value, from_row};
use sekali_engine::store::row_keys::hash;
use sekali_model::event::CustomerKey;

/// Lists the customers of all mirrors that have an id, or an address in lower case.
pub(super) struct FindMirrored {
    pub(super) id: String,
    pub(super) address: Option<String>,
    pub(super) limit: usize,
}

impl Transaction for FindMirrored {
    type Output = Vec<CustomerKey>;
    const STEP: &'static str = "look for a customer in the mirror";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let (condition, value) = match &self.address {
            Some(address) => ("address_hash = ?", hash(address).into()),
            None => (
                "customer_id = ? and object_id = customer_id",
                Value::Text(&self.id),
            ),
        };
        let sql = format!(
            "select distinct source, scope, customer_id from webhook_mirror_rows where {condition} and deleted = 0 limit {}",
            self.limit
        );
        let values = [value];
        let found = conn.query(&sql, &values, |row| {
            Ok(from_row!(row => CustomerKey { source, scope, id: row.get("customer_id")? }))
        });
        found.await.step(Self::STEP)
    }
}

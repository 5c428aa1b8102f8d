//! Lists the reads of customers that have been asked for, and that no state has answered yet.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};

/// A read that has yet to bring a state.
pub struct OpenRead {
    /// The customer's id, unless only another object names it so far.
    pub customer: Option<String>,
    /// The number of the event that has asked for it.
    pub event_seq: Option<i64>,
    /// Whether Sekali has stopped trying.
    pub is_given_up: bool,
    /// Why the last try failed.
    pub problem: Option<String>,
}

/// Lists the newest open reads of a source.
pub struct ListOpenReads(pub String);

impl Transaction for ListOpenReads {
    type Output = Vec<OpenRead>;
    const STEP: &'static str = "list the customers to read";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<OpenRead>> {
        const OPEN: &str = "select customer_id, inbox_seq, due_at, problem from webhook_customer_reads \
            where source = ? order by asked_at desc limit 1000";
        let source = [Value::Text(&self.0)];
        let reads = conn.query(OPEN, &source, |row| {
            Ok(OpenRead {
                customer: row.get("customer_id")?,
                event_seq: row.get("inbox_seq")?,
                is_given_up: row.get::<Option<i64>>("due_at")?.is_none(),
                problem: row.get("problem")?,
            })
        });
        reads.await.step(Self::STEP)
    }
}

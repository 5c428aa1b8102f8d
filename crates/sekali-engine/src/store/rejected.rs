//! Stores the latest requests with a wrong signature for debugging, if the source sets
//! `keep_rejected`.
//!
//! These requests are unauthenticated, so every insert also enforces the limit.

use std::sync::Arc;

use bytes::Bytes;
use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::reason::Reason;

/// Stores a rejected request and deletes the oldest ones beyond the limit.
#[derive(Clone, Debug)]
pub struct KeepRejected {
    /// The source's stable id.
    pub source: Arc<str>,
    /// When the request arrived, in milliseconds UTC.
    pub at_ms: i64,
    /// Why the request was refused.
    pub reason: Reason,
    /// The HTTP method.
    pub method: String,
    /// The URL that the sender requested.
    pub url: String,
    /// All headers, as a JSON list of pairs.
    pub headers: String,
    /// The raw body.
    pub body: Bytes,
    /// Maximum number of requests to keep for the source.
    pub keep: u32,
}

const INSERT: &str = "insert into webhook_rejected_requests (source, at_ms, reason, method, url, headers, body) \
    values (?, ?, ?, ?, ?, ?, ?)";

/// Deletes all but a source's newest rows. The inner query finds the newest row beyond the limit.
/// It is wrapped in a derived table, because MySQL does not let a delete select directly from its
/// own table.
const DELETE_OLDEST: &str = "delete from webhook_rejected_requests where source = ? and id <= \
    (select id from (select id from webhook_rejected_requests where source = ? order by id desc limit 1 offset ?) as last)";

impl Transaction for KeepRejected {
    type Output = ();
    const STEP: &'static str = "store a rejected request";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let source = Value::Text(&self.source);
        let values = [
            source,
            self.at_ms.into(),
            Value::Text(self.reason.code()),
            Value::Text(&self.method),
            Value::Text(&self.url),
            Value::Text(&self.headers),
            Value::Bytes(&self.body),
        ];
        conn.execute(INSERT, &values).await.step(Self::STEP)?;

        let values = [source, source, i64::from(self.keep).into()];
        conn.execute(DELETE_OLDEST, &values)
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

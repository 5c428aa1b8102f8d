//! Stores the latest requests with a wrong signature for debugging, if the source sets `keep_rejected`.
//!
//! These requests are unauthenticated, so every insert also enforces the limit.

use std::sync::Arc;

use bytes::Bytes;
use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Transaction, Value};
use sekali_model::reason::Reason;
use serde::Serialize;

/// Stores a rejected request and deletes the oldest ones beyond the limit.
#[derive(Clone, Debug)]
pub struct KeepRejected {
    /// The source's stable id.
    pub source: Arc<str>,
    /// When it arrived, in milliseconds UTC.
    pub at_ms: i64,
    /// Why it was refused.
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
        let bound = [source, source, i64::from(self.keep).into()];
        conn.execute(DELETE_OLDEST, &bound)
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

/// A stored rejected request.
#[derive(Clone, Debug, Serialize)]
pub struct RejectedRow {
    /// The request's id.
    pub id: i64,
    /// The source's stable id.
    pub source: String,
    /// When it arrived, in milliseconds UTC.
    pub at_ms: i64,
    /// Why it was refused.
    pub reason: String,
    /// The HTTP method.
    pub method: String,
    /// The URL that the sender requested.
    #[serde(skip)]
    pub url: String,
    /// All headers, as a JSON list of pairs.
    #[serde(skip)]
    pub headers: String,
    /// The body's size in bytes.
    pub bytes: i64,
    /// The raw body. Empty in the results of [`ListRejected`].
    #[serde(skip)]
    pub body: Vec<u8>,
}

macro_rules! columns {
    ($rest:literal) => {
        concat!(
            "select id, source, at_ms, reason, method, url, headers, length(body) as bytes, ",
            $rest
        )
    };
}

fn read(row: &NamedRow<'_>) -> Result<RejectedRow, DbError> {
    Ok(RejectedRow {
        id: row.get("id")?,
        source: row.get("source")?,
        at_ms: row.get("at_ms")?,
        reason: row.get("reason")?,
        method: row.get("method")?,
        url: row.get("url")?,
        headers: row.get("headers")?,
        bytes: row.get("bytes")?,
        body: row.get::<Option<Vec<u8>>>("body")?.unwrap_or_default(),
    })
}

/// Lists the newest rejected requests, of one source or of all.
#[derive(Clone, Debug)]
pub struct ListRejected {
    /// The source's stable id.
    pub source: Option<String>,
    /// Maximum number of results.
    pub limit: i64,
}

impl Transaction for ListRejected {
    type Output = Vec<RejectedRow>;
    const STEP: &'static str = "list rejected requests";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<RejectedRow>> {
        const LIST: &str = columns!(
            "null as body from webhook_rejected_requests where (? is null or source = ?) order by id desc limit ?"
        );
        let source = self.source.as_deref();
        let values = [source.into(), source.into(), self.limit.into()];
        conn.query(LIST, &values, read).await.step(Self::STEP)
    }
}

/// Reads a rejected request, including its body.
#[derive(Clone, Copy, Debug)]
pub struct FindRejected {
    /// The request's id.
    pub id: i64,
}

impl Transaction for FindRejected {
    type Output = Option<RejectedRow>;
    const STEP: &'static str = "find a rejected request";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<RejectedRow>> {
        const FIND: &str = columns!("body from webhook_rejected_requests where id = ?");
        conn.query_one(FIND, &[self.id.into()], read)
            .await
            .step(Self::STEP)
    }
}

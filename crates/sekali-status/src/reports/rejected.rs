//! Reads the rejected requests that a source with `keep_rejected` has stored.

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Transaction, from_row};
use serde::Serialize;

/// A stored rejected request.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RejectedRow {
    /// The request's id.
    pub id: i64,
    /// The source's stable id.
    pub source: String,
    /// When it arrived, in milliseconds UTC.
    pub at_ms: i64,
    /// Why it was refused.
    pub reason: String,
    /// The id that its first event claims to have. Nothing has verified it.
    pub event_id: Option<String>,
    /// The type that its first event claims to have.
    pub event_type: Option<String>,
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
    Ok(from_row!(row => RejectedRow {
        id, source, at_ms, reason, method, url, headers, bytes,
        event_id: None, event_type: None,
        body: row.get::<Option<Vec<u8>>>("body")?.unwrap_or_default(),
    }))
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

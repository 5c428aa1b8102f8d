//! The log of handshakes: provider requests that carry no event, and their outcomes.
//!
//! Some handshakes carry a secret for the operator, which is stored here and shown only on request.
//! Not all handshakes are verified, so their size is limited and only the newest 1,000 per source
//! are kept.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_model::limits::MAX_DETAIL_BYTES;
use sekali_verify::Secret;

/// Maximum number of handshakes kept per source.
const MAX_HANDSHAKES: i64 = 1000;

/// The outcome of a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeOutcome {
    /// The provider got the answer that it expects.
    Answered,
    /// The request failed verification.
    Refused,
    /// The confirmation URL was called.
    Confirmed,
    /// The confirmation URL could not be called.
    Failed,
}

impl HandshakeOutcome {
    /// Returns the stable code.
    pub fn code(self) -> &'static str {
        match self {
            Self::Answered => "answered",
            Self::Refused => "refused",
            Self::Confirmed => "confirmed",
            Self::Failed => "failed",
        }
    }
}

/// Records a handshake.
#[derive(Clone, Debug)]
pub struct NoteHandshake {
    /// The source's stable id.
    pub source: Arc<str>,
    /// When the handshake arrived, in milliseconds UTC.
    pub at_ms: i64,
    /// The handshake's name.
    pub kind: String,
    /// The handshake's outcome.
    pub outcome: HandshakeOutcome,
    /// The sender's address.
    pub remote_address: Option<String>,
    /// The URL that was called, or the error. Truncated to [`MAX_DETAIL_BYTES`].
    pub detail: Option<String>,
    /// A secret for the operator. Dropped if longer than [`MAX_DETAIL_BYTES`], since a truncated
    /// secret is useless.
    pub secret: Option<Secret>,
}

const INSERT: &str = "insert into webhook_handshakes (source, at_ms, kind, outcome, remote_address, detail, secret) \
    values (?, ?, ?, ?, ?, ?, ?)";

/// Deletes all but a source's newest rows. The inner query finds the newest row beyond the limit.
/// It is wrapped in a derived table, because MySQL does not let a delete select directly from its
/// own table.
const DELETE_OLDEST: &str = "delete from webhook_handshakes where source = ? and id <= \
    (select id from (select id from webhook_handshakes where source = ? order by id desc limit 1 offset ?) as last)";

impl Transaction for NoteHandshake {
    type Output = ();
    const STEP: &'static str = "record a handshake";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let detail = self
            .detail
            .as_deref()
            .map(|text| &text[..text.floor_char_boundary(MAX_DETAIL_BYTES)]);
        let secret = self
            .secret
            .as_ref()
            .map(Secret::reveal)
            .filter(|secret| secret.len() <= MAX_DETAIL_BYTES)
            .map(String::from_utf8_lossy);

        let values = [
            Value::Text(&self.source),
            self.at_ms.into(),
            Value::Text(&self.kind),
            Value::Text(self.outcome.code()),
            self.remote_address.as_deref().into(),
            detail.into(),
            secret.as_deref().into(),
        ];
        conn.execute(INSERT, &values).await.step(Self::STEP)?;

        let source = Value::Text(&self.source);
        let values = [source, source, MAX_HANDSHAKES.into()];
        conn.execute(DELETE_OLDEST, &values)
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

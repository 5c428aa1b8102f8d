//! Lists the handshakes that providers made.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, from_row};
use sekali_verify::Secret;
use serde::Serialize;

/// A recorded handshake.
#[derive(Clone, Debug, Serialize)]
pub struct HandshakeRow {
    /// The source's stable id.
    pub source: String,
    /// When it arrived, in milliseconds UTC.
    pub at_ms: i64,
    /// The handshake's name.
    pub kind: String,
    /// The outcome code.
    pub outcome: String,
    /// The sender's address.
    pub remote_address: Option<String>,
    /// The URL that was called, or the error.
    pub detail: Option<String>,
    /// A secret for the operator. Never serialized.
    #[serde(skip)]
    pub secret: Option<Secret>,
}

/// Lists the newest handshakes, of one source or of all.
#[derive(Clone, Debug)]
pub struct ListHandshakes {
    /// The source's stable id.
    pub source: Option<String>,
    /// Maximum number of results.
    pub limit: i64,
}

const LIST: &str = "select source, at_ms, kind, outcome, remote_address, detail, secret from webhook_handshakes \
    where (? is null or source = ?) order by id desc limit ?";

impl Transaction for ListHandshakes {
    type Output = Vec<HandshakeRow>;
    const STEP: &'static str = "list handshakes";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<HandshakeRow>> {
        let source = self.source.as_deref();
        let values = [source.into(), source.into(), self.limit.into()];
        let rows = conn.query(LIST, &values, |row| {
            Ok(from_row!(row => HandshakeRow {
                source, at_ms, kind, outcome, remote_address, detail,
                secret: row
                    .get::<Option<String>>("secret")?
                    .map(|text| Secret::of_any_length(text.as_bytes())),
            }))
        });
        rows.await.step(Self::STEP)
    }
}

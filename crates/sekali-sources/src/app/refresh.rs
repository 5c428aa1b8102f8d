//! The one request that goes the other way: a library asks for a customer's state, and gets the
//! request that Sekali would have sent.

use bytes::Bytes;
use hmac::Mac as _;

use super::{AppProtocol, AppRequest};

/// The start of the text that a library signs. It differs from that of Sekali's own requests, so
/// that neither can pass for the other.
const SIGNATURE_PREFIX: &str = "sekali-refresh-v1";

/// A request to an application's handlers, which the application runs itself.
pub struct SignedRequest {
    /// The value of `Sekali-Signature`.
    pub signature: String,
    /// The head and the payload.
    pub body: Bytes,
}

impl AppProtocol {
    /// Returns when a library has signed a request, in Unix seconds.
    /// Returns `None` unless `signature` was made with this application's secret.
    pub(crate) fn refresh_signed_at(&self, signature: &str, body: &[u8]) -> Option<i64> {
        let (seconds, digest) = signature.strip_prefix("t=")?.split_once(",v1=")?;
        let seconds = seconds.parse().ok()?;
        let expected = self.mac(SIGNATURE_PREFIX, seconds, body);
        expected.verify_slice(&hex::decode(digest).ok()?).ok()?;
        Some(seconds)
    }

    /// Signs a request without sending it.
    pub(crate) fn signed(
        &self,
        request: &AppRequest<'_>,
        now_ms: i64,
    ) -> serde_json::Result<SignedRequest> {
        let body = request.body(&request.key(), request.once_key().as_deref(), now_ms)?;
        Ok(SignedRequest {
            signature: self.sign(now_ms / 1000, &body),
            body: body.into(),
        })
    }
}

//! Takes a delivery through the same steps as the server: verify, identify, admit.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use sekali_db::error::Result;
use sekali_engine::admit::identify::{Arrival, identify, identify_late};
use sekali_model::event::{Delivery, Receipt};
use sekali_model::reason::{Outcome, Reason};
use sekali_sources::Source;
use sekali_verify::{NoDocuments, Rejection};

use super::Rig;

/// Why a delivery was refused before admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) outcome: Outcome,
    pub(crate) reason: Option<Reason>,
}

/// A request as it goes over the wire.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Request {
    /// Sets a header without signing again, as a forger could.
    pub(crate) fn with(mut self, name: &'static str, value: &str) -> Self {
        let name = HeaderName::from_static(name);
        self.headers
            .insert(name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        self
    }
}

impl Rig {
    /// Signs a body now, as the sender of a source does.
    pub(crate) fn sign(&self, source: &str, body: impl Into<Bytes>) -> Request {
        let source = self.source(source);
        let body = body.into();
        let signed = source
            .verifier()
            .map(|verifier| verifier.sign(&body, self.clock.now_ms()).unwrap());
        Request {
            headers: signed.unwrap_or_default(),
            body,
        }
    }

    /// Verifies, identifies and admits a request. Panics if the store fails.
    pub(crate) async fn receive(&self, source: &str, request: Request) -> Result<Receipt, Refused> {
        let delivery = self.delivery(source, request)?;
        Ok(self.engine.admission().submit(delivery).await.unwrap())
    }

    /// Verifies and identifies a request that carries one event.
    pub(crate) fn delivery(&self, source: &str, request: Request) -> Result<Delivery, Refused> {
        let mut deliveries = self.deliveries(source, request)?;
        assert_eq!(deliveries.len(), 1, "the request carries a batch");
        Ok(deliveries.remove(0))
    }

    /// Verifies and identifies a request, and returns one delivery per event.
    pub(crate) fn deliveries(
        &self,
        source: &str,
        request: Request,
    ) -> Result<Vec<Delivery>, Refused> {
        let source = self.source(source).clone();
        let now_ms = self.clock.now_ms();
        let refused = |outcome, reason| Refused {
            outcome,
            reason: Some(reason),
        };
        let arrival = Arrival {
            headers: &request.headers,
            url: None,
            now_ms,
        };

        let post = sekali_verify::Request::post(&request.headers, &request.body);
        let (events, only_if_known) = match source.verify(&post, now_ms, &NoDocuments) {
            Ok(verified) => (identify(&source, &verified, arrival), None),
            Err(Rejection::Stale(stale)) if !source.strict_expiry => {
                let reason = Reason::from_code(stale.reason().code()).unwrap();
                (identify_late(&source, &stale, arrival), Some(reason))
            }
            Err(rejection) => {
                let outcome = match &rejection {
                    Rejection::Signature(_) => Outcome::Signature,
                    _ => Outcome::Timestamp,
                };
                return Err(refused(
                    outcome,
                    Reason::from_code(rejection.code()).unwrap(),
                ));
            }
        };
        let events = events.map_err(|refusal| refused(Outcome::Malformed, refusal.reason))?;

        let delivery = |event| Delivery {
            event,
            source: source.sender.clone(),
            received_at: now_ms,
            started: Instant::now(),
            remote_address: None,
            only_if_known,
        };
        Ok(events.into_iter().map(delivery).collect())
    }

    /// Signs and receives a body, and returns its outcome.
    pub(crate) async fn send(&self, source: &str, body: impl Into<Bytes>) -> Outcome {
        match self.receive(source, self.sign(source, body)).await {
            Ok(receipt) => receipt.outcome,
            Err(refused) => refused.outcome,
        }
    }

    /// Sends a body that must be new.
    pub(crate) async fn accept(&self, source: &str, body: impl Into<Bytes>) -> i64 {
        let receipt = self.receive(source, self.sign(source, body)).await.unwrap();
        assert_eq!(receipt.outcome, Outcome::Accepted);
        receipt.seq.unwrap()
    }

    fn source(&self, id: &str) -> &Arc<Source> {
        self.engine.sources().get(id).unwrap()
    }
}

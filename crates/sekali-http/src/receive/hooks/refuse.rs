//! Answers and records refused deliveries.

use bytes::Bytes;
use sekali_engine::admit::identify::{Refusal, identify_late};
use sekali_model::event::Rejected;
use sekali_model::fingerprint::payload_hash;
use sekali_model::observer;
use sekali_model::reason::{Outcome, Reason};
use sekali_verify::{Rejection, SignatureProblem, StaleReason, TimestampProblem};

use super::HookRequest;
use crate::receive::answer::{CustomBody, HttpAnswer};

/// The default `Retry-After`, in seconds.
pub(super) const RETRY_AFTER: u64 = 5;

/// The details of a refused delivery, as far as they are known.
#[derive(Default)]
pub(super) struct RefusedDelivery {
    pub(super) event_id: Option<String>,
    pub(super) event_type: Option<String>,
    pub(super) entity_id: Option<String>,
    pub(super) payload_hash: Option<[u8; 32]>,
    pub(super) signature_valid: Option<bool>,
    pub(super) drift_ms: Option<i64>,
    pub(super) retry_after: Option<u64>,
    pub(super) status: Option<u16>,
    pub(super) closes_connection: bool,
}

impl HookRequest<'_> {
    /// Answers a request that failed verification.
    pub(super) async fn rejected(
        &self,
        rejection: Rejection,
        request: &sekali_verify::Request<'_>,
    ) -> HttpAnswer {
        let details = |drift_ms| self.refusal_details(request.body, drift_ms);
        match rejection {
            Rejection::Stale(stale) => {
                let reason = match stale.reason() {
                    StaleReason::Expired => Reason::TimestampTooOld,
                    StaleReason::InFuture => Reason::TimestampInFuture,
                };
                // A stale request is accepted only as a duplicate of a stored event, so it must be identifiable.
                match identify_late(self.source, &stale, self.arrival(request)) {
                    Ok(events) if !self.source.strict_expiry && !events.is_empty() => {
                        self.admit(events, Some(reason), Some(stale.drift_ms()))
                            .await
                    }
                    _ => self.refuse(Outcome::Timestamp, reason, details(Some(stale.drift_ms()))),
                }
            }
            Rejection::Timestamp(problem) => self.refuse(
                Outcome::Timestamp,
                timestamp_reason(&problem),
                details(None),
            ),
            Rejection::KeyNeeded(_) => {
                let details = RefusedDelivery {
                    signature_valid: None,
                    ..details(None)
                };
                self.refuse(Outcome::Unavailable, Reason::KeyUnavailable, details)
            }
            Rejection::Signature(problem) => self.unverified(signature_reason(&problem), request),
        }
    }

    fn unverified(&self, reason: Reason, request: &sekali_verify::Request<'_>) -> HttpAnswer {
        let details = RefusedDelivery {
            signature_valid: Some(false),
            ..self.refusal_details(request.body, None)
        };
        match self.remote.map_or(Ok(()), |address| {
            self.state.throttle.unverified(address, self.received_at)
        }) {
            Ok(()) => {
                self.capture_rejected(reason, request);
                self.refuse(Outcome::Signature, reason, details)
            }
            Err(seconds) => {
                let details = RefusedDelivery {
                    retry_after: Some(seconds),
                    ..details
                };
                self.refuse(Outcome::Throttled, Reason::RateLimited, details)
            }
        }
    }

    pub(super) fn unusable(&self, refusal: Refusal, details: RefusedDelivery) -> HttpAnswer {
        self.refuse(
            Outcome::Malformed,
            refusal.reason,
            RefusedDelivery {
                event_id: refusal.event_id,
                ..details
            },
        )
    }

    pub(super) fn refusal_details(&self, body: &Bytes, drift_ms: Option<i64>) -> RefusedDelivery {
        RefusedDelivery {
            payload_hash: Some(payload_hash(body)),
            signature_valid: self.source.is_signed().then_some(true),
            drift_ms,
            ..RefusedDelivery::default()
        }
    }

    /// Builds the answer to a refused delivery. The refusal is stored in the background.
    pub(super) fn refuse(
        &self,
        outcome: Outcome,
        reason: Reason,
        details: RefusedDelivery,
    ) -> HttpAnswer {
        let status = details
            .status
            .unwrap_or_else(|| self.source.http_status(outcome));
        self.state.observer.received(observer::Received {
            event_id: details.event_id.as_deref(),
            event_type: details.event_type.as_deref(),
            entity_id: details.entity_id.as_deref(),
            ..self.observed(outcome, Some(reason), details.drift_ms)
        });
        self.state.admission.reject(Rejected {
            source: self.source.id.clone(),
            received_at: self.received_at,
            outcome,
            reason,
            http_status: status,
            payload_hash: details.payload_hash,
            signature_valid: details.signature_valid,
            remote_address: self.remote.map(|remote| remote.to_string()),
            duration_us: i64::try_from(self.started.elapsed().as_micros()).unwrap_or(i64::MAX),
        });
        let retries = matches!(
            outcome,
            Outcome::Unavailable | Outcome::Throttled | Outcome::InProgress
        ) && status >= 400;
        HttpAnswer {
            status,
            outcome,
            reason: Some(reason),
            event_id: details.event_id,
            request_id: self.request_id.clone(),
            retry_after: details.retry_after.or(retries.then_some(RETRY_AFTER)),
            closes_connection: details.closes_connection,
            body: match outcome {
                Outcome::Signature => CustomBody::for_refusal(&self.source.sender.answers),
                _ => None,
            },
        }
    }
}

fn signature_reason(problem: &SignatureProblem) -> Reason {
    match problem {
        SignatureProblem::Missing => Reason::SignatureMissing,
        SignatureProblem::Malformed => Reason::SignatureMalformed,
        SignatureProblem::TooMany => Reason::SignatureTooMany,
        SignatureProblem::UntrustedKey => Reason::SignatureUntrustedKey,
        _ => Reason::SignatureWrong,
    }
}

fn timestamp_reason(problem: &TimestampProblem) -> Reason {
    match problem {
        TimestampProblem::NotATime => Reason::TimestampNotATime,
        TimestampProblem::Unit => Reason::TimestampUnit,
        TimestampProblem::OutOfRange => Reason::TimestampOutOfRange,
        TimestampProblem::Repeated => Reason::TimestampRepeated,
        _ => Reason::TimestampUnreadable,
    }
}

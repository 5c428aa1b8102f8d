//! Answers and records refused deliveries.

use bytes::Bytes;
use sekali_engine::admit::identify::{Refusal, identify_late};
use sekali_model::event::Rejected;
use sekali_model::fingerprint::payload_hash;
use sekali_model::observer;
use sekali_model::reason::{Outcome, Reason};
use sekali_verify::{Rejection, SignatureProblem, Stale, StaleReason, TimestampProblem};

use super::{HookRequest, NotVerified};
use crate::receive::answer::{CustomBody, HttpAnswer};

/// The default `Retry-After`.
pub(super) const RETRY_AFTER_SECS: u64 = 5;

/// The details of a refused delivery, as far as they are known.
#[derive(Default)]
pub(super) struct RefusedDelivery {
    pub(super) event_id: Option<String>,
    pub(super) event_type: Option<String>,
    pub(super) entity_id: Option<String>,
    pub(super) payload_hash: Option<[u8; 32]>,
    /// `None` if no signature was checked.
    pub(super) signature_valid: Option<bool>,
    /// The signature's age. It is negative if the signed time is in the future.
    pub(super) drift_ms: Option<i64>,
    /// Replaces the default `Retry-After`.
    pub(super) retry_after_secs: Option<u64>,
    /// Replaces the source's HTTP status for the outcome.
    pub(super) status: Option<u16>,
    pub(super) closes_connection: bool,
}

impl HookRequest<'_> {
    /// Answers a request that failed verification.
    pub(super) async fn answer_rejection(
        &self,
        failure: NotVerified,
        request: &sekali_verify::Request<'_>,
    ) -> HttpAnswer {
        let rejection = match failure {
            NotVerified::Rejected(rejection) => rejection,
            NotVerified::SecretsUnavailable(reason) => {
                return self.refuse_unchecked(reason, request);
            }
        };
        match rejection {
            Rejection::Stale(stale) => self.admit_if_duplicate(&stale, request).await,
            Rejection::Timestamp(problem) => {
                let details = self.refusal_details(request.body, None);
                self.refuse(Outcome::Timestamp, timestamp_reason(&problem), details)
            }
            Rejection::KeyNeeded(_) => self.refuse_unchecked(Reason::KeyUnavailable, request),
            Rejection::Signature(problem) => {
                self.refuse_signature(signature_reason(&problem), request)
            }
        }
    }

    /// Asks the sender to retry, because its key or secret could not be read.
    /// The signature may well be right.
    fn refuse_unchecked(&self, reason: Reason, request: &sekali_verify::Request<'_>) -> HttpAnswer {
        let details = RefusedDelivery {
            signature_valid: None,
            ..self.refusal_details(request.body, None)
        };
        self.refuse(Outcome::Unavailable, reason, details)
    }

    /// Handles a correctly signed request whose signed time is outside the window.
    ///
    /// Some providers retry with the original signed time. So the request goes on to admission,
    /// which accepts it only as a duplicate of a stored event. It is refused here if the source
    /// sets `strict_expiry`, or if it has no event to look up.
    ///
    /// Example: an event is stored at 10:00, but the answer is lost. The same request arrives again
    /// at 11:00, and is answered as a duplicate. If the event had not been stored, it would be
    /// refused with `Timestamp`.
    async fn admit_if_duplicate(
        &self,
        stale: &Stale,
        request: &sekali_verify::Request<'_>,
    ) -> HttpAnswer {
        let reason = match stale.reason() {
            StaleReason::Expired => Reason::TimestampTooOld,
            StaleReason::InFuture => Reason::TimestampInFuture,
        };
        let drift_ms = Some(stale.drift_ms());

        match identify_late(self.source, stale, self.arrival(request)) {
            Ok(events) if !self.source.strict_expiry && !events.is_empty() => {
                self.admit(events, Some(reason), drift_ms).await
            }
            _ => {
                let details = self.refusal_details(request.body, drift_ms);
                self.refuse(Outcome::Timestamp, reason, details)
            }
        }
    }

    /// Refuses a request whose signature is wrong or missing.
    /// Above its address's rate limit, it gets 429 and is not captured.
    fn refuse_signature(&self, reason: Reason, request: &sekali_verify::Request<'_>) -> HttpAnswer {
        let mut details = RefusedDelivery {
            signature_valid: Some(false),
            ..self.refusal_details(request.body, None)
        };
        if let Err(wait_secs) = self.charge_unverified() {
            // The answer hides the wrong signature, which the tenant's note should still show.
            self.record_for_tenant(Some(reason));
            details.retry_after_secs = Some(wait_secs);
            return self.refuse(Outcome::Throttled, Reason::RateLimited, details);
        }

        self.capture_rejected(reason, request);
        self.refuse(Outcome::Signature, reason, details)
    }

    /// Refuses a verified request in which the mapping finds no usable event.
    pub(super) fn refuse_unusable(&self, refusal: Refusal, details: RefusedDelivery) -> HttpAnswer {
        self.refuse(
            Outcome::Malformed,
            refusal.reason,
            RefusedDelivery {
                event_id: refusal.event_id,
                ..details
            },
        )
    }

    /// Returns the details for a request whose body was read.
    /// They say that the signature was right, unless the caller changes that.
    pub(super) fn refusal_details(&self, body: &Bytes, drift_ms: Option<i64>) -> RefusedDelivery {
        RefusedDelivery {
            payload_hash: Some(payload_hash(body)),
            signature_valid: self.signature_valid_if_verified(),
            drift_ms,
            ..RefusedDelivery::default()
        }
    }

    /// Returns the `signature_valid` to record for a request that passed the signature check.
    /// An unsigned source checks none.
    pub(super) fn signature_valid_if_verified(&self) -> Option<bool> {
        if self.source.is_signed() {
            Some(true)
        } else {
            None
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
            ..self.observation(outcome, Some(reason), details.drift_ms)
        });
        self.state.admission.reject(Rejected {
            source: self.source.id.clone(),
            received_at: self.received_at_ms,
            outcome,
            reason,
            http_status: status,
            payload_hash: details.payload_hash,
            signature_valid: details.signature_valid,
            remote_address: self.remote.map(|remote| remote.to_string()),
            duration_us: i64::try_from(self.started.elapsed().as_micros()).unwrap_or(i64::MAX),
        });

        // A source may answer `InProgress` with 200, and its sender then does not retry.
        let is_temporary = matches!(
            outcome,
            Outcome::Unavailable | Outcome::Throttled | Outcome::InProgress
        );
        let retry_after_secs = match details.retry_after_secs {
            None if is_temporary && status >= 400 => Some(RETRY_AFTER_SECS),
            given => given,
        };

        HttpAnswer {
            status,
            outcome,
            reason: Some(reason),
            event_id: details.event_id,
            request_id: self.request_id.clone(),
            retry_after_secs,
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

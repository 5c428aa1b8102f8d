//! The [`Verify`] trait and its results. The signature is checked first, then the time.
//!
//! Only this module creates a [`Verified`], so other code cannot skip verification by accident.
//! Verification uses the received bytes, never a re-serialized body, and stores nothing. Implement
//! [`Verify`] for a scheme that cannot be declared as data.

use std::fmt;

use bytes::Bytes;
use ring::digest::{Context, SHA256};

use crate::documents::KeyDocuments;
use crate::rejection::Rejection;
use crate::request::Request;
use crate::scheme::Coverage;
use crate::timestamp::{SignedTime, Stale};

/// Authenticates a request's sender. [`crate::Verifier`] implements this for declared schemes.
pub trait Verify: Send + Sync + fmt::Debug {
    /// Checks a request's signature at `now_ms`, in milliseconds since the Unix epoch.
    /// Callers should use [`Self::verify`], which also rejects stale timestamps.
    fn prove(
        &self,
        request: &Request<'_>,
        now_ms: i64,
        documents: &dyn KeyDocuments,
    ) -> Result<Proof, Rejection>;

    /// Returns how much of the request the signature covers.
    fn coverage(&self) -> Coverage;

    /// Returns whether the signature covers a timestamp.
    fn signs_time(&self) -> bool;

    /// Verifies a request's signature and its signed time.
    ///
    /// A correctly signed request whose time is outside the window may be a replay, so it never
    /// becomes a [`Verified`]. It may also be a late retry, so [`Rejection::Stale`] keeps the body,
    /// by which the caller can recognize an event that it already has.
    fn verify(
        &self,
        request: &Request<'_>,
        now_ms: i64,
        documents: &dyn KeyDocuments,
    ) -> Result<Verified, Rejection> {
        let proof = self.prove(request, now_ms, documents)?;

        if let Some(signed_time) = proof.signed_time
            && let Some(reason) = signed_time.stale
        {
            return Err(Stale::new(request.body.clone(), signed_time, reason).into());
        }

        Ok(Verified {
            body: request.body.clone(),
            proof: Some(proof),
        })
    }
}

/// The result of a successful signature check.
#[derive(Clone)]
pub struct Proof {
    /// The signed bytes, in pieces, so that the body need not be copied.
    pub(crate) signed: Vec<Bytes>,
    pub(crate) coverage: Coverage,
    pub(crate) signed_time: Option<SignedTime>,
}

impl Proof {
    /// Records the bytes that the sender signed.
    pub fn new(signed: Vec<Bytes>, coverage: Coverage) -> Self {
        Self {
            signed,
            coverage,
            signed_time: None,
        }
    }

    /// Records the signed time. The caller must have checked that it is within the tolerance.
    pub fn signed_at(self, signed_at_ms: i64, now_ms: i64) -> Self {
        let signed_time = SignedTime {
            signed_at_ms,
            drift_ms: now_ms.saturating_sub(signed_at_ms),
            stale: None,
        };
        Self {
            signed_time: Some(signed_time),
            ..self
        }
    }
}

/// A body that passed verification, or whose source is configured as unsigned.
pub struct Verified {
    body: Bytes,
    /// `None` if the source is unsigned.
    proof: Option<Proof>,
}

impl Verified {
    /// Wraps the body of a source that is configured to have no signature.
    pub fn unsigned(body: Bytes) -> Self {
        Self { body, proof: None }
    }

    /// Returns the body as it was received.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Consumes `self` and returns the body as it was received.
    pub fn into_body(self) -> Bytes {
        self.body
    }

    /// Returns the signed time in milliseconds since the Unix epoch, if the scheme signs one.
    pub fn signed_at_ms(&self) -> Option<i64> {
        Some(self.signed_time()?.signed_at_ms)
    }

    /// Returns the signature's age at verification, if the scheme signs a time.
    pub fn drift_ms(&self) -> Option<i64> {
        Some(self.signed_time()?.drift_ms)
    }

    /// Computes the SHA-256 of the signed bytes, or of the body if the source is unsigned.
    pub fn signed_digest(&self) -> [u8; 32] {
        let mut digest = Context::new(&SHA256);
        match &self.proof {
            Some(proof) => proof.signed.iter().for_each(|piece| digest.update(piece)),
            None => digest.update(&self.body),
        }

        let mut hash = [0; 32];
        hash.copy_from_slice(digest.finish().as_ref());
        hash
    }

    /// Returns whether [`Self::signed_digest`] is the SHA-256 of the body.
    pub fn signs_only_body(&self) -> bool {
        self.proof
            .as_ref()
            .is_none_or(|proof| proof.signed == [&self.body])
    }

    /// Returns whether a signature covers every byte of the body.
    pub fn covers_whole_body(&self) -> bool {
        let proof = self.proof.as_ref();
        proof.is_some_and(|proof| proof.coverage == Coverage::Body)
    }

    /// Returns whether a signature or token was verified.
    pub fn is_signed(&self) -> bool {
        self.proof.is_some()
    }

    fn signed_time(&self) -> Option<SignedTime> {
        self.proof.as_ref()?.signed_time
    }
}

// Bodies may hold personal data and must stay out of logs.
impl fmt::Debug for Verified {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verified")
            .field("body_bytes", &self.body.len())
            .field("is_signed", &self.is_signed())
            .field("signed_at_ms", &self.signed_at_ms())
            .field("drift_ms", &self.drift_ms())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::documents::NoDocuments;
    use crate::scheme::Scheme;
    use crate::secret::Secret;
    use crate::settings::Settings;
    use crate::timestamp::{StaleReason, Window};
    use crate::verifier::Verifier;

    const NOW: i64 = 1_767_225_600_000;
    const WINDOW: Window = Window {
        past_ms: 300_000,
        future_ms: 300_000,
    };

    fn delivered_at(now_ms: i64) -> Result<Verified, Rejection> {
        let secrets = [Secret::new("a-long-secret").unwrap()];
        let body = Bytes::from_static(b"{\"private\":1}");
        let verifier =
            Verifier::new(&[Scheme::standard()], &secrets, Settings::default(), WINDOW).unwrap();
        let headers = verifier.sign(&body, NOW).unwrap();
        verifier.verify(&Request::post(&headers, &body), now_ms, &NoDocuments)
    }

    #[test]
    fn the_digest_is_over_the_signed_bytes() {
        let verified = delivered_at(NOW + 5).unwrap();
        let joined: [u8; 32] = Sha256::digest(b"1767225600.{\"private\":1}").into();
        assert_eq!(verified.signed_digest(), joined);
        assert!(verified.is_signed() && verified.covers_whole_body());
        assert_eq!(
            (verified.signed_at_ms(), verified.drift_ms()),
            (Some(NOW), Some(5))
        );
    }

    #[test]
    fn unsigned_bodies_are_marked_unsigned() {
        let verified = Verified::unsigned(Bytes::from_static(b"x"));
        assert!(!verified.is_signed() && !verified.covers_whole_body());
        assert_eq!((verified.signed_at_ms(), verified.drift_ms()), (None, None));
        assert_eq!(
            verified.signed_digest(),
            <[u8; 32]>::from(Sha256::digest(b"x"))
        );
        assert_eq!(verified.into_body(), "x");
    }

    #[test]
    fn a_stale_rejection_keeps_the_body_and_drift() {
        let Err(Rejection::Stale(stale)) = delivered_at(NOW + 300_001) else {
            panic!("not stale");
        };
        assert_eq!(
            (stale.drift_ms(), stale.reason()),
            (300_001, StaleReason::Expired)
        );
        assert_eq!(stale.body(), "{\"private\":1}");
        let Err(early) = delivered_at(NOW - 300_001) else {
            panic!("not stale")
        };
        assert_eq!(early.code(), "timestamp_in_future");
    }

    #[test]
    fn bodies_are_not_printed() {
        let verified = format!("{:?}", delivered_at(NOW));
        let stale = format!("{:?}", delivered_at(0));
        assert!(!verified.contains("private") && !stale.contains("private"));
    }
}

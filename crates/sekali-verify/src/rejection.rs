//! The error type of verification.

use thiserror::Error;

use crate::documents::KeyDocument;
use crate::problem::{SignatureProblem, TimestampProblem};
use crate::timestamp::Stale;

/// Why a request was not verified.
#[derive(Debug, Error)]
pub enum Rejection {
    /// The request has no valid signature.
    #[error(transparent)]
    Signature(#[from] SignatureProblem),
    /// The signature is valid, but its timestamp is unusable.
    #[error(transparent)]
    Timestamp(#[from] TimestampProblem),
    /// The signature is valid, but its timestamp is too old or too far in the future.
    #[error(transparent)]
    Stale(#[from] Stale),
    /// The caller must fetch this key document and verify again.
    #[error("the key at {} must be fetched first", .0.url)]
    KeyNeeded(Box<KeyDocument>),
}

impl Rejection {
    /// Returns the stable reason code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Signature(problem) => problem.code(),
            Self::Timestamp(problem) => problem.code(),
            Self::Stale(stale) => stale.reason().code(),
            Self::KeyNeeded(_) => "key_needed",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_pass_through_and_sentences_are_not_doubled() {
        let rejection = Rejection::from(SignatureProblem::WrongSignature);
        assert_eq!(rejection.code(), "signature_wrong");
        assert_eq!(
            rejection.to_string(),
            SignatureProblem::WrongSignature.to_string()
        );
        assert!(std::error::Error::source(&rejection).is_none());
        assert_eq!(
            Rejection::from(TimestampProblem::Unit).code(),
            "timestamp_unit"
        );
    }
}

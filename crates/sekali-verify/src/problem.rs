//! Errors in a signature or a signed timestamp.
//!
//! Each error has a stable code and a readable message.
//! Neither contains a signature or reveals how close a wrong one was.

use thiserror::Error;

/// Why a signature was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum SignatureProblem {
    /// The signature or a signed field is missing.
    #[error("the signature, or the timestamp that is signed with it, is missing")]
    Missing,
    /// The signature or a signed field is not in the scheme's format.
    #[error("the signature is not in the format that the source expects")]
    Malformed,
    /// No signature matches the request under any active secret.
    #[error("the signature does not match the request under any active secret")]
    WrongSignature,
    /// The number of signatures exceeds the limit.
    #[error("the request has too many signatures")]
    TooMany,
    /// The source does not trust the key.
    #[error("the source does not trust the signing key or its URL")]
    UntrustedKey,
}

impl SignatureProblem {
    /// Returns the stable reason code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Missing => "signature_missing",
            Self::Malformed => "signature_malformed",
            Self::WrongSignature => "signature_wrong",
            Self::TooMany => "signature_too_many",
            Self::UntrustedKey => "signature_untrusted_key",
        }
    }
}

/// Why a correctly signed timestamp cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum TimestampProblem {
    /// The timestamp does not consist of decimal digits.
    #[error("the timestamp is not a plain decimal number")]
    NotANumber,
    /// The timestamp is not a date and time with an offset.
    #[error("the timestamp is not an RFC 3339 time with an offset")]
    NotATime,
    /// The number would be close to the current time in another unit.
    #[error(
        "the timestamp seems to be in the wrong unit for this source (seconds, milliseconds or microseconds)"
    )]
    Unit,
    /// The number is too large for a time.
    #[error("the timestamp is too large")]
    OutOfRange,
    /// The request has several timestamps, and only one can be signed.
    #[error("the timestamp header occurs more than once")]
    Repeated,
}

impl TimestampProblem {
    /// Returns the stable reason code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotANumber => "timestamp_not_a_number",
            Self::NotATime => "timestamp_not_a_time",
            Self::Unit => "timestamp_unit",
            Self::OutOfRange => "timestamp_out_of_range",
            Self::Repeated => "timestamp_repeated",
        }
    }
}

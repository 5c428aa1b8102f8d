//! Shared secrets, and public keys that are configured as secrets.
//!
//! A secret is validated when it is created, and is never printed.
//! [`crate::key`] derives keys from it. This module reads neither files nor the environment.

use std::fmt;
use std::sync::Arc;

use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq as _;
use thiserror::Error;

/// The minimum length of a secret. A shorter one can be brute-forced in a day.
const MIN_SECRET_BYTES: usize = 8;

/// A shared secret or a public key, never printed.
#[derive(Clone)]
pub struct Secret {
    text: Arc<[u8]>,
    until_ms: Option<i64>,
}

impl Secret {
    /// Creates a secret, removing the trailing newlines that files and shells add.
    ///
    /// Other leading or trailing whitespace is refused. It could be part of the secret or a typo,
    /// and a wrong guess would only show as signatures that never match.
    pub fn new(text: impl Into<Vec<u8>>) -> Result<Self, WeakSecret> {
        let text = text.into();
        let key = trim_trailing_newlines(&text);
        match (key.first(), key.last()) {
            _ if key.is_empty() && text.is_empty() => Err(WeakSecret::Empty),
            _ if key.iter().copied().all(is_whitespace) => Err(WeakSecret::Blank),
            (Some(&first), Some(&last)) if is_whitespace(first) || is_whitespace(last) => {
                Err(WeakSecret::OuterBlanks)
            }
            _ if key.len() < MIN_SECRET_BYTES => Err(WeakSecret::TooShort),
            _ => Ok(Self::of_any_length(key)),
        }
    }

    /// Creates a secret without validation, for providers' published examples.
    pub fn of_any_length(text: &[u8]) -> Self {
        Self {
            text: text.into(),
            until_ms: None,
        }
    }

    /// Sets when the secret expires, in milliseconds since the Unix epoch.
    pub fn until(self, until_ms: Option<i64>) -> Self {
        Self { until_ms, ..self }
    }

    /// Returns eight hex digits that identify the secret in a log without revealing it.
    pub fn fingerprint(&self) -> String {
        let digest: [u8; 32] = Sha256::digest(&self.text).into();
        hex::encode(&digest[..4])
    }

    pub(crate) fn is_active_at(&self, now_ms: i64) -> bool {
        self.until_ms.is_none_or(|until_ms| now_ms < until_ms)
    }

    /// Returns the secret's bytes. Never log them.
    pub fn reveal(&self) -> &[u8] {
        &self.text
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.text
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.until_ms == other.until_ms && bool::from(self.text.ct_eq(&other.text))
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Why a secret was refused. Never contains the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum WeakSecret {
    /// The secret is empty.
    #[error("the secret is empty")]
    Empty,
    /// The secret contains only whitespace.
    #[error("the secret contains only whitespace")]
    Blank,
    /// The secret starts or ends with whitespace.
    #[error("the secret begins or ends with whitespace")]
    OuterBlanks,
    /// The secret is short enough to be guessed.
    #[error("the secret is shorter than {MIN_SECRET_BYTES} bytes")]
    TooShort,
}

fn trim_trailing_newlines(mut text: &[u8]) -> &[u8] {
    while let Some(rest) = text
        .strip_suffix(b"\r\n")
        .or_else(|| text.strip_suffix(b"\n"))
    {
        text = rest;
    }
    text
}

fn is_whitespace(byte: u8) -> bool {
    byte.is_ascii_whitespace() || byte == b'\x0b'
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(text: &str) -> WeakSecret {
        Secret::new(text).unwrap_err()
    }

    #[test]
    fn trailing_newlines_are_removed() {
        let plain = Secret::new("s3cret-s3cret").unwrap().fingerprint();
        for text in [
            "s3cret-s3cret\n",
            "s3cret-s3cret\r\n",
            "s3cret-s3cret\n\r\n",
        ] {
            assert_eq!(Secret::new(text).unwrap().fingerprint(), plain, "{text:?}");
        }
    }

    #[test]
    fn weak_secrets_are_refused() {
        assert_eq!(refusal(""), WeakSecret::Empty);
        assert_eq!(refusal("\n"), WeakSecret::Blank);
        assert_eq!(refusal("          "), WeakSecret::Blank);
        assert_eq!(refusal("x"), WeakSecret::TooShort);
        assert_eq!(refusal("1234567\n"), WeakSecret::TooShort);
        assert!(Secret::new("12345678").is_ok());
    }

    #[test]
    fn only_inner_whitespace_is_allowed() {
        for text in [
            " s3cret-s3cret",
            "\ns3cret-s3cret",
            "s3cret-s3cret \n",
            "s3cret-s3cret\r",
        ] {
            assert_eq!(refusal(text), WeakSecret::OuterBlanks, "{text:?}");
        }
        assert!(Secret::new("four words of text").is_ok());
    }

    #[test]
    fn a_prefix_is_part_of_the_secret() {
        let prefixed = Secret::new("whsec_c2VjcmV0").unwrap();
        assert_ne!(
            prefixed.fingerprint(),
            Secret::new("c2VjcmV0").unwrap().fingerprint()
        );
    }

    #[test]
    fn nothing_of_the_secret_is_printed() {
        let secret = Secret::new("s3cret-s3cret").unwrap();
        assert_eq!(format!("{secret:?}"), "***");
        assert_eq!(secret.fingerprint().len(), 8);
        assert!(!refusal(" s3cret").to_string().contains("s3cret"));
    }
}

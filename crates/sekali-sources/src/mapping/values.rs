//! Reads single values from a delivery: ids, text, versions, times and the trace context.

use std::borrow::Cow;
use std::collections::BTreeMap;

use http::HeaderMap;
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_model::reason::Reason;
use sekali_verify::{
    NumberUnit, Piece, Scalar, Unreadable, ValueSource, VersionIs, View, parse_any,
};
use sha2::{Digest as _, Sha256};

/// Reads values from one event.
#[derive(Clone, Copy)]
pub struct FieldReader<'a> {
    /// The event's request, with its parsed body.
    pub view: View<'a>,
    pub(crate) times: &'a TimeFormats,
    pub(crate) currency_exponents: &'a BTreeMap<String, u8>,
    pub(crate) may_have_replacements: bool,
}

/// The formats of a source's times and versions.
#[derive(Clone, Debug, Default)]
pub(crate) struct TimeFormats {
    pub(crate) unit: NumberUnit,
    pub(crate) offset: Option<String>,
    pub(crate) version_is: VersionIs,
}

impl TimeFormats {
    fn read(&self, scalar: &Scalar<'_>) -> Option<i64> {
        parse_any(scalar.as_text(), self.unit, self.offset.as_deref())
    }
}

impl<'a> FieldReader<'a> {
    /// Returns the first value that is present and not null.
    pub fn scalar(&self, sources: &[ValueSource]) -> Result<Option<Scalar<'a>>, Reason> {
        for source in sources {
            if let Some(scalar) = self.scalar_at(source)? {
                return Ok(Some(scalar));
            }
        }
        Ok(None)
    }

    /// Returns the value of one source. Fails if it is not a scalar.
    pub fn scalar_at(&self, source: &ValueSource) -> Result<Option<Scalar<'a>>, Reason> {
        self.view.scalar(source).map_err(|problem| match problem {
            Unreadable::Repeated => Reason::DuplicateKey,
            Unreadable::NoScalar => Reason::FieldInvalid,
        })
    }

    /// Returns the event id: text or an integer, 1 to 255 bytes, without control characters.
    pub fn id(&self, sources: &[ValueSource]) -> Result<Option<String>, Reason> {
        for source in sources {
            if let Some(scalar) = self.scalar_at(source).map_err(|_| Reason::EventIdInvalid)? {
                return match (usable_id(&scalar), source) {
                    (Err(Reason::EventIdTooLong), ValueSource::Join(pieces)) => {
                        self.joined_id(pieces).map(Some)
                    }
                    (id, _) => id.map(Some),
                };
            }
        }
        Ok(None)
    }

    /// Hashes a joined id that is too long.
    /// Length prefixes keep the boundaries between parts unambiguous.
    fn joined_id(&self, pieces: &[Piece]) -> Result<String, Reason> {
        let parts = self.view.join(pieces).ok().flatten();
        let mut digest = Sha256::new();
        for part in parts.ok_or(Reason::EventIdInvalid)? {
            digest.update((part.len() as u64).to_be_bytes());
            digest.update(part);
        }
        Ok(format!("sha256:{}", hex::encode(digest.finalize())))
    }

    /// Returns a string or number as text of at most `max` bytes. Blank text counts as missing.
    pub(crate) fn text(
        &self,
        sources: &[ValueSource],
        max: usize,
    ) -> Result<Option<String>, Reason> {
        Ok(self.borrow_text(sources, max)?.map(Cow::into_owned))
    }

    /// Like [`Self::text`], but does not copy the text.
    pub(crate) fn borrow_text(
        &self,
        sources: &[ValueSource],
        max: usize,
    ) -> Result<Option<Cow<'a, str>>, Reason> {
        let text = match self.scalar(sources)? {
            Some(Scalar::Text(text)) => text,
            Some(Scalar::Number(number)) => number.into(),
            None => return Ok(None),
        };
        if text.trim().is_empty() {
            return Ok(None);
        }
        if text.contains(char::is_control) {
            return Err(Reason::FieldInvalid);
        }
        if text.len() > max {
            return Err(Reason::FieldTooLong);
        }
        Ok(Some(text))
    }

    /// Returns a version: an integer from 0 to 2^63 − 1, as a number or as decimal text, or a time.
    pub(crate) fn version(&self, sources: &[ValueSource]) -> Result<Option<i64>, Reason> {
        let scalar = self.scalar(sources).map_err(|reason| match reason {
            Reason::FieldInvalid => Reason::VersionInvalid,
            other => other,
        })?;
        let Some(scalar) = scalar else {
            return Ok(None);
        };
        let text = scalar.as_text();
        let version = match self.times.version_is {
            VersionIs::Time => self.times.read(&scalar).filter(|at| *at >= 0),
            VersionIs::Integer => {
                let is_decimal = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
                text.parse().ok().filter(|_| is_decimal)
            }
        };
        version.map(Some).ok_or(Reason::VersionInvalid)
    }

    /// Returns a time in nanoseconds UTC.
    pub(crate) fn time(&self, sources: &[ValueSource]) -> Result<Option<i64>, Reason> {
        let scalar = self.scalar(sources).map_err(|reason| match reason {
            Reason::FieldInvalid => Reason::OccurredAtInvalid,
            other => other,
        })?;
        match scalar {
            None => Ok(None),
            Some(scalar) => self
                .times
                .read(&scalar)
                .map(Some)
                .ok_or(Reason::OccurredAtInvalid),
        }
    }
}

fn usable_id(scalar: &Scalar<'_>) -> Result<String, Reason> {
    let text = scalar.as_text();
    let is_integer = text
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'-');
    if matches!(scalar, Scalar::Number(_)) && !is_integer {
        return Err(Reason::EventIdInvalid);
    }
    if text.trim().is_empty() {
        return Err(Reason::EventIdMissing);
    }
    if text.len() > MAX_KEY_BYTES {
        return Err(Reason::EventIdTooLong);
    }
    if text.chars().any(char::is_control) {
        return Err(Reason::EventIdInvalid);
    }
    Ok(text.to_owned())
}

/// Generates event ids for senders that provide none.
pub struct IdGenerator;

impl IdGenerator {
    /// Returns a random id.
    pub fn mint() -> String {
        format!(
            "minted_{:016x}{:016x}",
            fastrand::u64(..),
            fastrand::u64(..)
        )
    }
}

/// Returns the W3C trace context, if it has the shape of version 00.
pub fn traceparent(headers: &HeaderMap) -> Option<String> {
    let text = headers.get("traceparent")?.to_str().ok()?;
    let has_shape = text.len() == 55
        && text
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    has_shape.then(|| text.to_owned())
}

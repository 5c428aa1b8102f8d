//! The `Idempotency-Key` of a forwarded event, and how ids are written into headers.
//!
//! The form of the key is chosen at admission and stored with the event.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use sekali_model::event::ClaimedEvent;
use sekali_model::facts::IdempotencyKeyForm;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::ForwardSettings;

/// How the `Idempotency-Key` of a forwarded event is derived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum IdempotencyKey {
    /// The event id, which another source or tenant may use too.
    EventId,
    /// The SHA-256 of source, tenant and event id. It always has 64 characters.
    #[default]
    Scoped,
}

/// How values are written into the headers that Sekali adds to a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HeaderEncoding {
    /// As UTF-8, which many servers read as Latin-1.
    Utf8,
    /// With `%`, spaces and everything outside of printable ASCII percent-encoded.
    #[default]
    Percent,
}

impl HeaderEncoding {
    pub(super) fn encode(self, text: &str) -> Cow<'_, str> {
        const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');
        match self {
            Self::Utf8 => text.into(),
            Self::Percent => utf8_percent_encode(text, ESCAPED).into(),
        }
    }
}

impl ForwardSettings {
    /// Returns the form of the key that new events get.
    pub(crate) fn key_form(&self) -> IdempotencyKeyForm {
        match (self.idempotency_key, self.header_encoding) {
            (IdempotencyKey::Scoped, _) => IdempotencyKeyForm::Scoped,
            (IdempotencyKey::EventId, HeaderEncoding::Percent) => IdempotencyKeyForm::Percent,
            (IdempotencyKey::EventId, HeaderEncoding::Utf8) => IdempotencyKeyForm::Plain,
        }
    }
}

/// Returns an event's key in the form that it was admitted with.
pub fn of(event: &ClaimedEvent) -> Cow<'_, str> {
    let id = &event.position.event_id;
    match event.key_form {
        IdempotencyKeyForm::Scoped => scoped_key(&event.source, &event.scope, id).into(),
        IdempotencyKeyForm::Percent => HeaderEncoding::Percent.encode(id),
        IdempotencyKeyForm::Plain => id.into(),
    }
}

/// Returns the key of [`IdempotencyKey::Scoped`].
pub fn scoped_key(source: &str, tenant: &str, event_id: &str) -> String {
    // Tenants and ids have no control characters, so a newline separates them unambiguously.
    hex::encode(Sha256::digest(format!("{source}\n{tenant}\n{event_id}")))
}

//! Where the id of an event stands: a sender writes it into a header, too, if its receiver reads one.

use anyhow::Context as _;
use http::HeaderName;
use sekali_verify::{Json, Pointer, ValueSource};
use sha2::{Digest as _, Sha256};

/// Where a receiver looks for the event id.
pub(super) struct IdLocation {
    pub(super) header: Option<HeaderName>,
    body: Option<Pointer>,
}

impl IdLocation {
    /// Takes the first header and the first pointer among a receiver's places.
    pub(super) fn among<'p>(places: impl Iterator<Item = &'p ValueSource>) -> Self {
        let (mut header, mut body) = (None, None);
        for place in places {
            match place {
                ValueSource::Header(name) => header = header.or_else(|| Some(name.clone())),
                ValueSource::Body(path) => body = body.or_else(|| path.pointer().cloned()),
                _ => {}
            }
        }
        Self { header, body }
    }

    /// Where senders that are no provider's have it.
    pub(super) fn usual() -> anyhow::Result<Self> {
        Ok(Self {
            header: Some(HeaderName::from_static("x-webhook-id")),
            body: Some("/event_id".parse()?),
        })
    }

    /// Takes what was said on the command line instead, where something was.
    pub(super) fn unless(
        &self,
        header: Option<&str>,
        body: Option<&Pointer>,
    ) -> anyhow::Result<Self> {
        let header = match header {
            Some("none") => None,
            Some(name) => {
                let parsed = name.parse();
                Some(parsed.with_context(|| format!("{name} is no header name"))?)
            }
            None => self.header.clone(),
        };
        let body = body.or(self.body.as_ref()).cloned();
        Ok(Self { header, body })
    }

    /// Reads the id out of a body, or makes one where it only stands in the header.
    pub(super) fn of(&self, body: &[u8]) -> anyhow::Result<String> {
        match &self.body {
            Some(place) => {
                event_id(body, place).with_context(|| format!("an event has no id at {place}"))
            }
            None => Ok(format!("evt_{}", hex::encode(&Sha256::digest(body)[..12]))),
        }
    }
}

/// Reads the event id out of a body.
pub(in crate::cli) fn event_id(body: &[u8], pointer: &Pointer) -> Option<String> {
    let json = Json::parse(body).ok()?;
    match json.get(pointer).ok()?? {
        Json::Number(number) => Some((*number).to_owned()),
        value => value.as_str().map(str::to_owned),
    }
}

//! Finds an event's id, so that it can be repeated in the header that the receiver reads.

use anyhow::Context as _;
use http::HeaderName;
use sekali_verify::{Json, Pointer, ValueSource};
use sha2::{Digest as _, Sha256};

/// Where a receiver looks for the event id.
pub(crate) struct IdLocation {
    pub(crate) header: Option<HeaderName>,
    body: Option<Pointer>,
    /// Whether the header only repeats the id of the body. Otherwise, it is an id of its own.
    is_repeated: bool,
}

impl IdLocation {
    /// Picks the first header and the first JSON pointer from a receiver's value sources.
    pub(crate) fn from_sources<'p>(sources: impl Iterator<Item = &'p ValueSource>) -> Self {
        let mut header = None;
        let mut body = None;
        for source in sources {
            match source {
                ValueSource::Header(name) if header.is_none() => header = Some(name.clone()),
                ValueSource::Body(path) if body.is_none() => body = path.pointer().cloned(),
                _ => {}
            }
        }
        Self {
            header,
            body,
            is_repeated: false,
        }
    }

    /// Returns the default location for senders without a preset.
    pub(crate) fn generic() -> anyhow::Result<Self> {
        Ok(Self {
            header: Some(HeaderName::from_static("x-webhook-id")),
            body: Some("/event_id".parse()?),
            is_repeated: true,
        })
    }

    /// Applies `--id-header` and `--id`, if given.
    pub(crate) fn with_overrides(
        &self,
        header: Option<&str>,
        body: Option<&Pointer>,
    ) -> anyhow::Result<Self> {
        let header = match header {
            Some("none") => None,
            Some(name) => {
                let parsed = name.parse();
                Some(parsed.with_context(|| format!("{name} is not a valid header name"))?)
            }
            None => self.header.clone(),
        };
        Ok(Self {
            header,
            body: body.or(self.body.as_ref()).cloned(),
            is_repeated: self.is_repeated || body.is_some(),
        })
    }

    /// Reads the id from a body. If the id is sent only in a header, derives it from the body's
    /// hash.
    pub(crate) fn id_for(&self, body: &[u8]) -> anyhow::Result<String> {
        let Some(pointer) = &self.body else {
            return Ok(id_from_hash(body));
        };
        event_id(body, pointer)
            .or_else(|| (!self.is_repeated).then(|| id_from_hash(body)))
            .with_context(|| format!("an event has no id at {pointer}"))
    }
}

/// Derives an id from a body's hash.
pub(super) fn id_from_hash(body: &[u8]) -> String {
    format!("evt_{}", hex::encode(&Sha256::digest(body)[..12]))
}

/// Reads the event id out of a body.
pub(crate) fn event_id(body: &[u8], pointer: &Pointer) -> Option<String> {
    let json = Json::parse(body).ok()?;
    match json.get(pointer).ok()?? {
        Json::Number(number) => Some((*number).to_owned()),
        value => value.as_str().map(str::to_owned),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_that_is_an_id_of_its_own_needs_none_in_the_body() {
        let places = ["/metadata/uuid", "header:webhook-id"].map(|place| place.parse().unwrap());
        let ids = IdLocation::from_sources(places.iter());
        assert_eq!(ids.id_for(br#"{"metadata":{"uuid":"u"}}"#).unwrap(), "u");
        assert_eq!(ids.id_for(b"{}").unwrap(), id_from_hash(b"{}"));

        let named = ids.with_overrides(None, Some(&"/id".parse().unwrap()));
        let error = named.unwrap().id_for(b"{}").unwrap_err();
        assert_eq!(error.to_string(), "an event has no id at /id");
        assert!(IdLocation::generic().unwrap().id_for(b"{}").is_err());
    }
}

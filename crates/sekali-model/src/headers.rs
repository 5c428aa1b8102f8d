//! Stores the allow-listed headers of a delivery as a JSON object.
//! Credentials are stored only as digests.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use sekali_verify::{Json, Text};
use sha2::{Digest as _, Sha256};

/// Longer values are truncated, because every event of a batch stores a copy of the delivery's
/// headers.
const MAX_VALUE_BYTES: usize = 4096;

/// The headers to store, and which of them are credentials.
#[derive(Clone, Debug, Default)]
pub struct KeptHeaders {
    /// The names in alphabetical order, each with whether it is a credential.
    names: Vec<(HeaderName, bool)>,
}

impl KeptHeaders {
    /// Creates the list of the headers that are stored.
    pub fn new(mut names: Vec<HeaderName>) -> Self {
        names.sort_by(|a, b| a.as_str().cmp(b.as_str()));
        names.dedup();
        let names = names.into_iter().map(|name| {
            let is_credential = is_credential(name.as_str());
            (name, is_credential)
        });
        Self {
            names: names.collect(),
        }
    }

    /// Returns whether a header is stored.
    pub fn has(&self, name: &HeaderName) -> bool {
        self.names.iter().any(|(known, _)| known == name)
    }

    /// Encodes the allowed headers of a delivery as a JSON object.
    pub fn write(&self, headers: &HeaderMap) -> String {
        let mut text = Vec::with_capacity(512);
        text.push(b'{');
        for (name, is_credential) in &self.names {
            let Some(value) = headers.get(name) else {
                continue;
            };

            let value = if *is_credential {
                format!("sha256:{}", hex::encode(Sha256::digest(value.as_bytes()))).into()
            } else {
                String::from_utf8_lossy(value.as_bytes())
            };
            let value = &value[..value.floor_char_boundary(MAX_VALUE_BYTES)];

            text.extend_from_slice(if text.len() == 1 { b"\"" } else { b",\"" });
            text.extend_from_slice(name.as_ref());
            text.extend_from_slice(b"\":");
            // Serializing a string cannot fail.
            let _ = serde_json::to_writer(&mut text, value);
        }

        text.push(b'}');
        String::from_utf8(text).unwrap_or_default()
    }

    /// Decodes stored headers like [`decode`], with fewer allocations: the names of the kept
    /// headers are shared, not copied.
    pub fn decode(&self, text: &str) -> Option<HeaderMap> {
        let bytes = Bytes::copy_from_slice(text.as_bytes());
        let Ok(Json::Object(kept)) = Json::parse(&bytes) else {
            return text.is_empty().then(HeaderMap::new);
        };

        let pair = |(name, value): &(Text<'_>, Json<'_>)| {
            let name = match self
                .names
                .iter()
                .find(|(known, _)| name.as_str() == Some(known.as_str()))
            {
                Some((known, _)) => known.clone(),
                None => HeaderName::from_bytes(name.as_bytes()).ok()?,
            };
            let value = match value {
                Json::String(Text::Borrowed(plain)) => {
                    HeaderValue::from_maybe_shared(bytes.slice_ref(plain.as_bytes()))
                }
                escaped => HeaderValue::from_bytes(escaped.as_str()?.as_bytes()),
            };
            Some((name, value.ok()?))
        };

        let mut headers = HeaderMap::try_with_capacity(kept.len()).ok()?;
        for (name, value) in kept.iter().filter_map(pair) {
            headers.insert(name, value);
        }
        Some(headers)
    }
}

/// Decodes stored headers, and returns no headers if they are damaged.
/// Code that acts on an event must check with [`decode`] first.
pub fn read(text: &str) -> HeaderMap {
    decode(text).unwrap_or_default()
}

/// Decodes stored headers. Returns `None` if they are damaged.
pub fn decode(text: &str) -> Option<HeaderMap> {
    KeptHeaders::default().decode(text)
}

/// Returns whether a header or parameter with this name may carry a credential.
pub fn is_credential(name: &str) -> bool {
    const KEYWORDS: [&str; 8] = [
        "authorization",
        "cookie",
        "token",
        "secret",
        "signature",
        "password",
        "api-key",
        "hmac",
    ];

    // `signature-input` only lists what is signed, and its nonce may be the event id.
    let has_keyword =
        KEYWORDS.iter().any(|keyword| name.contains(keyword)) && name != "signature-input";
    has_keyword || (name.ends_with("-key") && !name.ends_with("idempotency-key"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_kept_as_digests() {
        for name in [
            "authorization",
            "cookie",
            "x-gitlab-token",
            "x-custom-key",
            "x-signature",
        ] {
            assert!(is_credential(name), "{name}");
        }
        for name in [
            "x-webhook-id",
            "signature-input",
            "content-type",
            "x-idempotency-key",
        ] {
            assert!(!is_credential(name), "{name}");
        }
    }

    #[test]
    fn only_listed_headers_are_kept_and_read_back() {
        let names = ["x-b", "authorization", "x-a"].map(HeaderName::from_static);
        let mut headers = HeaderMap::new();
        let escaped = HeaderValue::from_bytes("quote \", \\ and ü".as_bytes());
        headers.insert("x-a", escaped.unwrap());
        headers.insert("x-other", HeaderValue::from_static("not kept"));
        headers.insert("authorization", HeaderValue::from_static("Bearer fake"));
        let text = KeptHeaders::new(names.into()).write(&headers);
        assert!(
            !text.contains("fake") && !text.contains("not kept"),
            "{text}"
        );
        // A member whose name no header can have is skipped.
        let back = read(&text.replacen('{', r#"{":key":"scoped","#, 1));
        assert_eq!(back["x-a"], headers["x-a"]);
        assert!(
            back["authorization"]
                .to_str()
                .unwrap()
                .starts_with("sha256:")
        );
        assert_eq!(back.len(), 2);
    }
}

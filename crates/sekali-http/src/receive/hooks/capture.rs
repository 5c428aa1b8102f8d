//! Stores requests with a wrong signature for inspection with `sekali verify`, with credentials
//! redacted.
//!
//! Signatures are stored unchanged, since they are useless for any other content. A header, query
//! parameter or path suffix is replaced by its digest if a scheme reads a token from it, its name
//! suggests a credential, or it contains a secret of the source or of a tenant. A body that
//! contains a token is not stored.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use sekali_engine::admit::tenant_secrets::TenantSecrets;
use sekali_engine::store::KeepRejected;
use sekali_model::headers::is_credential;
use sekali_model::reason::Reason;
use sekali_verify::{Request, RequestField, Scheme, Secret, Verifier};
use sha2::{Digest as _, Sha256};

use super::HookRequest;
use crate::receive::tenants::SourceTenants;

/// Query parameters that may hold a token, in addition to those that `is_credential` recognizes.
const TOKEN_PARAMETERS: [&str; 4] = ["code", "k", "key", "sig"];

impl HookRequest<'_> {
    /// Stores a request with a wrong signature in the background, if the source sets
    /// `keep_rejected`.
    pub(super) fn capture_rejected(&self, reason: Reason, request: &Request<'_>) {
        let keep = self.source.keep_rejected;
        if keep == 0 {
            return;
        }

        let tenants = self.state.tenants.get(&self.source.id);
        let redactor = Redactor {
            tenant_secrets: tenants.and_then(SourceTenants::last),
            ..Redactor::of(self.source.verifier())
        };
        let pairs: Vec<(&str, String)> = request
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), redactor.header(name, value)))
            .collect();
        let row = KeepRejected {
            source: self.source.id.clone(),
            at_ms: self.received_at_ms,
            reason,
            method: request.method.to_string(),
            url: redactor.url(request.url, request.tail),
            // Serializing strings cannot fail.
            headers: serde_json::to_string(&pairs).unwrap_or_default(),
            body: redactor.body(request.body),
            keep,
        };

        let store = self.state.store.clone();
        tokio::spawn(async move {
            if let Err(error) = store.write(row).await {
                tracing::debug!(
                    target: "sekali::receiver::hooks::keep",
                    event = "rejected_request.record_failed",
                    error = sekali_model::error::chain(&error),
                    "could not store the rejected request for inspection"
                );
            }
        });
    }
}

/// Removes a source's credentials from a request.
#[derive(Default)]
struct Redactor {
    /// The source's secrets, which are redacted wherever they occur.
    secrets: Vec<Secret>,
    /// The secrets of all tenants, which are redacted too.
    /// A tenant may have put its secret into the URL, in place of its id.
    tenant_secrets: Option<Arc<TenantSecrets>>,
    /// The headers that hold signatures, and are stored although their names suggest a credential.
    signature_headers: Vec<HeaderName>,
    /// The headers from which a scheme reads a token.
    token_headers: Vec<HeaderName>,
    /// The query parameters from which a scheme reads a token.
    token_parameters: Vec<String>,
    /// Whether a scheme reads a token from the path after `/hooks/{source}/`.
    redacts_tail: bool,
    /// Whether a scheme reads a token from the body.
    redacts_body: bool,
}

impl Redactor {
    fn of(verifier: Option<&Verifier>) -> Self {
        let mut redactor = Self::default();
        let Some(verifier) = verifier else {
            return redactor;
        };
        redactor.secrets = verifier.secrets();
        for scheme in verifier.schemes() {
            redactor.add_scheme(&scheme, verifier);
        }
        redactor
    }

    /// Notes where a scheme reads its signature or token.
    fn add_scheme(&mut self, scheme: &Scheme, verifier: &Verifier) {
        if scheme.signs_text() {
            if let RequestField::Header(name) = scheme.signature_field() {
                self.signature_headers.push(name.clone());
            }
            return;
        }

        // The requests of any other scheme carry a token, which must be kept secret.
        match scheme.signature_field() {
            RequestField::Header(name) => self.token_headers.push(name.clone()),
            RequestField::Query(name) => {
                self.token_parameters
                    .extend(verifier.settings().expand(name));
            }
            RequestField::Tail(_) => self.redacts_tail = true,
            RequestField::Json(_) | RequestField::Form(_) => self.redacts_body = true,
            _ => {}
        }
    }

    /// Returns a header's value, or its digest if it may be a credential.
    fn header(&self, name: &HeaderName, value: &HeaderValue) -> String {
        let is_signature = self.signature_headers.contains(name);
        let has_credential_name = self.token_headers.contains(name) || is_credential(name.as_str());
        if (has_credential_name && !is_signature) || self.contains_secret(value.as_bytes()) {
            digest(value.as_bytes())
        } else {
            String::from_utf8_lossy(value.as_bytes()).into()
        }
    }

    /// Returns a URL with digests in place of credentials.
    /// `tail` is the part of its path after `/hooks/{source}/`.
    fn url(&self, url: &str, tail: &str) -> String {
        let Some((before_query, query)) = url.split_once('?') else {
            return self.url_without_query(url, tail);
        };

        let mut redacted = self.url_without_query(before_query, tail);
        for (index, pair) in query.split('&').enumerate() {
            redacted.push(if index == 0 { '?' } else { '&' });
            redacted.push_str(&self.query_pair(pair));
        }
        redacted
    }

    fn url_without_query(&self, url: &str, tail: &str) -> String {
        if let Some(before_tail) = url.strip_suffix(tail)
            && !tail.is_empty()
            && (self.redacts_tail || self.contains_secret(&decoded(tail)))
        {
            before_tail.to_owned() + &digest(tail.as_bytes())
        } else {
            url.to_owned()
        }
    }

    /// Returns one `name=value` of a query, with the value's digest if it may be a credential.
    /// Without `=`, all of it is the value.
    fn query_pair<'p>(&self, pair: &'p str) -> Cow<'p, str> {
        let (name, value) = pair.split_once('=').unwrap_or(("", pair));
        let name_bytes = decoded(name);
        let decoded_name = String::from_utf8_lossy(&name_bytes);
        if self.is_token_parameter(&decoded_name) || self.contains_secret(&decoded(value)) {
            format!("{name}={}", digest(value.as_bytes())).into()
        } else {
            pair.into()
        }
    }

    fn is_token_parameter(&self, name: &str) -> bool {
        self.token_parameters
            .iter()
            .any(|parameter| parameter == name)
            || TOKEN_PARAMETERS.contains(&name)
            || is_credential(&name.to_ascii_lowercase())
    }

    /// Returns the body, or no bytes if it may contain a credential.
    fn body(&self, body: &Bytes) -> Bytes {
        if self.redacts_body || self.contains_secret(body) {
            Bytes::new()
        } else {
            body.clone()
        }
    }

    fn contains_secret(&self, text: &[u8]) -> bool {
        let has_source_secret = self.secrets.iter().any(|secret| {
            let secret = secret.reveal();
            !secret.is_empty() && text.windows(secret.len()).any(|part| part == secret)
        });
        let tenants = self.tenant_secrets.as_ref();
        has_source_secret || tenants.is_some_and(|secrets| secrets.occurs_in(text))
    }
}

fn decoded(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}

fn digest(value: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(value)))
}

#[cfg(test)]
mod tests {
    use sekali_verify::{Settings, Window};

    use super::*;

    const TOKEN: &str = "fake-token-of-a-test";

    fn redactor(schemes: &str, settings: &[(&str, &str)]) -> Redactor {
        #[derive(serde::Deserialize)]
        struct Schemes {
            scheme: Vec<Scheme>,
        }
        let schemes: Schemes = toml::from_str(schemes).unwrap();
        let mut resolved = Settings::default();
        for (name, value) in settings {
            resolved.insert(*name, *value);
        }
        let secrets = [Secret::new(TOKEN.as_bytes()).unwrap()];
        let verifier = Verifier::new(
            &schemes.scheme,
            &secrets,
            resolved,
            Window {
                past_ms: 300_000,
                future_ms: 300_000,
            },
        )
        .unwrap();
        Redactor::of(Some(&verifier))
    }

    #[test]
    fn tokens_are_hidden_where_schemes_read_them() {
        let scheme = |place: &str| {
            let rest = "encoding = \"text\"";
            format!("[[scheme]]\nalgorithm = \"equals\"\nsignature = {{ {place}, {rest} }}")
        };
        let query = redactor(&scheme("query = \"{name}\""), &[("name", "geheim")]);
        let shown = query.url("https://h/hooks/a?geheim=old-one&%67eheim=x&b=2", "");
        assert!(
            !shown.contains("old-one") && !shown.contains("=x"),
            "{shown}"
        );
        assert!(shown.ends_with("&b=2"), "{shown}");
        let tail = redactor(&scheme("tail = 0"), &[]);
        let shown = tail.url("https://h/in/a/old-one?b=2", "old-one");
        assert!(shown.starts_with("https://h/in/a/sha256:") && shown.ends_with("?b=2"));
        let body = redactor(&scheme("json = \"/token\""), &[]);
        assert!(body.body(&Bytes::from_static(b"{}")).is_empty());
        let header = redactor(&scheme("header = \"x-plain\""), &[]);
        let name = HeaderName::from_static("x-plain");
        let shown = header.header(&name, &HeaderValue::from_static("old-one"));
        assert!(shown.starts_with("sha256:"), "{shown}");
    }

    #[test]
    fn a_configured_secret_is_redacted_everywhere() {
        let scheme = "[[scheme]]\nsigned = [\"body\"]\nalgorithm = \"hmac_sha256\"\n\
            signature = { header = \"x-sign\", encoding = \"hex\" }";
        let redactor = redactor(scheme, &[]);
        for url in [
            format!("https://h/hooks/a/{TOKEN}"),
            format!("https://h/hooks/a?b={TOKEN}"),
            format!("https://h/hooks/a?{}", TOKEN.replace('-', "%2d")),
        ] {
            let tail = url.split("/a/").nth(1).unwrap_or_default();
            assert!(redactor.url(&url, tail).contains("sha256:"), "{url}");
        }
        let other = HeaderName::from_static("x-other");
        let value = |text: &str| HeaderValue::from_bytes(text.as_bytes()).unwrap();
        assert!(
            redactor
                .header(&other, &value(TOKEN))
                .starts_with("sha256:")
        );
        assert_eq!(redactor.header(&other, &value("plain")), "plain");
        let signature = HeaderName::from_static("x-sign");
        assert_eq!(redactor.header(&signature, &value("00ff")), "00ff");
        assert!(redactor.body(&Bytes::from(format!("a{TOKEN}b"))).is_empty());
        assert_eq!(redactor.body(&Bytes::from_static(b"plain")), "plain");
    }
}

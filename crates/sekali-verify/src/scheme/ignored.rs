//! Finds the keys of a scheme that nothing enforces.
//!
//! They are warnings and not errors, because a file with such a key still verifies its requests.

use super::method::MethodKeys;
use super::{KeyForm, RequestField, Scheme, SigningMethod, TextRules, TokenRules};

/// A key of the configuration that has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IgnoredKey {
    /// Its path within its table, such as `time.label`.
    pub key: String,
    /// The words that follow "has no effect, because".
    pub reason: String,
}

impl IgnoredKey {
    /// Creates one.
    pub fn new(key: impl Into<String>, reason: impl Into<String>) -> Self {
        Self {
            key: key.into(),
            reason: reason.into(),
        }
    }

    /// Puts the path of its table before the key.
    #[must_use]
    pub fn within(&self, table: &str) -> Self {
        Self::new(format!("{table}.{}", self.key), &self.reason)
    }

    /// Keeps the rows whose condition holds. A row has a key, that condition and the reason.
    pub fn select<'r>(
        rows: impl IntoIterator<Item = (&'r str, bool, &'r str)>,
    ) -> impl Iterator<Item = Self> {
        rows.into_iter()
            .filter(|(_, is_ignored, _)| *is_ignored)
            .map(|(key, _, reason)| Self::new(key, reason))
    }
}

/// Lists a scheme's keys without an effect. `rest` is what its way of signing has not taken.
pub(super) fn find(scheme: &Scheme, rest: MethodKeys) -> Vec<IgnoredKey> {
    let mut ignored = left_over(&scheme.method, rest);
    ignored.extend(of_every_method(scheme));
    match &scheme.method {
        SigningMethod::Text(text) | SigningMethod::Each(text, _) => ignored.extend(of_text(text)),
        SigningMethod::Token(token) => ignored.extend(of_token(token, scheme.key)),
        SigningMethod::Message(_) | SigningMethod::Chain(_) => {}
    }
    ignored
}

fn left_over(method: &SigningMethod, rest: MethodKeys) -> Vec<IgnoredKey> {
    // No `..`, so that a new key cannot be forgotten here.
    let MethodKeys {
        signed,
        time,
        url_ports,
        body_hash,
        each,
        jwt,
        keys,
        message,
        chain,
    } = rest;

    let unread = match method {
        SigningMethod::Text(_) | SigningMethod::Each(..) => "a signed text does not use it",
        SigningMethod::Token(_) => "a scheme with `jwt` verifies one token for the whole request",
        SigningMethod::Message(_) => "a scheme with `message` verifies only its components",
        SigningMethod::Chain(_) => "a scheme with `chain` verifies only the token in the body",
    };
    let no_hash = match method {
        SigningMethod::Token(_) => "a body cannot contain its own hash",
        _ => unread,
    };
    let no_url = match method {
        SigningMethod::Text(_) | SigningMethod::Each(..) => {
            "`signed` has no \"url\" or \"url_unescaped\""
        }
        _ => "it applies only to a URL in `signed`, which this kind of scheme does not have",
    };
    let one_value = "a claim is a single value";
    let entries = time.map(|time| time.entries).unwrap_or_default();

    IgnoredKey::select([
        ("signed", !signed.is_empty(), unread),
        ("time.label", !entries.label.is_empty(), one_value),
        ("time.separator", !entries.separator.is_empty(), one_value),
        ("url_ports", url_ports, no_url),
        ("body_hash", body_hash.is_some(), no_hash),
        ("each", each.is_some(), unread),
        ("jwt", jwt.is_some(), unread),
        ("keys", keys.is_some(), unread),
        ("message", message.is_some(), unread),
        ("chain", chain.is_some(), unread),
    ])
    .collect()
}

/// Lists the ignored ones among the keys about the secret and the signature's field.
fn of_every_method(scheme: &Scheme) -> impl Iterator<Item = IgnoredKey> {
    let entries = &scheme.signature.entries;
    let has_prefix = scheme.key_prefix.is_some();
    let has_label = !entries.label.is_empty();
    let has_separator = !entries.separator.is_empty();
    let needs_no_secret = scheme.is_chain() || scheme.key == KeyForm::Certificate;
    let whole_field = "a scheme with `chain` reads the whole field as its token";

    IgnoredKey::select([
        (
            "key_prefix",
            has_prefix && needs_no_secret,
            "this scheme uses no secret",
        ),
        (
            "key_prefix_needed",
            scheme.key_prefix_needed && !has_prefix,
            "`key_prefix` is not set",
        ),
        (
            "signature.label_optional",
            entries.label_optional && !has_label,
            "`label` is not set",
        ),
        (
            "signature.label",
            has_label && scheme.is_chain(),
            whole_field,
        ),
        (
            "signature.separator",
            has_separator && scheme.is_chain(),
            whole_field,
        ),
    ])
}

/// Lists the fields that no request can have. The verifier still demands them, since to drop them
/// would accept requests that are refused today.
fn of_text(text: &TextRules) -> impl Iterator<Item = IgnoredKey> {
    const NO_CLAIMS: &str = "only a token has claims. This scheme refuses every request";
    const OWN_HASH: &str = "a body cannot contain its own hash. This scheme refuses every request";
    let is_claim = |field: Option<&RequestField>| matches!(field, Some(RequestField::Claim(_)));
    let time = text.time.as_ref().map(|time| &time.spot);
    let body_hash = text.body_hash.as_ref();
    IgnoredKey::select([
        ("time.claim", is_claim(time), NO_CLAIMS),
        ("body_hash.claim", is_claim(body_hash), NO_CLAIMS),
        (
            "body_hash",
            body_hash.is_some_and(RequestField::is_in_body),
            OWN_HASH,
        ),
    ])
}

/// Lists the ignored keys of a scheme with `jwt`.
///
/// An empty `jwt.algorithms` and a time claim in `rfc3339` are not listed. They refuse every
/// request, so the first delivery shows the mistake.
fn of_token(token: &TokenRules, key: KeyForm) -> Vec<IgnoredKey> {
    const NO_CERTIFICATE: &str = "it applies only to certificates, and not to a key set";
    let key_set = token.key_set.as_ref();
    let has_names = key_set.is_some_and(|keys| !keys.names.is_empty());
    let is_alone = key_set.is_some_and(|keys| keys.alone);
    let mut ignored = Vec::from_iter(IgnoredKey::select([
        ("keys.names", has_names, NO_CERTIFICATE),
        ("keys.alone", is_alone, NO_CERTIFICATE),
    ]));

    let (usable, with): (&[&str], _) = match key {
        KeyForm::Jwks => (&["ES256", "RS256"], "a key set"),
        _ => (&["HS256"], "a shared secret"),
    };
    for (index, algorithm) in token.jwt.algorithms.iter().enumerate() {
        if !usable.contains(&algorithm.as_str()) {
            let reason = format!(
                "with {with}, Sekali verifies only {}. It refuses every token with {algorithm}",
                usable.join(" and ")
            );
            ignored.push(IgnoredKey::new(format!("jwt.algorithms[{index}]"), reason));
        }
    }
    ignored
}

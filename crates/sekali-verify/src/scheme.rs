//! The declarative format of signature schemes.
//!
//! A scheme lists the signed parts, the algorithm, and the locations of the signature and the
//! timestamp. This module parses and validates schemes. It does not compute or compare signatures.
//! `docs/reference/own-provider.md` describes the format for users.
//!
//! # Add a keyword for schemes or mappings
//!
//! 1. Add a variant here for a scheme, or in `place.rs` for a mapping. Evaluate it in `context.rs`
//!    or `view.rs`.
//! 2. Give a new key of a scheme a field in `declaration`. In `method`, let each way of signing
//!    that enforces the key take it. For every other way, `check` then reports it as an
//!    [`IgnoredKey`].
//! 3. Document it in `docs/reference/own-provider.md`.

use bytes::Bytes;
use http::HeaderName;
use serde::{Deserialize, Deserializer};

use crate::batch::Pattern;
use crate::json::Pointer;
use crate::place::ValueSource;

mod algorithm;
mod chain;
mod consistency;
mod declaration;
mod fetched_keys;
mod ignored;
mod message;
mod method;
mod settings;

pub use algorithm::{Algorithm, Coverage, Encoding, KeyForm};
pub(crate) use chain::{ChainRules, ClaimRule};
pub(crate) use declaration::{DeclarationError, FieldDeclaration};
pub use fetched_keys::{JwtRules, KeyUrl, OutsideKeys};
pub use ignored::IgnoredKey;
pub use message::{MessageParameter, MessageRules};
pub(crate) use method::{ElementRules, SigningMethod, TextRules, TokenRules};

use declaration::SchemeDeclaration;

/// A validated signature scheme.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "SchemeDeclaration"))]
#[serde(try_from = "SchemeDeclaration")]
pub struct Scheme {
    /// The conditions that a request must meet for this scheme to be tried.
    pub(crate) when: Vec<Condition>,
    pub(crate) algorithm: Algorithm,
    pub(crate) key: KeyForm,
    pub(crate) key_prefix: Option<String>,
    pub(crate) key_prefix_needed: bool,
    pub(crate) signature: Signature,
    pub(crate) method: SigningMethod,
    pub(crate) ignored_keys: Vec<IgnoredKey>,
}

impl Scheme {
    /// Returns whether the signature covers a timestamp.
    pub fn signs_time(&self) -> bool {
        match &self.method {
            SigningMethod::Text(text) | SigningMethod::Each(text, _) => text.time.is_some(),
            SigningMethod::Token(token) => token.time.is_some(),
            SigningMethod::Message(_) => true,
            SigningMethod::Chain(_) => false,
        }
    }

    /// Returns whether a correctly signed request can be too old. A token may have its own expiry.
    pub fn can_expire(&self) -> bool {
        self.signs_time() || matches!(self.method, SigningMethod::Token(_))
    }

    /// Returns how much of the request the signature covers.
    pub fn coverage(&self) -> Coverage {
        // A hash counts even if it is unsigned or cannot be checked, of which `check` warns. The
        // replay guard needs a covered body, and without the guard such a scheme would be weaker
        // still.
        let has_impossible_hash =
            matches!(&self.method, SigningMethod::Token(token) if token.has_impossible_hash);
        if self.body_hash().is_some() || has_impossible_hash {
            Coverage::Body
        } else {
            self.coverage_without_hash()
        }
    }

    /// Returns how much of the request the signature covers, whatever `body_hash` says.
    fn coverage_without_hash(&self) -> Coverage {
        match &self.method {
            SigningMethod::Text(text) | SigningMethod::Each(text, _) => {
                let parts = text.signed.iter().map(|part| self.coverage_of(part));
                parts.max().unwrap_or_default()
            }
            SigningMethod::Token(token) if token.jwt.body_hash.is_some() => Coverage::Body,
            SigningMethod::Token(_) => Coverage::Nothing,
            SigningMethod::Message(rules) => rules.coverage(),
            SigningMethod::Chain(_) => Coverage::Fields,
        }
    }

    fn coverage_of(&self, part: &Part) -> Coverage {
        match part {
            Part::Body
            | Part::FormSorted
            | Part::BodySha256Hex
            | Part::BodySha256Base64
            | Part::MinifiedBodySha256Hex => Coverage::Body,
            Part::Json(_)
            | Part::JsonOrEmpty(_)
            | Part::Form(_)
            | Part::Lines(_)
            | Part::BodyCrc32 => Coverage::Fields,
            // The payload of a GET is its query string.
            Part::Url | Part::UrlUnescaped | Part::Target if self.is_for_get() => Coverage::Body,
            Part::Url
            | Part::UrlUnescaped
            | Part::Target
            | Part::TargetEncoded
            | Part::Path
            | Part::Query(_)
            | Part::QueryLowercase(_) => Coverage::Url,
            _ => Coverage::Nothing,
        }
    }

    /// Returns whether only a hash protects the body, and anyone could replace that hash too.
    pub fn trusts_unsigned_hash(&self) -> bool {
        let is_unsigned = match self.body_hash() {
            Some(RequestField::Header(name)) => !self.signs_header(name),
            Some(RequestField::Query(name)) => !self.signs_query(name),
            _ => false,
        };
        is_unsigned && self.coverage_without_hash() != Coverage::Body
    }

    /// Returns whether the signature covers this query parameter, alone or with the whole URL.
    pub(crate) fn signs_query(&self, name: &str) -> bool {
        let is_signed = |part: &Part| match part {
            Part::Query(signed) | Part::QueryLowercase(signed) => signed == name,
            Part::TargetEncoded => true,
            _ => false,
        };
        self.signs_whole_url() || self.has_url_as_audience() || self.signed().iter().any(is_signed)
    }

    /// Returns whether the signature covers the URL's path, alone or with the whole URL.
    pub(crate) fn signs_path(&self) -> bool {
        if let Some(rules) = self.message() {
            let with_path = ["@path", "@target-uri", "@request-target"];
            return with_path.iter().any(|component| rules.covers(component));
        }
        let is_signed = |part: &Part| matches!(part, Part::Path | Part::TargetEncoded);
        self.signs_whole_url() || self.has_url_as_audience() || self.signed().iter().any(is_signed)
    }

    fn has_url_as_audience(&self) -> bool {
        matches!(&self.method, SigningMethod::Token(token) if token.jwt.audience.as_deref() == Some("{url}"))
    }

    fn signs_whole_url(&self) -> bool {
        let is_url = |part: &Part| matches!(part, Part::Url | Part::UrlUnescaped | Part::Target);
        self.signed().iter().any(is_url) || self.message().is_some_and(MessageRules::covers_url)
    }

    /// Lists the keys of the scheme's declaration that have no effect.
    pub fn ignored_keys(&self) -> &[IgnoredKey] {
        &self.ignored_keys
    }

    /// Returns whether a scheme with `each` also accepts requests that a source does not split,
    /// given its `batch` and `batch_when`. Such a request is one event, of which only parts are
    /// signed.
    pub fn accepts_unsplit(&self, batch: &[Pattern], batch_when: &[Condition]) -> bool {
        let is_implied = |condition| self.when.contains(condition);
        let always_splits = !batch.is_empty() && batch_when.iter().all(is_implied);
        self.elements().is_some() && !always_splits
    }

    /// Makes a scheme with `each` verify all elements that a source's `batch` reads as events.
    pub fn verify_batch(&mut self, batch: &[Pattern], batch_when: &[Condition]) {
        if let SigningMethod::Each(_, elements) = &mut self.method
            && batch.iter().any(|pattern| *pattern != elements.pattern)
        {
            elements.batch = batch.to_vec();
            elements.batch_when = batch_when.to_vec();
        }
    }

    /// Returns whether the scheme applies only to GET requests.
    fn is_for_get(&self) -> bool {
        self.when.iter().any(|condition| {
            condition.field == RequestField::Method
                && condition.test == Predicate::OneOf(vec!["GET".to_owned()])
        })
    }

    /// Returns whether the signature covers every byte of the body.
    pub fn covers_whole_body(&self) -> bool {
        self.coverage() == Coverage::Body
    }

    /// Returns whether the signature covers this header.
    pub fn signs_header(&self, name: &HeaderName) -> bool {
        let is_signed = |part: &Part| {
            matches!(part, Part::Header(header) if header == name) || part.lists(name)
        };
        let covers = |rules: &MessageRules| rules.covers(name.as_str());
        self.signed().iter().any(is_signed) || self.message().is_some_and(covers)
    }

    /// Returns whether the scheme applies only if this header is absent.
    pub(crate) fn needs_absent(&self, name: &HeaderName) -> bool {
        let is_absent = |condition: &Condition| {
            condition.test == Predicate::Absent
                && condition.field == RequestField::Header(name.clone())
        };
        self.when.iter().any(is_absent)
    }

    /// Returns whether the request carries a signature.
    /// Otherwise it carries a token, which must be kept secret.
    pub fn signs_text(&self) -> bool {
        self.algorithm.signs_text()
    }

    /// Returns whether the request carries a signature or a signed token, and not the secret
    /// itself.
    pub fn is_signature(&self) -> bool {
        self.algorithm != Algorithm::Equals
    }

    /// Returns the request field that holds the signature or token.
    pub fn signature_field(&self) -> &RequestField {
        &self.signature.spot
    }

    /// Returns a value that is equal for schemes with interchangeable signatures. It combines the
    /// signed text, the algorithm, the key form, and the signature's location and format.
    pub fn shape(&self) -> impl PartialEq + '_ {
        let (field, entries) = (&self.signature.spot, &self.signature.entries);
        (
            (self.signed(), self.message()),
            self.algorithm,
            self.key,
            field,
            &entries.label,
            self.signature.encoding,
        )
    }

    /// Returns whether the signature covers this value source.
    pub fn signs_place(&self, source: &ValueSource) -> bool {
        let signed = self.signed();
        let has_url = self.signs_whole_url();
        let is_field = |pointer: &Pointer| {
            let needed = Part::Json(pointer.clone());
            let optional = Part::JsonOrEmpty(pointer.clone());
            signed.contains(&needed) || signed.contains(&optional)
        };

        match source {
            ValueSource::Header(name) | ValueSource::DecodedHeader(name) => self.signs_header(name),
            ValueSource::Query(_) => has_url,
            // The document is the token's claims.
            ValueSource::Body(_) if self.is_chain() => true,
            ValueSource::Tail(_) => has_url || signed.contains(&Part::Path),
            ValueSource::Nonce => self.message().is_some(),
            ValueSource::Form(name) => {
                self.covers_whole_body() || signed.contains(&Part::Form(name.clone()))
            }
            ValueSource::Body(path) => {
                let is_line = |pointer: &Pointer| {
                    let name = pointer.tokens().first();
                    signed.iter().any(|part| match (part, name) {
                        (Part::Lines(keys), Some(name)) => keys.contains(name),
                        _ => false,
                    })
                };
                self.covers_whole_body()
                    || path
                        .pointer()
                        .is_some_and(|pointer| is_field(pointer) || is_line(pointer))
            }
            _ => self.covers_whole_body(),
        }
    }

    /// Returns whether the scheme needs no secret, because it fetches its keys or gets them with
    /// the request.
    pub fn has_outside_keys(&self) -> bool {
        self.outside_keys().is_some() || self.is_chain()
    }

    /// Returns whether the scheme verifies with a public key, so that only the sender can sign.
    pub fn is_asymmetric(&self) -> bool {
        !self.algorithm.is_symmetric()
            && !matches!(&self.method, SigningMethod::Token(token) if token.jwt.algorithms == ["HS256"])
    }
}

/// One piece of the signed text, or of a handshake's reply.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Part {
    /// A fixed text.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    Literal(#[serde(deserialize_with = "literal")] Bytes),
    /// The timestamp, exactly as received.
    Timestamp,
    /// The raw body.
    Body,
    /// The method in upper case.
    Method,
    /// The URL that the sender called.
    Url,
    /// The URL with some escapes decoded, as HubSpot signs it.
    UrlUnescaped,
    /// The URL's path.
    Path,
    /// The URL's path and query.
    Target,
    /// The form's names and values, sorted and without duplicate pairs.
    FormSorted,
    /// The secret itself, for plain hash algorithms.
    Key,
    /// The SHA-256 of the body, in hex.
    BodySha256Hex,
    /// The SHA-256 of the body, in base64.
    BodySha256Base64,
    /// The SHA-256 of the minified JSON body, in hex.
    MinifiedBodySha256Hex,
    /// The CRC-32 of the body, as a decimal number.
    BodyCrc32,
    /// A header's value.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    Header(#[serde(deserialize_with = "header_name")] HeaderName),
    /// `name:value` for each header that another header lists, separated by semicolons.
    ListedHeaders(HeaderList),
    /// The token in a header, without the `Bearer` prefix.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    Bearer(#[serde(deserialize_with = "header_name")] HeaderName),
    /// A query parameter.
    Query(String),
    /// A form field.
    Form(String),
    /// A string or number in the JSON body, as written.
    Json(Pointer),
    /// Like [`Self::Json`], but empty if the value is missing.
    JsonOrEmpty(Pointer),
    /// A configured setting.
    Setting(String),
    /// A key line and a value line for each of these JSON members that is present.
    Lines(Vec<String>),
    /// The first scheme's signature of another part. Valid only in a handshake reply.
    Mac(Box<Part>),
    /// The URL's path and query, with the query escaped and then the whole encoded, as Contentful
    /// signs it.
    TargetEncoded,
    /// A query parameter in lower case.
    QueryLowercase(String),
}

impl Part {
    /// Returns whether this part is a header list that must include `name`.
    pub(crate) fn lists(&self, name: &HeaderName) -> bool {
        matches!(self, Self::ListedHeaders(headers) if headers.needed.contains(name))
    }
}

/// Signed headers whose names the sender lists in another header.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct HeaderList {
    /// The header that holds the comma-separated names.
    #[serde(deserialize_with = "header_name")]
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub list: HeaderName,
    /// The headers that have to be listed.
    #[serde(deserialize_with = "header_names")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub needed: Vec<HeaderName>,
}

/// The location of a value in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestField {
    /// A header.
    Header(HeaderName),
    /// All headers whose name is this prefix followed by a number, counting from 1.
    Numbered(String),
    /// A query parameter.
    Query(String),
    /// A value in the JSON body.
    Json(Pointer),
    /// A form field.
    Form(String),
    /// A JWT claim.
    Claim(String),
    /// A URL path segment after the source's path.
    Tail(usize),
    /// The HTTP method.
    Method,
    /// The body's media type.
    ContentType,
}

/// The format of a field that holds a list of entries, such as `t=1,v1=abc`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entries {
    /// The characters that separate entries. Empty if the whole value is one entry.
    pub separator: String,
    /// The prefix that marks the wanted entries.
    pub label: String,
    /// Whether entries without the label are also accepted.
    pub label_optional: bool,
}

/// The location and format of a signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signature {
    /// The request field that holds the signature.
    pub spot: RequestField,
    /// How to find the signatures within the field.
    pub entries: Entries,
    /// The encoding of the bytes.
    pub encoding: Encoding,
}

/// The location and format of a signed timestamp.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Time {
    /// The request field that holds the timestamp.
    pub spot: RequestField,
    /// How to find the timestamp within the field.
    pub entries: Entries,
    /// The timestamp's unit or format.
    pub unit: TimeUnit,
}

/// How a timestamp is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TimeUnit {
    /// Seconds since the Unix epoch.
    UnixSeconds,
    /// Milliseconds since the Unix epoch.
    UnixMillis,
    /// An RFC 3339 date and time with an offset.
    Rfc3339,
}

/// A condition on one request field.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(
    feature = "schema",
    schemars(with = "declaration::ConditionDeclaration")
)]
#[serde(try_from = "declaration::ConditionDeclaration")]
pub struct Condition {
    pub(crate) field: RequestField,
    pub(crate) test: Predicate,
}

/// The test that a condition applies to a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Predicate {
    Present,
    Absent,
    OneOf(Vec<String>),
    /// The value equals the setting of this name.
    Setting(String),
    /// The value is one of the words in the setting of this name, or one of those words is `*`.
    InSetting(String),
    /// The value consists of hex digits, and its length is within these inclusive limits.
    Hex(usize, usize),
    NotHex(usize, usize),
}

fn header_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<HeaderName, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse_name(&text)
}

fn header_names<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<HeaderName>, D::Error> {
    let texts = Vec::<String>::deserialize(deserializer)?;
    texts.iter().map(|text| parse_name(text)).collect()
}

fn parse_name<E: serde::de::Error>(text: &str) -> Result<HeaderName, E> {
    text.parse()
        .map_err(|_| E::custom(format!("`{text}` is not a valid header name")))
}

fn literal<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    String::deserialize(deserializer).map(Bytes::from)
}

#[cfg(test)]
mod tests;

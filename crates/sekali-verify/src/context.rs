//! Evaluates a scheme's request fields, conditions and signed text for one request.
//!
//! Values are used exactly as received.
//! If a name occurs twice, its value is ambiguous and is refused.

use std::borrow::Cow;

use bytes::Bytes;
use http::HeaderName;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq as _;

use crate::json::{Json, Pointer};
use crate::problem::SignatureProblem;
use crate::request::{LazyRequest, Pairs, RepeatedName, scalar, split_authority, unique_value};
use crate::scheme::{Condition, HeaderList, Part, Predicate, RequestField};
use crate::settings::Settings;

impl From<RepeatedName> for SignatureProblem {
    fn from(_: RepeatedName) -> Self {
        Self::Malformed
    }
}

/// A request with its source's settings.
#[derive(Clone, Copy)]
pub(crate) struct VerificationContext<'o, 'a> {
    pub(crate) lazy: &'o LazyRequest<'a>,
    /// The root for `json` fields if each batch element carries its own signature.
    pub(crate) element: Option<&'o Json<'a>>,
    pub(crate) settings: &'o Settings,
}

/// The parts of the signed text that the caller supplies.
#[derive(Clone, Copy, Default)]
pub(crate) struct SigningInputs<'k> {
    pub(crate) timestamp: &'k [u8],
    pub(crate) url: &'k str,
    pub(crate) key: Option<&'k Bytes>,
}

impl<'o> VerificationContext<'o, '_> {
    /// Returns all values of a field. Only headers may have several.
    pub(crate) fn values(
        &self,
        field: &RequestField,
    ) -> Result<Vec<Cow<'o, [u8]>>, SignatureProblem> {
        let request = &self.lazy.request;
        let borrowed = |text: Option<&'o str>| {
            text.map(|text| Cow::Borrowed(text.as_bytes()))
                .into_iter()
                .collect()
        };

        Ok(match field {
            RequestField::Header(name) => request
                .headers
                .get_all(name)
                .iter()
                .map(|value| Cow::Owned(value.as_bytes().to_vec()))
                .collect(),
            RequestField::Numbered(prefix) => {
                let numbered = |index: usize| request.headers.get(format!("{prefix}{index}"));
                (1..=100)
                    .map_while(numbered)
                    .map(|value| Cow::Owned(value.as_bytes().to_vec()))
                    .collect()
            }
            RequestField::Query(name) => borrowed(self.named_value(self.lazy.query(), name)?),
            RequestField::Form(name) => borrowed(unique_value(self.lazy.form(), name)?),
            RequestField::Json(pointer) => borrowed(self.json(pointer)?),
            RequestField::Tail(index) => request
                .tail_segment(*index)
                .map(|text| Cow::Owned(text.into_owned().into_bytes()))
                .into_iter()
                .collect(),
            RequestField::Method => vec![Cow::Owned(request.method.as_str().into())],
            RequestField::ContentType => {
                let kind = request.content_type();
                kind.map(|kind| Cow::Owned(kind.into_bytes()))
                    .into_iter()
                    .collect()
            }
            RequestField::Claim(_) => Vec::new(),
        })
    }

    /// Returns a field's value, or an error if it has several.
    pub(crate) fn value(
        &self,
        field: &RequestField,
    ) -> Result<Option<Cow<'o, [u8]>>, SignatureProblem> {
        let mut values = self.values(field)?;
        match values.len() {
            0 | 1 => Ok(values.pop()),
            _ => Err(SignatureProblem::Malformed),
        }
    }

    fn named_value(
        &self,
        pairs: &'o Pairs<'_>,
        name: &str,
    ) -> Result<Option<&'o str>, RepeatedName> {
        match self.settings.expand(name) {
            Some(name) => unique_value(pairs, &name),
            None => Ok(None),
        }
    }

    fn json(&self, pointer: &Pointer) -> Result<Option<&'o str>, RepeatedName> {
        match self.element {
            Some(element) => scalar(element, pointer),
            None => self.lazy.scalar(pointer),
        }
    }

    /// Returns whether the pointer finds a value other than null.
    fn is_non_null(&self, pointer: &Pointer) -> Result<bool, RepeatedName> {
        let Some(document) = self.element.or_else(|| self.lazy.json()) else {
            return Ok(false);
        };
        let found = document.get(pointer).map_err(|_| RepeatedName)?;
        Ok(!matches!(found, None | Some(Json::Null)))
    }

    pub(crate) fn holds(&self, condition: &Condition) -> bool {
        let Ok(value) = self.value(&condition.field) else {
            return false;
        };
        let Some(value) = value else {
            return condition.test == Predicate::Absent;
        };
        let equals = |text: &str| bool::from(value.as_ref().ct_eq(text.as_bytes()));
        match &condition.test {
            Predicate::Present => true,
            Predicate::Absent => false,
            Predicate::OneOf(texts) => texts.iter().any(|text| equals(text)),
            Predicate::Setting(name) => self.settings.get(name).is_some_and(equals),
            Predicate::InSetting(name) => self.settings.get(name).is_some_and(|words| {
                words
                    .split_ascii_whitespace()
                    .any(|word| word == "*" || equals(word))
            }),
            Predicate::Hex(min, max) => is_hex(&value, *min, *max),
            Predicate::NotHex(min, max) => !is_hex(&value, *min, *max),
        }
    }

    /// Builds the signed text, one piece per part.
    pub(crate) fn pieces(
        &self,
        parts: &[Part],
        inputs: SigningInputs<'_>,
    ) -> Result<Vec<Bytes>, SignatureProblem> {
        parts.iter().map(|part| self.piece(part, inputs)).collect()
    }

    /// Returns the bytes of one part of the signed text.
    fn piece(&self, part: &Part, inputs: SigningInputs<'_>) -> Result<Bytes, SignatureProblem> {
        let request = &self.lazy.request;
        let body = request.body;

        Ok(match part {
            Part::Literal(text) => text.clone(),
            Part::Timestamp => Bytes::copy_from_slice(inputs.timestamp),
            Part::Body => body.clone(),
            Part::Method => Bytes::copy_from_slice(request.method.as_str().as_bytes()),
            Part::Url => Bytes::copy_from_slice(inputs.url.as_bytes()),
            Part::UrlUnescaped => unescaped(inputs.url).into(),
            Part::Path => Bytes::copy_from_slice(request.path().as_bytes()),
            Part::Target => Bytes::copy_from_slice(split_authority(request.url).1.as_bytes()),
            Part::TargetEncoded => encoded_target(split_authority(request.url).1).into(),
            Part::FormSorted => sorted(self.lazy.form()).into(),
            Part::Key => inputs.key.cloned().unwrap_or_default(),
            Part::BodySha256Hex => hex::encode(Sha256::digest(body)).into(),
            Part::BodySha256Base64 => {
                use base64::Engine as _;
                base64::prelude::BASE64_STANDARD
                    .encode(Sha256::digest(body))
                    .into()
            }
            Part::MinifiedBodySha256Hex => hex::encode(Sha256::digest(minified(body))).into(),
            Part::BodyCrc32 => crc32fast::hash(body).to_string().into(),
            Part::Header(name) => self.required(&RequestField::Header(name.clone()))?,
            Part::ListedHeaders(headers) => self.listed_headers(headers)?.into(),
            Part::Bearer(name) => {
                let value = self.required(&RequestField::Header(name.clone()))?;
                match value.split_at_checked(7) {
                    Some((prefix, _)) if prefix.eq_ignore_ascii_case(b"bearer ") => {
                        value.slice(7..)
                    }
                    _ => return Err(SignatureProblem::Malformed),
                }
            }
            Part::Query(name) => self.required(&RequestField::Query(name.clone()))?,
            Part::QueryLowercase(name) => self
                .required(&RequestField::Query(name.clone()))?
                .to_ascii_lowercase()
                .into(),
            Part::Form(name) => self.required(&RequestField::Form(name.clone()))?,
            Part::Json(pointer) => self.required(&RequestField::Json(pointer.clone()))?,
            Part::JsonOrEmpty(pointer) => {
                let value = self.json(pointer)?;
                if value.is_none() && self.is_non_null(pointer)? {
                    return Err(SignatureProblem::Malformed);
                }
                Bytes::copy_from_slice(value.unwrap_or_default().as_bytes())
            }
            Part::Setting(name) => {
                let value = self.settings.get(name).ok_or(SignatureProblem::Missing)?;
                Bytes::copy_from_slice(value.as_bytes())
            }
            Part::Lines(keys) => self.lines(keys)?.into(),
            Part::Mac(_) => return Err(SignatureProblem::Malformed),
        })
    }

    /// Returns the value of a field that must be present. A blank header counts as missing.
    fn required(&self, field: &RequestField) -> Result<Bytes, SignatureProblem> {
        let value = self.value(field)?.ok_or(SignatureProblem::Missing)?;
        if value.trim_ascii().is_empty() && matches!(field, RequestField::Header(_)) {
            Err(SignatureProblem::Missing)
        } else {
            Ok(Bytes::from(value.into_owned()))
        }
    }

    /// Joins the headers that the sender lists as signed, as `name:value;name:value`.
    fn listed_headers(&self, headers: &HeaderList) -> Result<Vec<u8>, SignatureProblem> {
        let malformed = SignatureProblem::Malformed;
        let list = self.required(&RequestField::Header(headers.list.clone()))?;
        let names: Vec<HeaderName> = list
            .split(|byte| *byte == b',')
            .map(<[u8]>::trim_ascii)
            .map(|name| HeaderName::from_bytes(name).map_err(|_| malformed))
            .collect::<Result<_, _>>()?;

        if !headers.needed.iter().all(|name| names.contains(name)) {
            return Err(malformed);
        }

        let mut text = Vec::with_capacity(256);
        for name in names {
            let value = self.required(&RequestField::Header(name.clone()))?;
            for piece in [name.as_str().as_bytes(), b":", value.trim_ascii(), b";"] {
                text.extend_from_slice(piece);
            }
        }
        text.pop();
        Ok(text)
    }

    /// Builds the text of [`Part::Lines`]. At least one of the members must be present.
    fn lines(&self, keys: &[String]) -> Result<String, SignatureProblem> {
        let mut text = String::with_capacity(256);
        for key in keys {
            let escaped = key.replace('~', "~0").replace('/', "~1");
            let pointer = Pointer::try_from(format!("/{escaped}"))
                .map_err(|_| SignatureProblem::Malformed)?;
            if let Some(value) = self.json(&pointer)? {
                for piece in [key, "\n", value, "\n"] {
                    text.push_str(piece);
                }
            }
        }

        if text.is_empty() {
            Err(SignatureProblem::Missing)
        } else {
            Ok(text)
        }
    }
}

fn is_hex(value: &[u8], min: usize, max: usize) -> bool {
    (min..=max).contains(&value.len()) && value.iter().all(u8::is_ascii_hexdigit)
}

/// Returns the URL and a second spelling: without its port if it has one, otherwise with the
/// default port.
pub(crate) fn with_and_without_port(url: &str) -> Vec<String> {
    let (prefix, target) = split_authority(url);
    let scheme_end = prefix.find("://").map_or(0, |found| found + 3);
    let (scheme, authority) = prefix.split_at(scheme_end);

    let (user, host) = match authority.rfind('@') {
        Some(at) => authority.split_at(at + 1),
        None => ("", authority),
    };

    let port = host.rfind(':').filter(|colon| {
        host[*colon..].len() > 1 && host[colon + 1..].bytes().all(|byte| byte.is_ascii_digit())
    });

    let other = match port {
        Some(colon) => format!("{scheme}{user}{}{target}", &host[..colon]),
        None if scheme == "http://" => format!("{scheme}{user}{host}:80{target}"),
        None => format!("{scheme}{user}{host}:443{target}"),
    };
    vec![url.to_owned(), other]
}

/// Decodes the escapes of these characters only: `: / ? @ ! $ ' ( ) * , ;`.
fn unescaped(url: &str) -> String {
    const CODES: [(&str, &str); 12] = [
        ("3a", ":"),
        ("2f", "/"),
        ("3f", "?"),
        ("40", "@"),
        ("21", "!"),
        ("24", "$"),
        ("27", "'"),
        ("28", "("),
        ("29", ")"),
        ("2a", "*"),
        ("2c", ","),
        ("3b", ";"),
    ];

    let mut parts = url.split('%');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let code = part.get(..2).map(str::to_ascii_lowercase);
        let known = CODES
            .iter()
            .find(|(known, _)| code.as_deref() == Some(*known));
        match known {
            Some((_, character)) => {
                text.push_str(character);
                text.push_str(&part[2..]);
            }
            None => {
                text.push('%');
                text.push_str(part);
            }
        }
    }
    text
}

/// Joins names and values, sorted by name and then by value, each pair once.
fn sorted(form: &Pairs<'_>) -> String {
    let mut pairs: Vec<(&str, &str)> = form
        .iter()
        .map(|(name, value)| (name.as_ref(), value.as_ref()))
        .collect();
    pairs.sort_unstable();
    pairs.dedup();
    pairs
        .into_iter()
        .flat_map(|(name, value)| [name, value])
        .collect()
}

/// Removes the whitespace between JSON tokens.
fn minified(json: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(json.len());
    let mut in_string = false;
    let mut is_escaped = false;
    for &byte in json {
        if in_string {
            in_string = is_escaped || byte != b'"';
            is_escaped = !is_escaped && byte == b'\\';
        } else if byte.is_ascii_whitespace() {
            continue;
        } else {
            in_string = byte == b'"';
        }
        text.push(byte);
    }
    text
}

/// Applies JavaScript's `querystring.escape` to the query, and then its `encodeURI` to the whole:
/// `/a?b=1` becomes `/a?b%253D1`.
fn encoded_target(target: &str) -> String {
    use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
    const QUERY: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'_')
        .remove(b'.')
        .remove(b'!')
        .remove(b'~')
        .remove(b'*')
        .remove(b'\'')
        .remove(b'(')
        .remove(b')');
    const URI: &AsciiSet = &QUERY
        .remove(b';')
        .remove(b',')
        .remove(b'/')
        .remove(b'?')
        .remove(b':')
        .remove(b'@')
        .remove(b'&')
        .remove(b'=')
        .remove(b'+')
        .remove(b'$')
        .remove(b'#');

    let escaped = match target.split_once('?') {
        Some((path, "")) => path.to_owned(),
        Some((path, query)) => format!("{path}?{}", utf8_percent_encode(query, QUERY)),
        None => target.to_owned(),
    };
    utf8_percent_encode(&escaped, URI).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_added_or_removed() {
        let other = |url: &str| with_and_without_port(url)[1].clone();
        assert_eq!(other("https://a.b:1234/x?y=:1"), "https://a.b/x?y=:1");
        assert_eq!(other("https://u:p@a.b/x"), "https://u:p@a.b:443/x");
        assert_eq!(other("http://a.b"), "http://a.b:80");
        assert_eq!(other("https://[::1]/x"), "https://[::1]:443/x");
        assert_eq!(other("https://[::1]:8/x"), "https://[::1]/x");
    }

    #[test]
    fn only_listed_escapes_are_decoded() {
        assert_eq!(
            unescaped("https://h/a%2Fb%20c%3a%25?%zz%2"),
            "https://h/a/b%20c:%25?%zz%2"
        );
        assert_eq!(unescaped("https://h/%é%2C"), "https://h/%é,");
    }

    #[test]
    fn minifying_keeps_whitespace_in_strings() {
        let text = br#"{ "a b" : "c \" d\\" , "n" : [ 1 , 2 ] }"#;
        assert_eq!(minified(text), br#"{"a b":"c \" d\\","n":[1,2]}"#);
    }

    #[test]
    fn forms_are_sorted_and_each_pair_counts_once() {
        let form = form_urlencoded::parse(b"b=2&a=9&a=1&b=2").collect();
        assert_eq!(sorted(&form), "a1a9b2");
    }
}

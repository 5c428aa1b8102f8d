//! Reads values from a verified delivery: its JSON, form or XML body, its headers and its URL.
//!
//! A [`Decode`] extracts the document from the body. A [`View`] represents one event, which is the
//! whole delivery or a batch element. Values are returned as written, without conversion.

use std::borrow::Cow;

use base64::Engine as _;
use http::{HeaderMap, HeaderName};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use sfv::ListEntry;
use sha2::{Digest, Sha256};

use crate::batch::Element;
use crate::json::{Ambiguous, Json, JsonError};
use crate::place::{Path, Piece, ValueSource};
use crate::problem::SignatureProblem;
use crate::request::{Pairs, Request, unique_value};
use crate::structured::{self, dictionary};

mod form;
mod xml;

/// The rules for extracting documents from a body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decode {
    /// The form field that holds the document.
    pub document: Option<DocumentField>,
    /// Where an embedded document is.
    pub inner: Option<InnerPlace>,
}

/// A form field that holds the document.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DocumentField {
    /// The field's name.
    pub form: String,
    /// Whether it is base64.
    #[serde(default)]
    pub base64: bool,
    /// Whether it is XML; JSON otherwise.
    #[serde(default)]
    pub xml: bool,
}

/// A JSON string that holds an embedded document.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct InnerPlace {
    /// The path to the string.
    pub json: crate::json::Pointer,
    /// Whether it is base64.
    #[serde(default)]
    pub base64: bool,
}

/// A delivery's body, decoded according to its source's [`Decode`].
pub struct Opening<'a> {
    form: Pairs<'a>,
    pub(crate) document: Cow<'a, [u8]>,
    xml: Option<String>,
}

impl Decode {
    /// Decodes a body. If it is a form, parses the fields and extracts the document.
    pub fn open<'a>(&self, request: &Request<'a>) -> Opening<'a> {
        let form: Pairs<'a> = if request.is_form() {
            form::parse(request)
        } else {
            Vec::new()
        };

        let field = self.document.as_ref().and_then(|field| {
            let text = unique_value(&form, &field.form).ok()??;
            let bytes = if field.base64 {
                decode_lines(text)?
            } else {
                text.as_bytes().to_vec()
            };
            Some((field.xml, bytes))
        });

        let (document, xml) = match field {
            Some((true, bytes)) => (Cow::Borrowed(&[][..]), String::from_utf8(bytes).ok()),
            Some((false, bytes)) => (Cow::Owned(bytes), None),
            None => (Cow::Borrowed(&request.body[..]), None),
        };
        Opening {
            form,
            document,
            xml,
        }
    }

    /// Returns the bytes of an event's embedded document.
    pub fn inner_bytes(&self, event: Option<&Json<'_>>) -> Option<Vec<u8>> {
        let inner = self.inner.as_ref()?;
        let text = event?.get(&inner.json).ok()??.as_str()?;
        if inner.base64 {
            base64::prelude::BASE64_STANDARD.decode(text).ok()
        } else {
            Some(text.as_bytes().to_vec())
        }
    }
}

/// Decodes base64 that may be broken into lines, as it is in some forms.
fn decode_lines(text: &str) -> Option<Vec<u8>> {
    let joined: String = text
        .chars()
        .filter(|character| !character.is_ascii_whitespace())
        .collect();
    base64::prelude::BASE64_STANDARD.decode(joined).ok()
}

impl Opening<'_> {
    /// Parses the document as JSON.
    pub fn json(&self) -> Result<Json<'_>, JsonError> {
        Json::parse(&self.document)
    }

    /// Lists the fields of the body, if it is a form.
    pub fn form_fields(&self) -> impl Iterator<Item = (&str, &str)> {
        self.form.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Returns whether the body is a form or XML, and therefore need not be JSON.
    pub fn is_no_json_by_right(&self) -> bool {
        !self.form.is_empty() || self.xml.is_some()
    }

    /// Returns the document's bytes.
    pub fn document(&self) -> &[u8] {
        &self.document
    }
}

/// Provides the values of one event to its mapping.
#[derive(Clone, Copy)]
pub struct View<'v> {
    headers: &'v HeaderMap,
    /// The request, for its URL. `None` if the delivery was stored without one.
    url: Option<Request<'v>>,
    body: &'v [u8],
    opening: &'v Opening<'v>,
    /// The JSON values from the document's root down to the event.
    lineage: &'v [&'v Json<'v>],
    /// The event's index in its batch.
    index: usize,
    /// The embedded document.
    inner: Option<&'v Json<'v>>,
    /// Whether decoded headers may be quoted strings.
    unquotes: bool,
}

/// A string or a number, as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scalar<'a> {
    /// A string.
    Text(Cow<'a, str>),
    /// A JSON number.
    Number(&'a str),
}

impl Scalar<'_> {
    /// Returns the string, or the number's digits.
    pub fn as_text(&self) -> &str {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number,
        }
    }
}

/// Why a value cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// A name on the path occurs more than once.
    Repeated,
    /// The value is neither a string nor a number.
    NoScalar,
}

impl From<Ambiguous> for Unreadable {
    fn from(_: Ambiguous) -> Self {
        Self::Repeated
    }
}

impl<'v> View<'v> {
    /// Creates a view of a whole delivery.
    /// `url` is `None` if the delivery was stored without its URL.
    pub fn whole(
        headers: &'v HeaderMap,
        url: Option<Request<'v>>,
        opening: &'v Opening<'v>,
        body: &'v [u8],
    ) -> Self {
        Self {
            headers,
            url,
            body,
            opening,
            lineage: &[],
            index: 0,
            inner: None,
            unquotes: false,
        }
    }

    /// Sets the event's JSON and embedded document.
    /// `lineage` lists the values from the root down to the event.
    pub fn with_json(self, lineage: &'v [&'v Json<'v>], inner: Option<&'v Json<'v>>) -> Self {
        Self {
            lineage,
            inner,
            ..self
        }
    }

    /// Narrows the view to one batch element, whose bytes are `body`.
    pub fn of_element(self, element: &Element, body: &'v [u8]) -> Self {
        Self {
            body,
            index: element.index(),
            ..self
        }
    }

    /// Returns the event's bytes.
    pub fn body(&self) -> &'v [u8] {
        self.body
    }

    /// Returns the document's bytes: the body, or the form field that holds the document.
    pub fn document(&self) -> &'v [u8] {
        self.opening.document()
    }

    /// Returns the event's JSON.
    pub fn json(&self) -> Option<&'v Json<'v>> {
        self.lineage.last().copied()
    }

    /// Returns the embedded document.
    pub fn inner(&self) -> Option<&'v Json<'v>> {
        self.inner
    }

    /// Returns the JSON value of any type that a value source selects.
    pub fn json_at(&self, source: &ValueSource) -> Result<Option<&'v Json<'v>>, Ambiguous> {
        let (document, path) = match source {
            ValueSource::Body(path) => (self.json(), path),
            ValueSource::Above(levels, path) => (self.above(*levels), path),
            ValueSource::Inner(path) => (self.inner, path),
            _ => return Ok(None),
        };
        let Some(document) = document else {
            return Ok(None);
        };
        Ok(path.find(document)?.map(|(_, value)| value))
    }

    /// Returns the value that is this many levels above the event.
    fn above(&self, levels: usize) -> Option<&'v Json<'v>> {
        let last = self.lineage.len().checked_sub(1 + levels)?;
        self.lineage.get(last).copied()
    }

    /// Returns the string or number that a value source selects, or `None` if it is missing or
    /// null.
    pub fn scalar(&self, source: &ValueSource) -> Result<Option<Scalar<'v>>, Unreadable> {
        let text = |text: Option<Cow<'v, str>>| Ok(text.map(Scalar::Text));

        match source {
            ValueSource::Body(_) | ValueSource::Above(..) | ValueSource::Inner(_) => {
                match self.json_at(source)? {
                    None | Some(Json::Null) => Ok(None),
                    Some(Json::Number(number)) => Ok(Some(Scalar::Number(number))),
                    Some(value) => match value.as_str() {
                        Some(value) => text(Some(value.into())),
                        None => Err(Unreadable::NoScalar),
                    },
                }
            }
            ValueSource::Key(path) => self
                .key(path)
                .map(|key| key.map(|key| Scalar::Text(key.into()))),
            ValueSource::Header(name) => text(self.header(name)?.map(Cow::Borrowed)),
            ValueSource::DecodedHeader(name) => text(self.decoded_header(name)?),
            ValueSource::Form(name) => {
                let value =
                    unique_value(&self.opening.form, name).map_err(|_| Unreadable::Repeated)?;
                text(value.map(Cow::Borrowed))
            }
            ValueSource::Query(name) => text(self.query(name)?),
            ValueSource::Tail(index) => {
                text(self.url.and_then(|request| request.tail_segment(*index)))
            }
            ValueSource::Xml(steps) => {
                let found = self
                    .opening
                    .xml
                    .as_deref()
                    .and_then(|xml| xml::find(xml, steps));
                text(found.map(Cow::Owned))
            }
            ValueSource::Nonce => text(nonce(self.headers)?.map(Cow::Owned)),
            ValueSource::Literal(literal) => text(Some(Cow::Owned(literal.clone()))),
            ValueSource::Count(levels, path) => self.count(*levels, path),
            ValueSource::HashBody => text(Some(hash(self.body))),
            ValueSource::HashFormWithout(name) => {
                let prefix = format!("{name}=");
                let kept: Vec<_> = self
                    .body
                    .split(|byte| *byte == b'&')
                    .filter(|field| !field.starts_with(prefix.as_bytes()))
                    .collect();
                text(Some(hash(&kept.join(&b'&'))))
            }
            ValueSource::Hash(source) => text(
                self.scalar(source)?
                    .map(|value| hash(value.as_text().as_bytes())),
            ),
            ValueSource::Join(pieces) => {
                let mut joined = String::with_capacity(64);
                let is_whole = self.visit_pieces(pieces, |part| joined.push_str(part))?;
                text(is_whole.then_some(joined.into()))
            }
        }
    }

    /// Evaluates each piece of a template. Returns `None` if a required value is missing.
    pub fn join(&self, pieces: &[Piece]) -> Result<Option<Vec<String>>, Unreadable> {
        let mut parts = Vec::with_capacity(pieces.len());
        let is_whole = self.visit_pieces(pieces, |part| parts.push(part.to_owned()))?;
        Ok(is_whole.then_some(parts))
    }

    /// Passes on the text of each piece. Returns `false` if a required value is missing.
    fn visit_pieces(
        &self,
        pieces: &[Piece],
        mut visit: impl FnMut(&str),
    ) -> Result<bool, Unreadable> {
        for piece in pieces {
            match piece {
                Piece::Text(text) => visit(text),
                Piece::Optional(source) => {
                    visit(self.scalar(source)?.as_ref().map_or("", Scalar::as_text))
                }
                Piece::Needed(source) => match self.scalar(source)? {
                    Some(scalar) => visit(scalar.as_text()),
                    None => return Ok(false),
                },
            }
        }
        Ok(true)
    }

    fn key(&self, path: &Path) -> Result<Option<&'v str>, Unreadable> {
        let Some(json) = self.json() else {
            return Ok(None);
        };
        let found = path.find(json)?;
        Ok(found.map(|(name, _)| name).filter(|name| !name.is_empty()))
    }

    /// Sets whether decoded headers may be quoted strings.
    #[must_use]
    pub fn unquoting(self, unquotes: bool) -> Self {
        Self { unquotes, ..self }
    }

    fn header(&self, name: &HeaderName) -> Result<Option<&'v str>, Unreadable> {
        let mut values = self.headers.get_all(name).iter();
        // A repeated header is ambiguous: a proxy might have used the other value.
        match (values.next(), values.next()) {
            (_, Some(_)) => Err(Unreadable::Repeated),
            (None, None) => Ok(None),
            (Some(value), None) => std::str::from_utf8(value.as_bytes())
                .map(Some)
                .map_err(|_| Unreadable::NoScalar),
        }
    }

    /// Returns a header's value, percent-decoded.
    /// If quoted strings are allowed, the quotes are removed first.
    fn decoded_header(&self, name: &HeaderName) -> Result<Option<Cow<'v, str>>, Unreadable> {
        let Some(value) = self.header(name)? else {
            return Ok(None);
        };

        let decoded = if self.unquotes
            && let Some(unquoted) = unquote(value)
        {
            percent_decode_str(&unquoted)
                .decode_utf8()
                .map(|text| Cow::Owned(text.into_owned()))
        } else {
            percent_decode_str(value).decode_utf8()
        };
        decoded.map(Some).map_err(|_| Unreadable::NoScalar)
    }

    fn query(&self, name: &str) -> Result<Option<Cow<'v, str>>, Unreadable> {
        let Some(request) = self.url else {
            return Ok(None);
        };
        let mut values = form_urlencoded::parse(request.query().as_bytes())
            .filter(|(key, _)| key == name)
            .map(|(_, value)| value);
        match (values.next(), values.next()) {
            (_, Some(_)) => Err(Unreadable::Repeated),
            (first, None) => Ok(first),
        }
    }

    /// Evaluates [`ValueSource::Count`]: the number of the batch's first element, plus this
    /// element's index.
    fn count(&self, levels: usize, path: &Path) -> Result<Option<Scalar<'v>>, Unreadable> {
        let Some(document) = self.above(levels) else {
            return Ok(None);
        };
        let Some((_, Json::Number(first))) = path.find(document)? else {
            return Ok(None);
        };
        let first: u64 = first.parse().map_err(|_| Unreadable::NoScalar)?;
        let number = first
            .checked_add(self.index as u64)
            .ok_or(Unreadable::NoScalar)?;
        Ok(Some(Scalar::Text(number.to_string().into())))
    }
}

fn hash(bytes: &[u8]) -> Cow<'static, str> {
    format!("sha256:{}", hex::encode(Sha256::digest(bytes))).into()
}

/// Returns the nonce of a verified request, without knowing which of its signatures matched.
///
/// An intermediary could add an invalid signature with another nonce.
/// So all signatures must have the same nonce, or all must have none.
fn nonce(headers: &HeaderMap) -> Result<Option<String>, Unreadable> {
    let inputs = match dictionary(headers, "signature-input") {
        Err(SignatureProblem::Missing) => return Ok(None),
        inputs => inputs.map_err(|_| Unreadable::NoScalar)?,
    };
    let mut nonces = inputs.values().map(|input| match input {
        ListEntry::InnerList(input) => structured::text(input, "nonce"),
        ListEntry::Item(_) => None,
    });
    let first = nonces.next().flatten();
    if nonces.all(|nonce| nonce == first) {
        Ok(first.map(str::to_owned))
    } else {
        Err(Unreadable::Repeated)
    }
}

/// Returns the content of an HTTP quoted string, or `None` if the value is not one.
fn unquote(value: &str) -> Option<String> {
    let mut characters = value.strip_circumfix('"', '"')?.chars();
    let mut text = String::new();
    while let Some(character) = characters.next() {
        text.push(match character {
            '\\' => characters.next()?,
            '"' => return None,
            other => other,
        });
    }
    Some(text)
}

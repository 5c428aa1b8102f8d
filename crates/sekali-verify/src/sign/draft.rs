//! Adds the signed fields to an outgoing request, and then the signature.

use base64::Engine as _;
use http::{HeaderName, HeaderValue, header};
use sha2::{Digest, Sha256};

use super::Outgoing;
use crate::batch::Element;
use crate::context::VerificationContext;
use crate::json::{Json, Pointer, Text};
use crate::request::LazyRequest;
use crate::scheme::{Part, RequestField, Scheme};
use crate::settings::Settings;
use crate::signature::signed_elements;

/// A request that is being signed.
pub(super) struct DraftRequest<'s> {
    pub(super) request: Outgoing,
    pub(super) scheme: &'s Scheme,
    pub(super) settings: &'s Settings,
}

impl DraftRequest<'_> {
    /// Adds the fields that the scheme signs: the time, missing ids in the headers and body, and
    /// the body hash.
    pub(super) fn complete(&mut self, id: &str, time: Option<&str>) -> Option<()> {
        if matches!(self.scheme.signature.spot, RequestField::Form(_)) && !self.is_form() {
            self.wrap_in_form()?;
        }

        // A timestamp that shares the signature's header is written later, by `insert_signatures`.
        if let (Some(time), Some(text)) = (self.scheme.time(), time) {
            match &time.spot {
                RequestField::Json(pointer) if self.scheme.elements().is_some() => {
                    self.set_in_each(pointer, std::iter::repeat(text))?;
                }
                RequestField::Json(pointer) => self.set_json(pointer, text)?,
                RequestField::Header(name) if !self.is_in_signature(&time.spot) => {
                    let value = format!("{}{text}", time.entries.label);
                    self.set_header(name, &value)?;
                }
                _ => {}
            }
        }

        for part in self.scheme.signed() {
            match part {
                Part::Header(name) if !self.request.headers.contains_key(name) => {
                    self.set_header(name, id)?;
                }
                Part::ListedHeaders(headers) => {
                    let names: Vec<&str> = std::iter::once(&headers.list)
                        .chain(&headers.needed)
                        .map(HeaderName::as_str)
                        .collect();
                    self.set_header(&headers.list, &names.join(","))?;
                }
                Part::Json(pointer)
                    if self.scheme.elements().is_none() && !self.has_json(pointer) =>
                {
                    self.set_json(pointer, id)?;
                }
                Part::QueryLowercase(name) if !self.has_query(name) => {
                    let value = self.field_named(name).unwrap_or_else(|| id.to_owned());
                    self.add_query(name, &value);
                }
                _ => {}
            }
        }

        let hash = || hex::encode(Sha256::digest(&self.request.body));
        match self.scheme.body_hash() {
            Some(RequestField::Query(name)) => self.add_query(name, &hash()),
            Some(RequestField::Header(name)) => self.set_header(name, &hash())?,
            _ => {}
        }
        Some(())
    }

    /// Writes the signatures to the scheme's signature field.
    pub(super) fn insert_signatures(
        &mut self,
        label: &str,
        texts: &[String],
        time: Option<&str>,
    ) -> Option<()> {
        let scheme = self.scheme;
        let first = format!("{label}{}", texts.first()?);

        match &scheme.signature.spot {
            RequestField::Header(name) => {
                let front = match (scheme.time(), time) {
                    (Some(at), Some(text)) if self.is_in_signature(&at.spot) => {
                        let separator = scheme.signature.entries.separator.get(..1)?;
                        format!("{}{text}{separator}", at.entries.label)
                    }
                    _ => String::new(),
                };
                self.set_header(name, &format!("{front}{first}"))
            }
            RequestField::Numbered(front) => {
                self.set_header(&format!("{front}1").parse().ok()?, &first)
            }
            RequestField::Query(name) => {
                let name = self.settings.expand(name)?;
                self.add_query(&name, &first);
                Some(())
            }
            RequestField::Tail(_) => {
                self.request.url = format!("{}/{first}", self.request.url);
                // The tail may already have a tenant.
                if !self.request.tail.is_empty() {
                    self.request.tail.push('/');
                }
                self.request.tail.push_str(&first);
                Some(())
            }
            RequestField::Form(name) => {
                let mut form = form_urlencoded::Serializer::new(String::new());
                form.append_pair(name, &first);
                let others = form_urlencoded::parse(&self.request.body);
                form.extend_pairs(others.filter(|(other, _)| other != name));
                self.request.body = form.finish().into();
                Some(())
            }
            RequestField::Json(pointer) if scheme.elements().is_none() => {
                self.set_json(pointer, &first)
            }
            RequestField::Json(pointer) => {
                self.set_in_each(pointer, texts.iter().map(String::as_str))
            }
            _ => None,
        }
    }

    fn is_in_signature(&self, field: &RequestField) -> bool {
        *field == self.scheme.signature.spot
    }

    fn is_form(&self) -> bool {
        let kind = self.request.headers.get(header::CONTENT_TYPE);
        kind.is_some_and(|kind| {
            kind.as_bytes()
                .starts_with(b"application/x-www-form-urlencoded")
        })
    }

    /// Puts the body, in base64, into the form field that is signed.
    fn wrap_in_form(&mut self) -> Option<()> {
        let field = self.scheme.signed().iter().find_map(|part| match part {
            Part::Form(name) => Some(name),
            _ => None,
        })?;
        let payload = base64::prelude::BASE64_STANDARD.encode(&self.request.body);
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair(field, &format!("{payload}\n"));
        self.request.body = form.finish().into();
        let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
        self.request.headers.insert(header::CONTENT_TYPE, kind);
        Some(())
    }

    fn set_header(&mut self, name: &HeaderName, value: &str) -> Option<()> {
        let value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        self.request.headers.insert(name, value);
        Some(())
    }

    fn add_query(&mut self, name: &str, value: &str) {
        let mark = if self.request.url.contains('?') {
            '&'
        } else {
            '?'
        };
        let pair = form_urlencoded::Serializer::new(String::new())
            .append_pair(name, value)
            .finish();
        self.request.url = format!("{}{mark}{pair}", self.request.url);
    }

    fn has_query(&self, name: &str) -> bool {
        let query = self
            .request
            .url
            .split_once('?')
            .map_or("", |(_, query)| query);
        form_urlencoded::parse(query.as_bytes()).any(|(key, _)| key == name)
    }

    /// Returns the field of the body that a query parameter such as `data.id` repeats.
    fn field_named(&self, name: &str) -> Option<String> {
        let pointer = format!("/{}", name.replace('.', "/")).parse().ok()?;
        match Json::parse(&self.request.body).ok()?.get(&pointer).ok()?? {
            Json::Number(digits) => Some((*digits).to_owned()),
            other => other.as_str().map(str::to_owned),
        }
    }

    fn has_json(&self, pointer: &Pointer) -> bool {
        let json = Json::parse(&self.request.body).ok();
        json.is_some_and(|json| json.get(pointer).is_ok_and(|value| value.is_some()))
    }

    fn set_json(&mut self, pointer: &Pointer, text: &str) -> Option<()> {
        let body = self.request.body.clone();
        let mut json = Json::parse(&body).ok()?;
        set(&mut json, pointer.tokens(), text)?;
        self.request.body = json.to_string().into();
        Some(())
    }

    /// Finds the elements that each get a signature.
    pub(super) fn elements(&self) -> Option<Vec<Element>> {
        let lazy = LazyRequest::new(self.request.request());
        lazy.json()?;
        let context = VerificationContext {
            lazy: &lazy,
            element: None,
            settings: self.settings,
        };
        signed_elements(&context, self.scheme.elements()?).ok()
    }

    /// Sets a member of each signed element to the next of `texts`.
    fn set_in_each<'t>(
        &mut self,
        pointer: &Pointer,
        texts: impl Iterator<Item = &'t str>,
    ) -> Option<()> {
        let body = self.request.body.clone();
        let found = self.elements()?;
        let mut json = Json::parse(&body).ok()?;
        for (element, text) in found.iter().zip(texts) {
            let mut inner = &mut json;
            for position in &element.way {
                inner = match inner {
                    Json::Array(items) => items.get_mut(*position)?,
                    Json::Object(members) => &mut members.get_mut(*position)?.1,
                    _ => return None,
                };
            }
            set(inner, pointer.tokens(), text)?;
        }
        self.request.body = json.to_string().into();
        Some(())
    }
}

/// Sets a member, creating missing parent objects.
/// Digits are written as a number, unless they replace a string.
fn set<'a>(json: &mut Json<'a>, steps: &[String], text: &'a str) -> Option<()> {
    let Some((step, rest)) = steps.split_first() else {
        let is_number =
            !matches!(json, Json::String(_)) && text.bytes().all(|b| b.is_ascii_digit());
        *json = if is_number {
            Json::Number(text)
        } else {
            Json::String(Text::Borrowed(text))
        };
        return Some(());
    };

    match json {
        Json::Object(members) => {
            let position = members
                .iter()
                .position(|(name, _)| name.as_bytes() == step.as_bytes())
                .unwrap_or_else(|| {
                    let empty = if rest.is_empty() {
                        Json::Null
                    } else {
                        Json::Object(Vec::new())
                    };
                    members.push((Text::Unescaped(step.clone()), empty));
                    members.len() - 1
                });
            set(&mut members[position].1, rest, text)
        }
        Json::Array(items) => set(items.get_mut(step.parse::<usize>().ok()?)?, rest, text),
        _ => None,
    }
}

//! The parts of an HTTP request that a signature can cover: method, original URL, headers and raw
//! body.
//!
//! Nothing is normalized. Some providers put the signature in a form or in JSON.
//! Such a body is parsed once, on first use.

use std::borrow::Cow;
use std::cell::OnceCell;

use bytes::Bytes;
use http::{HeaderMap, Method, header};

use crate::json::{Json, Pointer};

/// The maximum number of form fields. Twilio sends about forty.
const MAX_FIELDS: usize = 4096;

/// A request as it was received, with the URL that the sender called.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The method.
    pub method: &'a Method,
    /// The absolute URL as the sender called it: `https://host/path?query`.
    pub url: &'a str,
    /// The rest of the path after the source's path, without a leading slash.
    pub tail: &'a str,
    /// The headers.
    pub headers: &'a HeaderMap,
    /// The raw body.
    pub body: &'a Bytes,
}

impl<'a> Request<'a> {
    /// Creates a POST request with an empty URL, for schemes that do not use the URL.
    pub fn post(headers: &'a HeaderMap, body: &'a Bytes) -> Self {
        Self {
            method: &Method::POST,
            url: "",
            tail: "",
            headers,
            body,
        }
    }

    /// Returns the URL's path, without the query.
    pub fn path(&self) -> &'a str {
        let (_, target) = split_authority(self.url);
        target.split(['?', '#']).next().unwrap_or_default()
    }

    /// Returns the query string, without the question mark.
    pub fn query(&self) -> &'a str {
        let url = self.url.split('#').next().unwrap_or_default();
        url.split_once('?').map_or("", |(_, query)| query)
    }

    /// Returns the body's media type in lower case, without parameters.
    pub fn content_type(&self) -> Option<String> {
        let value = self.headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
        let kind = value.split(';').next().unwrap_or_default().trim();
        Some(kind.to_ascii_lowercase())
    }

    /// Returns whether the body is a form.
    /// The payload of a GET, its query string, also counts as a form.
    ///
    /// The media type is not signed, so it is not enough. If a JSON or XML body were relabeled as a
    /// form, user-supplied text in it could pass for a field. Real forms never start like JSON or
    /// XML, because encoders escape those characters.
    pub(crate) fn is_form(&self) -> bool {
        let has_form_type = || {
            self.content_type()
                .is_some_and(|kind| kind == "application/x-www-form-urlencoded")
        };
        let first = self.body.trim_ascii_start().first();
        let looks_like_document = matches!(first, Some(b'{' | b'[' | b'"' | b'<'));

        !looks_like_document
            && (has_form_type() || *self.method == Method::GET)
            && self.body.iter().filter(|byte| **byte == b'&').count() < MAX_FIELDS
    }

    /// Returns a segment of the tail, as [`tail_segment`] does.
    pub(crate) fn tail_segment(&self, index: usize) -> Option<Cow<'a, str>> {
        tail_segment(self.tail, index)
    }
}

/// Returns a percent-decoded segment of the path after a source's own.
/// An empty segment counts as missing.
pub fn tail_segment(tail: &str, index: usize) -> Option<Cow<'_, str>> {
    let segment = tail.split('/').nth(index)?;
    percent_encoding::percent_decode_str(segment)
        .decode_utf8()
        .ok()
        .filter(|text| !text.is_empty())
}

/// Returns a request's payload: the query string for a GET, otherwise the body.
pub fn payload(method: &Method, query: Option<&str>, body: &Bytes) -> Bytes {
    if *method == Method::GET {
        Bytes::copy_from_slice(query.unwrap_or_default().as_bytes())
    } else {
        body.clone()
    }
}

/// Splits a URL into `scheme://authority` and the rest.
pub(crate) fn split_authority(url: &str) -> (&str, &str) {
    let start = url.find("://").map_or(0, |found| found + 3);
    let end = url[start..]
        .find(['/', '?', '#'])
        .map_or(url.len(), |found| start + found);
    url.split_at(end)
}

/// Names and values of a form or of a query, in their order.
pub(crate) type Pairs<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

/// A request whose JSON, form and query are each parsed on first use.
pub(crate) struct LazyRequest<'a> {
    pub(crate) request: Request<'a>,
    json: OnceCell<Option<Json<'a>>>,
    form: OnceCell<Pairs<'a>>,
    query: OnceCell<Pairs<'a>>,
}

impl<'a> LazyRequest<'a> {
    pub(crate) fn new(request: Request<'a>) -> Self {
        Self {
            request,
            json: OnceCell::new(),
            form: OnceCell::new(),
            query: OnceCell::new(),
        }
    }

    /// Returns the parsed body if it is JSON.
    pub(crate) fn json(&self) -> Option<&Json<'a>> {
        let parsed = self
            .json
            .get_or_init(|| Json::parse(self.request.body).ok());
        parsed.as_ref()
    }

    /// Returns the form fields. Empty if the body is not a form.
    pub(crate) fn form(&self) -> &Pairs<'a> {
        self.form.get_or_init(|| {
            if self.request.is_form() {
                form_urlencoded::parse(self.request.body).collect()
            } else {
                Vec::new()
            }
        })
    }

    pub(crate) fn query(&self) -> &Pairs<'a> {
        let parse = || form_urlencoded::parse(self.request.query().as_bytes()).collect();
        self.query.get_or_init(parse)
    }

    /// Returns a string, number or boolean from the JSON body, as text.
    pub(crate) fn scalar(&self, pointer: &Pointer) -> Result<Option<&str>, RepeatedName> {
        let Some(json) = self.json() else {
            return Ok(None);
        };
        scalar(json, pointer)
    }
}

/// Returns a string, number or boolean as text. Numbers keep their spelling.
pub(crate) fn scalar<'j>(
    json: &'j Json<'_>,
    pointer: &Pointer,
) -> Result<Option<&'j str>, RepeatedName> {
    Ok(match json.get(pointer).map_err(|_| RepeatedName)? {
        Some(Json::Number(number)) => Some(number),
        Some(Json::Bool(true)) => Some("true"),
        Some(Json::Bool(false)) => Some("false"),
        Some(value) => value.as_str(),
        None => None,
    })
}

/// Returns the value of `name`, or an error if it has several.
pub(crate) fn unique_value<'p>(
    pairs: &'p Pairs<'_>,
    name: &str,
) -> Result<Option<&'p str>, RepeatedName> {
    let mut values = pairs.iter().filter(|(key, _)| key == name);
    match (values.next(), values.next()) {
        (_, Some(_)) => Err(RepeatedName),
        (first, None) => Ok(first.map(|(_, value)| value.as_ref())),
    }
}

/// A name that must be unique occurs more than once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RepeatedName;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(url: &str) -> (String, String) {
        let (headers, body) = (HeaderMap::new(), Bytes::new());
        let request = Request {
            url,
            ..Request::post(&headers, &body)
        };
        (request.path().to_owned(), request.query().to_owned())
    }

    #[test]
    fn urls_are_split_and_not_changed() {
        let split = |path: &str, query: &str| (path.to_owned(), query.to_owned());
        assert_eq!(
            at("https://u:p@h:1/a%2Fb?x=1?y#z"),
            split("/a%2Fb", "x=1?y")
        );
        assert_eq!(at("https://h"), split("", ""));
        assert_eq!(at("https://h?x"), split("", "x"));
        assert_eq!(at("/only/path"), split("/only/path", ""));
    }

    #[test]
    fn the_content_type_alone_does_not_make_a_form() {
        let mut headers = HeaderMap::new();
        headers.insert(
            header::CONTENT_TYPE,
            "application/x-www-form-urlencoded".parse().unwrap(),
        );
        let is_form = |text: &str| {
            let body = Bytes::copy_from_slice(text.as_bytes());
            Request::post(&headers, &body).is_form()
        };
        assert!(is_form("payload=%7B%7D&a=b") && is_form(""));
        for text in [
            r#"{"text":"&payload={}&"}"#,
            " [\"&payload=1\"]",
            r#""&payload=1""#,
            "<a>&payload=1</a>",
        ] {
            assert!(!is_form(text), "{text}");
        }
        assert!(is_form(&"a=&".repeat(MAX_FIELDS - 1)) && !is_form(&"a=&".repeat(MAX_FIELDS)));
    }

    #[test]
    fn repeated_names_are_refused() {
        let (headers, body) = (HeaderMap::new(), Bytes::new());
        let request = Request {
            url: "https://h/?a=1&b=2&a=3&c=%20x",
            ..Request::post(&headers, &body)
        };
        let lazy = LazyRequest::new(request);
        assert_eq!(unique_value(lazy.query(), "a"), Err(RepeatedName));
        assert_eq!(unique_value(lazy.query(), "c"), Ok(Some(" x")));
        assert_eq!(unique_value(lazy.query(), "d"), Ok(None));
    }
}

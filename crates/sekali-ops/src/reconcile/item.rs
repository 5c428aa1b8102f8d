//! Reads values from the provider's JSON, and puts them into requests.
//!
//! The JSON is never serialized again, so a payload keeps its bytes, and its numbers keep their digits.

use std::collections::HashMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sekali_verify::api::Call;
use sekali_verify::{Pointer, Settings};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// A JSON value of a response.
#[derive(Clone, Copy)]
pub(super) struct Item<'j>(pub(super) &'j RawValue);

impl<'j> Item<'j> {
    pub(super) const NONE: Self = Self(RawValue::NULL);

    pub(super) fn parse(json: &'j [u8]) -> Option<Self> {
        serde_json::from_slice(json).ok().map(Self)
    }

    /// Returns the value at a pointer, unless it is null.
    pub(super) fn at(self, pointer: &Pointer) -> Option<Self> {
        Self::unless_null(pointer.find_raw(self.0)?)
    }

    /// Returns a member of an object, unless it is null.
    pub(super) fn member(self, name: &str) -> Option<Self> {
        Self::unless_null(self.members()?.get(name)?)
    }

    fn unless_null(value: &'j RawValue) -> Option<Self> {
        (value.get() != "null").then_some(Self(value))
    }

    pub(super) fn members(self) -> Option<HashMap<String, &'j RawValue>> {
        serde_json::from_str(self.0.get()).ok()
    }

    pub(super) fn elements(self) -> Option<Vec<Self>> {
        let elements: Vec<&RawValue> = serde_json::from_str(self.0.get()).ok()?;
        Some(elements.into_iter().map(Self).collect())
    }

    /// Returns a string's content, or any other value as it is written.
    pub(super) fn text(self) -> String {
        serde_json::from_str(self.0.get()).unwrap_or_else(|_| self.0.get().to_owned())
    }

    /// Fills a template with settings and this item's values. Returns `None` if one is missing.
    pub(super) fn expand(self, template: &str, values: &Settings) -> Option<String> {
        self.expand_with(template, values, str::to_owned)
    }

    fn expand_with(
        self,
        template: &str,
        values: &Settings,
        escape: fn(&str) -> String,
    ) -> Option<String> {
        let mut values = values.clone();
        for name in Settings::names(template).filter(|name| name.starts_with('/')) {
            let pointer = Pointer::try_from(name.to_owned()).ok()?;
            values.insert(name, escape(&self.at(&pointer)?.text()));
        }
        values.expand(template)
    }

    fn expand_json(self, json: &mut Value, values: &Settings) -> Option<()> {
        match json {
            Value::String(text) => self.expand(text, values).map(|expanded| *text = expanded),
            Value::Array(all) => all
                .iter_mut()
                .try_for_each(|one| self.expand_json(one, values)),
            Value::Object(all) => all
                .values_mut()
                .try_for_each(|one| self.expand_json(one, values)),
            _ => Some(()),
        }
    }

    /// Fills all templates of a request.
    pub(super) fn request(self, call: &Call, values: &Settings) -> Option<ApiRequest> {
        let mut request = ApiRequest {
            path: self.expand_with(&call.path, values, url_encode)?,
            query: String::new(),
            body: call.body.clone(),
        };
        for (name, template) in &call.query {
            request.add_to_query(name, &self.expand(template, values)?);
        }
        for value in request.body.iter_mut().flat_map(Map::values_mut) {
            self.expand_json(value, values)?;
        }
        Some(request)
    }
}

/// A request below the API's base URL.
#[derive(Clone, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub(super) struct ApiRequest {
    pub(super) path: String,
    /// Percent-encoded, without the `?`.
    pub(super) query: String,
    pub(super) body: Option<Map<String, Value>>,
}

impl ApiRequest {
    /// Returns a copy with one more parameter, in the body if there is one.
    pub(super) fn with(&self, name: &str, value: Value) -> Self {
        let mut request = self.clone();
        match (&mut request.body, value) {
            (Some(body), value) => drop(body.insert(name.to_owned(), value)),
            (None, Value::String(text)) => request.add_to_query(name, &text),
            (None, other) => request.add_to_query(name, &other.to_string()),
        }
        request
    }

    fn add_to_query(&mut self, name: &str, value: &str) {
        let separator = if self.query.is_empty() { "" } else { "&" };
        self.query += &format!("{separator}{}={}", url_encode(name), url_encode(value));
    }
}

fn url_encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listed_value_stays_in_its_path_segment_and_keeps_its_digits() {
        let item = Item::parse(br#"{"id": "../keys?x", "n": [9007199254740993.10]}"#).unwrap();
        let call = toml::from_str("path = '/{hook}/{/id}'\nbody = { n = ['{/n/0}'] }").unwrap();
        let request = item
            .request(&call, &Settings::from_iter([("hook", "hooks/1")]))
            .unwrap();
        assert_eq!(request.path, "/hooks/1/%2E%2E%2Fkeys%3Fx");
        assert_eq!(request.body.unwrap()["n"][0], "9007199254740993.10");
    }
}

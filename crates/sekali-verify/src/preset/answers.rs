//! The JSON answers that a provider expects for some of its requests.
//! A preset writes each as `[[answer.form]]`.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::json::{Json, Pointer};
use crate::request::Request;

/// The form of the answer to one kind of request, whether that request is accepted or refused.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AnswerForm {
    /// A header that all such requests have.
    header: String,
    /// The end of their URL's path.
    path_end: String,
    /// A field of the body that identifies them if their path matches no form.
    has: Option<Pointer>,
    /// The answer's members. `{status}` is its status code, and `{message}` is "Successful" or the
    /// name of that code.
    members: BTreeMap<String, String>,
    /// Further members of a successful answer.
    /// Each is an object that copies the listed members of the request.
    #[serde(default)]
    echo: BTreeMap<String, Vec<String>>,
    /// The header that has the time of the answer.
    time: TimeHeader,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TimeHeader {
    header: String,
    zone: String,
}

impl AnswerForm {
    /// Finds the form for a request: by its path if possible, otherwise by its body.
    pub fn find<'f>(forms: &'f [Self], request: &Request<'_>) -> Option<&'f Self> {
        let mut forms = forms
            .iter()
            .filter(|form| request.headers.contains_key(&form.header))
            .peekable();
        forms.peek()?;

        let by_path = forms
            .clone()
            .find(|form| request.path().ends_with(&form.path_end));
        by_path.or_else(|| {
            let json = Json::parse(request.body).ok()?;
            forms.find(|form| {
                form.has
                    .iter()
                    .any(|field| matches!(json.get(field), Ok(Some(_))))
            })
        })
    }

    /// Returns the answer's body. A refusal copies nothing from the request, because that request
    /// may be forged.
    pub fn body(&self, status: StatusCode, request: &[u8]) -> String {
        let mut members = Map::new();
        let mut message = status.canonical_reason().unwrap_or_default();
        if status.is_success() {
            message = "Successful";
            let request: Value = serde_json::from_slice(request).unwrap_or_default();
            let member = |name: &String| Some((name.clone(), request.get(name)?.clone()));
            for (object, names) in &self.echo {
                members.insert(
                    object.clone(),
                    Value::Object(names.iter().filter_map(member).collect()),
                );
            }
        }

        for (name, text) in &self.members {
            let text = text
                .replace("{status}", status.as_str())
                .replace("{message}", message);
            members.insert(name.clone(), text.into());
        }
        Value::Object(members).to_string()
    }

    /// Returns the name and the value of the header with the time.
    pub fn time_header(&self, now_ms: i64) -> Option<(&str, String)> {
        let now = jiff::Timestamp::from_second(now_ms / 1000).ok()?;
        let offset = crate::times::find_zone(&self.time.zone)?.to_offset(now);
        Some((
            &self.time.header,
            now.display_with_offset(offset).to_string(),
        ))
    }
}

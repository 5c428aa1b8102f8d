//! `--set`: puts the user's own values into events.
//!
//! An id is replaced wherever it occurs. `--set /data/object/customer=cus_42` also changes
//! `/data/object/id` in the event that creates that customer, so that the events still belong
//! together.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use anyhow::{Context as _, bail, ensure};
use http::HeaderName;
use sekali_terminal::output;
use sekali_verify::{Json, Pointer};

use super::{Sample, edit};

/// The length from which a value is treated as an id.
/// A shorter one, such as 1, may equal a quantity by chance.
const SHORTEST_ID: usize = 5;

/// One `--set`.
#[derive(Clone, Debug)]
pub(crate) struct Assignment {
    written: String,
    target: AssignedField,
    value: String,
    /// Whether the argument has `:=`, which makes its value JSON.
    /// Otherwise the value gets the type of the value that it replaces.
    is_json: bool,
}

#[derive(Clone, Debug)]
enum AssignedField {
    Path(Pointer),
    Header(HeaderName),
    /// Every string or number with this text.
    Value(String),
}

impl FromStr for Assignment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (target, value) = text.split_once('=').ok_or("expected PATH=VALUE")?;
        let is_json = target.ends_with(':');
        let target = target.trim_suffix(':');
        if is_json {
            Json::parse(value.as_bytes()).map_err(|_| format!("{value} is not JSON"))?;
        }

        let target = if let Some(name) = target.strip_prefix("header:") {
            AssignedField::Header(
                name.parse()
                    .map_err(|_| format!("{name} is not a valid header name"))?,
            )
        } else if target.starts_with('/') {
            AssignedField::Path(target.parse().map_err(|problem| format!("{problem}"))?)
        } else {
            AssignedField::Value(target.to_owned())
        };
        Ok(Self {
            written: text.to_owned(),
            target,
            value: value.to_owned(),
            is_json,
        })
    }
}

impl fmt::Display for Assignment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.written)
    }
}

impl Assignment {
    /// Edits the events. Fails if the assignment applies to none of them.
    pub(super) fn apply(&self, samples: &mut [Sample]) -> anyhow::Result<()> {
        match &self.target {
            AssignedField::Header(name) => {
                let value = http::HeaderValue::from_bytes(self.value.as_bytes())
                    .context("the value does not fit into a header")?;
                for sample in samples {
                    sample.headers.insert(name, value.clone());
                }
            }
            AssignedField::Value(old) => ensure!(
                self.replace_everywhere(samples, old),
                "no event has the value {old}; a path is written like /data/object/id"
            ),
            AssignedField::Path(path) => self.set(samples, path)?,
        }
        Ok(())
    }

    fn set(&self, samples: &mut [Sample], path: &Pointer) -> anyhow::Result<()> {
        // Find the values that the events have at the path, and keep those that are ids.
        let mut old = BTreeSet::new();
        let mut ids = BTreeSet::new();
        let mut has_value = false;
        for json in samples.iter().flat_map(|sample| Json::parse(&sample.body)) {
            let value = at(&json, path).filter(|value| **value != Json::Null);
            has_value |= value.is_some();
            old.extend(value.and_then(edit::text).map(str::to_owned));

            let scalars = edit::scalars(&json).into_iter();
            let named = scalars.filter(|(path, _)| edit::names_an_id(path));
            ids.extend(named.filter_map(|(_, id)| edit::text(id).map(str::to_owned)));
        }
        old.retain(|value| value.len() >= SHORTEST_ID && ids.contains(value));

        // An id is replaced wherever it occurs.
        // Any other value is replaced only at the path, and a missing one is added.
        let has_changed = match &Vec::from_iter(old)[..] {
            [] if has_value => edit_all(samples, |json| {
                let old = at(json, path).filter(|value| **value != Json::Null)?;
                edit::replace(json, old, &self.spelled_like(old))
            }),
            [] => {
                let is_known = |sample: &Sample| {
                    Json::parse(&sample.body).is_ok_and(|json| at(&json, path).is_some())
                };
                let is_new = !samples.iter().any(is_known);
                let has_changed = edit_all(samples, |json| self.add(json, path));
                if is_new && has_changed {
                    output::note(&format!("note: no event had {path}, so --set adds it"));
                }
                has_changed
            }
            [id] => self.replace_everywhere(samples, id),
            several => bail!(
                "the events have several ids there: {}; name the one to replace, as in --set {}={}",
                several.join(", "),
                several[0],
                self.value
            ),
        };

        ensure!(
            has_changed,
            "no event has {path}, or an object to which it can be added"
        );
        Ok(())
    }

    /// Sets a member that is null or missing, if its object exists.
    fn add(&self, document: &Json<'_>, path: &Pointer) -> Option<String> {
        let new = self.spelled_like(&Json::Null);
        if let Some(null) = at(document, path) {
            return edit::replace(document, null, &new);
        }

        let (parent, _) = path.as_str().rsplit_once('/')?;
        let parent = at(document, &parent.parse().ok()?)?;
        let member = format!("{}:{new}", edit::quoted(path.tokens().last()?));
        let object = match parent {
            Json::Object(members) if !members.is_empty() => {
                format!("{},{member}}}", parent.to_string().strip_suffix('}')?)
            }
            Json::Object(_) | Json::Null => format!("{{{member}}}"),
            _ => return None,
        };
        edit::replace(document, parent, &object)
    }

    fn replace_everywhere(&self, samples: &mut [Sample], old: &str) -> bool {
        let mut has_changed = edit_all(samples, |json| {
            edit::rewrite(json, |value| {
                if edit::text(value) != Some(old) {
                    return None;
                }
                Some(self.spelled_like(value))
            })
        });

        let header_values = samples
            .iter_mut()
            .flat_map(|sample| sample.headers.values_mut());
        for value in header_values {
            if *value == old
                && let Ok(new) = http::HeaderValue::from_bytes(self.value.as_bytes())
            {
                *value = new;
                has_changed = true;
            }
        }
        has_changed
    }

    fn spelled_like(&self, old: &Json<'_>) -> String {
        if self.is_json {
            self.value.clone()
        } else {
            edit::like(old, &self.value)
        }
    }
}

fn at<'j, 'a>(document: &'j Json<'a>, path: &Pointer) -> Option<&'j Json<'a>> {
    document.get(path).ok().flatten()
}

/// Replaces each body for which `edit` returns a new one. Returns whether any body was replaced.
fn edit_all(samples: &mut [Sample], edit: impl Fn(&Json<'_>) -> Option<String>) -> bool {
    let mut has_changed = false;
    for sample in samples {
        if let Some(body) = Json::parse(&sample.body).ok().as_ref().and_then(&edit) {
            sample.body = body.into();
            has_changed = true;
        }
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(assignment: &str, bodies: &[&'static str]) -> Result<String, String> {
        let sample = |body: &&'static str| Sample {
            ending: None,
            place: String::new(),
            headers: http::HeaderMap::new(),
            body: (*body).into(),
        };
        let mut samples: Vec<Sample> = bodies.iter().map(sample).collect();
        let applied = assignment.parse::<Assignment>()?.apply(&mut samples);
        applied.map_err(|error| error.to_string())?;
        let bodies = samples
            .iter()
            .map(|sample| str::from_utf8(&sample.body).unwrap());
        Ok(bodies.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn an_id_is_replaced_in_every_event() {
        let events = [
            r#"{"id":"cus_1"}"#,
            r#"{"id":"sub_1","customer":"cus_1","n":1.50}"#,
        ];
        let expected = r#"{"id":"a\"b"} {"id":"sub_1","customer":"a\"b","n":1.50}"#;
        assert_eq!(set("/customer=a\"b", &events).unwrap(), expected);
        assert_eq!(set("cus_1=a\"b", &events).unwrap(), expected);
        assert!(set("/id=x", &events).unwrap_err().contains("cus_1, sub_1"));
    }

    #[test]
    fn another_value_is_set_only_at_its_path_and_keeps_its_type() {
        let events = [r#"{"id":1,"n":1,"zip":"1","meta":{}}"#];
        for (assignment, part) in [
            ("/n=007", r#""id":1,"n":"007","#),
            ("/n=2", r#""id":1,"n":2,"#),
            ("/zip=2", r#""zip":"2""#),
            ("/meta/user=42", r#""meta":{"user":"42"}"#),
            ("/meta/user:=42", r#""meta":{"user":42}"#),
            ("/new=x", r#"{},"new":"x"}"#),
        ] {
            assert!(
                set(assignment, &events).unwrap().contains(part),
                "{assignment}"
            );
        }
        for invalid in ["/a/b=1", "data.id=1", "/n:=text", "/n"] {
            assert!(set(invalid, &events).is_err(), "{invalid}");
        }
    }
}

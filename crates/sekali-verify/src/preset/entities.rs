//! How the types of a provider's events name what they are about.
//!
//! This is for who knows a table by its name and asks which events keep it current, as `sekali init` does. No delivery
//! is read by it.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::json::Pointer;

/// How the types of a provider's events name what they are about; empty where all are about one kind of thing.
///
/// In its types `{thing}` stands for `pull_request`, `{things}` for `pull_requests`, `{Thing}` for `Pull_Request` and
/// `{THING}` for `PULL_REQUEST`, and `*` for any text.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EntityNaming {
    /// The types that change a thing: not those that end one, where these bring no more than its id.
    pub changed: Vec<String>,
    /// The types that end one.
    pub ended: Vec<String>,
    /// What stands between the words of a name; `_` where it says nothing.
    pub between: Option<String>,
    /// What the types call a thing that people call otherwise.
    pub names: BTreeMap<String, String>,
    /// The types that change things for which `changed` would take too much.
    pub apart: BTreeMap<String, Vec<String>>,
    /// Where the thing stands in the body, if not around the id that names the entity.
    pub at: Option<Pointer>,
}

impl EntityNaming {
    /// Lists the types that change a thing, which is named in the singular; none where every event does.
    pub fn changing(&self, thing: &str) -> Vec<String> {
        match self.apart.get(thing) {
            Some(types) => types.clone(),
            None => self.named(&self.changed, thing),
        }
    }

    /// Lists the types that end a thing.
    pub fn ending(&self, thing: &str) -> Vec<String> {
        self.named(&self.ended, thing)
    }

    fn named(&self, types: &[String], thing: &str) -> Vec<String> {
        let name = self.names.get(thing).map_or(thing, String::as_str);
        let between = self.between.as_deref().unwrap_or("_");
        let (small, large) = (name.replace('_', between), name.to_uppercase());
        let words: Vec<String> = name.split('_').map(capitalized).collect();
        let forms = [
            ("{things}", plural(&small)),
            ("{thing}", small),
            ("{Thing}", words.join(between)),
            ("{THING}", large.replace('_', between)),
        ];
        let named = |text: &String| {
            forms
                .iter()
                .fold(text.clone(), |text, (form, name)| text.replace(*form, name))
        };
        types.iter().map(named).collect()
    }
}

fn capitalized(word: &str) -> String {
    match word.split_at_checked(1) {
        Some((first, rest)) => first.to_uppercase() + rest,
        None => word.to_owned(),
    }
}

/// Gives the singular of an English word, as far as its ending tells it.
pub fn singular(word: &str) -> String {
    let ends = |ends: &[&str]| ends.iter().any(|end| word.ends_with(end));
    match word.strip_suffix("ies") {
        Some(stem) => format!("{stem}y"),
        None if ends(&["ss", "us", "is"]) => word.to_owned(),
        None if ends(&["sses", "xes", "ches", "shes"]) => word[..word.len() - 2].to_owned(),
        None => word.strip_suffix('s').unwrap_or(word).to_owned(),
    }
}

fn plural(word: &str) -> String {
    let ends = |ends: &[&str]| ends.iter().any(|end| word.ends_with(end));
    match word.strip_suffix('y') {
        Some(stem) if !ends(&["ay", "ey", "oy"]) => format!("{stem}ies"),
        _ if ends(&["s", "x", "ch", "sh"]) => format!("{word}es"),
        _ => format!("{word}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_have_one_and_many() {
        for (one, many) in [
            ("issue", "issues"),
            ("company", "companies"),
            ("survey", "surveys"),
            ("address", "addresses"),
            ("batch", "batches"),
            ("box", "boxes"),
            ("invoice", "invoices"),
        ] {
            assert_eq!((singular(many), plural(one)), (one.into(), many.into()));
        }
        for one in ["status", "address", "analysis", "person"] {
            assert_eq!(singular(one), one);
        }
    }

    #[test]
    fn types_name_a_thing_the_way_of_their_provider() {
        let things = |text: &str| -> EntityNaming { toml::from_str(text).unwrap() };
        let every = "changed = [\"{thing} {things} {Thing} {THING}.*\"]";
        assert_eq!(
            things(every).changing("pull_request"),
            ["pull_request pull_requests Pull_Request PULL_REQUEST.*"]
        );
        let joined = things(&format!("between = \"\"\n{every}"));
        assert_eq!(
            joined.changing("pull_request"),
            ["pullrequest pullrequests PullRequest PULLREQUEST.*"]
        );
        let other = things(
            "changed = [\"{thing}.*\"]\nended = [\"{thing}.deleted\"]\n\
             names = { subscription = \"customer.subscription\" }\napart = { customer = [\"customer.updated\"] }",
        );
        assert_eq!(other.changing("customer"), ["customer.updated"]);
        assert_eq!(other.ending("customer"), ["customer.deleted"]);
        assert_eq!(other.changing("subscription"), ["customer.subscription.*"]);
        assert!(EntityNaming::default().changing("customer").is_empty());
    }
}

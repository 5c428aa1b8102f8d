//! Marks a scenario's events as test events if their source runs only those.
//!
//! A test event is never marked as live. A source that ignores a made-up event because of its mark
//! may be in production.

use sekali_sources::Source;
use sekali_verify::{Environment, Json, ValueSource};

use super::{Sample, edit};

/// Edits the samples that the source would ignore as live events.
pub(super) fn follow<'s>(source: &Source, samples: impl Iterator<Item = &'s mut Sample>) {
    let Some(mark) = &source.mapping.environment_mark else {
        return;
    };
    if source.only_environment() != Some(Environment::Test) {
        return;
    }
    let Some(test_value) = mark.test.iter().find(|value| !value.ends_with('*')) else {
        return;
    };

    // Stripe repeats `livemode` in each object, so every member with the mark's name counts.
    let names: Vec<&str> = (mark.at.0.iter())
        .filter_map(|place| match place {
            ValueSource::Body(path) => path.pointer()?.as_str().rsplit('/').next(),
            _ => None,
        })
        .collect();
    let is_live = |value: &Json<'_>| {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        mark.read(&text) == Some(Environment::Live)
    };

    for sample in samples {
        let Ok(json) = Json::parse(&sample.body) else {
            continue;
        };
        let mut marks = Vec::new();
        find_members(&json, &names, &mut marks);

        let edited = edit::rewrite(&json, |value| {
            let is_mark = marks.iter().any(|mark| edit::is_same(mark, value));
            if !is_mark || !is_live(value) {
                return None;
            }
            Some(edit::like(value, test_value))
        });
        if let Some(body) = edited {
            sample.body = body.into();
        }
    }
}

/// Collects the values of all members that have one of these names, at any depth.
fn find_members<'j, 'a>(value: &'j Json<'a>, names: &[&str], found: &mut Vec<&'j Json<'a>>) {
    match value {
        Json::Array(items) => {
            for item in items {
                find_members(item, names, found);
            }
        }
        Json::Object(members) => {
            for (key, member) in members {
                if key.as_str().is_some_and(|key| names.contains(&key)) {
                    found.push(member);
                }
                find_members(member, names, found);
            }
        }
        _ => {}
    }
}

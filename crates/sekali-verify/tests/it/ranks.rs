//! Checks that `rank` patterns use the notation of the provider's event types.
//! A pattern that never matches would silently have no effect.

use sekali_verify::Preset;

use super::vectors::VECTORS;

/// Lists the event types in a provider's vectors.
fn types(preset: &Preset) -> Vec<&'static str> {
    VECTORS
        .iter()
        .filter(|vector| vector["provider"] == preset.name)
        .filter_map(|vector| vector["event_type"].as_str())
        .collect()
}

/// Returns whether a pattern uses the punctuation and letter case of an event type.
fn is_written_like(pattern: &str, kind: &str) -> bool {
    // An underscore counts as a letter inside a name, and as a separator next to a `*`.
    let has_marks = pattern.split('*').all(|part| {
        let name = part.trim_matches('_');
        let mut marks = name.chars().filter(|c| !c.is_alphanumeric() && *c != '_');
        (name.len() == part.len() || kind.contains('_')) && marks.all(|mark| kind.contains(mark))
    });
    let has_case = |is_of: fn(char) -> bool| !pattern.contains(is_of) || kind.contains(is_of);
    has_marks && has_case(char::is_uppercase) && has_case(char::is_lowercase)
}

#[test]
fn ranks_are_written_like_the_types_that_are_sent() {
    let mut checked = 0;
    for preset in Preset::all().filter(|preset| !preset.rank.is_empty()) {
        let types = types(preset);
        // No Twilio vector has a message status, which is its event type.
        if types.is_empty() {
            continue;
        }
        for pattern in &preset.rank {
            assert!(
                types.iter().any(|kind| is_written_like(pattern, kind)),
                "{}: `{pattern}` is written like none of {types:?}",
                preset.name
            );
        }
        checked += 1;
    }
    assert!(checked > 60, "only {checked} presets have ranks and types");
}

#[test]
fn another_notation_is_noticed() {
    for (pattern, kind, expected) in [
        ("*.created", "customer.updated", true),
        ("*_created", "customer.updated", false),
        ("*.created", "issue", false),
        ("*.CREATED", "customer.updated", false),
        ("*.soft_deleted", "user.updated", true),
        ("*", "anything", true),
    ] {
        assert_eq!(is_written_like(pattern, kind), expected, "{pattern} {kind}");
    }
}

//! Ranks are written like the types that their provider sends: one that fits none of them orders nothing, and nobody sees it.

use sekali_verify::Preset;

use super::vectors::VECTORS;

/// Lists the types that a provider's vectors have.
fn types(preset: &Preset) -> Vec<&'static str> {
    VECTORS
        .iter()
        .filter(|vector| vector["provider"] == preset.name)
        .filter_map(|vector| vector["event_type"].as_str())
        .collect()
}

/// Tells whether a pattern has the marks and the case of a type.
fn is_written_like(pattern: &str, kind: &str) -> bool {
    // Inside of a name an underscore is as good as a letter; beside a `*` it parts two names.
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
        // No vector of Twilio's is about a message whose state it tells.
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

//! No example accepts a warning that can cost money, because users copy examples as they are.

use regex_lite::Regex;

use super::links::text_files;
use crate::support::ROOT;

/// The places that users copy from.
const EXAMPLES: [&str; 8] = [
    "README.md",
    "crates/sekali/examples",
    "crates/sekali-node/src/config.default.toml",
    "crates/sekali-setup/demo",
    "deploy",
    "docs",
    "examples",
    "libraries",
];

/// The entries that an example may have in `check.accept`.
const HARMLESS: [&str; 4] = [
    // Sekali deletes nothing either way.
    "unknown_rows",
    // A log is meant to have a row for each event.
    "event_id_as_key:log",
    // No setting removes these, since Sekali cannot read an application's code.
    // The pages show how that code checks the tenant.
    "unchecked_tenant:message app",
    "unchecked_tenant:forward",
];

/// Lists the entries of each `accept` in a text, as `CODE` or `CODE:EFFECT`.
fn accepted_in(text: &str) -> Vec<String> {
    let list = Regex::new(r"\baccept\s*=\s*\[([^\]]*)\]").unwrap();
    let entry = Regex::new(r#"\{[^}]*\}|"[^"]*"|'[^']*'"#).unwrap();
    let name = |entry: &str| {
        let texts = entry.split(['"', '\'']).skip(1).step_by(2);
        Vec::from_iter(texts).join(":")
    };
    list.captures_iter(text)
        .flat_map(|found| entry.find_iter(found.get(1).unwrap().as_str()))
        .map(|found| name(found.as_str()))
        .collect()
}

#[test]
fn no_example_accepts_a_warning_that_can_cost_money() {
    let every_form = "check.accept = [\n  'a', \"b:c\",\n  { code = 'd', effect = 'e' },\n]";
    assert_eq!(accepted_in(every_form), ["a", "b:c", "d:e"]);

    let mut harmless = 0;
    let mut risky = Vec::new();
    for (path, text) in text_files() {
        let path = path.strip_prefix(ROOT).unwrap();
        let is_example = EXAMPLES.iter().any(|place| path.starts_with(place));
        if !is_example {
            continue;
        }
        for entry in accepted_in(&text) {
            if HARMLESS.contains(&&*entry) {
                harmless += 1;
            } else {
                risky.push(format!("{}: {entry}", path.display()));
            }
        }
    }
    assert!(harmless > 0 && risky.is_empty(), "{risky:#?}");
}

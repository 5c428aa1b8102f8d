//! Keeps the prose of comments within the width of the code. rustfmt does not on stable Rust.

use std::path::Path;

use super::links::text_files;
use crate::support::ROOT;

const MAX_COLUMNS: usize = 100;

/// The places that hold the project's own source.
const CHECKED: [&str; 10] = [
    "Cargo.toml",
    "bench",
    "crates",
    "fuzz/fuzz_targets",
    "fuzz/src",
    "libraries",
    "packaging",
    "scripts",
    "soak",
    "test",
];

/// The parts of those that are generated, that users copy, or that stand in for users' code.
const EXEMPT: [&str; 11] = [
    "bench/peers",
    "crates/sekali-node/src/config.default.toml",
    "crates/sekali-server/tests/it/snapshots",
    "crates/sekali-server/tests/it/switch/business/with_mirror",
    "crates/sekali-setup/demo",
    "crates/sekali-setup/deploy",
    "crates/sekali-setup/templates",
    "crates/sekali-sources/src/objects/stripe-thin.toml",
    "crates/sekali-verify/testdata",
    "libraries/conformance/copied/go",
    "libraries/conformance/copied/rails",
];

#[test]
fn comments_wrap_at_100_columns() {
    let mut checked_files = 0;
    let mut too_long = Vec::new();
    for (file, text) in text_files() {
        let path = file.strip_prefix(ROOT).unwrap();
        let is_in = |places: &[&str]| places.iter().any(|place| path.starts_with(place));
        if !is_in(&CHECKED) || is_in(&EXEMPT) {
            continue;
        }

        checked_files += 1;
        for number in long_lines(&text, markers(path, &text)) {
            too_long.push(format!("{}:{number}", path.display()));
        }
    }

    assert!(checked_files > 1000, "only {checked_files} files were read");
    assert!(
        too_long.is_empty(),
        "wrap these comments at {MAX_COLUMNS} columns: {too_long:#?}"
    );
}

#[test]
fn only_prose_that_can_be_wrapped_is_reported() {
    let words = "word ".repeat(20);
    let lines = [
        format!("/// {words}end"),
        format!("    // - {words}end"),
        format!("//!   {words}end"),
        format!("/// {}", &words[4..]),
        format!("/// | {words}|"),
        format!("// name  {words}end"),
        format!("//     {words}end"),
        format!("/// https://example.com/{}", "a".repeat(100)),
        format!("let text = \"{words}\";"),
        "/// ```".to_owned(),
        format!("/// {words}end"),
        "/// ```".to_owned(),
        format!("/// {words}end"),
    ];
    let text = lines.join("\n");

    let reported = long_lines(&text, markers(Path::new("lib.rs"), &text));
    assert_eq!(reported, [1, 2, 3, 13]);
}

/// Returns how the lines of a comment begin in the file's language.
fn markers(path: &Path, text: &str) -> &'static [&'static str] {
    const OF_BLOCKS: &[&str] = &["// ", "/** ", "/* ", "* "];

    match path.extension().and_then(|extension| extension.to_str()) {
        Some("rs") => &["/// ", "//! ", "// "],
        Some("c" | "css" | "go" | "js" | "mjs" | "php" | "ts") => OF_BLOCKS,
        Some("py" | "rb" | "sh" | "toml") => &["# "],
        None if text.starts_with("#!/usr/bin/env php") => OF_BLOCKS,
        None if text.starts_with("#!") => &["# "],
        _ => &[],
    }
}

/// Returns the numbers of the lines that are prose in a comment, and too long.
fn long_lines(text: &str, markers: &[&str]) -> Vec<usize> {
    let mut numbers = Vec::new();
    let mut is_in_code_block = false;
    for (number, line) in (1..).zip(text.lines()) {
        let mut comments = markers.iter();
        let Some(comment) = comments.find_map(|marker| line.trim_start().strip_prefix(marker))
        else {
            continue;
        };
        if comment.trim_start().starts_with("```") {
            is_in_code_block = !is_in_code_block;
        }

        let columns = line.replace('\t', "    ").chars().count();
        if columns > MAX_COLUMNS && !is_in_code_block && is_prose(comment) {
            numbers.push(number);
        }
    }
    numbers
}

/// Returns whether a line of a comment is prose that could be wrapped.
fn is_prose(comment: &str) -> bool {
    let text = comment.trim();
    let is_table = text.starts_with('|') || text.contains("  ");
    // A tag such as `@param` begins with a type.
    let is_code = comment.starts_with("    ") || text.starts_with('@');
    let is_one_word = !text.contains(' ');
    !is_table && !is_code && !is_one_word
}

//! Holds the manual to its size, and keeps every page in its table of contents.
//!
//! If a page has to grow, move facts out of the manual first: into a declaration that
//! `sekali explain` prints, a command's help, a comment or a test. Do not compress sentences.

use std::collections::BTreeMap;

use super::{manual, text_files};
use crate::support::ROOT;

const MAX_WORDS: usize = 50_000;
const MAX_WORDS_OF_A_PAGE: usize = 4_000;

const GENERATED: &str = "\n*This page is generated from ";
/// The pages that are counted apart, by the start of their path, with the line that marks them.
const APART: [(&str, &str); 12] = [
    ("docs/reference/codes.md", GENERATED),
    ("docs/reference/commands.md", GENERATED),
    ("docs/reference/keys.md", GENERATED),
    ("docs/reference/logs.md", GENERATED),
    ("docs/reference/metrics.md", GENERATED),
    ("docs/reference/mirror.md", GENERATED),
    ("docs/reference/problems.md", GENERATED),
    ("docs/reference/providers", GENERATED),
    ("docs/reference/warnings.md", GENERATED),
    (
        "docs/reference/app-protocol.md",
        "\n*This page is for authors of libraries.",
    ),
    (
        "docs/reference/own-provider.md",
        "\n*This page is for describing a provider ",
    ),
    (
        "docs/run/older-versions.md",
        "\n*These are the upgrade notes of ",
    ),
];

/// Returns the text of each page, by its path from the root.
fn pages() -> BTreeMap<String, String> {
    let files = text_files().map(|(path, text)| {
        let path = path.strip_prefix(ROOT).unwrap();
        (path.display().to_string(), text)
    });
    let is_page = |path: &str| {
        let is_in_docs = path.starts_with("docs/") && path.rsplit('.').next() == Some("md");
        is_in_docs || ["README.md", "SECURITY.md"].contains(&path)
    };
    files.filter(|(path, _)| is_page(path)).collect()
}

#[test]
fn the_hand_written_manual_is_short_and_the_other_pages_are_marked() {
    let mut words = BTreeMap::new();
    for (path, text) in pages() {
        if let Some((_, mark)) = APART.iter().find(|(start, _)| path.starts_with(start)) {
            assert!(text.contains(mark), "{path} lacks the line {mark:?}");
        } else {
            // Like `wc -w`, this counts code and the bars of tables too.
            words.insert(path, text.split_whitespace().count());
        }
    }

    assert!(words.contains_key("docs/reference/effects.md"));
    for (path, count) in &words {
        assert!(*count <= MAX_WORDS_OF_A_PAGE, "{path} has {count} words");
    }
    let total: usize = words.values().sum();
    assert!(total <= MAX_WORDS, "{total} words in {words:#?}");
}

#[test]
fn the_summary_lists_every_page() {
    // The site puts the providers below the page that links to them.
    const UNLISTED: [&str; 2] = ["reference/providers/", "SUMMARY"];
    let summary = manual("SUMMARY");

    for path in pages().keys().filter_map(|path| path.strip_prefix("docs/")) {
        let is_listed = summary.contains(&format!("]({path})"));
        let must_be_listed = !UNLISTED.iter().any(|start| path.starts_with(start));
        assert_eq!(is_listed, must_be_listed, "{path} in SUMMARY.md");
    }
}

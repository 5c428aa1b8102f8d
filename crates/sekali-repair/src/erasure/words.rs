//! Finds many ids in a text at once.

use std::ops::Range;

use aho_corasick::{AhoCorasick, MatchKind};
use sekali_db::error::{Error, Result};
use sekali_model::erased::{MIN_NAME_LEN, is_word};
use sekali_model::text::matching::is_whole;

/// The fewest digits of a distinctive id. A shorter number may as well be an amount.
const MIN_NUMBER_LEN: usize = 9;

/// Returns whether an id is unlikely to be in a body by chance.
pub(super) fn is_distinctive(id: &str) -> bool {
    if id.bytes().all(|byte| byte.is_ascii_digit()) {
        id.len() >= MIN_NUMBER_LEN
    } else {
        id.len() >= MIN_NAME_LEN
    }
}

/// A set of words. The case of ASCII letters does not matter.
pub(super) struct Words(AhoCorasick);

impl Words {
    pub(super) fn new<'w>(words: impl Iterator<Item = &'w str>) -> Result<Self> {
        let built = AhoCorasick::builder()
            .match_kind(MatchKind::LeftmostLongest)
            .ascii_case_insensitive(true)
            .build(words);
        built.map(Self).map_err(|error| Error::Conflict {
            problem: format!("too many ids for one erasure: {error}"),
        })
    }

    pub(super) fn find<'t>(&'t self, text: &'t str) -> impl Iterator<Item = Range<usize>> + 't {
        self.0
            .find_iter(text)
            .map(|found| found.range())
            .filter(|found| is_word(text, found.clone()))
    }

    /// Returns the text without the words, or `None` if it has none of them.
    pub(super) fn scrub(&self, text: &str) -> Option<String> {
        let mut scrubbed = String::new();
        let mut copied = 0;
        for found in self.find(text) {
            // `cus_12.pdf` still names the customer, but a longer address is another person's.
            if text[found.clone()].contains('@') && !is_whole(text, &found) {
                continue;
            }
            scrubbed.push_str(&text[copied..found.start]);
            scrubbed.push_str("[erased]");
            copied = found.end;
        }
        (copied > 0).then(|| scrubbed + &text[copied..])
    }
}

//! Masks what differs between two runs without being a fault, such as `now()` or a random token.
//!
//! As little as possible is masked, because a mask could hide a fault. A column with the default `now()` may also hold dates from
//! events, and a JSON document may hold a time beside the status that matters. So a value that was the same in all runs is never
//! masked, and in other values only the words that look like what was seen to vary.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use sekali_model::clock::Clock;
use sekali_verify::{NumberUnit, parse_any};

/// What takes the place of a masked value or word.
pub(in crate::cli) const VARIES: &str = "<varies>";
/// A shorter word is not taken for a random token.
const SHORTEST_TOKEN: usize = 16;

/// When a run took place, in seconds UTC.
#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct Present {
    real: i64,
    /// What the engine's clock showed, if that is not the real one.
    simulated: Option<RangeInclusive<i64>>,
}

/// What varies in one column.
#[derive(Clone, Debug, Default)]
pub(in crate::cli) struct Noise {
    /// The values and words that repeated runs had in common.
    stable: BTreeSet<String>,
    /// How many hours from the present its times are. `now() + 30 days` is not `now() + 365 days`.
    offsets: BTreeSet<i64>,
    has_tokens: bool,
    /// Whether masking words was not enough.
    pub(in crate::cli) is_whole: bool,
}

impl Present {
    pub(in crate::cli) fn now(simulated: Option<RangeInclusive<i64>>) -> Self {
        let real = Clock::System.now_ms() / 1000;
        Self { real, simulated }
    }

    /// Returns how many hours a word is after the present, if it is a time.
    fn offset(&self, word: &str) -> Option<i64> {
        // No time zone and no usual interval comes near the 38th minute, at which this rounds up.
        const ROUNDING: i64 = 22 * 60;
        let digits = word.bytes().take_while(u8::is_ascii_digit).count();
        let time = Some(word).filter(|word| [10, 13].contains(&digits) || time_len(word).is_some());
        let second = parse_any(time?, NumberUnit::Auto, Some("Z"))? / 1_000_000_000;
        let is_simulated = self
            .simulated
            .as_ref()
            .is_some_and(|range| range.contains(&second));
        Some(if is_simulated {
            0
        } else {
            (second - self.real + ROUNDING).div_euclid(3600)
        })
    }
}

impl Noise {
    /// Learns from the column's values in runs that should be alike. They must be at least a second apart.
    pub(in crate::cli) fn learn(&mut self, runs: &[(Vec<&str>, &Present)]) {
        let all = runs.iter().map(|(values, _)| {
            BTreeSet::from_iter(values.iter().flat_map(|value| words(value).chain([*value])))
        });
        let common = all.reduce(|one, other| &one & &other).unwrap_or_default();
        self.stable.extend(common.into_iter().map(str::to_owned));
        for (values, present) in runs {
            for word in values.iter().flat_map(|value| words(value)) {
                match present.offset(word) {
                    _ if self.stable.contains(word) => {}
                    Some(hours) => drop(self.offsets.insert(hours)),
                    None => self.has_tokens |= word.len() >= SHORTEST_TOKEN,
                }
            }
        }
        let masked = runs.iter().map(|(values, present)| {
            let mut masked = Vec::from_iter(values.iter().map(|value| self.mask(value, present)));
            masked.sort_unstable();
            masked
        });
        self.is_whole |= BTreeSet::from_iter(masked).len() > 1;
    }

    pub(in crate::cli) fn mask(&self, value: &str, present: &Present) -> String {
        if self.is_whole && !self.stable.contains(value) {
            return VARIES.to_owned();
        }
        replace_words(value, |word| match present.offset(word) {
            _ if self.stable.contains(word) => None,
            Some(hours) if !self.offsets.contains(&hours) => None,
            Some(0) => Some(VARIES.to_owned()),
            Some(hours) => Some(format!("<varies {hours:+}h>")),
            None => (self.has_tokens && word.len() >= SHORTEST_TOKEN).then(|| VARIES.to_owned()),
        })
    }
}

/// Takes the hours out of the masks in a text. They depend on the time zone, and on the length of this month.
pub(in crate::cli) fn without_offsets(text: &str) -> String {
    let mut pieces = text.split("<varies ");
    let first = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(first, |text, piece| match piece.split_once("h>") {
        Some((hours, rest)) if hours.parse::<i64>().is_ok() => text + VARIES + rest,
        _ => text + "<varies " + piece,
    })
}

/// Returns a text in which `new` may have replaced any word. A date with its time is one word.
pub(in crate::cli) fn replace_words(text: &str, new: impl Fn(&str) -> Option<String>) -> String {
    let mut replaced = String::new();
    for (piece, is_word) in pieces(text) {
        replaced += is_word
            .then(|| new(piece))
            .flatten()
            .as_deref()
            .unwrap_or(piece);
    }
    replaced
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    pieces(text).filter_map(|(piece, is_word)| is_word.then_some(piece))
}

/// Splits a text into words and what is between them, and says which each piece is.
fn pieces(mut text: &str) -> impl Iterator<Item = (&str, bool)> {
    std::iter::from_fn(move || {
        let is_word = text.bytes().next()?.is_ascii_alphanumeric();
        let ends = |c: char| match c {
            '-' | '_' | '.' => false,
            _ => c.is_ascii_alphanumeric() != is_word,
        };
        let len = time_len(text).or_else(|| text.find(ends));
        let piece;
        (piece, text) = text.split_at(len.unwrap_or(text.len()));
        Some((piece, is_word))
    })
}

/// Returns the length of the date and time with which a text starts.
fn time_len(text: &str) -> Option<usize> {
    const FORM: &[u8] = b"0000-00-00T00:00:00";
    let fits = |(byte, form): (&u8, &u8)| match form {
        b'0' => byte.is_ascii_digit(),
        b'T' => b"T ".contains(byte),
        _ => byte == form,
    };
    let (start, rest) = text.as_bytes().split_at_checked(FORM.len())?;
    let more = rest
        .iter()
        .take_while(|byte| byte.is_ascii_digit() || b".:+-Z".contains(byte));
    start
        .iter()
        .zip(FORM)
        .all(fits)
        .then(|| FORM.len() + more.count())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second of 2026.
    const PRESENT: Present = Present {
        real: 1_767_225_600,
        simulated: None,
    };

    fn learnt(one: &[&str], other: &[&str]) -> impl Fn(&str) -> String + use<> {
        let mut noise = Noise::default();
        noise.learn(&[(one.to_vec(), &PRESENT), (other.to_vec(), &PRESENT)]);
        move |value| noise.mask(value, &PRESENT)
    }

    #[test]
    fn only_the_present_is_masked_in_a_column_of_times() {
        let mask = learnt(
            &["2026-01-01 00:00:01.5+00", "2026-01-01 00:00:09+00"],
            &["2026-01-01 00:00:02+00", "2026-01-01 00:00:09+00"],
        );
        assert_eq!(mask("2026-01-01 00:03:00+00"), VARIES);
        for kept in ["2026-01-01 00:00:09+00", "2027-01-01 00:00:00+00"] {
            assert_eq!(mask(kept), kept);
        }
    }

    #[test]
    fn a_document_keeps_its_other_words_and_a_time_its_distance() {
        let mask = learnt(
            &[r#"{"é":"paid","until":1767312001,"key":"0b6c3f10-e6a5-11f0-8000-000000000001"}"#],
            &[r#"{"é":"paid","until":1767312002,"key":"0b6c3f10-e6a5-11f0-8000-000000000002"}"#],
        );
        let masked =
            mask(r#"{"é":"open","until":1767312003,"key":"0b6c3f10-e6a5-11f0-8000-000000000003"}"#);
        assert_eq!(
            masked,
            r#"{"é":"open","until":<varies +24h>,"key":"<varies>"}"#
        );
        assert_eq!(
            without_offsets(&masked),
            r#"{"é":"open","until":<varies>,"key":"<varies>"}"#
        );
    }

    #[test]
    fn other_values_are_masked_as_a_whole_unless_they_repeat() {
        let mask = learnt(&["17", "none"], &["42", "none"]);
        assert_eq!([mask("99"), mask("none")], [VARIES, "none"]);
    }
}

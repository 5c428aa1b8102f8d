//! Masks what differs between two runs without being a fault, such as `now()` or a random token.
//!
//! As little as possible is masked, because a mask could hide a fault. A column with the default
//! `now()` may also hold dates from events, and a JSON document may hold a time beside the status
//! that matters. So a value that was the same in all runs is never masked, and other values are
//! masked with the finest [`MaskUnit`] that makes those runs alike. A [plain word](plain) is not
//! masked with any unit.

use std::collections::BTreeSet;

use sekali_model::clock::Clock;
use sekali_verify::{NumberUnit, parse_any};

mod plain;

use plain::{TokenShape, is_plain};

/// What takes the place of a masked value or word.
pub(crate) const VARIES: &str = "<varies>";
/// The length from which a word is treated as a random token.
const SHORTEST_TOKEN: usize = 16;
/// How many seconds the clock of a database or an endpoint may be off.
const SKEW_SECS: i64 = 5;

/// When a run took place, in seconds UTC.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunPeriod {
    /// The run's first and last second by the real clock.
    /// If the engine's clock is simulated, a second entry has them by that clock.
    clocks: Vec<[i64; 2]>,
}

/// What is masked, from fine to coarse. Each unit also masks what those before it do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MaskUnit {
    /// Times that are at a known distance from the present.
    /// `now() + 30 days` still differs from `now() + 365 days`.
    #[default]
    Present,
    /// Long words, such as a UUID.
    Tokens,
    Times,
    Words,
    Values,
}

/// Why runs that should be alike may differ.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoiseCause {
    /// Nothing else can differ between the runs, so even a word that looks plain is generated.
    OnlyChance,
    /// A race may also have changed a status.
    ChanceOrFault,
}

/// What varies in one column.
#[derive(Clone, Debug, Default)]
pub(crate) struct Noise {
    pub(crate) unit: MaskUnit,
    /// The values and words that repeated runs had in common.
    stable: BTreeSet<String>,
    /// The index of a clock, and the minutes by which times were ahead of it in every run.
    offsets: BTreeSet<(usize, i64)>,
    /// The shapes of the words that were generated.
    shapes: BTreeSet<TokenShape>,
}

impl RunPeriod {
    /// Describes a run that ends now. `arrival_ms` is when its events arrived by a simulated clock.
    pub(crate) fn since(began_ms: i64, arrival_ms: Option<i64>) -> Self {
        let real = [
            began_ms / 1000 - SKEW_SECS,
            Clock::System.now_ms() / 1000 + SKEW_SECS,
        ];
        let simulated = arrival_ms.map(|ms| [ms / 1000, ms / 1000 + SKEW_SECS]);
        let clocks = [real].into_iter().chain(simulated).collect();
        Self { clocks }
    }

    /// Lists the whole minutes by which a time may be ahead of each clock.
    fn offsets(&self, second: i64) -> impl Iterator<Item = (usize, i64)> {
        let clocks = self.clocks.iter().enumerate();
        clocks.flat_map(move |(clock, [first, last])| {
            let minutes = (second - last + 59).div_euclid(60)..=(second - first).div_euclid(60);
            minutes.map(move |minutes| (clock, minutes))
        })
    }
}

impl Noise {
    /// Masks every value but these.
    pub(crate) fn all_but(stable: BTreeSet<String>) -> Self {
        Self {
            unit: MaskUnit::Values,
            stable,
            ..Self::default()
        }
    }

    /// Learns from the column's values in runs that should be alike.
    /// The runs must be at least a second apart.
    pub(crate) fn learn(&mut self, runs: &[(Vec<&str>, &RunPeriod)], cause: NoiseCause) {
        let stable = common(runs, |values, _| {
            let all = values.iter().flat_map(|value| words(value).chain([*value]));
            all.map(str::to_owned).collect()
        });
        self.stable.extend(stable);

        let values = runs.iter().flat_map(|(values, _)| values);
        let generated = values
            .flat_map(|value| words(value))
            .filter(|word| !self.stable.contains(*word))
            .filter(|word| cause == NoiseCause::OnlyChance || !is_plain(word));
        self.shapes.extend(generated.map(TokenShape::of));

        let offsets = common(runs, |values, period| {
            let all = values.iter().flat_map(|value| words(value));
            let times = all.filter(|word| !self.is_stable(word)).filter_map(second);
            times.flat_map(|second| period.offsets(second)).collect()
        });
        self.offsets.extend(offsets);

        // Use coarser units until the runs are alike.
        for coarser in [
            MaskUnit::Tokens,
            MaskUnit::Times,
            MaskUnit::Words,
            MaskUnit::Values,
        ] {
            if !self.makes_alike(runs) {
                self.unit = self.unit.max(coarser);
            }
        }
    }

    /// Returns whether the runs have the same values once they are masked.
    pub(crate) fn makes_alike(&self, runs: &[(Vec<&str>, &RunPeriod)]) -> bool {
        let masked = runs.iter().map(|(values, period)| {
            let mut masked = Vec::from_iter(values.iter().map(|value| self.mask(value, period)));
            masked.sort_unstable();
            masked
        });
        BTreeSet::from_iter(masked).len() <= 1
    }

    /// Returns whether repeated runs had this value or word in common.
    pub(crate) fn is_stable(&self, text: &str) -> bool {
        self.stable.contains(text)
    }

    /// Returns whether a person wrote a word: it looks plain, and has not the shape of a generated
    /// token.
    ///
    /// Example: `inv_kemabo` looks plain, but among tokens such as `inv_x7k2m9` it is just another
    /// token.
    fn is_written(&self, word: &str) -> bool {
        is_plain(word) && !self.shapes.contains(&TokenShape::of(word))
    }

    /// Returns a value with its varying parts replaced by [`VARIES`].
    pub(crate) fn mask(&self, value: &str, period: &RunPeriod) -> String {
        if words(value).all(is_plain) && words(value).any(|word| self.is_written(word)) {
            return value.to_owned();
        }
        if self.unit == MaskUnit::Values && !self.is_stable(value) {
            return VARIES.to_owned();
        }

        replace_words(value, |word| {
            if self.is_stable(word) || self.is_written(word) {
                return None;
            }

            let time = second(word);
            let known_offset = time.and_then(|second| {
                period
                    .offsets(second)
                    .find(|offset| self.offsets.contains(offset))
            });
            let offset_minutes = known_offset.map(|(_, minutes)| minutes);

            // A time such as "30 minutes after the run" keeps its distance, unless all times vary.
            if let Some(minutes) = offset_minutes
                && minutes != 0
                && self.unit < MaskUnit::Times
            {
                return Some(format!("<varies {minutes:+} min>"));
            }

            let needed = if offset_minutes == Some(0) {
                MaskUnit::Present
            } else if time.is_some() {
                MaskUnit::Times
            } else if word.len() >= SHORTEST_TOKEN {
                MaskUnit::Tokens
            } else {
                MaskUnit::Words
            };
            if self.unit < needed {
                return None;
            }
            Some(VARIES.to_owned())
        })
    }
}

/// Returns what `find` finds in every run.
fn common<T: Ord + Clone>(
    runs: &[(Vec<&str>, &RunPeriod)],
    find: impl Fn(&[&str], &RunPeriod) -> BTreeSet<T>,
) -> BTreeSet<T> {
    let all = runs.iter().map(|(values, period)| find(values, period));
    all.reduce(|one, other| &one & &other).unwrap_or_default()
}

/// Parses a word that is a date with its time, or a Unix time in seconds or milliseconds.
/// Returns Unix seconds.
fn second(word: &str) -> Option<i64> {
    let digits = word.bytes().take_while(u8::is_ascii_digit).count();
    let is_unix_time = [10, 13].contains(&digits);
    if !is_unix_time && time_len(word).is_none() {
        return None;
    }
    Some(parse_any(word, NumberUnit::Auto, Some("Z"))? / 1_000_000_000)
}

/// Replaces masks such as `<varies +1440 min>` with [`VARIES`].
/// The minutes depend on the time zone, and on the length of this month.
pub(crate) fn without_offsets(text: &str) -> String {
    let mut pieces = text.split("<varies ");
    let first = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(first, |text, piece| match piece.split_once(" min>") {
        Some((minutes, rest)) if minutes.parse::<i64>().is_ok() => text + VARIES + rest,
        _ => text + "<varies " + piece,
    })
}

/// Returns a text in which `new` may have replaced any word. A date with its time is one word.
pub(crate) fn replace_words(text: &str, new: impl Fn(&str) -> Option<String>) -> String {
    let mut replaced = String::new();
    for (piece, is_word) in pieces(text) {
        if is_word && let Some(new_word) = new(piece) {
            replaced += &new_word;
        } else {
            replaced += piece;
        }
    }
    replaced
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    pieces(text)
        .filter(|(_, is_word)| *is_word)
        .map(|(word, _)| word)
}

/// Splits a text into words and the gaps between them. Each piece comes with whether it is a word.
fn pieces(mut text: &str) -> impl Iterator<Item = (&str, bool)> {
    std::iter::from_fn(move || {
        let is_word = text.bytes().next()?.is_ascii_alphanumeric();
        let ends = |c: char| match c {
            '-' | '_' | '.' => false,
            _ => c.is_ascii_alphanumeric() != is_word,
        };
        let len = time_len(text).or_else(|| text.find(ends));
        let (piece, rest) = text.split_at(len.unwrap_or(text.len()));
        text = rest;
        Some((piece, is_word))
    })
}

/// Returns the length of the date and time with which a text starts.
fn time_len(text: &str) -> Option<usize> {
    const FORM: &[u8] = b"0000-00-00T00:00:00";
    let matches_form = |(byte, form): (&u8, &u8)| match form {
        b'0' => byte.is_ascii_digit(),
        b'T' => b"T ".contains(byte),
        _ => byte == form,
    };

    let (start, rest) = text.as_bytes().split_at_checked(FORM.len())?;
    if !start.iter().zip(FORM).all(matches_form) {
        return None;
    }

    let fraction_and_zone = rest
        .iter()
        .take_while(|byte| byte.is_ascii_digit() || b".:+-Z".contains(byte));
    Some(FORM.len() + fraction_and_zone.count())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Learns from two runs in the first ten seconds of 2026.
    fn learnt(one: &[&str], other: &[&str]) -> impl Fn(&str) -> String + use<> {
        let period = RunPeriod {
            clocks: vec![[1_767_225_600, 1_767_225_610]],
        };
        let mut noise = Noise::default();
        noise.learn(
            &[(one.to_vec(), &period), (other.to_vec(), &period)],
            NoiseCause::ChanceOrFault,
        );
        move |value| noise.mask(value, &period)
    }

    #[test]
    fn only_the_present_is_masked_in_a_column_of_times() {
        let mask = learnt(
            &["2026-01-01 00:00:01.5+00", "2026-01-01 00:00:09+00"],
            &["2026-01-01 00:00:02+00", "2026-01-01 00:00:09+00"],
        );
        assert_eq!(mask("2026-01-01 00:00:03+00"), VARIES);
        for kept in ["2026-01-01 00:00:09+00", "2026-01-01 00:03:00+00"] {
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
            r#"{"é":"open","until":<varies +1440 min>,"key":"<varies>"}"#
        );
        assert_eq!(
            without_offsets(&masked),
            r#"{"é":"open","until":<varies>,"key":"<varies>"}"#
        );
    }

    #[test]
    fn no_unit_masks_a_plain_word() {
        let masks = [
            learnt(&["9f86d081884c7d659a2f"], &["60303ae22b998861bce3"]),
            learnt(&["9f86d081"], &["60303ae2"]),
            learnt(&["q8+Zk/1"], &["Pw3x"]),
            learnt(&["cancel_at_period_end"], &["canceled"]),
        ];
        let plain = "cancel_at_period_end canceled requiresPaymentMethod PARTIALLY_REFUNDED \
             awaiting-fulfillment internationalization customer.subscription.deleted \
             PendingCancellation requires_3ds_challenge pending_kyc is_on_hold menunggupembayaran \
             new ACTIVE";
        for mask in masks {
            for word in plain.split(' ').chain(["payment is overdue"]) {
                assert_eq!(mask(word), word);
            }
        }
    }

    #[test]
    fn generated_words_are_masked_even_without_a_digit() {
        let mut random = fastrand::Rng::with_seed(1);
        let lower = "abcdefghijklmnopqrstuvwxyz";
        let mixed = format!("{lower}{}", lower.to_uppercase());
        let (base62, hex) = (format!("{mixed}0123456789"), "0123456789abcdef");
        let nanoid = format!("{base62}_-");
        for (prefix, alphabet, len) in [
            ("", hex, 6),
            ("", hex, 32),
            ("", lower, 24),
            ("", &mixed, 20),
            ("", &nanoid, 21),
            ("order_", &base62, 8),
            ("order-", "0123456789", 3),
        ] {
            let mut token = || {
                let letters = (0..len).filter_map(|_| random.choice(alphabet.as_bytes()));
                format!(
                    "{prefix}{}",
                    String::from_iter(letters.map(|byte| char::from(*byte)))
                )
            };
            for _ in 0..300 {
                let [one, other, third] = [token(), token(), token()];
                let mask = learnt(&[&one], &[&other]);
                assert!(
                    one == other || mask(&third).contains(VARIES),
                    "{one} {other} {third}"
                );
            }
        }
    }

    #[test]
    fn words_that_only_chance_can_have_changed_are_masked() {
        let (period, mut noise) = (RunPeriod::default(), Noise::default());
        let runs = [(vec!["kemabo"], &period), (vec!["tulira"], &period)];
        noise.learn(&runs, NoiseCause::OnlyChance);
        let masked = ["sonave", "canceled"].map(|word| noise.mask(word, &period));
        assert_eq!(masked, [VARIES, "canceled"]);
    }

    #[test]
    fn other_words_and_then_whole_values_are_masked_unless_they_repeat() {
        assert_eq!(
            learnt(&["paid x1"], &["paid y2"])("paid z3"),
            "paid <varies>"
        );
        let mask = learnt(&["a+b", "none"], &["c", "none"]);
        assert_eq!([mask("d/e"), mask("none")], [VARIES, "none"]);
    }
}

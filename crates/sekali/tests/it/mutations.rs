//! Mutation tests for the permutation tests.
//! Each ordering rule is disabled in turn, and some stream must then fail.

use sekali_model::order::EqualVersion;
use sekali_order::{RULES, Rule};
use sekali_sources::Source;

use super::hard_streams::{Stream, hard};
use super::permutations::{sequential_mismatches, shuffled_mismatches};
use super::support::sources;

/// A mutation must be caught within these seeds.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=8;

/// Returns all rules but one. The slice is leaked because the source needs `'static`.
fn rules_without(left_out: Rule) -> &'static [Rule] {
    let others = RULES.iter().copied().filter(|rule| *rule != left_out);
    Vec::leak(others.collect())
}

/// Returns whether any stream ends in the wrong state with these sources.
async fn is_caught(make: impl Fn() -> Vec<Source>) -> bool {
    for seed in SEEDS {
        let stream = Stream::generate(seed);
        if !shuffled_mismatches(make(), &stream, seed).await.is_empty() {
            return true;
        }
    }
    false
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_any_ordering_rule_is_caught() {
    for rule in RULES
        .iter()
        .copied()
        .filter(|rule| *rule != Rule::EqualVersion)
    {
        let make = || {
            let mut sources = sources(&hard("tie_break"));
            sources[0].rules = rules_without(rule);
            sources
        };
        assert!(is_caught(make).await, "no stream failed without {rule:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_the_equal_version_rule_is_caught_if_ties_are_ignored() {
    for seed in SEEDS {
        let mut sources = sources(&hard("ignore"));
        assert_eq!(sources[0].equal_version, EqualVersion::Ignore);
        sources[0].rules = rules_without(Rule::EqualVersion);
        let stream = Stream::generate(seed);
        if !sequential_mismatches(sources, &stream).await.is_empty() {
            return;
        }
    }
    panic!("no stream failed without the rule on equal versions");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upsert_without_the_gate_is_caught() {
    let open =
        hard("tie_break").replace("kind = \"upsert\"", "kind = \"upsert\"\norder = \"none\"");
    assert!(open.contains("order = \"none\""));
    assert!(
        is_caught(|| sources(&open)).await,
        "no stream failed without the gate"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removing_the_delete_is_caught() {
    let make = || {
        let mut sources = sources(&hard("tie_break"));
        let deletes = sources[0].effects.pop();
        assert_eq!(deletes.unwrap().name(), "delete docs");
        sources
    };
    assert!(
        is_caught(make).await,
        "no stream failed without the tombstones"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabling_the_tie_break_is_caught() {
    let make = || {
        let mut sources = sources(&hard("tie_break"));
        sources[0].equal_version = EqualVersion::Ignore;
        sources
    };
    assert!(
        is_caught(make).await,
        "no stream failed without the tie break"
    );
}

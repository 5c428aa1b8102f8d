//! The same events reach one final state in any order, with any repetition, over several
//! connections.

use std::collections::HashMap;
use std::sync::Arc;

use sekali_model::reason::Outcome;

use super::fixtures;
use super::hard_streams::{Stream, hard};
use super::support::{Options, Rig, sources};

/// How many connections a sender uses at once.
const CONNECTIONS: usize = 8;

/// Delivers bodies in a seeded order with seeded repetition, and returns the outcomes by event id.
pub(crate) async fn deliver_shuffled(
    rig: &Arc<Rig>,
    source: &'static str,
    events: &[(String, String)],
    seed: u64,
) -> HashMap<String, Vec<Outcome>> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut deliveries = events.to_vec();
    for event in events {
        let copies = [0, 0, 1, 1, 3][rng.usize(..5)];
        deliveries.extend(std::iter::repeat_n(event.clone(), copies));
    }
    rng.shuffle(&mut deliveries);

    let len = deliveries.len().div_ceil(CONNECTIONS);
    let connections: Vec<_> = deliveries
        .chunks(len)
        .map(|connection| {
            let rig = Arc::clone(rig);
            let connection = connection.to_vec();
            tokio::spawn(async move {
                let mut outcomes = Vec::with_capacity(connection.len());
                for (id, body) in connection {
                    outcomes.push((id, rig.send(source, body).await));
                }
                outcomes
            })
        })
        .collect();

    let mut outcomes: HashMap<String, Vec<Outcome>> = HashMap::new();
    for connection in connections {
        for (id, outcome) in connection.await.unwrap() {
            outcomes.entry(id).or_default().push(outcome);
        }
    }
    outcomes
}

/// Lists the events that were not accepted exactly once with every other copy a duplicate.
pub(crate) fn badly_answered(outcomes: &HashMap<String, Vec<Outcome>>) -> Vec<String> {
    let is_bad = |outcomes: &Vec<Outcome>| {
        let count = |wanted| outcomes.iter().filter(|found| **found == wanted).count();
        count(Outcome::Accepted) != 1 || count(Outcome::Duplicate) != outcomes.len() - 1
    };
    outcomes
        .iter()
        .filter(|(_, outcomes)| is_bad(outcomes))
        .map(|(id, outcomes)| format!("{id}: {outcomes:?}"))
        .collect()
}

/// Returns the seeds to run. `SEKALI_SEEDS` overrides their number.
#[expect(
    clippy::disallowed_methods,
    reason = "a longer run is asked for in the environment"
)]
pub(crate) fn seeds(default: u64) -> std::ops::RangeInclusive<u64> {
    let asked = std::env::var("SEKALI_SEEDS").unwrap_or(default.to_string());
    let (first, last) = asked.split_once('-').unwrap_or(("1", &asked));
    let [first, last] = [first, last].map(|seed| {
        seed.parse()
            .expect("SEKALI_SEEDS is a number, or a range such as 311-320")
    });
    first..=last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn real_events_in_any_order_end_in_the_expected_state() {
    for seed in seeds(1) {
        let options = Options {
            setup: fixtures::SCHEMA,
            ..Options::default()
        };
        let rig = Arc::new(Rig::with(sources(fixtures::CONFIG), options).await);
        let outcomes = deliver_shuffled(&rig, "research", &fixtures::events(), seed).await;
        assert_eq!(outcomes.len(), 400, "seed {seed}");
        let copies: usize = outcomes.values().map(Vec::len).sum();
        assert!(copies > 600, "seed {seed}: only {copies} deliveries");
        assert_eq!(badly_answered(&outcomes), [""; 0], "seed {seed}");
        rig.drain().await;
        assert_eq!(fixtures::mismatches(&rig).await, [""; 0], "seed {seed}");
        let statuses = "select distinct processing_status from webhook_inbox order by 1";
        assert_eq!(
            rig.column(statuses).await,
            "ignored_out_of_order processed",
            "seed {seed}"
        );
        let applied_twice =
            "select inbox_seq from webhook_attempts group by inbox_seq having count(*) <> 1";
        assert_eq!(rig.column(applied_twice).await, "", "seed {seed}");
    }
}

/// Asserts that every kind of hard case occurs in at least one of the streams.
fn assert_every_kind(seeds: std::ops::RangeInclusive<u64>) {
    let absent = seeds.map(|seed| Stream::generate(seed).absent_kinds());
    let in_all = absent.reduce(|in_all, absent| {
        in_all
            .into_iter()
            .filter(|kind| absent.contains(kind))
            .collect()
    });
    assert_eq!(in_all.expect("a run has streams"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hard_streams_in_any_order_end_at_the_greatest_position() {
    assert_every_kind(seeds(8));
    for seed in seeds(8) {
        let stream = Stream::generate(seed);
        let mismatches = shuffled_mismatches(sources(&hard("tie_break")), &stream, seed).await;
        assert_eq!(mismatches, [""; 0], "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_ignored_ties_the_order_of_arrival_decides_only_among_equal_versions() {
    assert_every_kind(seeds(3));
    for seed in seeds(3) {
        let stream = Stream::generate(seed);
        let mismatches = sequential_mismatches(sources(&hard("ignore")), &stream).await;
        assert_eq!(mismatches, [""; 0], "seed {seed}");
    }
}

/// Delivers a stream in a shuffled order and compares with the greatest position of each entity.
pub(crate) async fn shuffled_mismatches(
    sources: Vec<sekali_sources::Source>,
    stream: &Stream,
    seed: u64,
) -> Vec<String> {
    let rig = Arc::new(Rig::with(sources, Options::default()).await);
    let outcomes = deliver_shuffled(&rig, "hard", &stream.bodies(), seed).await;
    rig.drain().await;
    let mut mismatches = badly_answered(&outcomes);
    mismatches.extend(stream.mismatches(&rig, &stream.greatest()).await);
    mismatches.extend(stream.wrong_reasons(&rig).await);
    mismatches
}

/// Delivers a stream one event at a time, and expects the first arrival to win among equal
/// versions.
pub(crate) async fn sequential_mismatches(
    sources: Vec<sekali_sources::Source>,
    stream: &Stream,
) -> Vec<String> {
    let rig = Rig::with(sources, Options::default()).await;
    for (_, body) in stream.bodies() {
        rig.accept("hard", body).await;
        rig.drain().await;
    }
    let mut mismatches = stream.mismatches(&rig, &stream.first_of_version()).await;
    mismatches.extend(stream.wrong_reasons(&rig).await);
    mismatches
}

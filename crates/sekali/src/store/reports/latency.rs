//! How long senders waited lately, whichever process answered them.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::db::{Conn, Transaction};
use crate::model::error::{Result, StepContext as _};

/// How the newest deliveries of a source were answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Answered"))]
pub struct AnswerLatency {
    /// How many those are.
    pub deliveries: usize,
    /// How many of them brought events that were known.
    pub duplicates: usize,
    /// Within how many microseconds half of them were answered.
    pub half_within_us: i64,
    /// Within how many 95 % were.
    pub p95_within_us: i64,
    /// Within how many 99 % were.
    pub p99_within_us: i64,
}

/// Reads how the newest 5000 deliveries were answered, by source.
#[derive(Clone, Copy, Debug)]
pub struct ReadLatency;

const NEWEST: &str =
    "select source, outcome, duration_us from webhook_deliveries order by id desc limit 5000";

impl Transaction for ReadLatency {
    type Output = BTreeMap<String, AnswerLatency>;
    const STEP: &'static str = "read how deliveries were answered";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<BTreeMap<String, AnswerLatency>> {
        let newest = conn.fetch(NEWEST, &[], |row| {
            Ok((row.text(0)?, row.text(1)? == "duplicate", row.int(2)?))
        });
        let mut sources = BTreeMap::<String, (usize, Vec<i64>)>::new();
        for (source, is_known, took) in newest.await.step(Self::STEP)? {
            let (duplicates, all) = sources.entry(source).or_default();
            *duplicates += usize::from(is_known);
            all.push(took);
        }
        let answered = |(source, (duplicates, mut all)): (String, (usize, Vec<i64>))| {
            all.sort_unstable();
            let within = |share: usize| all[(all.len() * share).div_ceil(100).max(1) - 1];
            let answered = AnswerLatency {
                deliveries: all.len(),
                duplicates,
                half_within_us: within(50),
                p95_within_us: within(95),
                p99_within_us: within(99),
            };
            (source, answered)
        };
        Ok(sources.into_iter().map(answered).collect())
    }
}

//! Recent response times, across all nodes.

use std::collections::BTreeMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_engine::is_request;
use serde::Serialize;

/// Response times of a source's newest deliveries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Answered"))]
pub struct AnswerLatency {
    /// The number of deliveries in the sample.
    pub deliveries: usize,
    /// The number of duplicates among them.
    pub duplicates: usize,
    /// The median response time, in microseconds.
    pub half_within_us: i64,
    /// The 95th percentile, in microseconds.
    pub p95_within_us: i64,
    /// The 99th percentile, in microseconds.
    pub p99_within_us: i64,
}

/// Reads the response times of the newest 5,000 deliveries, by source.
#[derive(Clone, Copy, Debug)]
pub struct ReadLatency;

const NEWEST: &str = concat!(
    "select source, outcome, duration_us from \
     (select source, outcome, duration_us, inbox_seq, signature_valid, remote_address from webhook_deliveries \
     order by id desc limit 5000) d where ",
    is_request!()
);

impl Transaction for ReadLatency {
    type Output = BTreeMap<String, AnswerLatency>;
    const STEP: &'static str = "read response times";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<BTreeMap<String, AnswerLatency>> {
        let newest = conn.query(NEWEST, &[], |row| {
            Ok((
                row.get("source")?,
                row.get::<String>("outcome")? == "duplicate",
                row.get("duration_us")?,
            ))
        });
        let mut sources = BTreeMap::<String, (usize, Vec<i64>)>::new();
        for (source, is_duplicate, took) in newest.await.step(Self::STEP)? {
            let (duplicates, all) = sources.entry(source).or_default();
            *duplicates += usize::from(is_duplicate);
            all.push(took);
        }
        let latency = |(source, (duplicates, mut all)): (String, (usize, Vec<i64>))| {
            all.sort_unstable();
            let percentile = |percent: usize| all[(all.len() * percent).div_ceil(100).max(1) - 1];
            let latency = AnswerLatency {
                deliveries: all.len(),
                duplicates,
                half_within_us: percentile(50),
                p95_within_us: percentile(95),
                p99_within_us: percentile(99),
            };
            (source, latency)
        };
        Ok(sources.into_iter().map(latency).collect())
    }
}

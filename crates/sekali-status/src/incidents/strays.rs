//! Records the requests to an unknown path that have a source's valid signature.
//!
//! The receiver verifies only a sample of them, so their number is bounded.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_engine::is_request;
use sekali_engine::store::signatures::{MAX_AGE_MS, SAMPLE_SIZE, mostly_bad};
use sekali_model::error::storable;
use serde::{Deserialize, Serialize};

/// How many bytes of a path are kept.
const MAX_PATH_LEN: usize = 100;

/// A source's latest stray requests.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StrayRequests {
    /// When they arrived, in milliseconds UTC. Oldest first.
    times: Vec<i64>,
    /// The path of the newest.
    pub(crate) path: String,
}

/// A source whose latest signed request was a stray one, as were half of those before it.
pub(crate) struct MostlyStray {
    pub(crate) strays: usize,
    pub(crate) requests: usize,
    pub(crate) latest_at: i64,
}

impl StrayRequests {
    fn add(&mut self, newer: &Self) {
        self.path.clone_from(&newer.path);
        self.times.extend(&newer.times);
        self.times.sort_unstable();
        self.times
            .drain(..self.times.len().saturating_sub(SAMPLE_SIZE));
    }

    /// Compares them with the source's webhooks, by the thresholds of wrong signatures.
    pub(crate) async fn judge(
        &self,
        store: &Store,
        source: &str,
        now_ms: i64,
    ) -> Result<Option<MostlyStray>> {
        let is_recent = |at: &i64| *at >= now_ms - MAX_AGE_MS;
        if !self.times.iter().any(is_recent) {
            return Ok(None);
        }

        let webhooks = store.read(ReadWebhookTimes(source.to_owned())).await?;
        let mut requests = Vec::from_iter(self.times.iter().map(|at| (*at, true)));
        requests.extend(webhooks.into_iter().map(|at| (at, false)));
        requests.retain(|(at, _)| is_recent(at));
        requests.sort_unstable();

        let sample = mostly_bad(requests.iter().rev(), |(_, is_stray)| *is_stray);
        Ok(sample.map(|sample| MostlyStray {
            strays: sample.bad_count,
            requests: sample.len,
            latest_at: sample.newest.0,
        }))
    }
}

/// The stray requests that a node has not recorded yet, by source.
#[derive(Default)]
pub struct StrayLog(Mutex<BTreeMap<String, StrayRequests>>);

impl StrayLog {
    /// Notes a request, with its time in milliseconds UTC.
    pub fn observe(&self, source: &str, path: &str, at_ms: i64) {
        let request = StrayRequests {
            times: vec![at_ms],
            path: storable(&path[..path.floor_char_boundary(MAX_PATH_LEN)]),
        };
        self.unrecorded()
            .entry(source.to_owned())
            .or_default()
            .add(&request);
    }

    /// Writes what was noted. After a failure it is dropped, since the sender retries those
    /// requests.
    pub async fn record(&self, store: &Store) -> Result<()> {
        let unrecorded = std::mem::take(&mut *self.unrecorded());
        for (source, requests) in unrecorded {
            super::update(store, &source, move |own| {
                own.strays.get_or_insert_default().add(&requests)
            })
            .await?;
        }
        Ok(())
    }

    fn unrecorded(&self) -> MutexGuard<'_, BTreeMap<String, StrayRequests>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads when a source's latest webhooks arrived.
struct ReadWebhookTimes(String);

impl Transaction for ReadWebhookTimes {
    type Output = Vec<i64>;
    const STEP: &'static str = "read the latest deliveries";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        const TIMES: &str = concat!(
            "select d.received_at from (select id, source, received_at, inbox_seq, outcome, signature_valid, remote_address \
             from webhook_deliveries order by id desc limit 5000) d where d.source = ? and d.inbox_seq is not null and ",
            is_request!(),
            " order by d.id desc limit ?"
        );
        let values = [Value::Text(&self.0), (SAMPLE_SIZE as i64).into()];
        conn.query_column(TIMES, &values).await.step(Self::STEP)
    }
}

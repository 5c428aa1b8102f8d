//! Records rejected deliveries in the background.
//! Above a limit per source and minute, they are only counted.
//!
//! Rejections that cannot be written are counted in memory too.
//! The counts are stored when the database is back.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sekali_db::Store;
use sekali_model::error::chain;
use sekali_model::event::Rejected;
use sekali_model::reason::Outcome;
use sekali_sources::Sources;
use tokio::sync::mpsc;

use crate::store::{ReadWrongSignatures, WriteRejected, WrongSignatures};

/// How many rows one transaction writes.
const BATCH_LEN: usize = 128;
/// The pause between writes, in which rows accumulate. No request waits for them.
const GATHER_PAUSE: Duration = Duration::from_millis(200);
/// The pause before counts that could not be written are tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// How often a source is checked for a wrong secret per minute.
/// Anyone can send wrong signatures, so the warnings need a limit.
const MAX_SECRET_CHECKS: u32 = 5;

/// The minute since 1970, the source and the outcome.
type RejectionKey = (i64, Arc<str>, Outcome);

/// Counts the rejections that get no row, by minute, source and outcome.
/// The number of sources bounds its size.
#[derive(Default)]
pub(super) struct RejectionOverflow {
    counts: Mutex<HashMap<RejectionKey, i64>>,
}

impl RejectionOverflow {
    pub(super) fn count(&self, rejected: &Rejected) {
        let key = (
            rejected.received_at / 60_000,
            rejected.source.clone(),
            rejected.outcome,
        );
        *self.lock().entry(key).or_default() += 1;
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<RejectionKey, i64>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The task that stores rejections, with its budgets for the current minute.
pub(super) struct RejectionWriter {
    store: Store,
    /// The most rows that one source gets in a minute.
    per_minute: u32,
    overflow: Arc<RejectionOverflow>,
    /// The sources with a secret for each tenant.
    /// One tenant's wrong signatures say nothing about such a source.
    with_tenant_secrets: HashSet<Arc<str>>,
    /// The minute since 1970 for which the next two fields count.
    minute: i64,
    /// How many rows each source has got.
    written: HashMap<Arc<str>, u32>,
    /// How often each source was due to be checked for a wrong secret.
    secret_checks: HashMap<Arc<str>, u32>,
}

impl RejectionWriter {
    pub(super) fn new(
        store: Store,
        per_minute: u32,
        overflow: Arc<RejectionOverflow>,
        sources: &Sources,
    ) -> Self {
        let with_query = sources
            .iter()
            .filter(|source| source.secrets_query().is_some());
        Self {
            with_tenant_secrets: with_query.map(|source| source.id.clone()).collect(),
            store,
            per_minute,
            overflow,
            minute: 0,
            written: HashMap::new(),
            secret_checks: HashMap::new(),
        }
    }

    /// Stores rejections in batches, until the queue is closed and empty.
    pub(super) async fn run(&mut self, queue: &mut mpsc::Receiver<Rejected>) {
        let mut batch = Vec::with_capacity(BATCH_LEN);
        loop {
            // Counts that are still in memory must be written even if no further rejection arrives.
            let has_counts = !self.overflow.lock().is_empty();
            tokio::select! {
                len = queue.recv_many(&mut batch, BATCH_LEN) => if len == 0 { break },
                () = tokio::time::sleep(RETRY_PAUSE), if has_counts => {}
            }

            let rows: Vec<_> = batch
                .drain(..)
                .filter(|rejected| self.charge_row(rejected))
                .collect();
            let with_wrong_signatures = rows
                .iter()
                .filter(|row| row.outcome == Outcome::Signature)
                .map(|row| row.source.clone())
                .collect();
            self.write(rows).await;
            self.log_wrong_secrets(with_wrong_signatures).await;

            if !queue.is_closed() {
                tokio::time::sleep(GATHER_PAUSE).await;
            }
        }

        // Write the last counts.
        self.write(Vec::new()).await;
    }

    /// Warns about each of these sources whose stored deliveries suggest that its secret is wrong.
    async fn log_wrong_secrets(&mut self, mut sources: HashSet<Arc<str>>) {
        sources.retain(|source| {
            let checks = self.secret_checks.entry(source.clone()).or_default();
            *checks += 1;
            *checks <= MAX_SECRET_CHECKS && !self.with_tenant_secrets.contains(source)
        });
        if sources.is_empty() {
            return;
        }

        // An error is ignored. If the database is down, `write` has just logged that.
        let findings = self.store.read(ReadWrongSignatures).await;
        for finding in findings.unwrap_or_default() {
            if sources.contains(&*finding.source) {
                tracing::warn!(
                    target: "sekali::admission::rejected",
                    event = "source.secret_suspected",
                    source = finding.source,
                    "{finding}; {}",
                    WrongSignatures::ADVICE
                );
            }
        }
    }

    /// Charges a row to its source's budget for this minute.
    /// If that is used up, counts the rejection and returns `false`.
    fn charge_row(&mut self, rejected: &Rejected) -> bool {
        let minute = rejected.received_at / 60_000;
        if minute != self.minute {
            self.minute = minute;
            self.written.clear();
            self.secret_checks.clear();
        }

        let written = self.written.entry(rejected.source.clone()).or_default();
        if *written >= self.per_minute {
            self.overflow.count(rejected);
            return false;
        }
        *written += 1;
        true
    }

    /// Stores `rows` and all counts. If that fails, both are added to the counts in memory.
    async fn write(&self, rows: Vec<Rejected>) {
        let counts = std::mem::take(&mut *self.overflow.lock());
        if rows.is_empty() && counts.is_empty() {
            return;
        }

        let write = WriteRejected {
            rows: rows.clone(),
            counted: counts
                .iter()
                .map(|((minute, source, outcome), count)| {
                    (*minute, source.clone(), *outcome, *count)
                })
                .collect(),
        };
        if let Err(error) = self.store.write(write).await {
            tracing::warn!(
                target: "sekali::admission::rejected",
                event = "rejection.record_failed",
                rows = rows.len(),
                error = chain(&error),
                "could not record rejected deliveries; they are counted in memory until the database is back"
            );
            for row in &rows {
                self.overflow.count(row);
            }
            for (key, count) in counts {
                *self.overflow.lock().entry(key).or_default() += count;
            }
        }
    }
}

//! One run: looks up every listed event, and decides whether a missing one is safe to fill.

use std::collections::HashMap;

use http::StatusCode;
use jiff::Timestamp;
use sekali_db::Store;
use sekali_db::error::{Error, Result, if_granted};
use sekali_model::clock::millis;
use sekali_model::event::Delivery;
use sekali_model::order::EffectOrder;
use sekali_model::pattern::matches_pattern;
use sekali_model::reason::Status;
use sekali_verify::api::LogKind;

use super::client::Client;
use super::listed::{EntryReader, Listed};
use super::pages::Pages;
use super::{Obstacle, OnProgress, Progress, Reconciler, Report, RunOptions};
use crate::outages::SettleCompared;
use crate::reconcile::store::{
    EventKey, FindOldest, FindStatuses, HasTenants, IsChangedSince, SaveMissing,
};

/// Logs list the newest events first, so missing ones are collected and filled oldest first. Beyond these limits they
/// are filled in several rounds.
const MAX_COLLECTED_EVENTS: usize = 20_000;
const MAX_COLLECTED_BYTES: usize = 64 << 20;
/// The most missing events of a run that the metric counts. Each costs a lookup in every scrape.
const MAX_SAVED: usize = 10_000;

/// The state of a run.
pub(super) struct Run<'r> {
    pub(super) reconciler: &'r Reconciler,
    pub(super) store: &'r Store,
    pub(super) client: Client<'r>,
    pub(super) progress: OnProgress<'r>,
    pub(super) reader: EntryReader<'r>,
    pub(super) report: Report,
    options: &'r RunOptions,
    /// An event that is listed before this time may have been applied, although the inbox lacks it. `None` if the
    /// source has received no event and has no `reconcile.start`. Then that is true of every listed event.
    safe_from_ms: Option<i64>,
    /// Each event's earliest time so far. A log of deliveries has an event once for each attempt.
    seen: HashMap<EventKey, i64>,
    to_fill: Vec<Listed>,
    to_fill_bytes: usize,
}

pub(super) async fn run(
    reconciler: &Reconciler,
    store: &Store,
    options: &RunOptions,
    now_ms: i64,
    progress: OnProgress<'_>,
) -> Result<Report> {
    let Reconciler { source, api, .. } = reconciler;
    if api.omits_tenant && store.read(HasTenants(source.id.clone())).await? {
        let problem = "this source has tenants, but the provider's log does not name them, so its events cannot be compared";
        return Err(Error::config(format!("source.{}.api", source.id), problem));
    }
    let log_start_ms = (now_ms - millis(api.keeps)).max(0);
    let since = options.since_ms.max(log_start_ms);
    let until = options.until_ms.unwrap_or(now_ms).min(now_ms).max(since);
    let mut run = Run {
        reconciler,
        store,
        client: Client::new(reconciler, store, progress),
        progress,
        reader: EntryReader {
            reconciler,
            log: &api.log,
            clock: store.clock(),
            all_effects: options.all_effects,
        },
        report: Report {
            source: source.id.to_string(),
            since,
            until,
            gap: gap(options.since_ms, log_start_ms),
            ..Report::default()
        },
        options,
        safe_from_ms: safe_from(reconciler, store, since, now_ms).await?,
        seen: HashMap::new(),
        to_fill: Vec::new(),
        to_fill_bytes: 0,
    };
    let mut pages = Pages::new(reconciler, &api.log, since..=until)?;
    while let Some(entries) = pages.next(&mut run.client).await? {
        let listed = entries
            .iter()
            .flat_map(|entry| run.reader.read(entry))
            .collect();
        run.compare(listed).await?;
        progress(Progress::Compared(run.seen.len()));
    }
    run.fill_collected().await?;

    let mut report = run.report;
    if run.safe_from_ms.is_none()
        && report
            .missing
            .iter()
            .any(|event| event.obstacle == Some(Obstacle::Older))
    {
        report.gap = Some("the provider lists events, but this source has received none; check its webhook, or set reconcile.start".into());
    }
    report.listed = report.applied + report.pending + report.dead_letters + report.missing.len();
    report.missing.sort_by_key(|event| event.listed_at);
    // An event that is older than the source's first one is missing without counting as such.
    let is_conclusive = report
        .missing
        .iter()
        .all(|event| event.obstacle != Some(Obstacle::Older));
    let events = report
        .missing
        .iter()
        .filter(|event| event.is_open())
        .take(MAX_SAVED)
        .map(|event| {
            (
                EventKey {
                    scope: event.scope.clone(),
                    event_id: event.event_id.clone(),
                },
                event.listed_at,
            )
        })
        .collect();
    store
        .write(SaveMissing {
            source: source.id.clone(),
            since_ms: since,
            until_ms: until,
            log_start_ms,
            has_schedule: reconciler.settings.every.is_some(),
            events,
        })
        .await?;
    if is_conclusive {
        let compared = SettleCompared {
            source: source.id.clone(),
            since_ms: since,
            until_ms: until,
        };
        if_granted(store.write(compared).await)?;
    }
    Ok(report)
}

/// Returns a warning if the log starts after the window does.
fn gap(since_ms: i64, log_start_ms: i64) -> Option<String> {
    /// `--since 3d` on a log of three days is a moment too old by the time it runs.
    const SLACK_MS: i64 = 60_000;
    let start = Timestamp::from_second(log_start_ms / 1000).unwrap_or_default();
    (since_ms < log_start_ms - SLACK_MS)
        .then(|| format!("the provider's log only goes back to {start}, so events that were lost before then cannot be found"))
}

async fn safe_from(
    reconciler: &Reconciler,
    store: &Store,
    since_ms: i64,
    now_ms: i64,
) -> Result<Option<i64>> {
    let start = match reconciler.settings.start {
        Some(start) => Some(start.as_millisecond()),
        None => {
            let by_occurrence = reconciler.api.log.kind == LogKind::Events;
            store
                .read(FindOldest {
                    source: reconciler.source.id.clone(),
                    since_ms,
                    by_occurrence,
                })
                .await?
        }
    };
    // An old dead letter outlives the keys around it, so the oldest event does not show what was pruned.
    let pruned_until = reconciler.keys_kept_ms.map_or(0, |kept| now_ms - kept);
    // Most logs have whole seconds.
    Ok(start.map(|start| (start / 1000 * 1000).max(pruned_until)))
}

impl Run<'_> {
    async fn compare(&mut self, mut listed: Vec<Listed>) -> Result<()> {
        listed.retain(|event| {
            let is_new = !self.seen.contains_key(&event.keys[0]);
            let earliest = self
                .seen
                .entry(event.keys[0].clone())
                .or_insert(event.at_ms);
            *earliest = event.at_ms.min(*earliest);
            is_new
        });
        for event in self.keep_missing(listed).await? {
            for event in self.with_detail(event).await? {
                match self.obstacle(&event).await? {
                    None if self.options.fill => {
                        self.to_fill_bytes += event.body_len();
                        self.to_fill.push(event);
                    }
                    obstacle => self.report.missing.push(event.as_missing(obstacle)),
                }
            }
            if self.to_fill.len() >= MAX_COLLECTED_EVENTS
                || self.to_fill_bytes >= MAX_COLLECTED_BYTES
            {
                self.fill_collected().await?;
            }
        }
        Ok(())
    }

    /// Counts the stored events and returns the others. Drops types that the endpoint does not subscribe to.
    async fn keep_missing(&mut self, mut listed: Vec<Listed>) -> Result<Vec<Listed>> {
        let types = &self.reconciler.settings.types;
        listed.retain(|event| {
            event
                .event_type()
                .is_none_or(|name| types.iter().any(|pattern| matches_pattern(pattern, name)))
        });
        let mut missing = Vec::new();
        for (status, event) in self.statuses(&listed).await?.into_iter().zip(listed) {
            match status {
                Some(status) => self.report.count_stored(status),
                None => missing.push(event),
            }
        }
        Ok(missing)
    }

    pub(super) async fn statuses(&self, listed: &[Listed]) -> Result<Vec<Option<Status>>> {
        let mut statuses = Vec::with_capacity(listed.len());
        for batch in listed.chunks(100) {
            let events = batch.iter().map(|event| event.keys.clone()).collect();
            statuses.extend(
                self.store
                    .read(FindStatuses {
                        source: self.reconciler.source.id.clone(),
                        events,
                    })
                    .await?,
            );
        }
        Ok(statuses)
    }

    /// Fetches a payload that the log leaves out. Its mapping may yield another key, so it is looked up again.
    async fn with_detail(&mut self, event: Listed) -> Result<Vec<Listed>> {
        let Some(request) = event.detail.as_ref().filter(|_| !self.is_too_old(&event)) else {
            return Ok(vec![event]);
        };
        let response = self.client.call(request).await?;
        if matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::GONE) {
            return Ok(vec![event]);
        }
        let events = self
            .reader
            .with_payload(event, self.client.json(&response)?);
        self.keep_missing(events).await
    }

    fn is_too_old(&self, event: &Listed) -> bool {
        self.safe_from_ms.is_none_or(|safe| event.at_ms < safe)
            && !self.options.include.contains(&Obstacle::Older)
    }

    async fn obstacle(&self, event: &Listed) -> Result<Option<Obstacle>> {
        let include = &self.options.include;
        if self.is_too_old(event) {
            return Ok(Some(Obstacle::Older));
        }
        let Some(delivery) = &event.delivery else {
            return Ok(Some(Obstacle::NoPayload));
        };
        if event.is_redacted && !include.contains(&Obstacle::Redacted) {
            return Ok(Some(Obstacle::Redacted));
        }
        if !include.contains(&Obstacle::Overtaken)
            && self.would_overwrite(delivery, event.at_ms).await?
        {
            return Ok(Some(Obstacle::Overtaken));
        }
        Ok(None)
    }

    /// Returns whether filling an event would overwrite a change made after `listed_at_ms`. An event without a time or
    /// version is ordered by its arrival, so it would count as the newest.
    async fn would_overwrite(&self, delivery: &Delivery, listed_at_ms: i64) -> Result<bool> {
        let source = &self.reconciler.source;
        let is_ordered_by_arrival = !delivery.event.position.is_placed()
            && source.mapping.sequence.is_none()
            && source
                .effects_for(&delivery.event.event_type)
                .any(|effect| effect.order() == EffectOrder::LatestWins);
        if is_ordered_by_arrival && let Some(entity) = delivery.entity() {
            self.store
                .read(IsChangedSince {
                    entity,
                    at_ms: listed_at_ms,
                })
                .await
        } else {
            Ok(false)
        }
    }

    async fn fill_collected(&mut self) -> Result<()> {
        self.to_fill_bytes = 0;
        let collected = std::mem::take(&mut self.to_fill);
        // Look them up again, since their webhooks may have arrived while the log was read.
        let mut events = Vec::new();
        for mut event in self.keep_missing(collected).await? {
            // A later page may have had an earlier attempt.
            event.at_ms = self
                .seen
                .get(&event.keys[0])
                .copied()
                .unwrap_or(event.at_ms);
            match self.obstacle(&event).await? {
                None => events.push(event),
                obstacle => self.report.missing.push(event.as_missing(obstacle)),
            }
        }
        // The sort is stable, so events of one second keep the log's order.
        events.reverse();
        events.sort_by_key(|event| event.at_ms);
        self.fill(events).await
    }
}

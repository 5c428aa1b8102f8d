//! One run: reads the log of each tenant within the run's limits, and looks up every listed event.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};

use http::StatusCode;
use jiff::Timestamp;
use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_model::clock::millis;
use sekali_model::text::counted;
use sekali_status::findings::missing::MissingType;
use sekali_status::findings::unhandled::{ReadSettledByHand, UnhandledObject};
use sekali_status::health::read_missing_events;
use sekali_status::outages::SettleCompared;
use sekali_status::reports::NO_WEBHOOK_YET;
use tokio::time::Instant;

use super::checkpoint::{ReadLimits, ReconcileCheckpoint};
use super::evidence::AccountEvidence;
use super::listed::{EntryReader, FirstEntry, ListedEvent};
use super::log::LogReader;
use super::obstacles::safe_from;
use super::types::EndpointTypes;
use super::{Obstacle, OnProgress, Progress, Reconciler, Report, RunOptions, RunStarter};
use crate::api::ProviderApi;
use crate::api::client::Client;
use crate::api::state::LeasedState;
use crate::reconcile::store::{
    FindStatuses, InboxMatch, KeyInSource, ListTenants, SaveMissing, SourceHasTenants,
};

/// Logs list the newest events first, so missing ones are collected and filled oldest first.
/// Beyond these limits they are filled in several rounds.
const MAX_COLLECTED_EVENTS: usize = 20_000;
const MAX_COLLECTED_BYTES: usize = 64 << 20;
/// The most missing events of a run that the metric counts. Each costs a lookup in every scrape.
const MAX_SAVED: usize = 10_000;

/// The state of a run.
pub(super) struct ReconcileRun<'r> {
    pub(super) reconciler: &'r Reconciler,
    pub(super) store: &'r Store,
    pub(super) client: Client<'r>,
    pub(super) progress: OnProgress<'r>,
    pub(super) reader: EntryReader<'r>,
    pub(super) report: Report,
    pub(super) options: &'r RunOptions,
    pub(super) limits: ReadLimits,
    pub(super) log_start_ms: i64,
    /// See [`safe_from`].
    pub(super) safe_from_ms: Option<i64>,
    pub(super) evidence: AccountEvidence,
    pub(super) types: EndpointTypes,
    pub(super) settled_by_hand: Vec<UnhandledObject>,
    pub(super) seen: HashMap<KeyInSource, FirstEntry>,
    /// The missing events that are not yet reported or filled.
    collected: Vec<ListedEvent>,
    collected_bytes: usize,
    /// See [`ReconcileCheckpoint::has_passed_over`].
    has_passed_over: bool,
    /// The tenants whose logs the key may not read.
    refused: BTreeSet<String>,
}

/// Compares a window, or continues from a checkpoint.
/// If the run reaches a limit, it also returns a new checkpoint.
pub(super) async fn run(
    reconciler: &Reconciler,
    store: &Store,
    options: &RunOptions,
    leased: &LeasedState,
    checkpoint: Option<ReconcileCheckpoint>,
    progress: OnProgress<'_>,
) -> Result<(Report, Option<ReconcileCheckpoint>)> {
    let Reconciler {
        source,
        api,
        settings,
        ..
    } = reconciler;
    let now_ms = leased.now_ms;
    if api.omits_tenant && store.read(SourceHasTenants(source.id.clone())).await? {
        let problem = "this source has tenants, but the provider's log does not name them, so its events cannot be compared";
        return Err(Error::config(format!("source.{}.api", source.id), problem));
    }

    let log_start_ms = (now_ms - millis(api.keeps)).max(0);
    let (since, until) = window(options, checkpoint.as_ref(), log_start_ms, now_ms);

    let on_wait = |wait| progress(Progress::of_wait(wait));
    let requests = AtomicU64::new(0);
    let mut run = ReconcileRun {
        reconciler,
        store,
        client: Client::new(&reconciler.provider, store, &on_wait),
        progress,
        reader: EntryReader {
            reconciler,
            log: &api.log,
            clock: store.clock(),
            all_effects: options.all_effects,
            tenant: "",
        },
        report: Report {
            source: source.id.to_string(),
            since,
            until,
            gap: gap(options.since_ms, log_start_ms),
            ..Report::default()
        },
        options,
        limits: ReadLimits {
            pages: options.max_pages.unwrap_or(settings.max_pages),
            time: options.max_time.unwrap_or(settings.max_time.0),
        },
        log_start_ms,
        safe_from_ms: safe_from(reconciler, store, since, now_ms, leased.pruned_until).await?,
        evidence: AccountEvidence::read(reconciler, store, &(since..=until), now_ms).await?,
        types: EndpointTypes::read(reconciler, store, options).await?,
        settled_by_hand: store
            .read(ReadSettledByHand(reconciler.source.id.clone()))
            .await?,
        seen: HashMap::new(),
        collected: Vec::new(),
        collected_bytes: 0,
        has_passed_over: checkpoint
            .as_ref()
            .is_some_and(|earlier| earlier.has_passed_over),
        refused: BTreeSet::new(),
    };
    run.client.requests = Some(&requests);
    run.evidence.is_confirmed = checkpoint
        .as_ref()
        .is_some_and(|earlier| earlier.is_confirmed);
    let is_continued = checkpoint.is_some();
    let missing_before = checkpoint.as_ref().map_or(0, |earlier| earlier.missing);

    let tenants = tenants(&reconciler.provider, &settings.tenants, store).await?;
    let left = run.read_logs(&tenants, checkpoint).await?;
    if run.refused.len() == tenants.len() {
        return Err(reconciler.provider.error(format!(
            "refused to list the events of any tenant; api.key needs {}",
            api.permission
        )));
    }

    // An objection is final only after the whole window was read.
    // A later page may still show that the log is this endpoint's.
    if let Some(objection) = run.evidence.objection(reconciler)
        && left.is_none()
    {
        return Err(reconciler
            .provider
            .error(format!("{objection}. Nothing was filled")));
    }

    run.settle_collected().await?;
    let mut report = run.finish(left.is_some(), is_continued.then_some(missing_before));
    report.requests = requests.load(Ordering::Relaxed);
    let left = left.map(|left| ReconcileCheckpoint {
        is_confirmed: run.evidence.is_confirmed,
        has_passed_over: run.has_passed_over,
        missing: missing_before + report.missing.len() - report.filled(),
        ..left
    });

    // If several runs share the window, each adds its part of the missing events, and none replaces
    // those of the others.
    let has_all_types = options.types.is_empty();
    let is_whole = has_all_types && !is_continued && left.is_none();
    save(reconciler, store, &report, log_start_ms, is_whole).await?;
    if has_all_types {
        settle_outages(store, &report).await?;
    }
    Ok((report, left))
}

/// Returns the start and the end of a run's window, which lies between the start of the log and
/// now.
fn window(
    options: &RunOptions,
    checkpoint: Option<&ReconcileCheckpoint>,
    log_start_ms: i64,
    now_ms: i64,
) -> (i64, i64) {
    if let Some(checkpoint) = checkpoint {
        return (checkpoint.since, checkpoint.until);
    }
    let since = options.since_ms.max(log_start_ms);
    let until = options.until_ms.unwrap_or(now_ms).min(now_ms).max(since);
    (since, until)
}

/// Lists the tenants that need their own requests, in order.
/// The empty one is the key's own account.
pub(crate) async fn tenants(
    api: &ProviderApi,
    named: &[String],
    store: &Store,
) -> Result<Vec<String>> {
    let mut tenants = BTreeSet::new();
    if api.has_tenants() {
        tenants.extend(store.read(ListTenants(api.source.clone())).await?);
        tenants.extend(named.iter().cloned());
    }
    Ok(if tenants.is_empty() {
        vec![String::new()]
    } else {
        tenants.into_iter().collect()
    })
}

/// Stores the missing events for the metric.
/// `is_whole` says whether the report covers its whole window.
async fn save(
    reconciler: &Reconciler,
    store: &Store,
    report: &Report,
    log_start_ms: i64,
    is_whole: bool,
) -> Result<()> {
    let source = reconciler.source.id.clone();
    let since_ms = report.since;
    let until_ms = report.until;

    let open = report
        .missing
        .iter()
        .filter(|event| event.is_open())
        .take(MAX_SAVED);
    let events = open.map(|event| {
        let key = KeyInSource {
            scope: event.scope.clone(),
            event_id: event.stored_id.clone(),
        };
        let event_type = event.event_type.clone().map(|name| MissingType {
            name,
            is_new: event.is_new_type,
        });
        (key, event.listed_at, event_type)
    });

    let stored = read_missing_events(store, &source).await?;
    let still_open = stored.open().chain(&stored.expired);
    store
        .write(SaveMissing {
            source,
            oldest_open_ms: still_open.map(|event| event.listed_at).min(),
            replaces: is_whole.then_some(since_ms..=until_ms),
            log_start_ms,
            has_schedule: reconciler.settings.every.is_some(),
            events: events.collect(),
        })
        .await
}

/// Ends the problem of lost deliveries in the window, unless the result is in doubt. An event that
/// is older than the source's first one does not count as missing, although it may be.
async fn settle_outages(store: &Store, report: &Report) -> Result<()> {
    let mut missing = report.missing.iter();
    let has_older = missing.any(|event| event.obstacle == Some(Obstacle::Older));
    if report.unknown.is_none() && !has_older {
        let settle = SettleCompared {
            source: (*report.source).into(),
            since_ms: report.since,
            until_ms: report.until,
        };
        store.write(settle).await?;
    }
    Ok(())
}

/// Returns a warning if the log starts after the window does.
fn gap(since_ms: i64, log_start_ms: i64) -> Option<String> {
    /// `--since 3d` on a log of three days is slightly too old by the time it runs.
    /// That deserves no warning.
    const SLACK_MS: i64 = 60_000;
    let start = Timestamp::from_second(log_start_ms / 1000).unwrap_or_default();
    if since_ms >= log_start_ms - SLACK_MS {
        return None;
    }
    Some(format!(
        "the provider's log only goes back to {start}, \
         so events that were lost before then cannot be found"
    ))
}

impl ReconcileRun<'_> {
    /// Reads the log of each tenant. Returns where it stopped, if it reached a limit.
    async fn read_logs(
        &mut self,
        tenants: &[String],
        checkpoint: Option<ReconcileCheckpoint>,
    ) -> Result<Option<ReconcileCheckpoint>> {
        let since = self.report.since;
        let until = self.report.until;
        let began = Instant::now();
        let mut pages_read = 0;

        // Continue with the checkpoint's tenant.
        // If that one is gone, the next tenant starts at its first page.
        let (first, mut page) = checkpoint
            .map(|checkpoint| (checkpoint.tenant, checkpoint.page))
            .unwrap_or_default();
        let mut index = tenants.partition_point(|tenant| *tenant < first);
        if tenants.get(index) != Some(&first) {
            page = None;
        }

        'tenants: while let Some(tenant) = tenants.get(index) {
            self.client.tenant.clone_from(tenant);
            let mut log = LogReader::new(
                &self.reconciler.provider,
                &self.reconciler.api.log,
                since..=until,
                page.take(),
            )?;
            while let Some(cursor) = log.pages.cursor() {
                // The time limit does not stop the first page, so that every run makes progress.
                if pages_read >= self.limits.pages
                    || (pages_read > 0 && began.elapsed() >= self.limits.time)
                {
                    return Ok(Some(ReconcileCheckpoint {
                        since,
                        until,
                        fill: self.options.fill,
                        types: self.options.types.clone(),
                        tenant: tenant.clone(),
                        page: Some(cursor),
                        is_confirmed: false,
                        has_passed_over: false,
                        missing: 0,
                    }));
                }

                let entries = log.next(&mut self.client).await?.unwrap_or_default();
                let reader = EntryReader {
                    tenant,
                    ..self.reader
                };
                self.compare(
                    entries
                        .iter()
                        .flat_map(|entry| reader.read(entry))
                        .collect(),
                )
                .await?;
                pages_read += 1;
                (self.progress)(Progress::Compared(self.seen.len()));

                // Missing events were passed over while the log might have been another endpoint's.
                // Once it is trusted, read it again.
                let is_last = log.pages.cursor().is_none() && index + 1 == tenants.len();
                if self.has_passed_over
                    && (self.evidence.is_confirmed || is_last)
                    && self.evidence.objection(self.reconciler).is_none()
                {
                    self.start_over();
                    index = 0;
                    continue 'tenants;
                }
            }

            if log.pages.is_refused() {
                self.refused.insert(tenant.clone());
            }
            index += 1;
        }
        Ok(None)
    }

    /// Forgets what was read, so that the events that were passed over are found again.
    fn start_over(&mut self) {
        self.has_passed_over = false;
        self.collected_bytes = 0;
        self.collected.clear();
        self.seen.clear();
        self.report.applied = 0;
        self.report.pending = 0;
        self.report.dead_letters = 0;
    }

    /// Looks up the events of one page, and collects the missing ones.
    async fn compare(&mut self, mut listed: Vec<ListedEvent>) -> Result<()> {
        // An event may be listed once for each attempt.
        // It is compared once, and its earliest entry is remembered.
        listed.retain(|event| {
            let is_new = !self.seen.contains_key(&event.keys[0]);
            let first = self
                .seen
                .entry(event.keys[0].clone())
                .or_insert(event.entry());
            *first = event.entry().min(*first);
            is_new
        });

        if self.options.starter == RunStarter::Import {
            listed.iter().for_each(|event| self.note_object(event));
        }

        for event in self.keep_missing(listed).await? {
            for event in self.with_detail(event).await? {
                self.collected_bytes += event.body_len();
                self.collected.push(event);
            }
            if self.collected.len() >= MAX_COLLECTED_EVENTS
                || self.collected_bytes >= MAX_COLLECTED_BYTES
            {
                self.settle_collected().await?;
            }
        }
        Ok(())
    }

    /// Notes that the log has an event about an object.
    fn note_object(&mut self, event: &ListedEvent) {
        let key = (event.keys[0].scope.clone(), event.entity_id().to_owned());
        let object = self.report.objects.entry(key).or_default();
        let last_at = match event.event_type() {
            Some(name) if !self.types.used.is_used(name) => &mut object.last_unused_at,
            _ => &mut object.last_used_at,
        };
        *last_at = Some(event.at_ms).max(*last_at);
    }

    /// Counts the stored events and returns the others.
    /// Drops types that the endpoint does not subscribe to.
    async fn keep_missing(&mut self, mut listed: Vec<ListedEvent>) -> Result<Vec<ListedEvent>> {
        // With `--type`, events of the endpoint's other types still show that the log is its own.
        listed.retain(|event| {
            event.event_type().is_none_or(|name| {
                self.types.is_compared(name) || self.reconciler.subscribes_to(name)
            })
        });
        let mut missing = Vec::new();
        for (stored, event) in self.statuses(&listed).await?.into_iter().zip(listed) {
            self.evidence
                .note(self.reconciler, &event, stored.map(|stored| stored.origin));
            if event
                .event_type()
                .is_some_and(|name| !self.types.is_compared(name))
            {
                continue;
            }

            self.warn_of_version(&event);
            match stored {
                Some(stored) => self.report.count_stored(stored.status),
                None => missing.push(event),
            }
        }
        Ok(missing)
    }

    fn warn_of_version(&mut self, event: &ListedEvent) {
        if let Some(version) = self.other_version(event)
            && self.report.other_version.is_none()
        {
            let received =
                Vec::from_iter(self.evidence.versions.iter().map(String::as_str)).join(", ");
            self.report.other_version = Some(format!(
                "the log has events in the API version {}, but this source receives {}; such an \
                 event is not filled if it lacks a field that an effect reads",
                version.escape_debug(),
                received.escape_debug()
            ));
        }
    }

    pub(super) async fn statuses(&self, listed: &[ListedEvent]) -> Result<Vec<Option<InboxMatch>>> {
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

    /// Fetches a payload that the log leaves out.
    /// Its mapping may yield another key, so it is looked up again.
    async fn with_detail(&mut self, event: ListedEvent) -> Result<Vec<ListedEvent>> {
        // Whether a redelivery is too old is only known once its first attempt has been searched
        // for, so it is fetched for now.
        let entry = FirstEntry {
            is_redelivery: false,
            ..event.entry()
        };
        let Some(request) = event.detail.as_ref().filter(|_| !self.is_too_old(entry)) else {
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

    /// Reports or fills the collected events, unless the log may be another endpoint's.
    async fn settle_collected(&mut self) -> Result<()> {
        self.collected_bytes = 0;
        let collected = std::mem::take(&mut self.collected);
        // Look them up again, since their webhooks may have arrived while the log was read.
        let missing = self.keep_missing(collected).await?;
        if self.has_passed_over || self.evidence.objection(self.reconciler).is_some() {
            self.has_passed_over |= !missing.is_empty();
            return Ok(());
        }

        self.find_first_entries(&missing).await?;
        let mut events = Vec::new();
        for mut event in missing {
            // A later page may have had an earlier attempt.
            event.at_ms = self.first_entry(&event).at_ms;
            let event_type = event.event_type().unwrap_or_default();
            self.types
                .look_up(self.store, &self.reconciler.source.id, event_type)
                .await?;
            let found = event.as_missing(self.obstacle(&event).await?, &self.types);

            // Only a person fills an event of a new type. After a dismissal, that takes `--type`.
            let is_asked_for = self.options.starter == RunStarter::Command
                && !(self.options.types.is_empty()
                    && self.types.is_dismissed(event_type, event.at_ms));
            if self.options.fill && found.obstacle.is_none() && (!found.is_new_type || is_asked_for)
            {
                events.push(event);
            } else {
                self.report.missing.push(found);
            }
        }

        // This assumes that the log has the newest first.
        // The sort is stable, so the events of one second end up in the reverse of the log's order.
        events.reverse();
        events.sort_by_key(|event| event.at_ms);
        self.fill(events).await
    }

    /// Completes the report. `missing_before` is what earlier runs found in the window, if this one
    /// continued them.
    fn finish(&mut self, continues: bool, missing_before: Option<usize>) -> Report {
        let mut report = std::mem::take(&mut self.report);
        if self.safe_from_ms.is_none()
            && report
                .missing
                .iter()
                .any(|event| event.obstacle == Some(Obstacle::Older))
        {
            report.gap = Some(NO_WEBHOOK_YET.into());
        }

        report.listed =
            report.applied + report.pending + report.dead_letters + report.missing.len();
        report.missing.sort_by_key(|event| event.listed_at);
        report.continues = continues;
        report.unknown = if continues {
            Some(
                "the run reached its limit of pages or time; the next run continues where it \
                 stopped"
                    .to_owned(),
            )
        } else if let Some(tenant) = self.refused.first() {
            Some(format!(
                "the key may not read the log of {}, such as {}",
                counted(self.refused.len(), "tenant"),
                tenant.escape_debug()
            ))
        } else if let Some(count @ 1..) = missing_before {
            Some(format!(
                "this run continued earlier ones, which left {} missing",
                counted(count, "event")
            ))
        } else {
            (self.seen.is_empty() && !self.evidence.is_confirmed).then(|| {
                "the log is empty, so Sekali cannot confirm that it belongs to this endpoint"
                    .to_owned()
            })
        };
        report
    }
}

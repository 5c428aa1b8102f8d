//! Checks that a log belongs to this endpoint.
//! A key of the test mode, or of another account, reads a log that looks just as valid.
//!
//! One listed event that the endpoint has received proves it.
//! Without one, the log must at least not contradict the inbox.

use std::collections::BTreeSet;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_engine::store::{EventFilter, ReadPast};
use sekali_model::facts::EventOrigin;
use sekali_model::text::counted;
use sekali_sources::{NOTICE_TYPE, Notice};
use sekali_status::health::set_to_test;
use sekali_status::reports::{EventRow, GetsLiveEvents, ListEvents};
use sekali_verify::Environment;
use sekali_verify::api::LogKind;

use super::Reconciler;
use super::listed::ListedEvent;
use super::log::TimeWindow;
use crate::api::item::ResponseItem;

/// How many stored events are read to learn the endpoint's environment and API version.
const SAMPLE_LEN: usize = 20;
/// How many pages of stored events are searched for them.
const MAX_PAGES: usize = 20;
/// The provider's clock differs from ours, so an event this close to an end of the window may be
/// listed outside of it.
const EDGE_MS: i64 = 5000;
/// How long after the window an event that occurred in it is looked for.
const DELAY_MS: i64 = 3_600_000;

/// What the inbox and the log have shown so far.
#[derive(Default)]
pub(super) struct AccountEvidence {
    /// Whether the log has an event that the endpoint received.
    pub(super) is_confirmed: bool,
    /// How many events of the sample were received in the window, and so must be in the log.
    awaited: usize,
    environments: BTreeSet<Environment>,
    /// Whether the source gets live events although it is set to `test`.
    ignores_live_events: bool,
    /// The API versions of received events.
    pub(super) versions: BTreeSet<String>,
    /// The tenants of received events.
    tenants: BTreeSet<String>,
    listed_environments: BTreeSet<Environment>,
    listed_tenants: BTreeSet<String>,
    /// Whether a listed event has no id. It may then have been received under another one.
    has_unnamed: bool,
}

impl AccountEvidence {
    /// Reads what the endpoint has received: in the window, or else at any time.
    pub(super) async fn read(
        reconciler: &Reconciler,
        store: &Store,
        window: &TimeWindow,
        now_ms: i64,
    ) -> Result<Self> {
        let (source, log) = (&reconciler.source, &reconciler.api.log);

        // Only events well inside the window are certain to be listed.
        let end = if *window.end() > now_ms - EDGE_MS {
            *window.end()
        } else {
            window.end() - EDGE_MS
        };
        let is_listed = |event: &EventRow| {
            let occurred_at = event.occurred_at_ms.filter(|_| log.kind == LogKind::Events);
            (window.start() + EDGE_MS..=end).contains(&occurred_at.unwrap_or(event.received_at))
        };
        let around = EventFilter {
            since_ms: Some(*window.start()),
            until_ms: Some(window.end().saturating_add(DELAY_MS)),
            ..EventFilter::default()
        };
        let mut sample = received(reconciler, store, around, is_listed).await?;
        let is_in_window = !sample.is_empty();
        if !is_in_window {
            sample = received(reconciler, store, EventFilter::default(), |_| true).await?;
        }

        let only = source.only_environment();
        let mut evidence = Self {
            awaited: if is_in_window { sample.len() } else { 0 },
            environments: only.into_iter().collect(),
            ignores_live_events: store.read(GetsLiveEvents(source.clone())).await?,
            tenants: sample.iter().map(|event| event.scope.clone()).collect(),
            ..Self::default()
        };
        let seqs = sample.iter().map(|event| event.seq).collect();
        for past in store.read(ReadPast { seqs }).await?.0 {
            // A notice counts as the event that it announces.
            let announced =
                Notice::of(&past.event).filter(|_| past.event.event_type == NOTICE_TYPE);
            if announced.is_some_and(|notice| !reconciler.subscribes_to(&notice.event_type)) {
                evidence.awaited = evidence.awaited.saturating_sub(1);
                continue;
            }

            match source.environment_of(&past.event) {
                // An event of the excluded environment need not be in this key's log.
                Some(environment) if only.is_some_and(|only| only != environment) => {
                    evidence.awaited = evidence.awaited.saturating_sub(1)
                }
                environment => evidence.environments.extend(environment),
            }

            let version =
                || ResponseItem::parse(past.event.body.as_ref()?)?.at(log.api_version.as_ref()?);
            evidence.versions.extend(version().map(ResponseItem::text));
        }
        Ok(evidence)
    }

    /// Notes a listed event. `origin` is how it entered the inbox, if it did.
    pub(super) fn note(
        &mut self,
        reconciler: &Reconciler,
        event: &ListedEvent,
        origin: Option<EventOrigin>,
    ) {
        if self.is_confirmed {
            return;
        }
        let only = reconciler.source.only_environment();
        let is_excluded = only
            .zip(event.environment)
            .is_some_and(|(only, listed)| only != listed);

        // A reconciled event proves nothing, since an earlier run may have filled it from the same
        // wrong log.
        self.is_confirmed =
            origin.is_some_and(|origin| origin != EventOrigin::Reconciled) && !is_excluded;
        self.has_unnamed |= !event.has_id && event.delivery.is_some();
        self.listed_environments.extend(event.environment);
        self.listed_tenants.insert(event.keys[0].scope.clone());
    }

    /// Returns the reason why the log cannot be this endpoint's, if there is one.
    pub(super) fn objection(&self, reconciler: &Reconciler) -> Option<String> {
        if self.is_confirmed {
            return None;
        }
        if let Some((received, listed)) = self
            .environments
            .first()
            .zip(self.listed_environments.first())
            && self.environments.is_disjoint(&self.listed_environments)
        {
            if self.ignores_live_events {
                let cause = set_to_test(&reconciler.source.id);
                return Some(format!("lists live events: {cause}"));
            }
            return Some(format!(
                "lists {listed} events, but this source has {received} ones; api.key must be a {received} key"
            ));
        }

        // Other tenants are a sign of another account only if the source has a single one. A source
        // with several may get more, and so may the endpoint to which a log of deliveries belongs.
        let api = &reconciler.api;
        let has_one_account = api.log.kind == LogKind::Events
            && api.tenant_header.is_none()
            && self.tenants.len() == 1;
        if has_one_account
            && !self.listed_tenants.is_empty()
            && self.tenants.is_disjoint(&self.listed_tenants)
        {
            return Some(
                "lists the events of another account than the one whose webhooks this source has \
                 received; check api.key"
                    .to_owned(),
            );
        }

        if self.awaited == 0 || self.has_unnamed {
            return None;
        }
        let more = if self.awaited == SAMPLE_LEN {
            " or more"
        } else {
            ""
        };
        Some(format!(
            "lists nothing that this source received in the window ({}{more}). Its log may belong \
             to another endpoint, be switched off, or lag behind; check api.key and api.settings",
            counted(self.awaited, "event")
        ))
    }
}

/// Reads the newest delivered events that match a filter, have a type that is compared, and are
/// wanted.
async fn received(
    reconciler: &Reconciler,
    store: &Store,
    filter: EventFilter,
    is_wanted: impl Fn(&EventRow) -> bool,
) -> Result<Vec<EventRow>> {
    let mut list = ListEvents {
        filter: EventFilter {
            source: Some(reconciler.source.id.to_string()),
            ..filter
        },
        before_seq: None,
        limit: 200,
    };

    // The type `unknown` marks a body that could not be read. It lacks the provider's id, so it
    // cannot be found in the log. Nor has the log of thin events any full one.
    let counts = |event: &EventRow| {
        let is_compared = match reconciler.source.thin_events() {
            Some(_) => event.event_type == NOTICE_TYPE,
            None => event.event_type != "unknown" && reconciler.subscribes_to(&event.event_type),
        };
        event.origin == EventOrigin::Webhook && is_compared && is_wanted(event)
    };

    let mut found = Vec::new();
    for _ in 0..MAX_PAGES {
        let page = store.read(list.clone()).await?;
        found.extend(page.events.into_iter().filter(counts));
        list.before_seq = page.next;
        if found.len() >= SAMPLE_LEN || page.next.is_none() {
            break;
        }
    }
    found.truncate(SAMPLE_LEN);
    Ok(found)
}

//! Rebuilds a webhook from a log entry, and identifies it with the source's own mapping.

use std::slice;
use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use sekali_engine::admit::identify::{Arrival, identify};
use sekali_model::clock::Clock;
use sekali_model::event::{ClaimedEvent, Delivery, InitialState, NewEvent};
use sekali_model::facts::{AllowedEffects, EventOrigin};
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_sources::{NOTICE_TYPE, Notice};
use sekali_verify::api::Log;
use sekali_verify::{Environment, Pointer, Repeats, ValueSource, ValueSources, Verified};
use sha2::{Digest as _, Sha256};

use super::log::LogEntry;
use super::types::EndpointTypes;
use super::{MissingEvent, Obstacle, Reconciler};
use crate::api::item::{ApiRequest, ResponseItem};
use crate::fetch::twins::twin_id;
use crate::reconcile::store::KeyInSource;

/// The prefix for the id of an event that may only write rows. A later delivery of that event then
/// counts as new, and runs all effects. The parenthesis sorts below letters and digits, so that
/// delivery also wins a tie.
const ROWS_ONLY_PREFIX: &str = "(reconciled)";

/// An event that the provider listed.
pub(super) struct ListedEvent {
    pub(super) at_ms: i64,
    /// The keys that it may be stored under. There is at least one.
    /// If it is filled, it gets the first.
    pub(super) keys: Vec<KeyInSource>,
    /// Set for a thin event. It is stored as a notice, but counts as the event that it announces.
    notice: Option<Notice>,
    /// `None` if the entry has no usable payload.
    pub(super) delivery: Option<Delivery>,
    /// Whether its id is certainly that of its webhook.
    pub(super) has_id: bool,
    /// Whether the provider removed a value that the source reads.
    pub(super) is_redacted: bool,
    is_redelivery: bool,
    pub(super) environment: Option<Environment>,
    pub(super) api_version: Option<String>,
    pub(super) detail: Option<ApiRequest>,
    pub(super) resend: Option<ApiRequest>,
}

impl ListedEvent {
    pub(super) fn entry(&self) -> FirstEntry {
        FirstEntry {
            at_ms: self.at_ms,
            is_redelivery: self.is_redelivery,
        }
    }

    pub(super) fn event_type(&self) -> Option<&str> {
        match &self.notice {
            Some(notice) => Some(&notice.event_type),
            None => Some(&self.delivery.as_ref()?.event.event_type),
        }
    }

    /// Returns the id of the object that it is about, which is empty if it has none.
    pub(super) fn entity_id(&self) -> &str {
        self.delivery
            .as_ref()
            .map_or("", |delivery| &delivery.event.entity_id)
    }

    pub(super) fn body_len(&self) -> usize {
        self.delivery
            .as_ref()
            .map_or(0, |delivery| delivery.event.body.len())
    }

    pub(super) fn as_missing(
        &self,
        obstacle: Option<Obstacle>,
        types: &EndpointTypes,
    ) -> MissingEvent {
        let event_type = self.event_type();
        let KeyInSource { scope, event_id } = self.keys[0].clone();
        MissingEvent {
            event_id: match &self.notice {
                Some(notice) => notice.event_id.clone(),
                None => event_id.clone(),
            },
            stored_id: event_id,
            scope,
            event_type: event_type.map(str::to_owned),
            is_new_type: event_type.is_some_and(|name| types.is_new(name, self.at_ms)),
            is_used: event_type.is_none_or(|name| types.used.is_used(name)),
            entity_id: self.entity_id().to_owned(),
            listed_at: self.at_ms,
            has_id: self.has_id,
            obstacle,
            recovery: None,
        }
    }
}

/// Reads the entries of one log.
#[derive(Clone, Copy)]
pub(super) struct EntryReader<'r> {
    pub(super) reconciler: &'r Reconciler,
    pub(super) log: &'r Log,
    pub(super) clock: &'r Clock,
    pub(super) all_effects: bool,
    /// The tenant that the log was asked for, if any. Its events need not name it.
    pub(super) tenant: &'r str,
}

impl EntryReader<'_> {
    /// Returns the events of an entry. A delivery can carry several.
    pub(super) fn read(self, entry: &LogEntry) -> Vec<ListedEvent> {
        let item = ResponseItem(&entry.json);
        let values = &self.reconciler.provider.values;
        let key_at = |pointer: &Option<Pointer>| {
            let text = item.at(pointer.as_ref()?)?.text();
            (text.len() <= MAX_KEY_BYTES && !text.contains(char::is_control)).then_some(text)
        };

        let id = key_at(&self.log.id);
        let bare = ListedEvent {
            at_ms: entry.at_ms,
            has_id: id.is_some(),
            keys: vec![KeyInSource {
                scope: key_at(&self.log.tenant).unwrap_or_else(|| self.tenant.to_owned()),
                event_id: id.unwrap_or_else(|| hex::encode(Sha256::digest(entry.json.get()))),
            }],
            notice: None,
            delivery: None,
            is_redacted: false,
            is_redelivery: key_at(&self.log.redelivery).is_some_and(|flag| flag == "true"),
            environment: None,
            api_version: None,
            detail: self
                .log
                .detail
                .as_ref()
                .and_then(|call| item.request(call, values)),
            resend: self
                .reconciler
                .api
                .resend
                .as_ref()
                .and_then(|resend| item.request(&resend.request, values)),
        };

        // If the payload needs a request of its own, it is only fetched for events that turn out to
        // be missing.
        if self.log.detail.is_some() {
            vec![bare]
        } else {
            self.with_payload(bare, item)
        }
    }

    /// Returns the events in `item`'s payload, or `bare` if there is no usable payload.
    pub(super) fn with_payload(
        self,
        bare: ListedEvent,
        item: ResponseItem<'_>,
    ) -> Vec<ListedEvent> {
        let log = self.log;
        let is_placeholder = log
            .placeholder
            .as_ref()
            .is_some_and(|mark| item.at(mark).is_some());
        let payload = log
            .payload
            .as_ref()
            .map_or(Some(item), |pointer| item.at(pointer));
        let Some(payload) = payload.filter(|_| !is_placeholder).map(ResponseItem::text) else {
            return vec![bare];
        };

        let redacted = log
            .redacted
            .as_deref()
            .filter(|mark| payload.contains(mark));
        let api_version = log
            .api_version
            .as_ref()
            .and_then(|pointer| ResponseItem::parse(payload.as_bytes())?.at(pointer))
            .map(ResponseItem::text);

        let headers = self.headers(item);
        let now_ms = self.clock.now_ms();
        let Some(events) = self.identify(headers.clone(), payload.into(), now_ms) else {
            return vec![bare];
        };

        events
            .into_iter()
            .map(|event| {
                let mut delivery = self.delivery(event, now_ms);
                let (has_id, mut ids) = self.ids(&headers, &delivery.event.body);
                ids.extend(delivery.former_id().map(str::to_owned));
                let source = &self.reconciler.source;
                let event = &mut delivery.event;
                let thin = source.thin_events();
                let notice = thin
                    .and(event.context.as_deref())
                    .filter(|_| event.event_type == NOTICE_TYPE)
                    .and_then(Notice::from_context);

                // A thin event that runs as it is has no tenant, and neither has its webhook.
                if event.scope.is_empty() && (thin.is_none() || notice.is_some()) {
                    self.tenant.clone_into(&mut event.scope);
                }
                ids.extend(thin.and_then(|thin| twin_id(thin, ResponseItem::parse(&event.body)?)));

                let is_redacted = redacted.is_some_and(|mark| {
                    [&event.event_id, &event.entity_id, &event.scope]
                        .iter()
                        .any(|key| key.contains(mark))
                        || source.mapping.look(&headers, &event.body, |lookup| {
                            source.may_read_text(&event.event_type, &lookup, mark)
                        })
                });
                let environment =
                    source.environment_of(&ClaimedEvent::new(event, &source.id, 0, None, now_ms));

                if !has_id {
                    self.name_by_content(event, &mut ids);
                }
                ids.insert(0, event.event_id.clone());
                ids.dedup();
                ListedEvent {
                    at_ms: bare.at_ms,
                    keys: ids
                        .into_iter()
                        .map(|event_id| KeyInSource {
                            scope: event.scope.clone(),
                            event_id,
                        })
                        .collect(),
                    notice,
                    delivery: Some(delivery),
                    has_id,
                    is_redacted,
                    is_redelivery: bare.is_redelivery,
                    environment,
                    api_version: api_version.clone(),
                    detail: None,
                    resend: bare.resend.clone(),
                }
            })
            .collect()
    }

    /// Finds the events in a payload, as admission would. Returns `None` if the source refuses it.
    fn identify(self, mut headers: HeaderMap, body: Bytes, now_ms: i64) -> Option<Vec<NewEvent>> {
        let source = &self.reconciler.source;
        let body = Verified::unsigned(body);
        let read = |headers: &HeaderMap| {
            identify(
                source,
                &body,
                Arrival {
                    headers,
                    url: None,
                    now_ms,
                },
            )
            .ok()
        };
        read(&headers).or_else(|| {
            // The id may be in a header that the log lacks.
            // Try a placeholder, which `name_by_content` replaces later.
            for choice in source.mapping.id_places() {
                if let ValueSource::Header(name) = choice {
                    headers
                        .entry(name)
                        .or_insert(HeaderValue::from_static("unknown"));
                }
            }
            read(&headers)
        })
    }

    /// Restores a delivery's headers from those that the log has, and those that its description
    /// adds.
    fn headers(self, item: ResponseItem<'_>) -> HeaderMap {
        let logged = self
            .log
            .headers
            .as_ref()
            .and_then(|pointer| item.at(pointer)?.members());
        let logged = logged
            .iter()
            .flatten()
            .map(|(name, value)| (name, Some(ResponseItem(value).text())));
        let described = self.log.header.iter().map(|(name, template)| {
            (
                name,
                item.expand(template, &self.reconciler.provider.values),
            )
        });
        let mut headers: HeaderMap = logged
            .chain(described)
            .filter_map(|(name, value)| {
                let value = http::HeaderValue::from_bytes(value?.as_bytes()).ok()?;
                Some((name.parse::<HeaderName>().ok()?, value))
            })
            .collect();
        // A log has the payload as JSON, even if it was delivered as a form.
        headers.insert(
            http::header::CONTENT_TYPE,
            HeaderValue::from_static("application/json"),
        );
        headers
    }

    fn delivery(self, event: NewEvent, now_ms: i64) -> Delivery {
        let initial_state = match event.initial_state {
            // No request waits for it, so a worker applies it.
            InitialState::Leased(_) => InitialState::Due,
            other => other,
        };
        Delivery {
            source: self.reconciler.source.sender.clone(),
            event: NewEvent {
                origin: EventOrigin::Reconciled,
                is_signed: false,
                replay_key: None,
                initial_state,
                ..event
            },
            received_at: now_ms,
            started: Instant::now(),
            remote_address: Some(self.reconciler.provider.host.clone()),
            only_if_known: None,
        }
    }

    /// Returns whether the event's id is certainly that of its webhook, and the id from each of the
    /// mapping's choices.
    fn ids(self, headers: &HeaderMap, body: &Bytes) -> (bool, Vec<String>) {
        let mapping = &self.reconciler.source.mapping;
        // A log has neither the delivered bytes nor the URL, and may lack the headers.
        let is_reproducible = |choice: &&ValueSource| {
            ValueSources(vec![(*choice).clone()])
                .all()
                .all(|part| match part {
                    ValueSource::Header(name) | ValueSource::DecodedHeader(name) => {
                        self.log.headers.is_some() || headers.contains_key(name)
                    }
                    ValueSource::Body(_)
                    | ValueSource::Key(_)
                    | ValueSource::Inner(_)
                    | ValueSource::Literal(_) => true,
                    _ => false,
                })
        };

        mapping.look(headers, body, |lookup| {
            let id = |choice: &ValueSource| lookup.id(slice::from_ref(choice)).ok().flatten();
            let choices = mapping.id_places().iter();
            let is_generated = mapping
                .rules
                .matched(&lookup, mapping.rules.revision)
                .iter()
                .any(|rule| rule.repeats == Some(Repeats::WithoutId));
            let has_id = !is_generated
                && choices
                    .clone()
                    .take_while(is_reproducible)
                    .any(|choice| id(choice).is_some());
            (has_id, choices.filter_map(id).collect())
        })
    }

    /// Gives an event without a reliable id one that is the same in every run.
    /// Without `all_effects`, it may then only write rows.
    fn name_by_content(self, event: &mut NewEvent, ids: &mut Vec<String>) {
        let hash = hex::encode(event.payload_hash);
        ids.push(hash.clone());
        if self.all_effects {
            event.event_id.clone_from(&ids[0]);
        } else {
            event.event_id = format!("{ROWS_ONLY_PREFIX}{hash}");
            event.allowed_effects = AllowedEffects::Rows;
        }
        event.position.event_id.clone_from(&event.event_id);
    }
}

/// The earliest entry of an event that has been read. A log of deliveries has one for each attempt.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FirstEntry {
    pub(super) at_ms: i64,
    /// Whether the log says that an earlier one exists.
    pub(super) is_redelivery: bool,
}

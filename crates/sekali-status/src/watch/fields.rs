//! Detects when a sender stops sending a mapped field, or changes its shape. An optional column
//! would otherwise turn NULL, or a text column fill with JSON, without any error.
//!
//! It reads samples of the stored events in the background, so admission and workers do nothing for
//! it. The price is that it does not see every event of a busy source, nor one that commits after a
//! round has passed its `seq`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sekali_db::error::Result;
use sekali_db::{Conn, Store, Transaction};
use sekali_engine::store::EventPages;
use sekali_model::event::ClaimedEvent;
use sekali_model::headers;
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_sources::{Effect, Source, Sources, ValueDefinition};

use super::cursor::{WatchBatch, Watcher, follow};
use state::{FieldState, MIN_STEADY};
use store::{FieldStates, ListSamples, ReadFieldProgress, ReadFieldStates, TypeKey};

mod problems;
mod state;
mod store;

pub use problems::{DismissFields, FieldFault, FieldProblems, ReadFieldProblems};
pub use problems::{ReadVanishedFields, VanishedField};
pub(crate) use store::CURSOR;

/// A round samples this many of a type's oldest new events, and as many of its newest.
/// So a single round can both learn that a field is steady, and find that it has vanished.
const SAMPLES_PER_END: usize = MIN_STEADY as usize;
/// The range of `seq` that one statement lists. The first round also looks back this far.
const PAGE_LEN: i64 = 10_000;
/// The range of `seq` that one round covers.
/// The rest waits for the next round, since skipping it could hide a quiet source.
const MAX_ROUND_LEN: i64 = 50 * PAGE_LEN;
/// The most event types of a source that are watched. Senders choose the types.
const MAX_TYPES: usize = 250;
/// A round stops reading a source's bodies after this many bytes.
const MAX_SOURCE_BYTES: usize = 8 << 20;
/// A smaller body counts as this large, which also bounds the number of events.
const MIN_EVENT_BYTES: usize = 16 << 10;

/// Checks a sample of the events since the last round for their mapped fields.
/// Any number of nodes may call it.
pub async fn watch_fields(store: &Store, sources: &Sources) -> Result<()> {
    follow(store, &mut FieldWatcher(sources.clone())).await
}

struct FieldWatcher(Sources);

impl Watcher for FieldWatcher {
    /// The event types whose fields have changed. A type that has no fields left is deleted.
    type Changes = BTreeMap<TypeKey, FieldStates>;
    const STEP: &'static str = store::STEP;

    async fn observe(&mut self, store: &Store) -> Result<Option<WatchBatch<Self>>> {
        read_round(store, &self.0).await
    }

    async fn save(conn: &mut Conn<'_>, changed: &Self::Changes) -> Result<()> {
        store::save(conn, changed).await
    }
}

async fn read_round(store: &Store, sources: &Sources) -> Result<Option<WatchBatch<FieldWatcher>>> {
    let progress = store.read(ReadFieldProgress).await?;
    let (old_cursor, last_seq) = (progress.cursor, progress.last_seq);
    if old_cursor == last_seq && still_mapped(sources, &progress.alerting) == progress.alerting {
        return Ok(None);
    }

    // The cursor is ahead if the newest events were pruned.
    let after = if old_cursor == 0 {
        (last_seq - PAGE_LEN).max(0)
    } else {
        old_cursor.min(last_seq)
    };
    let new_cursor = last_seq.min(after + MAX_ROUND_LEN);

    let stored = store.read(ReadFieldStates::All).await?;
    let mut states = still_mapped(sources, &stored);
    let samples = list_samples(store, sources, &states, after, new_cursor).await?;

    for source in sources.iter() {
        let mut types: Vec<_> = samples
            .iter()
            .filter(|((id, _), seqs)| **id == *source.id && !seqs.is_empty())
            .collect();

        // Each type gets an equal share of the bytes.
        // Rare types go first, and leave what they do not use to the others.
        types.sort_by_key(|(_, seqs)| seqs.len());
        let mut bytes_left = MAX_SOURCE_BYTES;
        for (index, &(key, seqs)) in types.iter().enumerate() {
            let (fields, bytes) = store
                .read(ObserveEvents {
                    source: source.clone(),
                    seqs: seqs.clone(),
                    fields: states.remove(key).unwrap_or_default(),
                    max_bytes: bytes_left / (types.len() - index),
                })
                .await?;
            bytes_left = bytes_left.saturating_sub(bytes);
            states.insert(key.clone(), fields);
        }
    }

    states.retain(|key, fields| stored.get(key) != Some(&*fields));
    Ok(Some(WatchBatch {
        cursor: CURSOR,
        from: old_cursor,
        to: new_cursor,
        has_more: false,
        changes: states,
    }))
}

/// Returns the body fields that effects read from a type of event.
/// Conditions are ignored, since they would run jq.
fn mapped<'s>(source: &'s Source, event_type: &'s str) -> BTreeMap<String, &'s ValueDefinition> {
    source
        .effects_for(event_type)
        .flat_map(Effect::body_fields)
        .collect()
}

/// Returns the states without the fields that have left the configuration.
fn still_mapped(
    sources: &Sources,
    states: &BTreeMap<TypeKey, FieldStates>,
) -> BTreeMap<TypeKey, FieldStates> {
    let mut states = states.clone();
    for ((id, event_type), fields) in &mut states {
        let mapped = sources
            .get(id)
            .map(|source| mapped(source, event_type))
            .unwrap_or_default();
        fields.retain(|field, _| mapped.contains_key(field));
    }
    states
}

/// Returns the `seq` of the events to read for each watched type, oldest first.
async fn list_samples(
    store: &Store,
    sources: &Sources,
    known: &BTreeMap<TypeKey, FieldStates>,
    mut after: i64,
    end: i64,
) -> Result<BTreeMap<TypeKey, Vec<i64>>> {
    let mut samples: BTreeMap<TypeKey, Vec<i64>> =
        known.keys().map(|key| (key.clone(), Vec::new())).collect();

    let has_fields = sources
        .iter()
        .flat_map(|source| &source.effects)
        .any(|effect| !effect.body_fields().is_empty());
    while has_fields && after < end {
        let last = end.min(after + PAGE_LEN);
        for (key, seq) in store
            .read(ListSamples {
                after,
                last,
                per_end: SAMPLES_PER_END as i64,
            })
            .await?
        {
            let (id, event_type) = &key;
            if let Some(seqs) = samples.get_mut(&key) {
                // Keep the oldest and the newest samples, by dropping one from the middle.
                if seqs.len() == 2 * SAMPLES_PER_END {
                    seqs.remove(SAMPLES_PER_END);
                }
                seqs.push(seq);
            } else if (1..=MAX_KEY_BYTES).contains(&event_type.len())
                && sources
                    .get(id)
                    .is_some_and(|source| !mapped(source, event_type).is_empty())
                && samples.keys().filter(|(other, _)| other == id).count() < MAX_TYPES
            {
                samples.insert(key, vec![seq]);
            }
        }
        after = last;
    }
    Ok(samples)
}

/// Reads events of one type until they reach `max_bytes`.
struct ObserveEvents {
    source: Arc<Source>,
    seqs: Vec<i64>,
    fields: FieldStates,
    max_bytes: usize,
}

impl ObserveEvents {
    fn observe(&self, fields: &mut FieldStates, event: &ClaimedEvent, body: &Bytes) {
        let headers = headers::read(&event.headers);
        self.source.mapping.look(&headers, body, |lookup| {
            for (field, column) in mapped(&self.source, &event.event_type) {
                fields.entry(field).or_insert(FieldState::NEW).observe(
                    column.is_present(event, &lookup),
                    column.shape(event, &lookup),
                    event.received_at,
                );
            }
        });
    }
}

impl Transaction for ObserveEvents {
    /// The new states, and the bytes that were used.
    type Output = (FieldStates, usize);
    const STEP: &'static str = "check events for their mapped fields";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let (mut fields, mut bytes) = (self.fields.clone(), 0);
        let most = self.max_bytes.div_ceil(MIN_EVENT_BYTES);
        let mut pages = EventPages::new(&self.seqs[..most.min(self.seqs.len())]);
        while let Some(events) = pages.next(conn).await? {
            for mut event in events {
                // The body may have been pruned or erased.
                if let Some(body) = event.body.take() {
                    self.observe(&mut fields, &event, &body);
                    bytes += body.len().max(MIN_EVENT_BYTES);
                }
                if bytes >= self.max_bytes {
                    return Ok((fields, bytes));
                }
            }
        }
        Ok((fields, bytes))
    }
}

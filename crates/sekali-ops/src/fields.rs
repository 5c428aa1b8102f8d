//! Notices when a sender stops sending a mapped field. An optional column would otherwise turn NULL without any error.
//!
//! It reads samples of the stored events in the background, so admission and workers do nothing for it. The price is that
//! it does not see every event of a busy source, nor one that commits after a round has passed its `seq`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use sekali_db::error::Result;
use sekali_db::{Conn, Store, Transaction};
use sekali_engine::sources::effect::{Effect, ValueDefinition};
use sekali_engine::sources::source::{Source, Sources};
use sekali_engine::store::find_event;
use sekali_model::headers;
use sekali_model::limits::MAX_KEY_BYTES;

use store::{
    FieldStates, ListSamples, Presence, ReadFieldProgress, ReadFieldStates, SaveFieldStates,
    TypeKey,
};

mod store;

pub use store::{ReadVanishedFields, VanishedField};

/// A field was always there if this many events had it, and none lacked it.
const MIN_PRESENT: u32 = 20;
/// Such a field has vanished once this many events in a row lack it.
const MIN_ABSENT: u32 = 5;
/// A round samples this many of a type's oldest new events, and as many of its newest. So one round can both learn a
/// field and miss it.
const SAMPLES_PER_END: usize = MIN_PRESENT as usize;
/// The range of `seq` that one statement lists. The first round also looks back this far.
const PAGE_LEN: i64 = 10_000;
/// The range of `seq` that one round covers. The rest waits, since skipping it could hide a quiet source.
const MAX_ROUND_LEN: i64 = 50 * PAGE_LEN;
/// The most event types of a source that are watched. Senders choose the types.
const MAX_TYPES: usize = 250;
/// A round stops reading a source's bodies after this many bytes.
const MAX_SOURCE_BYTES: usize = 8 << 20;
/// A smaller body counts as this large, which also bounds the number of events.
const MIN_EVENT_BYTES: usize = 16 << 10;

/// Returns a field's state after one more event.
fn observe(before: Presence, is_present: bool, received_at: i64) -> Presence {
    use Presence::{Absent, Irregular, Present, Vanished};
    match (before, is_present) {
        (Present(events), true) => Present(MIN_PRESENT.min(events + 1)),
        (Present(MIN_PRESENT..), false) => Absent {
            events: 1,
            since: received_at,
        },
        (Absent { events, since }, false) if events + 1 < MIN_ABSENT => Absent {
            events: events + 1,
            since,
        },
        (Absent { since, .. } | Vanished { since }, false) => Vanished { since },
        (Vanished { .. }, true) => Present(1),
        (Present(_), false) | (Absent { .. }, true) | (Irregular, _) => Irregular,
    }
}

/// Checks a sample of the events since the last round for their mapped fields. Any number of nodes may call it.
pub async fn watch_fields(store: &Store, sources: &Sources) -> Result<()> {
    let progress = store.read(ReadFieldProgress).await?;
    let (old_cursor, last_seq) = (progress.cursor, progress.last_seq);
    if old_cursor == last_seq && still_mapped(sources, &progress.alerting) == progress.alerting {
        return Ok(());
    }
    // The cursor is ahead if the newest events were pruned.
    let after = if old_cursor == 0 {
        (last_seq - PAGE_LEN).max(0)
    } else {
        old_cursor.min(last_seq)
    };
    let new_cursor = last_seq.min(after + MAX_ROUND_LEN);
    let stored = store.read(ReadFieldStates).await?;
    let mut states = still_mapped(sources, &stored);
    let samples = list_samples(store, sources, &states, after, new_cursor).await?;
    for source in sources.iter() {
        let mut types: Vec<_> = samples
            .iter()
            .filter(|((id, _), seqs)| **id == *source.id && !seqs.is_empty())
            .collect();
        // Each type gets an equal share. Rare types go first, and leave the rest of theirs to the others.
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
    store
        .write(SaveFieldStates {
            old_cursor,
            new_cursor,
            changed: states,
        })
        .await
}

/// Returns the body fields that effects read from a type of event. Conditions are ignored, since they would run jq.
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
                if seqs.len() == 2 * SAMPLES_PER_END {
                    seqs.remove(SAMPLES_PER_END);
                }
                seqs.push(seq);
            } else if event_type.len() <= MAX_KEY_BYTES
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

/// Reads events of one type, one body at a time, until they reach `max_bytes`.
struct ObserveEvents {
    source: Arc<Source>,
    seqs: Vec<i64>,
    fields: FieldStates,
    max_bytes: usize,
}

impl Transaction for ObserveEvents {
    /// The new states, and the bytes that were used.
    type Output = (FieldStates, usize);
    const STEP: &'static str = "check events for their mapped fields";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let (mut fields, mut bytes) = (self.fields.clone(), 0);
        for seq in &self.seqs {
            if bytes >= self.max_bytes {
                break;
            }
            // The event or its body may have been pruned or erased.
            let found = find_event(conn, *seq)
                .await?
                .and_then(|mut event| Some((Bytes::from(event.body.take()?), event)));
            bytes += found
                .as_ref()
                .map_or(0, |(body, _)| body.len())
                .max(MIN_EVENT_BYTES);
            let Some((body, event)) = found else {
                continue;
            };
            self.source
                .mapping
                .look(&headers::read(&event.headers), &body, |lookup| {
                    for (field, column) in mapped(&self.source, &event.event_type) {
                        let state = fields.entry(field).or_insert(Presence::Present(0));
                        *state = observe(
                            *state,
                            column.is_present(&event, &lookup),
                            event.received_at,
                        );
                    }
                });
        }
        Ok((fields, bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the lengths of alternating runs of events with and without the field. Returns the index of the event since
    /// which it has vanished.
    fn vanished_since(runs: &[usize]) -> Option<i64> {
        let state = runs
            .iter()
            .zip([true, false].into_iter().cycle())
            .flat_map(|(len, is_present)| std::iter::repeat_n(is_present, *len))
            .zip(0..)
            .fold(Presence::Present(0), |state, (is_present, at)| {
                observe(state, is_present, at)
            });
        match state {
            Presence::Vanished { since } => Some(since),
            _ => None,
        }
    }

    #[test]
    fn a_field_vanishes_after_twenty_events_with_it_and_five_without() {
        assert_eq!(vanished_since(&[19, 500]), None);
        assert_eq!(vanished_since(&[20, 4]), None);
        assert_eq!(vanished_since(&[20, 5]), Some(20));
        assert_eq!(vanished_since(&[300, 5000]), Some(300));
    }

    #[test]
    fn a_field_that_returned_can_vanish_again() {
        assert_eq!(vanished_since(&[20, 5, 1]), None);
        assert_eq!(vanished_since(&[20, 5, 20, 5]), Some(45));
    }

    #[test]
    fn a_field_that_comes_and_goes_never_vanishes() {
        assert_eq!(vanished_since(&[0, 1, 500, 500]), None);
        assert_eq!(vanished_since(&[500, 4, 500, 500]), None);
        assert_eq!(vanished_since(&[20, 5, 3, 500]), None);
    }
}

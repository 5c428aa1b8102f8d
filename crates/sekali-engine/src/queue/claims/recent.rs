//! Keeps events in memory for a moment if admission could not hand them over, so that a claim need not read them back.
//!
//! The database still decides who gets a chunk. As after a hand-over, an event that has changed meanwhile fails the check
//! of its lease, and its transaction rolls back.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_db::error::Result;
use sekali_model::event::ClaimedEvent;

use super::{QueueConsumer, lock_leases};
use crate::store::{LeasedRows, Leases, ReadLeasedEvents};

/// Workers that keep up claim a chunk much sooner. An older one is in a backlog, or another node has taken it.
const KEEP_FOR: Duration = Duration::from_secs(1);
/// No chunk is added while the others take this much.
const MAX_BYTES: usize = 32 << 20;

/// The chunks that this process has just queued, oldest first. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct RecentChunks(Arc<Mutex<VecDeque<CachedChunk>>>);

struct CachedChunk {
    events: Vec<ClaimedEvent>,
    bytes: usize,
    queued_at: Instant,
}

impl RecentChunks {
    /// Keeps the events that one commit has queued, if there is room.
    pub(crate) fn add(&self, events: impl Iterator<Item = ClaimedEvent>, now: Instant) {
        if self
            .lock(now)
            .iter()
            .map(|chunk| chunk.bytes)
            .sum::<usize>()
            >= MAX_BYTES
        {
            return;
        }
        let mut chunks: Vec<Vec<ClaimedEvent>> = Vec::new();
        for event in events {
            match chunks
                .iter_mut()
                .find(|chunk| chunk[0].source == event.source)
            {
                Some(chunk) => chunk.push(event),
                None => chunks.push(vec![event]),
            }
        }
        for events in chunks {
            let bytes = events.iter().map(memory_of).sum();
            self.lock(now).push_back(CachedChunk {
                events,
                bytes,
                queued_at: now,
            });
        }
    }

    /// Takes the events of a chunk. After a fail-over, other events may have their numbers, so the time must fit too.
    fn take(&self, seqs: &[i64], received_at: i64, now: Instant) -> Option<Vec<ClaimedEvent>> {
        let mut chunks = self.lock(now);
        let index = chunks.iter().position(|CachedChunk { events, .. }| {
            events.iter().map(|event| &event.seq).eq(seqs)
                && events.iter().map(|event| event.received_at).min() == Some(received_at)
        })?;
        chunks.remove(index).map(|chunk| chunk.events)
    }

    /// Locks the chunks, and drops those that are too old.
    fn lock(&self, now: Instant) -> MutexGuard<'_, VecDeque<CachedChunk>> {
        let mut chunks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while chunks
            .pop_front_if(|chunk| chunk.queued_at + KEEP_FOR < now)
            .is_some()
        {}
        chunks
    }
}

fn memory_of(event: &ClaimedEvent) -> usize {
    size_of::<ClaimedEvent>()
        + event.headers.capacity()
        + event.body.as_ref().map_or(0, |body| body.len())
        + event
            .document
            .as_ref()
            .map_or(0, |document| document.tree_bytes())
}

impl QueueConsumer {
    /// Returns the events of a claim in its order. `may_skip_read` says which sources' events may come from memory.
    pub(crate) async fn read_events(
        &self,
        leases: &Mutex<Leases>,
        may_skip_read: impl Fn(&str) -> bool,
    ) -> Result<LeasedRows<ClaimedEvent>> {
        let mut unread = lock_leases(leases).clone();
        let order: Vec<i64> = unread
            .chunks
            .iter()
            .flat_map(|(_, seqs)| seqs)
            .copied()
            .collect();
        let mut known = Vec::with_capacity(order.len());
        unread.chunks.retain(|(id, seqs)| {
            let events = self
                .recent
                .as_ref()
                .zip(unread.arrivals.get(id))
                .and_then(|(recent, at)| recent.take(seqs, *at, Instant::now()));
            let Some(events) = events.filter(|events| may_skip_read(&events[0].source)) else {
                return true;
            };
            known.extend(events);
            false
        });
        for event in &mut known {
            event.waited_ms = unread.claimed_at.saturating_sub(event.received_at).max(0);
        }
        if unread.is_empty() {
            return Ok(known.into());
        }
        let mut events = self
            .read(leases, |_| ReadLeasedEvents {
                taken: unread.clone(),
            })
            .await?;
        if !known.is_empty() {
            events.held.extend(known);
            // Scheduled events have no place there, and stay in front.
            let places: HashMap<i64, usize> = order.into_iter().zip(0..).collect();
            events
                .held
                .sort_by_cached_key(|event| places.get(&event.seq));
        }
        Ok(events)
    }
}

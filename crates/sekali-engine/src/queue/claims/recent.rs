//! Keeps events in memory for a moment if admission could not hand them over, so that a claim need
//! not read them back.
//!
//! The database still decides which worker gets a chunk. If an event has changed since it was
//! cached, it fails the check of its lease and its transaction rolls back, just as after a
//! hand-over.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sekali_db::error::Result;
use sekali_model::event::ClaimedEvent;

use super::{QueueConsumer, lock_leases};
use crate::store::{LeasedRows, Leases, ReadLeasedEvents};

/// How long a chunk is kept. Workers that keep up claim it much sooner.
/// An older one is in a backlog, or another node has taken it.
const KEEP_FOR_MS: i64 = 1000;
/// No chunk is added while the cached chunks take this much memory.
const MAX_BYTES: usize = 32 << 20;

/// The chunks that this process has just queued, oldest first. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct RecentChunks(Arc<Mutex<VecDeque<CachedChunk>>>);

struct CachedChunk {
    events: Vec<ClaimedEvent>,
    bytes: usize,
    queued_at_ms: i64,
}

impl RecentChunks {
    /// Keeps the events that one commit has queued, if there is room.
    pub(crate) fn add(&self, events: impl Iterator<Item = ClaimedEvent>, now_ms: i64) {
        let cached_bytes: usize = self.lock(now_ms).iter().map(|chunk| chunk.bytes).sum();
        if cached_bytes >= MAX_BYTES {
            return;
        }

        // A commit queues one chunk for each source.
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
            self.lock(now_ms).push_back(CachedChunk {
                events,
                bytes,
                queued_at_ms: now_ms,
            });
        }
    }

    /// Removes and returns the events of a chunk, if it is cached.
    /// `received_at_ms` is when the chunk's first event arrived.
    ///
    /// After a database fail-over, other events may have the same `seqs`.
    /// So the arrival time must match too.
    fn take(&self, seqs: &[i64], received_at_ms: i64, now_ms: i64) -> Option<Vec<ClaimedEvent>> {
        let mut chunks = self.lock(now_ms);
        let index = chunks.iter().position(|CachedChunk { events, .. }| {
            events.iter().map(|event| &event.seq).eq(seqs)
                && events.iter().map(|event| event.received_at).min() == Some(received_at_ms)
        })?;
        chunks.remove(index).map(|chunk| chunk.events)
    }

    /// Locks the chunks, and drops those that are too old.
    fn lock(&self, now_ms: i64) -> MutexGuard<'_, VecDeque<CachedChunk>> {
        let mut chunks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while chunks
            .pop_front_if(|chunk| chunk.queued_at_ms + KEEP_FOR_MS < now_ms)
            .is_some()
        {}
        chunks
    }
}

/// Estimates how many bytes of memory an event takes.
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
    /// Returns the events of a claim, in the claim's order.
    /// Recent chunks come from memory, and all else from the database.
    ///
    /// `may_skip_read` says which sources' events may come from memory.
    pub(crate) async fn read_events(
        &self,
        leases: &Mutex<Leases>,
        may_skip_read: impl Fn(&str) -> bool,
    ) -> Result<LeasedRows<ClaimedEvent>> {
        let mut unread = lock_leases(leases).clone();
        let claim_order: Vec<i64> = unread
            .chunks
            .iter()
            .flat_map(|(_, seqs)| seqs)
            .copied()
            .collect();

        // Take the cached chunks out of `unread`.
        let mut cached = Vec::with_capacity(claim_order.len());
        unread.chunks.retain(|(id, seqs)| {
            if let Some(recent) = &self.recent
                && let Some(received_at_ms) = unread.arrivals.get(id)
                && let Some(events) = recent.take(seqs, *received_at_ms, unread.claimed_at_ms)
                && may_skip_read(&events[0].source)
            {
                cached.extend(events);
                false
            } else {
                true
            }
        });
        for event in &mut cached {
            event.waited_ms = unread
                .claimed_at_ms
                .saturating_sub(event.received_at)
                .max(0);
        }
        if unread.is_empty() {
            return Ok(cached.into());
        }

        let mut events = self
            .read_leased(leases, |_| ReadLeasedEvents {
                leases: unread.clone(),
            })
            .await?;

        // Merge both kinds back into the claim's order.
        // Scheduled events are in no chunk, so they have no index and stay in front.
        if !cached.is_empty() {
            events.leased.extend(cached);
            let index_by_seq: HashMap<i64, usize> = claim_order.into_iter().zip(0..).collect();
            events
                .leased
                .sort_by_cached_key(|event| index_by_seq.get(&event.seq));
        }
        Ok(events)
    }
}

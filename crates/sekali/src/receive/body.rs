//! Receiving a body: raw bytes under a size limit, a time limit and a budget of bytes in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::{Outcome, Reason};
use axum::body::{Body, HttpBody as _};
use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http_body_util::BodyExt as _;

/// How much of a body that is too large is still read, so that its sender reads the answer.
const MAX_DISCARDED: usize = 64 << 20;
/// How long that may take.
const DISCARD_TIME: Duration = Duration::from_secs(2);

/// Up to this size a body is small, as almost all are.
const SMALL: usize = 64 << 10;

/// How many bytes of bodies are held at once. A quarter is for small ones alone: whoever sends large ones that never end keeps out
/// only those who do so, too.
#[derive(Clone)]
pub struct MemoryBudget {
    all: BudgetPool,
    small: BudgetPool,
}

/// Bytes that are free.
type BudgetPool = Arc<AtomicUsize>;

/// Bytes that were taken out of the budget; dropping gives them back.
pub struct MemoryShare {
    budget: MemoryBudget,
    of_all: usize,
    of_small: usize,
}

impl MemoryBudget {
    pub(crate) fn new(bytes: usize, largest: usize) -> Self {
        // The largest body has to fit beside them.
        let small = (bytes / 4).min(bytes.saturating_sub(largest));
        Self {
            all: Arc::new(AtomicUsize::new(bytes - small)),
            small: Arc::new(AtomicUsize::new(small)),
        }
    }

    /// Returns an empty share.
    pub fn hold(&self) -> MemoryShare {
        MemoryShare {
            budget: self.clone(),
            of_all: 0,
            of_small: 0,
        }
    }
}

impl MemoryShare {
    /// Grows to this many bytes, without touching what is kept for small bodies. Returns whether there was room.
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.of_all);
        let is_taken = withdraw(&self.budget.all, more);
        self.of_all += if is_taken { more } else { 0 };
        is_taken
    }

    /// Takes more for a body; tells whether there was as much.
    fn take(&mut self, bytes: usize) -> bool {
        if self.grow_to(self.of_all + bytes) {
            return true;
        }
        let is_small = self.of_all + self.of_small + bytes <= SMALL;
        let is_taken = is_small && withdraw(&self.budget.small, bytes);
        self.of_small += if is_taken { bytes } else { 0 };
        is_taken
    }
}

fn withdraw(purse: &BudgetPool, bytes: usize) -> bool {
    purse
        .fetch_update(Ordering::AcqRel, Ordering::Acquire, |free| {
            free.checked_sub(bytes)
        })
        .is_ok()
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.budget.all.fetch_add(self.of_all, Ordering::AcqRel);
        self.budget.small.fetch_add(self.of_small, Ordering::AcqRel);
    }
}

/// A body that arrived whole, and its share of the budget.
pub(crate) struct ReceivedBody {
    pub(crate) bytes: Bytes,
    _held: MemoryShare,
}

/// Why a body was not taken.
pub(crate) type BodyError = (Outcome, Reason);

/// The limits on a body.
pub(crate) struct BodyLimits<'a> {
    pub(crate) max_bytes: usize,
    pub(crate) within: Duration,
    pub(crate) budget: &'a MemoryBudget,
}

/// Reads a body to its end, exactly as it was sent.
pub(crate) async fn receive(
    headers: &HeaderMap,
    mut body: Body,
    limits: BodyLimits<'_>,
) -> Result<ReceivedBody, BodyError> {
    let announced = body.size_hint().exact();
    if announced.is_some_and(|bytes| bytes > limits.max_bytes as u64) {
        // A sender that waits for "100 Continue" gets its answer instead; one that does not is still sending.
        if !headers.contains_key(http::header::EXPECT) {
            discard(body).await;
        }
        return Err((Outcome::TooLarge, Reason::BodyTooLarge));
    }
    let read = tokio::time::timeout(limits.within, collect(&mut body, &limits)).await;
    match read {
        Ok(Err((Outcome::TooLarge, reason))) => {
            discard(body).await;
            Err((Outcome::TooLarge, reason))
        }
        Ok(received) => received,
        Err(_) => Err((Outcome::Timeout, Reason::BodyTooSlow)),
    }
}

async fn collect(body: &mut Body, limits: &BodyLimits<'_>) -> Result<ReceivedBody, BodyError> {
    let mut held = limits.budget.hold();
    let mut first = Bytes::new();
    let mut more = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| (Outcome::Malformed, Reason::BodyIncomplete))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        if first.len() + more.len() + data.len() > limits.max_bytes {
            return Err((Outcome::TooLarge, Reason::BodyTooLarge));
        }
        if !held.take(data.len()) {
            return Err((Outcome::Unavailable, Reason::MemoryFull));
        }
        // Most bodies are one piece, which needs no copy.
        match (first.is_empty(), more.is_empty()) {
            (true, true) => first = data,
            (false, true) => {
                more.extend_from_slice(&std::mem::take(&mut first));
                more.extend_from_slice(&data);
            }
            _ => more.extend_from_slice(&data),
        }
    }
    let bytes = if more.is_empty() {
        first
    } else {
        more.freeze()
    };
    Ok(ReceivedBody { bytes, _held: held })
}

/// Reads on without keeping anything: a connection that is closed on a sender in mid-sentence loses the answer.
async fn discard(mut body: Body) {
    let read = async {
        let mut bytes = 0;
        while let Some(Ok(frame)) = body.frame().await {
            bytes += frame.data_ref().map_or(0, Bytes::len);
            if bytes > MAX_DISCARDED {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(DISCARD_TIME, read).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_bodies_leave_room_for_small_ones() {
        let budget = MemoryBudget::new(8 << 20, 1 << 20);
        let mut large: Vec<MemoryShare> = Vec::new();
        loop {
            let mut held = budget.hold();
            if !held.take(1 << 20) {
                break;
            }
            large.push(held);
        }
        assert_eq!(large.len(), 6);
        let mut small = budget.hold();
        assert!(small.take(SMALL / 2) && small.take(SMALL / 2));
        assert!(!small.take(1), "it is not small any more");
        drop((large, small));
        assert!(budget.hold().take(6 << 20), "all of it came back");
        let narrow = MemoryBudget::new(8 << 20, 8 << 20);
        assert!(narrow.hold().take(8 << 20), "the largest body fits");
    }
}

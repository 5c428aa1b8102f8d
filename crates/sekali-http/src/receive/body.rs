//! Reads raw request bodies within a size limit, a timeout and a shared memory budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use http::HeaderMap;
use http_body_util::BodyExt as _;
use sekali_model::reason::{Outcome, Reason};

/// How much of an oversized body is drained, so that the sender gets to read the answer.
const MAX_DISCARDED_BYTES: usize = 64 << 20;
/// The timeout for draining a body.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// The largest body that may use the reserve. Almost all bodies are smaller.
const MAX_SMALL_BYTES: usize = 64 << 10;

/// Limits the total size of the bodies in flight.
///
/// Up to a quarter is reserved for small bodies.
/// So large uploads that never end can block only other large bodies.
#[derive(Clone)]
pub struct MemoryBudget {
    /// The bytes that any body may use.
    general: BudgetPool,
    /// The bytes that only small bodies may use, once `general` has no room.
    reserve: BudgetPool,
}

/// A shared counter of free bytes.
type BudgetPool = Arc<AtomicUsize>;

/// Bytes taken from a [`MemoryBudget`]. Dropping the share releases them.
pub struct MemoryShare {
    budget: MemoryBudget,
    general_bytes: usize,
    reserve_bytes: usize,
}

impl MemoryBudget {
    pub(crate) fn new(bytes: usize, largest_body: usize) -> Self {
        // The largest body must fit outside of the reserve.
        let reserve = (bytes / 4).min(bytes.saturating_sub(largest_body));
        Self {
            general: Arc::new(AtomicUsize::new(bytes - reserve)),
            reserve: Arc::new(AtomicUsize::new(reserve)),
        }
    }

    /// Returns an empty share.
    pub fn hold(&self) -> MemoryShare {
        MemoryShare {
            budget: self.clone(),
            general_bytes: 0,
            reserve_bytes: 0,
        }
    }
}

impl MemoryShare {
    /// Grows the share to this many bytes, without using the reserve for small bodies.
    /// Returns whether there was room.
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.general_bytes);
        let has_room = withdraw(&self.budget.general, more);
        if has_room {
            self.general_bytes += more;
        }
        has_room
    }

    /// Takes more bytes for a body. A small body may fall back on the reserve.
    /// Returns whether there was room.
    fn take(&mut self, bytes: usize) -> bool {
        if self.grow_to(self.general_bytes + bytes) {
            return true;
        }

        let stays_small = self.general_bytes + self.reserve_bytes + bytes <= MAX_SMALL_BYTES;
        let has_room = stays_small && withdraw(&self.budget.reserve, bytes);
        if has_room {
            self.reserve_bytes += bytes;
        }
        has_room
    }
}

/// Takes bytes from a pool if it has that many. Returns whether it did.
fn withdraw(pool: &BudgetPool, bytes: usize) -> bool {
    pool.try_update(Ordering::AcqRel, Ordering::Acquire, |free| {
        free.checked_sub(bytes)
    })
    .is_ok()
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.budget
            .general
            .fetch_add(self.general_bytes, Ordering::AcqRel);
        self.budget
            .reserve
            .fetch_add(self.reserve_bytes, Ordering::AcqRel);
    }
}

/// A complete body and its share of the budget.
pub(crate) struct ReceivedBody {
    pub(crate) bytes: Bytes,
    _share: MemoryShare,
}

/// Why a body was refused.
pub(crate) type BodyError = (Outcome, Reason);

/// The limits within which a body is read.
pub(crate) struct BodyLimits<'a> {
    pub(crate) max_bytes: usize,
    /// How long the whole body may take to arrive.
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
        // A sender that waits for "100 Continue" gets the refusal instead.
        // Any other sender is already uploading.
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

/// Copies a body's frames into one buffer, and charges them to the budget as they arrive.
async fn collect(body: &mut Body, limits: &BodyLimits<'_>) -> Result<ReceivedBody, BodyError> {
    let mut share = limits.budget.hold();
    // Frames are copied. Otherwise a queued event would keep the connection's whole buffer alive.
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| (Outcome::Malformed, Reason::BodyIncomplete))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };

        if bytes.len() + data.len() > limits.max_bytes {
            return Err((Outcome::TooLarge, Reason::BodyTooLarge));
        }
        if !share.take(data.len()) {
            return Err((Outcome::Unavailable, Reason::MemoryFull));
        }

        if bytes.is_empty() {
            // A sender can announce any length without sending it.
            // So at most twice the size of the first frame is allocated ahead.
            let rest = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
            bytes.reserve_exact(data.len() + rest.min(data.len()));
        }
        bytes.extend_from_slice(&data);
    }
    Ok(ReceivedBody {
        bytes: bytes.into(),
        _share: share,
    })
}

/// Drains a body. If the connection closed during the upload, the sender would lose the answer.
async fn discard(mut body: Body) {
    let read = async {
        let mut bytes = 0;
        while let Some(Ok(frame)) = body.frame().await {
            bytes += frame.data_ref().map_or(0, Bytes::len);
            if bytes > MAX_DISCARDED_BYTES {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(DISCARD_TIMEOUT, read).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_bodies_leave_room_for_small_ones() {
        let budget = MemoryBudget::new(8 << 20, 1 << 20);
        let mut large: Vec<MemoryShare> = Vec::new();
        loop {
            let mut share = budget.hold();
            if !share.take(1 << 20) {
                break;
            }
            large.push(share);
        }
        assert_eq!(large.len(), 6);
        let mut small = budget.hold();
        assert!(small.take(MAX_SMALL_BYTES / 2) && small.take(MAX_SMALL_BYTES / 2));
        assert!(!small.take(1), "it is not small any more");
        drop((large, small));
        assert!(budget.hold().take(6 << 20), "all of it came back");
        let narrow = MemoryBudget::new(8 << 20, 8 << 20);
        assert!(narrow.hold().take(8 << 20), "the largest body fits");
    }
}

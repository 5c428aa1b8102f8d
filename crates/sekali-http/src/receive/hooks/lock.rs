//! The optional Redis lock on the event of a synchronous request. It keeps concurrent duplicates
//! away from the database. The database alone guarantees that an event is applied once.

use sekali_model::event::NewEvent;

use super::HookRequest;
#[cfg(feature = "redis-lock")]
use sekali_engine::queue::lock::{Acquired, LockGuard, LockKey};

/// The guard of a request's Redis lock, if it has one.
#[derive(Default)]
pub(super) struct RequestLock {
    #[cfg(feature = "redis-lock")]
    guard: Option<LockGuard>,
}

impl RequestLock {
    /// Releases the lock and waits for Redis to confirm.
    #[cfg_attr(
        not(feature = "redis-lock"),
        expect(clippy::unused_async, reason = "there is nothing to wait for")
    )]
    pub(super) async fn release(self) {
        #[cfg(feature = "redis-lock")]
        if let Some(guard) = self.guard {
            Box::pin(guard.release()).await;
        }
    }
}

impl HookRequest<'_> {
    /// Acquires the lock, or returns `None` if another request holds it.
    /// The guard is empty if no lock applies or Redis is unavailable.
    #[cfg(feature = "redis-lock")]
    pub(super) async fn lock(&self, events: &[NewEvent]) -> Option<RequestLock> {
        let Some(lock) = &self.state.config.lock else {
            return Some(RequestLock::default());
        };
        let event = match events.first() {
            Some(event) if self.source.is_synchronous() => event,
            _ => return Some(RequestLock::default()),
        };

        let key = LockKey {
            source: &self.source.id,
            scope: &event.scope,
            event_id: &event.event_id,
        };
        match Box::pin(lock.acquire(key)).await {
            Acquired::Held(guard) => Some(RequestLock { guard: Some(guard) }),
            Acquired::Busy => None,
            Acquired::Unavailable => Some(RequestLock::default()),
        }
    }

    /// Returns an empty guard, since this build has no Redis support.
    #[cfg(not(feature = "redis-lock"))]
    pub(super) async fn lock(&self, _events: &[NewEvent]) -> Option<RequestLock> {
        Some(RequestLock::default())
    }
}

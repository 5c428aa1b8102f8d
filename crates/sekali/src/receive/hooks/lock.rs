//! The lock on an event whose sender waits for it. It saves twins from coming as far as the database; what is applied once
//! is decided there.

use super::Hook;
use crate::model::event::NewEvent;
#[cfg(feature = "redis-lock")]
use crate::queue::lock::{Acquired, LockGuard, LockKey};

/// What a request has to itself.
#[derive(Default)]
pub(super) struct RequestLock {
    #[cfg(feature = "redis-lock")]
    guard: Option<LockGuard>,
}

impl RequestLock {
    /// Lets others have it, and waits until they can.
    #[cfg_attr(
        not(feature = "redis-lock"),
        expect(clippy::unused_async, reason = "there is nothing to wait for")
    )]
    pub(super) async fn release(self) {
        #[cfg(feature = "redis-lock")]
        if let Some(guard) = self.guard {
            guard.release().await;
        }
    }
}

impl Hook<'_> {
    /// Takes the lock where there is one; `None` where somebody else has it.
    #[cfg(feature = "redis-lock")]
    pub(super) async fn lock(&self, events: &[NewEvent]) -> Option<RequestLock> {
        let (Some(lock), true, Some(event)) = (
            &self.app.config.lock,
            self.source.is_synchronous(),
            events.first(),
        ) else {
            return Some(RequestLock::default());
        };
        let key = LockKey {
            source: &self.source.id,
            scope: &event.scope,
            event_id: &event.event_id,
        };
        match lock.acquire(key).await {
            Acquired::Held(guard) => Some(RequestLock { guard: Some(guard) }),
            Acquired::Busy => None,
            Acquired::Unavailable => Some(RequestLock::default()),
        }
    }

    /// There is no lock.
    #[cfg(not(feature = "redis-lock"))]
    pub(super) async fn lock(&self, _events: &[NewEvent]) -> Option<RequestLock> {
        Some(RequestLock::default())
    }
}

//! Caches key documents, so that a delivery rarely waits for another server.
//!
//! Concurrent requests for a document share one fetch. Failures are cached briefly, and by default
//! a document is refreshed at most once a minute. This keeps a flood of bad deliveries from
//! flooding the key server. Expired documents are never returned.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;

use super::{DocumentFetcher, FetchError, FetchRequest};

mod lru;

use lru::LruMap;

/// The capacity for documents. Failures have a separate cache of the same size.
const MAX_DOCUMENTS: usize = 64;
/// The limit on concurrent fetches per source, so that a slow key server cannot block other
/// sources.
const MAX_IN_FLIGHT: usize = 4;

#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheLifetimes {
    /// How long a document can be used.
    pub(crate) keep: Duration,
    /// How long a failure is cached.
    pub(crate) keep_failure: Duration,
    /// The minimum time between refreshes of a document that lacks a key.
    pub(crate) between_refreshes: Duration,
}

impl Default for CacheLifetimes {
    fn default() -> Self {
        Self {
            keep: Duration::from_secs(3600),
            keep_failure: Duration::from_secs(10),
            between_refreshes: Duration::from_secs(60),
        }
    }
}

/// The cached key documents of one source.
pub(crate) struct KeyCache {
    fetch: Arc<dyn DocumentFetcher>,
    lifetimes: CacheLifetimes,
    permits: Semaphore,
    state: Mutex<CacheState>,
}

struct CacheState {
    documents: LruMap<CachedDocument>,
    failures: LruMap<CachedFailure>,
    /// The number of waiters and the lock of each fetch in flight.
    /// The waiter that holds the lock fetches.
    in_flight: HashMap<FetchRequest, (usize, FetchLock)>,
}

type FetchLock = Arc<tokio::sync::Mutex<()>>;

struct CachedDocument {
    bytes: Bytes,
    fetched_at_ms: i64,
    /// When the last fetch was attempted. `failure` is its error, if any.
    tried_at_ms: i64,
    failure: Option<FetchError>,
}

struct CachedFailure {
    error: FetchError,
    at_ms: i64,
}

/// How recent a cached document must be.
#[derive(Clone, Copy)]
enum MaxAge {
    /// Fetched within [`CacheLifetimes::keep`].
    Unexpired,
    /// Also fetched within [`CacheLifetimes::between_refreshes`].
    Refreshed,
}

impl KeyCache {
    /// Creates an empty cache.
    pub(crate) fn new(fetch: Arc<dyn DocumentFetcher>, lifetimes: CacheLifetimes) -> Self {
        Self {
            fetch,
            lifetimes,
            permits: Semaphore::new(MAX_IN_FLIGHT),
            state: Mutex::new(CacheState {
                documents: LruMap::new(MAX_DOCUMENTS),
                failures: LruMap::new(MAX_DOCUMENTS),
                in_flight: HashMap::new(),
            }),
        }
    }

    /// Returns a cached document that has not expired.
    pub(crate) fn cached(&self, request: &FetchRequest, now_ms: i64) -> Option<Bytes> {
        self.lookup(request, now_ms, MaxAge::Unexpired)?.ok()
    }

    /// Returns a document, fetching it if necessary.
    /// `may_fetch` is called before a fetch and can refuse it.
    pub(crate) async fn get(
        &self,
        request: &FetchRequest,
        now_ms: i64,
        may_fetch: impl FnOnce() -> bool,
    ) -> Result<Bytes, FetchError> {
        self.get_or_fetch(request, now_ms, MaxAge::Unexpired, may_fetch)
            .await
    }

    /// Refreshes a document that lacks a key.
    ///
    /// Within [`CacheLifetimes::between_refreshes`] of the last attempt, returns that attempt's
    /// document or error.
    pub(crate) async fn refresh(
        &self,
        request: &FetchRequest,
        now_ms: i64,
        may_fetch: impl FnOnce() -> bool,
    ) -> Result<Bytes, FetchError> {
        self.get_or_fetch(request, now_ms, MaxAge::Refreshed, may_fetch)
            .await
    }

    async fn get_or_fetch(
        &self,
        request: &FetchRequest,
        now_ms: i64,
        max_age: MaxAge,
        may_fetch: impl FnOnce() -> bool,
    ) -> Result<Bytes, FetchError> {
        if let Some(cached) = self.lookup(request, now_ms, max_age) {
            return cached;
        }

        let waiter = self.add_waiter(request);
        let _guard = waiter.fetch_lock.lock().await;
        // The previous lock holder may have fetched it.
        if let Some(cached) = self.lookup(request, now_ms, max_age) {
            return cached;
        }

        let Ok(_permit) = self.permits.try_acquire() else {
            return Err(FetchError::Throttled);
        };
        if !may_fetch() {
            return Err(FetchError::Throttled);
        }

        let answer = self.fetch.fetch(request.clone()).await;
        self.record(request, now_ms, &answer);
        answer
    }

    /// Returns the cached document or failure that answers a request, or `None` if it needs a
    /// fetch.
    fn lookup(
        &self,
        request: &FetchRequest,
        now_ms: i64,
        max_age: MaxAge,
    ) -> Option<Result<Bytes, FetchError>> {
        let mut state = self.lock();
        if let Some(document) = state.documents.get(request) {
            let is_unexpired = is_within(self.lifetimes.keep, document.fetched_at_ms, now_ms);
            let tried_recently = is_within(
                self.lifetimes.between_refreshes,
                document.tried_at_ms,
                now_ms,
            );
            match (max_age, &document.failure) {
                (MaxAge::Refreshed, Some(error)) if tried_recently => {
                    return Some(Err(error.clone()));
                }
                (MaxAge::Refreshed, None) if tried_recently && is_unexpired => {
                    return Some(Ok(document.bytes.clone()));
                }
                (MaxAge::Unexpired, _) if is_unexpired => {
                    return Some(Ok(document.bytes.clone()));
                }
                _ => {}
            }
        }

        let failure = state.failures.get(request)?;
        let is_fresh = is_within(self.lifetimes.keep_failure, failure.at_ms, now_ms);
        if is_fresh {
            Some(Err(failure.error.clone()))
        } else {
            None
        }
    }

    /// Caches the result of a fetch. After a failure, an earlier document stays usable until it
    /// expires.
    fn record(&self, request: &FetchRequest, now_ms: i64, answer: &Result<Bytes, FetchError>) {
        let mut state = self.lock();
        match answer {
            Ok(bytes) => {
                let document = CachedDocument {
                    bytes: bytes.clone(),
                    fetched_at_ms: now_ms,
                    tried_at_ms: now_ms,
                    failure: None,
                };
                state.documents.put(request.clone(), document);
            }
            // Nothing was sent, so no server needs protection.
            // Caching this would let senders evict real failures.
            Err(FetchError::HostNotAllowed) => {}
            Err(error) => {
                if let Some(document) = state.documents.get(request) {
                    document.tried_at_ms = now_ms;
                    document.failure = Some(error.clone());
                }

                let error = error.clone();
                let at_ms = now_ms;
                state
                    .failures
                    .put(request.clone(), CachedFailure { error, at_ms });
            }
        }
    }

    fn add_waiter<'a>(&'a self, request: &'a FetchRequest) -> Waiter<'a> {
        let mut state = self.lock();
        let (waiters, fetch_lock) = state.in_flight.entry(request.clone()).or_default();
        *waiters += 1;
        Waiter {
            cache: self,
            request,
            fetch_lock: fetch_lock.clone(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, CacheState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request's registration for a fetch.
/// The last waiter removes the entry, even if its request was cancelled.
struct Waiter<'a> {
    cache: &'a KeyCache,
    request: &'a FetchRequest,
    fetch_lock: FetchLock,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut state = self.cache.lock();
        if let Some((waiters, _)) = state.in_flight.get_mut(self.request) {
            *waiters -= 1;
            if *waiters == 0 {
                state.in_flight.remove(self.request);
            }
        }
    }
}

/// Returns whether two times are less than `span` apart.
/// The distance is absolute, so that an entry also expires if the clock is set back.
fn is_within(span: Duration, at_ms: i64, now_ms: i64) -> bool {
    u128::from(now_ms.abs_diff(at_ms)) < span.as_millis()
}

#[cfg(test)]
mod tests;

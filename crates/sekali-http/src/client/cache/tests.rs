//! Tests of expiry, eviction and shared fetches.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Semaphore;

use super::*;
use crate::client::{FetchInFlight, FetchPolicy};

const START: i64 = 1_700_000_000_000;
const SECOND: i64 = 1000;
const HOUR: i64 = 3600 * SECOND;

/// Waits for `gate`, then returns the request's number or the configured failure.
struct Fake {
    fetches: AtomicUsize,
    fails: Mutex<Option<FetchError>>,
    gate: Semaphore,
}

impl Fake {
    fn fetches(&self) -> usize {
        self.fetches.load(Ordering::SeqCst)
    }

    fn fail(&self, error: impl Into<Option<FetchError>>) {
        *self.fails.lock().unwrap() = error.into();
    }
}

impl DocumentFetcher for Fake {
    fn fetch(&self, _request: FetchRequest) -> FetchInFlight<'_> {
        Box::pin(async {
            let number = self.fetches.fetch_add(1, Ordering::SeqCst) + 1;
            let _open = self.gate.acquire().await.unwrap();
            let failure = self.fails.lock().unwrap().clone();
            failure.map_or_else(|| Ok(Bytes::from(number.to_string())), Err)
        })
    }
}

fn cache() -> (Arc<Fake>, KeyCache) {
    let fake = Arc::new(Fake {
        fetches: AtomicUsize::new(0),
        fails: Mutex::default(),
        gate: Semaphore::new(100),
    });
    (fake.clone(), KeyCache::new(fake, CacheLifetimes::default()))
}

fn request(path: &str) -> FetchRequest {
    let policy = FetchPolicy::hosts(["keys.example.com"]).unwrap();
    FetchRequest::get(format!("https://keys.example.com/{path}"), Arc::new(policy))
}

/// Returns the body or the error code.
fn text(answer: Result<Bytes, FetchError>) -> String {
    answer.map_or_else(
        |error| error.code().to_owned(),
        |bytes| String::from_utf8(bytes.to_vec()).unwrap(),
    )
}

#[tokio::test]
async fn a_document_is_kept_for_an_hour() {
    let (fake, cache) = cache();
    let key = request("a");
    assert_eq!(cache.cached(&key, START), None);
    assert_eq!(text(cache.get(&key, START, || true).await), "1");
    assert_eq!(text(cache.get(&key, START + HOUR - 1, || true).await), "1");
    assert_eq!(cache.cached(&key, START + HOUR - 1).unwrap(), "1");
    assert_eq!(cache.cached(&key, START + HOUR), None);
    assert_eq!(text(cache.get(&key, START + HOUR, || true).await), "2");
    assert_eq!(fake.fetches(), 2);
    // Setting the clock back does not extend the lifetime.
    assert_eq!(cache.cached(&key, START - HOUR), None);
}

#[tokio::test]
async fn cache_key_includes_url_body_and_policy() {
    let (fake, cache) = cache();
    let policy = request("").policy;
    let post = |body: &'static str| {
        let url = "https://keys.example.com/a";
        FetchRequest::post(url, Bytes::from_static(body.as_bytes()), policy.clone())
    };
    let other_policy = FetchRequest {
        policy: Arc::new(FetchPolicy::hosts(["*.example.com"]).unwrap()),
        ..request("a")
    };
    for key in [
        request("a"),
        request("b"),
        post("1"),
        post("2"),
        other_policy,
    ] {
        cache.get(&key, START, || true).await.unwrap();
    }
    assert_eq!(fake.fetches(), 5);
    assert_eq!(text(cache.get(&request("a"), START, || true).await), "1");
}

#[tokio::test]
async fn a_failure_is_remembered_for_ten_seconds() {
    let (fake, cache) = cache();
    let key = request("a");
    fake.fail(FetchError::Status(500));
    assert_eq!(text(cache.get(&key, START, || true).await), "status");
    fake.fail(None);
    assert_eq!(
        text(cache.get(&key, START + 10 * SECOND - 1, || true).await),
        "status"
    );
    assert_eq!(
        text(cache.refresh(&key, START + SECOND, || true).await),
        "status"
    );
    assert_eq!(cache.cached(&key, START), None);
    assert_eq!(fake.fetches(), 1);
    assert_eq!(
        text(cache.get(&key, START + 10 * SECOND, || true).await),
        "2"
    );
    assert_eq!(text(cache.get(&key, START, || true).await), "2");
}

#[tokio::test]
async fn disallowed_hosts_are_not_cached() {
    let (fake, cache) = cache();
    fake.fail(FetchError::HostNotAllowed);
    assert_eq!(
        text(cache.get(&request("a"), START, || true).await),
        "host_not_allowed"
    );
    fake.fail(None);
    assert_eq!(text(cache.get(&request("a"), START, || true).await), "2");
}

#[tokio::test]
async fn a_document_is_refreshed_at_most_once_a_minute() {
    let (fake, cache) = cache();
    let key = request("a");
    assert_eq!(text(cache.refresh(&key, START, || true).await), "1");
    assert_eq!(
        text(cache.refresh(&key, START + 59 * SECOND, || true).await),
        "1"
    );
    assert_eq!(
        text(cache.refresh(&key, START + 60 * SECOND, || true).await),
        "2"
    );
    assert_eq!(
        text(cache.get(&key, START + 61 * SECOND, || true).await),
        "2"
    );
    assert_eq!(
        text(cache.refresh(&key, START + 61 * SECOND, || true).await),
        "2"
    );
    assert_eq!(fake.fetches(), 2);
}

#[tokio::test]
async fn a_refresh_that_fails_leaves_the_document() {
    let (fake, cache) = cache();
    let (key, later) = (request("a"), START + 120 * SECOND);
    cache.get(&key, START, || true).await.unwrap();
    fake.fail(FetchError::Timeout);
    assert_eq!(text(cache.refresh(&key, later, || true).await), "timeout");
    fake.fail(None);
    assert_eq!(text(cache.get(&key, later, || true).await), "1");
    // The refresh failed, and it is too early for another.
    assert_eq!(
        text(cache.refresh(&key, later + 59 * SECOND, || true).await),
        "timeout"
    );
    assert_eq!(fake.fetches(), 2);
    assert_eq!(
        text(cache.refresh(&key, later + 60 * SECOND, || true).await),
        "3"
    );
}

#[tokio::test]
async fn an_expired_document_is_not_used_when_fetching_fails() {
    let (fake, cache) = cache();
    let key = request("a");
    cache.get(&key, START, || true).await.unwrap();
    fake.fail(FetchError::Timeout);
    assert_eq!(
        text(cache.get(&key, START + HOUR, || true).await),
        "timeout"
    );
    assert_eq!(
        text(cache.get(&key, START + HOUR + SECOND, || true).await),
        "timeout"
    );
    assert_eq!(fake.fetches(), 2);
}

/// Starts many requests for one document while the server does not answer yet.
async fn concurrent_requests(
    fake: &Arc<Fake>,
    cache: &Arc<KeyCache>,
) -> Vec<tokio::task::JoinHandle<String>> {
    fake.gate.forget_permits(100);
    let ask = |number: usize| {
        let cache = cache.clone();
        tokio::spawn(async move {
            let key = request("a");
            text(match number % 2 {
                0 => cache.get(&key, START + number as i64, || true).await,
                _ => cache.refresh(&key, START - number as i64, || true).await,
            })
        })
    };
    let concurrent_requests = (0..50).map(ask).collect();
    while waiters(cache) < 50 {
        tokio::task::yield_now().await;
    }
    concurrent_requests
}

fn waiters(cache: &KeyCache) -> usize {
    let state = cache.lock();
    state.in_flight.values().map(|(waiters, _)| waiters).sum()
}

#[tokio::test]
async fn concurrent_requests_share_a_fetch() {
    for failure in [None, Some(FetchError::Timeout)] {
        let (fake, cache) = cache();
        let cache = Arc::new(cache);
        fake.fail(failure.clone());
        let concurrent_requests = concurrent_requests(&fake, &cache).await;
        fake.gate.add_permits(1);
        for task in concurrent_requests {
            let expected = failure.as_ref().map_or("1", FetchError::code);
            assert_eq!(task.await.unwrap(), expected);
        }
        assert_eq!(fake.fetches(), 1);
        assert!(cache.lock().in_flight.is_empty());
    }
}

#[tokio::test]
async fn a_waiter_takes_over_a_cancelled_fetch() {
    let (fake, cache) = cache();
    let cache = Arc::new(cache);
    let mut concurrent_requests = concurrent_requests(&fake, &cache).await;
    while fake.fetches() == 0 {
        tokio::task::yield_now().await;
    }
    let first = concurrent_requests.remove(0);
    first.abort();
    assert!(first.await.unwrap_err().is_cancelled());
    fake.gate.add_permits(1);
    for task in concurrent_requests {
        assert_eq!(task.await.unwrap(), "2");
    }
    assert_eq!(fake.fetches(), 2);
    assert!(cache.lock().in_flight.is_empty());
}

#[tokio::test]
async fn a_late_request_joins_the_remaining_waiter() {
    let (fake, cache) = cache();
    let cache = Arc::new(cache);
    let mut concurrent_requests = concurrent_requests(&fake, &cache).await;
    let last = concurrent_requests.pop().unwrap();
    for task in concurrent_requests {
        task.abort();
        let _ = task.await;
    }
    assert_eq!(waiters(&cache), 1);
    let late = tokio::spawn({
        let cache = cache.clone();
        async move { text(cache.get(&request("a"), START, || true).await) }
    });
    while waiters(&cache) < 2 {
        tokio::task::yield_now().await;
    }
    let fetches = fake.fetches();
    fake.gate.add_permits(1);
    assert_eq!(last.await.unwrap(), late.await.unwrap());
    assert!(fake.fetches() <= fetches + 1);
    assert!(cache.lock().in_flight.is_empty());
}

#[tokio::test]
async fn the_least_recently_used_entry_is_evicted() {
    let (fake, cache) = cache();
    for number in 0..MAX_DOCUMENTS {
        cache
            .get(&request(&number.to_string()), START, || true)
            .await
            .unwrap();
    }
    assert!(cache.cached(&request("0"), START).is_some());
    cache
        .get(&request("one more"), START, || true)
        .await
        .unwrap();
    assert!(cache.cached(&request("0"), START).is_some());
    assert!(cache.cached(&request("1"), START).is_none());
    // Failures are cached separately, so they evict no documents.
    fake.fail(FetchError::Timeout);
    for number in 0..3 * MAX_DOCUMENTS {
        let _ = cache
            .get(&request(&format!("bad-{number}")), START, || true)
            .await;
    }
    assert!(cache.cached(&request("0"), START).is_some());
    assert!(cache.cached(&request("one more"), START).is_some());
    let fetches = fake.fetches();
    let _ = cache.get(&request("bad-0"), START, || true).await;
    assert_eq!(fake.fetches(), fetches + 1);
}

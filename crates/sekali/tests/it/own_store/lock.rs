//! The lock against a real Redis, both healthy and failing.

use std::time::Duration;

use futures_util::FutureExt as _;
use sekali_engine::queue::lock::{Acquired, Lock, LockGuard, LockKey, LockOptions, TTL};
use sekali_testkit::PATIENCE;
use sekali_testkit::redis::Redis;

use crate::support::eventually;

const KEY: LockKey<'_> = LockKey {
    source: "orders",
    scope: "",
    event_id: "e-1",
};

fn other_key(event_id: &str) -> LockKey<'_> {
    LockKey { event_id, ..KEY }
}

/// Returns options with the longest timeout that a lock of this duration may have.
fn options(url: String, ttl: Duration) -> LockOptions {
    LockOptions {
        ttl,
        timeout: ttl / 5,
        ..LockOptions::new(url)
    }
}

async fn started(options: LockOptions) -> Lock {
    let lock = Lock::start(options).unwrap();
    eventually("Redis is up", async || lock.stats().is_up).await;
    lock
}

async fn on(redis: &Redis) -> Lock {
    started(options(redis.url(), *TTL.end())).await
}

fn held(acquired: Acquired) -> LockGuard {
    match acquired {
        Acquired::Held(guard) => guard,
        other => panic!("not held: {other:?}"),
    }
}

/// Tries to acquire a lock, and returns whether Redis was unavailable.
async fn is_unavailable(lock: &Lock, event_id: &str) -> bool {
    let acquired = lock.acquire(other_key(event_id)).await;
    matches!(acquired, Acquired::Unavailable)
}

/// Returns the key of the one lock that is held, and its token.
fn stored(redis: &Redis) -> (String, String) {
    let keys = redis.run(&["keys", "sekali:lock:????????*"]);
    let token = redis.run(&["get", &keys]);
    (keys, token)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn one_of_two_nodes_holds_a_lock_and_then_the_other() {
    let redis = Redis::start(&[]);
    let (one, other) = (on(&redis).await, on(&redis).await);
    let guard = held(one.acquire(KEY).await);
    assert!(matches!(other.acquire(KEY).await, Acquired::Busy));
    held(other.acquire(other_key("e-2")).await).release().await;
    let (key, _) = stored(&redis);
    let left: u64 = redis.run(&["pttl", &key]).parse().unwrap();
    assert!((1..=30_000).contains(&left), "{left}");
    guard.release().await;
    held(other.acquire(KEY).await);
    assert_eq!((one.stats().held, other.stats().busy), (1, 1));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn dropping_the_guard_releases_the_lock() {
    let redis = Redis::start(&[]);
    let lock = on(&redis).await;
    drop(held(lock.acquire(KEY).await));
    eventually("the key is gone", async || stored(&redis).0.is_empty()).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn exactly_one_concurrent_caller_gets_the_lock() {
    let redis = Redis::start(&[]);
    let lock = on(&redis).await;
    for round in 0..20 {
        let id = format!("e-{round}");
        let asking = (0..20).map(|_| {
            let (lock, id) = (lock.clone(), id.clone());
            tokio::spawn(async move { lock.acquire(other_key(&id)).await })
        });
        let mut guards = Vec::new();
        for asked in asking.collect::<Vec<_>>() {
            if let Acquired::Held(guard) = asked.await.unwrap() {
                guards.push(guard);
            }
        }
        assert_eq!(guards.len(), 1);
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_late_release_does_not_free_the_next_holders_lock() {
    let redis = Redis::start(&[]);
    let (one, other) = (on(&redis).await, on(&redis).await);
    let late = held(one.acquire(KEY).await);
    // The lock expires, and another node acquires it.
    redis.run(&["del", &stored(&redis).0]);
    let next = held(other.acquire(KEY).await);
    let (_, token) = stored(&redis);
    late.release().await;
    assert_eq!(stored(&redis).1, token);
    assert!(matches!(one.acquire(KEY).await, Acquired::Busy));
    drop(next);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_lock_lasts_as_long_as_its_guard() {
    let redis = Redis::start(&[]);
    let lock = on(&redis).await;
    let guard = held(lock.acquire(KEY).await);

    // A renewal moves the end of the lock.
    let (key, _) = stored(&redis);
    let end = || redis.run(&["pexpiretime", &key]).parse::<u64>().unwrap();
    for _ in 0..2 {
        let before = end();
        eventually("it is renewed", async || end() > before).await;
    }
    assert!(!guard.is_lost());
    assert!(matches!(lock.acquire(KEY).await, Acquired::Busy));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_lock_expires_once_renewal_stops() {
    let redis = Redis::start(&[]);
    let lock = started(LockOptions {
        max_run: Duration::from_secs(1),
        ..options(redis.url(), *TTL.start())
    })
    .await;
    let guard = held(lock.acquire(KEY).await);
    eventually("the guard says so", async || guard.is_lost()).await;
    assert_eq!(lock.stats().lost, 1);
    eventually("it can be had again", async || {
        matches!(lock.acquire(KEY).await, Acquired::Held(_))
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn guards_report_locks_lost_to_a_flush() {
    let redis = Redis::start(&[]);
    let lock = on(&redis).await;
    let guard = held(lock.acquire(KEY).await);
    redis.run(&["flushall"]);
    let next = held(lock.acquire(KEY).await);
    eventually("the guard says so", async || guard.is_lost()).await;
    assert!(!next.is_lost());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn an_unavailable_redis_fails_fast_and_is_used_again_after_recovery() {
    let redis = Redis::start(&[]);
    let lock = on(&redis).await;
    let (folder, port) = redis.kill();
    eventually("it is noticed", async || is_unavailable(&lock, "a").await).await;
    let without_waiting = is_unavailable(&lock, "b").now_or_never();
    assert_eq!(without_waiting, Some(true));
    assert!(!lock.stats().is_up);
    let _redis = Redis::resume(folder, port, &[]);
    eventually("it is used again", async || {
        !is_unavailable(&lock, "c").await
    })
    .await;
}

#[tokio::test]
async fn the_lock_starts_without_redis() {
    let url = format!("redis://127.0.0.1:{}", sekali_testkit::free_port());
    let lock = Lock::start(LockOptions::new(url)).unwrap();
    assert!(is_unavailable(&lock, "a").await);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_hanging_redis_counts_as_unavailable() {
    let redis = Redis::start(&[]);
    let lock = started(LockOptions::new(redis.url())).await;
    redis.process().signal("STOP");
    let noticed = eventually("it is noticed", async || is_unavailable(&lock, "a").await);
    tokio::time::timeout(PATIENCE, noticed).await.unwrap();
    let without_waiting = is_unavailable(&lock, "b").now_or_never();
    assert_eq!(without_waiting, Some(true));
    assert!(!lock.stats().is_up);
    redis.process().signal("CONT");
    eventually("it is used again", async || {
        !is_unavailable(&lock, "b").await
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_redis_that_refuses_writes_counts_as_unavailable() {
    let redis = Redis::start(&[]);
    let lock = on(&redis).await;
    for (refuse, allow) in [
        (
            // Out of memory.
            ["config", "set", "maxmemory", "1"],
            ["config", "set", "maxmemory", "0"],
        ),
        (
            // A read-only replica without a primary.
            ["replicaof", "127.0.0.1", "1", ""],
            ["replicaof", "no", "one", ""],
        ),
        (
            // No permission to write.
            ["acl", "setuser", "default", "-set"],
            ["acl", "setuser", "default", "+set"],
        ),
    ] {
        let run = |command: [&str; 4]| {
            let words = command.iter().filter(|word| !word.is_empty());
            redis.run(&words.copied().collect::<Vec<_>>());
        };
        run(refuse);
        eventually("it is noticed", async || is_unavailable(&lock, "a").await).await;
        run(allow);
        eventually("it is used again", async || {
            !is_unavailable(&lock, "b").await
        })
        .await;
    }
}

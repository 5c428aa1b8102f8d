//! The optional Redis lock. Deliveries succeed even if Redis is down.

use sekali_testkit::redis::Redis;

use crate::support::{ORDERS, Server, Start, at_once, eventually, hook, order};

/// The longest timeout that a lock may have.
const PATIENT: &str = "ttl = '30s'\ntimeout = '6s'";

fn with_lock(url: &str, more: &str) -> String {
    // Indent `url`, or `Start` would replace it as the store's.
    format!("{ORDERS}\n# accept: ignored_key\n[lock]\n  url = \"{url}\"\n{more}\n")
}

fn send(server: &Server, id: &str) -> String {
    hook(id, order(id, 1, "paid")).send(server).says()
}

fn is_up(server: &Server) -> bool {
    server.metric("sekali_lock_up ") == 1.0
}

#[test]
#[ignore = "needs Redis"]
fn a_redis_outage_is_reported_and_fails_no_delivery() {
    let redis = Redis::start(&[]);
    let server = Start::new(&with_lock("env:REDIS_URL", PATIENT))
        .env("REDIS_URL", &redis.url())
        .serve();
    eventually("Redis is seen", || is_up(&server));
    assert_eq!(server.metric("sekali_lock_total{outcome=\"held\"} "), 0.0);
    assert_eq!(send(&server, "a"), "202 accepted");
    let (folder, port) = redis.kill();
    eventually("it is seen to be away", || !is_up(&server));
    assert_eq!(send(&server, "b"), "202 accepted");
    assert_eq!(server.internal("/readyz").status, 200);
    server.wait_for_log("Redis is unavailable");
    let _redis = Redis::resume(folder, port, &[]);
    eventually("it is seen again", || is_up(&server));
    assert_eq!(send(&server, "b"), "200 duplicate");
    server.wait_applied();
    let log = server.wait_for_log("Redis is back");
    assert_eq!(log.matches("Redis is unavailable").count(), 1, "{log}");
    assert_eq!(log.matches("Redis is back").count(), 1, "{log}");
}

#[test]
fn an_unreachable_lock_does_not_delay_the_start() {
    let url = format!(
        "redis://:fake-password@127.0.0.1:{}",
        sekali_testkit::free_port()
    );
    let server = Server::start(&with_lock(&url, ""));
    assert_eq!(send(&server, "a"), "202 accepted");
    eventually("it is told", || {
        server.log().contains("Redis is unavailable")
    });
    assert!(!is_up(&server));
    assert!(!server.log().contains("fake-password"), "{}", server.log());
}

#[test]
fn without_a_lock_there_are_no_lock_metrics() {
    let server = Server::start(ORDERS);
    assert!(!server.internal("/metrics").text().contains("sekali_lock"));
}

#[test]
fn a_lock_that_cannot_work_is_refused_at_the_start() {
    let url = "redis://127.0.0.1:6379";
    for (url, more, says) in [
        (url, "ttl = \"5s\"", "lock.ttl: must be between 10s and 30s"),
        (url, "timeout = \"10s\"", "lock.timeout"),
        (
            "memcached://x",
            "",
            "lock.url: expected a URL like redis://",
        ),
        (
            "env:NOT_THERE",
            "",
            "lock.url: the variable NOT_THERE is not set",
        ),
    ] {
        let refusal = Start::new(&with_lock(url, more)).refusal();
        assert!(refusal.contains(says), "{refusal}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn concurrent_synchronous_duplicates_meet_at_the_redis_lock() {
    let redis = Redis::start(&[]);
    let synchronous = with_lock(&redis.url(), PATIENT)
        .replace("id = \"orders\"", "id = \"orders\"\nmode = \"sync\"");
    let server = Server::start(&synchronous);
    eventually("Redis is seen", || is_up(&server));
    let says = at_once(8, |_| send(&server, "twin"));
    for says in &says {
        let is_right = says == "200 processed" || says.starts_with("429 in_progress");
        assert!(is_right, "{says}");
    }
    assert_eq!(server.writes("twin"), 1);
    assert!(server.metric("sekali_lock_total{outcome=\"held\"} ") >= 1.0);
    // Without Redis the unique key decides, and nobody waits.
    redis.kill();
    let says = at_once(8, |_| send(&server, "other"));
    assert!(says.contains(&"200 processed".to_owned()), "{says:?}");
    assert_eq!(server.writes("other"), 1);
}

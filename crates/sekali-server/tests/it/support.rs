//! Shared test helpers.
//!
//! [`Start`] prepares a folder and starts a [`Server`]. [`Hook`] signs and sends deliveries, and
//! [`Connection`] sends raw HTTP. [`TestStore`] is a database on a shared server, and [`Database`]
//! is a server that a test may stop. [`Shop`] is a receiver with its store.

use std::time::{Duration, Instant};

mod application;
mod config;
mod connection;
pub(crate) mod counted;
mod database;
mod faults;
mod group;
mod hook;
mod language;
mod pair;
mod server;
mod shared;
mod shop;
mod start;
pub(crate) mod steps;
mod stores;
mod terminal;
mod tls;

pub(crate) use application::{Application, Asked};
pub(crate) use config::{
    ORDERS, ORDERS_SECRET, RESEARCH, RESEARCH_SECRET, SCHEMA, order, orders_with,
};
pub(crate) use connection::{Connection, Reply};
pub(crate) use database::{Database, Hold, Kind};
pub(crate) use faults::{break_writes, mend_writes};
pub(crate) use group::Group;
pub(crate) use hook::{Hook, hook, research_hook, sign};
pub(crate) use language::{Language, ROOT, installed, link_go_drivers, pdo_dsn, require_rails};
pub(crate) use pair::Pair;
pub(crate) use sekali_testkit::PATIENCE;
pub(crate) use server::{Background, Server};
pub(crate) use shared::TestStore;
pub(crate) use shop::Shop;
pub(crate) use start::{LOOPBACK_ONLY, Start, with_accepted, with_patient_limits};
pub(crate) use stores::{on_each_server, on_each_store, tests_on_servers};
pub(crate) use terminal::at_terminal;
pub(crate) use tls::{CA, TlsFiles, TlsRequest, TlsServer};

/// Returns the present time in milliseconds UTC.
pub(crate) fn now_ms() -> i64 {
    sekali_model::clock::Clock::System.now_ms()
}

/// Returns the present time in seconds UTC.
pub(crate) fn now() -> i64 {
    now_ms() / 1000
}

/// Reads a number from an environment variable, with which `./soak` asks for a longer run.
#[expect(
    clippy::disallowed_methods,
    reason = "a longer run is asked for in the environment"
)]
pub(crate) fn asked(name: &str, usual: usize) -> usize {
    std::env::var(name).ok().map_or(usual, |count| {
        count
            .parse()
            .unwrap_or_else(|_| panic!("{name} is a number, not {count}"))
    })
}

/// Waits until a condition holds. Panics with `what` if it never does.
pub(crate) fn eventually(what: &str, holds: impl FnMut() -> bool) {
    within(PATIENCE, what, holds);
}

/// Waits until nothing is pending.
/// A busy machine may take as long as it needs, provided that the count keeps falling.
fn until_drained(pending: impl Fn() -> i64, wait: impl Fn(&str, &mut dyn FnMut() -> bool)) {
    let mut left = pending();
    while left > 0 {
        let before = left;
        wait("nothing is pending", &mut || {
            left = pending();
            left < before
        });
    }
}

/// Like [`eventually`], for work that `./soak` makes longer. Returns how long the wait took.
///
/// The limit only detects a hang, so it is never below [`PATIENCE`].
pub(crate) fn within(limit: Duration, what: &str, mut holds: impl FnMut() -> bool) -> Duration {
    assert!(limit >= PATIENCE, "a test does not assert a speed");
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < limit, "not true in {limit:?}: {what}");
        std::thread::sleep(sekali_testkit::pause_after(began.elapsed()));
    }
    began.elapsed()
}

/// Checks that a text contains a substring.
#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

/// Returns what `status` has printed, without the lines that say whether lost events are checked.
pub(crate) fn without_coverage(status: &str) -> String {
    status
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("lost events of source "))
        .collect()
}

/// Checks that a server still accepts events.
pub(crate) fn assert_lives(server: &Server, id: &str) {
    let reply = hook(id, order(id, 1, "paid")).send(server);
    assert_eq!(reply.says(), "202 accepted", "after bad input");
}

/// Runs a function on many threads at once and returns what they return, in their order.
pub(crate) fn at_once<T: Send>(count: usize, run: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let start = std::sync::Barrier::new(count);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..count)
            .map(|number| {
                let start = &start;
                let run = &run;
                scope.spawn(move || {
                    start.wait();
                    run(number)
                })
            })
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect()
    })
}

//! Handlers in the application's own language: `kind = "app"`, `format = "app"`, and the libraries
//! in `libraries/`.

use serde_json::Value;

use crate::support::{Connection, Reply, Server};

mod busy_customer;
mod conformance;
mod examples;
mod libraries;
pub(crate) mod model;
mod one_at_a_time;
mod one_handler;
pub(crate) mod operations;
pub(crate) mod order;
mod released;
mod round_trips;
mod stack;
mod starters;
mod states;
mod storm;
mod under_kills;
mod waited;
mod watched;

const SECRET: &str = "fake-app-secret-for-tests";

/// Sends an event to an unsigned source, which must accept it.
pub(crate) fn post(server: &Server, source: &str, event: &Value) -> Reply {
    let json = [("Content-Type", "application/json")];
    let reply = Connection::open(server.address()).ask(
        &format!("POST /hooks/{source}"),
        &json,
        &event.to_string(),
    );
    assert!(reply.status < 300, "{event}: {}", reply.text());
    reply
}

/// Lists all orders of the numbers below `len`.
fn permutations(len: usize) -> Vec<Vec<usize>> {
    let Some(last) = len.checked_sub(1) else {
        return vec![Vec::new()];
    };
    let with_last = |shorter: Vec<usize>| {
        (0..len).map(move |at| [&shorter[..at], &[last], &shorter[at..]].concat())
    };
    permutations(last).into_iter().flat_map(with_last).collect()
}

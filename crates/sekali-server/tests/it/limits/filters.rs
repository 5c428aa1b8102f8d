//! Filters of jq are bounded in time, memory and depth.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;

use super::{FILTERED, helpers};
use crate::support::{Background, ORDERS, Server, assert_has, assert_lives, eventually, hook};

const ENDLESS: &str = "any(range(1e15); false)";

fn ending(server: &Server, id: &str, body: &str) -> String {
    assert_eq!(hook(id, body).to("filtered").send(server).status, 202);
    server.wait_applied();
    server.column("select concat_ws(' ', processing_status, status_reason, attempts, error_message) from webhook_inbox where event_id = ?", &[&id]).remove(0)
}

#[test]
fn a_filter_that_takes_too_much_memory_fails_only_its_event() {
    let server = Server::start(&format!(
        "[worker]\nfilter_timeout = '30s'\nfilter_memory = '128MiB'\n{FILTERED}"
    ));
    for body in [
        r#"{"times":300000000}"#,
        r#"{"times":900000000000000}"#,
        r#"{"deep":true}"#,
    ] {
        let ending = ending(&server, body, body);
        assert_has(&ending, "dead_letter condition_failed 1");
        assert_has(&ending, "more than 128 MiB");
    }
    assert_eq!(
        ending(&server, "small", r#"{"times":10000000}"#),
        "processed unchanged 1"
    );
}

#[test]
fn a_filter_that_runs_out_of_time_is_tried_again_and_then_fails_its_event() {
    let transform = format!(
        "[[source.effect]]\nkind = 'message'\nto = 'out'\ntransform = '{ENDLESS}'\n[[destination]]\nid = 'out'\nkind = 'file'\npath = 'out.jsonl'"
    );
    let head = &FILTERED[..FILTERED.find("[[source.effect]]").unwrap()];
    for source in [FILTERED, &format!("{head}{transform}")] {
        let server = Server::start(&format!("[worker]\nfilter_timeout = '200ms'\n{source}"));
        let ending = ending(&server, "slow", r#"{"slow":true}"#);
        assert_has(&ending, "dead_letter effect_timeout 3");
        assert_has(&ending, "worker.filter_timeout");
    }
}

#[test]
fn a_selection_skips_an_event_whose_filter_runs_out_of_time() {
    let mut server = Server::start(FILTERED);
    ending(&server, "some", "{}");

    // No limit is both short and safe for a filter that has to finish. So the replay is stored
    // under a long limit while no server runs, and only then gets its endless filter.
    server.kill9();
    let replay = [
        "events",
        "replay",
        "--force",
        "--yes",
        "--because",
        "a test",
    ];
    let replay_where = |filter| [&replay[..], &["--where", filter]].concat();
    server.start.succeeds(&replay_where("true"));
    server.edit(&format!(
        "update webhook_replays set payload_filter = '{ENDLESS}'"
    ));

    server.reconfigure(&format!("[worker]\nfilter_timeout = '200ms'\n{FILTERED}"));
    server.restart();
    eventually("the replay passes it over", || {
        server.count("select passed_over from webhook_replays", &[]) == 1
    });
    let export = ["events", "export", "--where", ENDLESS];
    assert_has(&server.start.succeeds(&export), "skipped some");
    assert_has(&server.start.fails(&replay_where(ENDLESS)), "skipped some");
}

#[test]
fn a_replay_goes_on_after_an_event_that_its_filter_cannot_judge() {
    let mut server = Server::start(FILTERED);
    ending(&server, "damaged", r#"{"wanted":1}"#);
    ending(&server, "other", "{}");
    ending(&server, "wanted", r#"{"wanted":2}"#);

    // A damaged body is skipped like one whose filter runs out of time, and needs no short limit.
    server.kill9();
    let replay = "events replay --force --yes --because test --where .wanted";
    server.start.succeeds(&Vec::from_iter(replay.split(' ')));
    server.edit("drop trigger webhook_payloads_append_only");
    server.edit("update webhook_payloads set body = x'7b' where seq = 1");
    server.restart();

    let counts = "select replayed || ' replayed, ' || passed_over || ' skipped' \
        from webhook_replays where ended_at is not null";
    eventually("the replay ends", || !server.column(counts, &[]).is_empty());
    assert_eq!(server.column(counts, &[]), ["1 replayed, 1 skipped"]);
}

#[test]
fn a_filter_that_never_ends_holds_up_no_other_source_and_dies_with_the_server() {
    let other = ORDERS.replacen("kind =", "condition = '.status'\nkind =", 1);
    let mut server = Server::start(&format!(
        "[worker]\ncount = 1\nfilter_timeout = '1h'\n{FILTERED}{other}"
    ));
    for number in 0..4 {
        hook(&format!("slow-{number}"), r#"{"slow":true}"#)
            .to("filtered")
            .send(&server);
        let id = format!("other-{number}");
        assert_lives(&server, &id);
        eventually("the other source goes on", || {
            server.status(&id) == "processed"
        });
    }
    assert_eq!(server.internal("/metrics").status, 200);
    let helpers = helpers(&server);
    assert!(!helpers.is_empty());
    server.kill9();
    eventually("the helpers end", || {
        helpers
            .iter()
            .all(|process| std::fs::read_link(format!("{process}/exe")).is_err())
    });
}

#[test]
fn a_helper_ends_if_its_server_died_before_it_started() {
    // The socket stays open, because a filter that never ends would not notice that it is closed.
    let (_ours, theirs) = UnixStream::pair().unwrap();
    // Under a memory limit, the helper could also end because its thread does not start.
    let no_limit = u64::MAX.to_string();
    let another_parent = (std::process::id() + 1).to_string();
    let helper = Command::new(env!("CARGO_BIN_EXE_sekali"))
        .args(["--sekali-filter-helper", &no_limit, &another_parent])
        .stdin(OwnedFd::from(theirs))
        .spawn();
    let mut helper = Background(helper.unwrap());
    eventually("the helper ends", || helper.0.try_wait().unwrap().is_some());
    assert_eq!(helper.0.wait().unwrap().code(), Some(1));
}

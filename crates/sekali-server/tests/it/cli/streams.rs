//! `send` sends as it reads, and does not hold its input in memory.

use std::io::Write as _;
use std::process::Stdio;

use super::{alone, ended, spawn};
use crate::support::{Background, ORDERS, Server, Start, eventually, order};

fn send(server: &Server, more: &[&str]) -> Background {
    let url = server.url("/hooks/orders");
    let mut command = server.start.command(&[
        "send",
        "--url",
        &url,
        "--secret=env:ORDERS_SECRET",
        "--id=/entity_id",
    ]);
    spawn(command.args(more).stdin(Stdio::piped()))
}

fn stored(server: &Server) -> i64 {
    server.count("select count(*) from webhook_inbox", &[])
}

#[test]
fn a_pipe_is_sent_while_it_is_open_and_up_to_a_faulty_line() {
    let server = Server::start(ORDERS);
    let mut sender = send(&server, &["--duplicates=1", "--concurrency=4", "-"]);
    let mut pipe = sender.0.stdin.take().unwrap();
    for count in 1..=2 {
        writeln!(pipe, "{}\n", order(&format!("o-{count}"), 1, "paid")).unwrap();
        eventually("the line is sent", || stored(&server) == count);
    }
    writeln!(pipe, "{{}}").unwrap();
    let ran = ended(sender);
    ran.assert(1, "4 sent");
    ran.assert(1, "line 5 of standard input");
}

#[test]
fn a_file_with_a_faulty_line_is_not_sent_in_part() {
    let lines = format!("{}\n{{}}", order("o-1", 1, "paid"));
    let server = Start::new(ORDERS).file("bad.ndjson", lines).serve();
    ended(send(&server, &["bad.ndjson"])).assert(1, "line 2 of bad.ndjson");
    ended(send(&server, &["bad.ndjson", "--shuffle"])).assert(1, "line 2 of bad.ndjson");
    assert_eq!(stored(&server), 0);
}

#[test]
fn a_large_file_is_not_held_in_memory() {
    const FILE_KIB: usize = 128 << 10;
    let line = order("o-1", 1, &"x".repeat(64 << 10)) + "\n";
    let server = Start::new(ORDERS)
        .file("large.jsonl", line.repeat(FILE_KIB / 64))
        .serve();
    let deliveries = || server.count("select count(*) from webhook_deliveries", &[]);
    for option in ["--duplicates=1", "--shuffle"] {
        let before = deliveries();
        let sender = send(
            &server,
            &[
                "large.jsonl",
                "--rate=0.01",
                "--id-header=none",
                "--header=X-Webhook-Id:e",
                option,
            ],
        );
        eventually("the first event is sent", || deliveries() > before);
        let status = std::fs::read_to_string(format!("/proc/{}/status", sender.0.id())).unwrap();
        let (_, peak) = status.split_once("VmHWM:").unwrap();
        let kib: usize = peak.split_whitespace().next().unwrap().parse().unwrap();
        assert!(kib < FILE_KIB, "{option}: {kib} KiB");
    }
}

#[test]
fn a_seed_gives_the_same_order_with_and_without_a_temporary_folder() {
    let mut expected = ["1", "1", "22", "22", "333", "333"];
    fastrand::Rng::with_seed(7).shuffle(&mut expected);
    for folder in [".", "missing"] {
        let start = Start::new(ORDERS)
            .file("e.jsonl", "1\r\n22\n \n333")
            .env("TMPDIR", folder);
        let ran = alone(
            &start,
            &[
                "send",
                "--source=orders",
                "--print",
                "--duplicates=1",
                "--shuffle=7",
                "e.jsonl",
            ],
        );
        let bodies: Vec<_> = ran
            .out
            .lines()
            .map(|line| line.parse::<serde_json::Value>().unwrap()["body"].take())
            .collect();
        assert_eq!(bodies, expected, "{}", ran.err);
    }
}

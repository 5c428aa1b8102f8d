//! Write errors on standard output, and escaping of control characters.

use std::fs::File;
use std::io::Read as _;

use super::{beside, ended, spawn};
use crate::support::{ORDERS, Server, Start, hook, order};

const PRINT: &str = "send --source orders --print one.json";

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

fn server_with_event(entity: &str) -> Server {
    let event = order(entity, 1, "paid");
    let server = Start::new(ORDERS).file("one.json", &event).serve();
    assert_eq!(hook("e", event).send(&server).status, 202);
    server.wait_applied();
    server
}

#[test]
fn a_full_disk_fails_a_command_and_a_closed_pipe_does_not() {
    let server = server_with_event("o-1");
    for line in [
        "events list",
        "events list --json",
        "events tail",
        "events tail --json",
        "events export",
        "token create ada",
        "completions bash",
        "check",
        "--help",
        "--version",
        PRINT,
    ] {
        println!("sekali {line}");
        let mut command = server.start.command(&words(line));
        let full = File::options().write(true).open("/dev/full").unwrap();
        ended(spawn(command.stdout(full))).assert(1, "could not write");
        let (_, closed) = std::io::pipe().unwrap();
        let mut command = server.start.command(&words(&line.replace("ada", "bob")));
        ended(spawn(command.stdout(closed))).assert(0, "");
    }
    // No further event is needed for `tail` to notice.
    let mut tail = spawn(&mut server.start.command(&["events", "tail"]));
    tail.0.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    ended(tail).assert(0, "");
}

#[test]
fn bidi_marks_and_line_separators_are_escaped() {
    let server = server_with_event("a\u{202e}\u{2028}b");
    for line in [
        "events list",
        "events show e --body",
        "events list --source a\u{202e}\u{2028}b",
    ] {
        beside(&server, &words(line)).assert(0, r"a\u{202e}\u{2028}b");
    }
    for line in ["events list --json", "events export", PRINT] {
        let ran = beside(&server, &words(line));
        ran.assert(0, r"a\u202e\u2028b");
        assert!(ran.json().to_string().contains("a\u{202e}\u{2028}b"));
    }
}

#[test]
fn a_table_fits_columns_and_is_unlimited_in_a_pipe() {
    let entity = "0123456789".repeat(4);
    let server = server_with_event(&entity);
    let mut piped = server.start.command(&["events", "list"]);
    assert_eq!(
        ended(spawn(piped.env("COLUMNS", "80"))).out.lines().count(),
        2
    );
    let ran = super::at_terminal(&server, "events show e");
    ran.assert(0, &entity);
}

#[test]
fn the_list_of_events_has_the_columns_of_the_console_at_a_terminal() {
    let server = server_with_event(&"0123456789".repeat(12));
    for (columns, limit) in [(60, 60), (80, 80), (250, 100)] {
        let ran = super::at_terminal_of(&server, "events list", columns);
        ran.assert(0, "  012345");
        let lines = Vec::from_iter(ran.out.lines().map(str::trim_end));
        let is_narrow = |line: &&str| line.chars().count() <= limit;
        assert!(lines[..3].iter().all(is_narrow), "{}", ran.out);

        let head = Vec::from_iter(
            lines[0]
                .split("  ")
                .map(str::trim)
                .filter(|name| !name.is_empty()),
        );
        if limit >= 80 {
            assert_eq!(
                head,
                [
                    "RESULT",
                    "EVENT",
                    "WHAT HAPPENED",
                    "SOURCE",
                    "ENTITY",
                    "RECEIVED"
                ]
            );
        }
        assert!(
            lines[1].starts_with("done  ") && lines[2].starts_with("#1  "),
            "{}",
            ran.out
        );
    }

    let piped = beside(&server, &words("events list")).out;
    let head = Vec::from_iter(piped.lines().next().unwrap().split_whitespace()).join(" ");
    assert_eq!(
        head,
        "NUMBER EVENT TYPE ENTITY VERSION STATUS REASON RECEIVED RESULT WHAT HAPPENED"
    );
}

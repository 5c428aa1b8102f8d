//! A receiver is restored from a backup, and its senders resend the events since then.

use crate::support::{ORDERS, Server, Start, assert_has, eventually, hook, order};

/// Counts what is applied, so that a second effect shows.
const COUNTS: &str = r#"
[[source.effect]]
kind = "sql"
order = "none"
statements = ["insert into applied (id) values (:id)"]
parameters = { id = "event:id" }
"#;

fn deliver(server: &Server, ids: std::ops::Range<usize>) {
    for number in ids {
        let (id, entity) = (format!("e-{number}"), format!("o-{}", number % 7));
        let reply = hook(&id, order(&entity, number as i64 + 1, "paid")).send(server);
        assert!((200..300).contains(&reply.status), "{}", reply.text());
    }
    server.wait_applied();
}

#[test]
fn resends_after_a_restore_have_no_second_effect() {
    let config = format!("{ORDERS}{COUNTS}");
    let schema = format!(
        "{}\ncreate table if not exists applied (id text);",
        crate::support::SCHEMA
    );
    let lost = Start::new(&config).file("schema.sql", &schema).serve();
    deliver(&lost, 0..40);
    // SQLite's own way to back up works, too.
    let backup = lost.folder().join("copy.db");
    lost.edit(&format!("vacuum into '{}'", backup.display()));
    let backup = std::fs::read(backup).unwrap();
    deliver(&lost, 40..60);
    drop(lost);
    let restored = Start::new(&config)
        .file("schema.sql", &schema)
        .file("sekali.db", backup)
        .serve();
    assert_eq!(restored.count("select count(*) from applied", &[]), 40);
    // Senders and their dashboards send the last hour again.
    deliver(&restored, 10..60);
    let applied = "select count(*) * 1000 + count(distinct id) from applied";
    assert_eq!(restored.count(applied, &[]), 60_060);
}

fn applied(server: &Server) -> i64 {
    server.count("select count(*) from webhook_inbox", &[])
}

/// Backs a server up after 40 events, and crashes it later with events in its log.
fn crashed_after_a_backup() -> Server {
    let mut server = Server::start(ORDERS);
    deliver(&server, 0..40);
    assert_has(
        &server.start.succeeds(&["backup", "copy.db"]),
        "newest event",
    );
    deliver(&server, 40..300);
    server.edit("pragma wal_checkpoint(truncate)");
    deliver(&server, 300..305);
    assert_has(
        &server.start.fails(&["restore", "copy.db"]),
        "stop `sekali serve` first",
    );
    server.kill9();
    server
}

#[test]
fn a_restore_after_a_crash_keeps_what_it_replaces() {
    let mut server = crashed_after_a_backup();
    assert_has(&server.start.fails(&["backup", "copy.db"]), "--force");
    let said = server.start.succeeds(&["restore", "copy.db"]);
    let (_, kept) = said
        .lines()
        .find_map(|line| line.split_once("the replaced files are in "))
        .expect(&said);
    server.restart();
    assert_eq!(applied(&server), 40);
    assert_eq!(server.column("pragma integrity_check", &[]), ["ok"]);

    let replaced =
        rusqlite::Connection::open(server.folder().join(kept).join("sekali.db")).unwrap();
    assert_eq!(
        replaced.query_row("select count(*) from webhook_inbox", [], |row| row.get(0)),
        Ok(305)
    );
}

#[test]
fn a_file_beside_another_file_s_log_is_not_served_and_its_own_is() {
    let mut server = crashed_after_a_backup();
    let [file, log, copy] =
        ["sekali.db", "sekali.db-wal", "copy.db"].map(|name| server.folder().join(name));
    let (own, logged) = (std::fs::read(&file).unwrap(), std::fs::read(&log).unwrap());
    std::fs::copy(copy, &file).unwrap();
    for command in ["serve", "status", "doctor"] {
        assert_has(&server.start.fails(&[command]), "sekali restore");
    }
    assert!(
        std::fs::read(&log).unwrap() == logged,
        "the log is unchanged"
    );

    std::fs::write(&file, own).unwrap();
    server.restart();
    assert_eq!(applied(&server), 305);
}

#[test]
fn a_damaged_file_is_neither_served_nor_restored() {
    let mut server = crashed_after_a_backup();
    let mut bytes = std::fs::read(server.folder().join("copy.db")).unwrap();
    let len = bytes.len();
    bytes[len / 2..len * 3 / 4].fill(0xff);
    assert_has(
        &Start::new(ORDERS).file("sekali.db", &bytes).refusal(),
        "damaged",
    );

    std::fs::write(server.folder().join("damaged.db"), bytes).unwrap();
    for (backup, why) in [
        ("damaged.db", "damaged"),
        ("sekali.toml", "not a database"),
        ("nowhere.db", "nowhere.db"),
    ] {
        assert_has(&server.start.fails(&["restore", backup]), why);
    }
    server.restart();
    assert_eq!(applied(&server), 305);
}

#[test]
fn an_interrupted_restore_is_loud_and_can_be_repeated() {
    let mut server = crashed_after_a_backup();
    std::fs::copy(
        server.folder().join("copy.db"),
        server.folder().join("sekali.db-restoring"),
    )
    .unwrap();
    assert_has(
        &server.start.fails(&["serve"]),
        "run `sekali restore` again",
    );
    server.start.succeeds(&["restore", "copy.db"]);
    server.restart();
    assert_eq!(applied(&server), 40);
}

#[test]
fn a_resend_after_a_restore_has_the_same_message_id_and_a_replay_a_new_one() {
    const TWICE: &str = "[[source.effect]]\nkind = 'message'\nto = 'out'\n[[source.effect]]\nkind = 'message'\nto = 'out'\n\
        [[destination]]\nid = 'out'\nkind = 'file'\npath = 'out.jsonl'\n";
    let mut server = Server::start(&format!("{ORDERS}{TWICE}"));
    let file = server.folder().join("out.jsonl");
    let distinct_ids = |lines: usize| {
        let read = || std::fs::read_to_string(&file).unwrap_or_default();
        eventually("the messages are sent", || read().lines().count() == lines);
        let id =
            |line: &str| serde_json::from_str::<serde_json::Value>(line).unwrap()["id"].to_string();
        read()
            .lines()
            .map(id)
            .collect::<std::collections::HashSet<_>>()
            .len()
    };
    server.start.succeeds(&["backup", "copy.db"]);
    deliver(&server, 0..1);
    assert_eq!(distinct_ids(2), 2);

    server.kill9();
    server.start.succeeds(&["restore", "copy.db"]);
    server.restart();
    deliver(&server, 1..2);
    deliver(&server, 0..1);
    assert_eq!(distinct_ids(6), 4);

    for lines in [8, 10] {
        server
            .start
            .succeeds(&["events", "replay", "e-0", "--force", "--yes"]);
        assert_eq!(distinct_ids(lines), lines - 2);
    }
}

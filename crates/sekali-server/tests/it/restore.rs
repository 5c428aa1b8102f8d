//! A receiver is restored from a backup, and its senders resend the events since then.

use crate::support::{ORDERS, Server, Start, hook, order};

/// Counts what is applied, so that a second effect shows.
const COUNTS: &str = r#"
[[source.effect]]
kind = "sql"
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
    // Back up while the server runs, as the guide says.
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

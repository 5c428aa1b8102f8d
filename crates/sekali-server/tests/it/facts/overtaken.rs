//! A bulk redrive skips a dead letter that a later event overtook while it waited for a
//! row.

use sekali_model::limits::NEVER_MS;
use serde_json::{Value, json};

use crate::support::{Connection, Server, TestStore, eventually, hook, on_each_store};

/// No order protects these rows, and each names another as its parent.
pub(crate) const NOTES: &str = "
[[source]]
id = 'notes'
scheme = 'timestamped'
secrets = ['env:ORDERS_SECRET']
map = { event_id = '/id', entity_id = '/entity' }
retry = { max_attempts = 1 }
[[source.effect]]
kind = 'upsert'
table = 'notes'
key = { id = '/entity' }
columns = { parent = '/parent' }
order = 'none'
";
pub(crate) const TABLE: &str = "create table notes (id varchar(9) primary key, parent varchar(9), check (id <> 'bad'), \
    foreign key (parent) references notes (id)); insert into notes (id) values ('root')";
pub(crate) const NOTE: &str = "A bulk retry skips 1 overtaken event";

const ADMIN: &str = "[admin]\n listen = '127.0.0.1:0'\n";

on_each_store! {
    only_a_redrive_by_id_takes_it: rule;
    the_mark_ends_with_its_dead_letter: rule;
    only_a_forced_replay_takes_it: rule;
}

fn send(server: &Server, id: &str, entity: &str, parent: &str) {
    let body = json!({ "id": id, "entity": entity, "parent": parent });
    assert_eq!(
        hook(id, body.to_string()).to("notes").send(server).status,
        202
    );
}

/// Makes two dead letters with the reason `constraint`: `first` is overtaken, and `refused`
/// violates a check.
pub(crate) fn overtake(server: &Server, query: impl Fn(&str) -> String) {
    let count = |condition| {
        query(&format!(
            "select count(*) from webhook_inbox where {condition}"
        ))
    };
    send(server, "first", "n", "late");
    eventually("it waits", || {
        count("status_reason = 'waiting_for_row'") == "1"
    });
    send(server, "second", "n", "root");
    send(server, "refused", "bad", "root");
    eventually("the later event has won", || {
        count("processing_status in ('ignored_out_of_order', 'dead_letter')") == "2"
    });
    // This is what the migration leaves instead.
    query(&format!(
        "update webhook_inbox set processing_status = 'dead_letter', status_reason = 'constraint', next_attempt_at = {NEVER_MS}, \
         overtaken_at = processed_at where event_id = 'first'"
    ));
}

fn start(store: &TestStore) -> Server {
    store.run(TABLE);
    let server = store.receiver(&format!("{NOTES}{ADMIN}"), "").serve();
    overtake(&server, |sql| {
        if sql.starts_with("update") {
            store.run(sql);
            String::new()
        } else {
            store.query(sql)
        }
    });
    server
}

/// Lists the events that were redriven.
pub(crate) fn redrives(store: &TestStore) -> String {
    store.query(
        "select distinct event_id from webhook_inbox join webhook_attempts on inbox_seq = seq \
         where reason = 'redriven' order by 1",
    )
}

/// Returns how many events a bulk redrive would take, and how many it would skip.
fn dry_run(server: &Server) -> (i64, i64) {
    let printed = server.run(&["events", "redrive", "--dry-run", "--json"]);
    let counted: Value = serde_json::from_slice(&printed.stdout).unwrap();
    let number = |name: &str| counted[name].as_i64().unwrap_or(0);
    (number("count"), number("overtaken"))
}

fn only_a_redrive_by_id_takes_it(store: &TestStore) {
    let server = start(store);
    send(&server, "parent", "late", "root");
    assert_eq!(dry_run(&server), (1, 1));
    for (filter, events) in [
        (["--reason", "constraint"], "1 event"),
        (["--id", "first"], "0 events"),
    ] {
        let said = server
            .start
            .succeeds(&[["events", "redrive"], filter].concat());
        assert!(
            said.contains(&format!("{events} will be retried\n{NOTE}")),
            "{said}"
        );
        store.wait_applied();
    }
    assert_eq!(redrives(store), "refused");
    assert_eq!(
        store.query("select parent from notes where id = 'n'"),
        "root"
    );

    server.start.succeeds(&["events", "redrive", "first"]);
    store.wait_applied();
    assert_eq!(
        store.query("select parent from notes where id = 'n'"),
        "late"
    );
}

fn only_a_forced_replay_takes_it(store: &TestStore) {
    let server = start(store);
    send(&server, "parent", "late", "root");
    store.wait_applied();
    let replay = |more: &[&str]| {
        let replay = ["events", "replay", "--id=first", "--because=test"];
        let said = server.start.succeeds(&[&replay, more].concat());
        (said, store.query("select parent from notes where id = 'n'"))
    };
    for filter in [&["--wait"][..], &["--wait", "--where", ".entity == \"n\""]] {
        let (said, parent) = replay(filter);
        assert!(said.contains("leaves out 1 event: overtaken"), "{said}");
        assert_eq!(parent, "root");
    }
    let (said, _) = replay(&["--dry-run", "--where", ".entity == \"other\""]);
    assert!(!said.contains("overtaken"), "{said}");
    let (said, parent) = replay(&["--wait", "--force"]);
    assert!(!said.contains("overtaken"), "{said}");
    assert_eq!(parent, "late");
}

fn the_mark_ends_with_its_dead_letter(store: &TestStore) {
    let server = start(store);
    assert_eq!(dry_run(&server), (1, 1));
    server
        .start
        .succeeds(&["events", "erase", "first", "--yes"]);
    assert_eq!(dry_run(&server), (1, 0));
}

#[test]
fn the_api_and_the_console_say_that_it_is_skipped() {
    let store = TestStore::sqlite();
    let server = start(&store);
    let made = server.run(&["token", "create", "ada", "--role", "operator"]);
    let token = String::from_utf8(made.stdout).unwrap().trim().to_owned();
    let ask = |request: &str, headers: &[(&str, &str)], body: &str| {
        Connection::open(&server.admin_address()).ask(request, headers, body)
    };
    let bearer = format!("Bearer {token}");
    // The second answer is the stored one.
    for _ in 0..2 {
        let headers = [("Authorization", &*bearer), ("Idempotency-Key", "k")];
        let answer = ask("POST /api/v1/events/redrive", &headers, "{}").json();
        assert_eq!([&answer["count"], &answer["overtaken"]], [1, 1], "{answer}");
        assert!(
            answer["note"].as_str().unwrap().starts_with(NOTE),
            "{answer}"
        );
    }
    store.wait_applied();

    let login = ask("POST /login", &[], &format!("token={token}"));
    let cookie = login
        .header("set-cookie")
        .unwrap()
        .split(';')
        .next()
        .unwrap();
    let session = [("Cookie", cookie)];
    let failures = ask("GET /failures", &session, "").text();
    assert!(failures.contains(NOTE), "{failures}");
    assert_eq!(failures.matches(">Retry 1<").count(), 1, "{failures}");
    let key = failures.split("name=\"form\" value=\"").nth(1).unwrap();
    let key = key.split('"').next().unwrap();
    for selection in ["status=dead_letter", "seqs=1.3"] {
        let sent = ask(
            "POST /events/redrive",
            &session,
            &format!("form={key}&{selection}"),
        );
        let page = ask(
            &format!("GET {}", sent.header("location").unwrap()),
            &session,
            "",
        )
        .text();
        assert!(
            page.contains("Retry of 1 event") && page.contains(NOTE),
            "{page}"
        );
        store.wait_applied();
    }
    assert_eq!(redrives(&store), "refused");
}

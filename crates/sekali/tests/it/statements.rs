//! Users' SQL statements, run for a batch of events, have the same result as if the events ran one
//! by one.

use futures_util::future::join_all;

use super::support::{Options, Rig, sources};

const TABLES: &str = "
    create table places (id text primary key, place bigint not null unique);
    create table stock (id text primary key, n bigint not null check (n >= 0));
    create table told (id text primary key);";

const SOURCE: &str = r#"
[[source]]
id = "pay"
scheme = "timestamped"
secrets = ["test"]
[source.map]
event_id = "/id"
event_type = "/type"
entity_id = "/id"
"#;

/// How many events are sent at once.
const EVENTS: usize = 24;

async fn rig(effects: &str) -> Rig {
    let options = Options {
        setup: TABLES,
        ..Options::default()
    };
    let rig = Rig::with(sources(&format!("{SOURCE}{effects}")), options).await;
    let all = "insert into stock (id, n) values ('all', 10)";
    rig.script(all).await.unwrap();
    rig
}

/// Sends one event per entity, all at once, so that they are queued together.
async fn send(rig: &Rig, type_of: impl Fn(usize) -> &'static str) {
    send_many(rig, EVENTS, type_of).await;
}

async fn send_many(rig: &Rig, events: usize, type_of: impl Fn(usize) -> &'static str) {
    let sent = (0..events).map(|number| {
        let event_type = type_of(number);
        rig.accept(
            "pay",
            format!(r#"{{"id":"e{number}","type":"{event_type}"}}"#),
        )
    });
    join_all(sent).await;
    rig.drain().await;
}

async fn count(rig: &Rig, what: &str) -> String {
    rig.column(&format!("select count(*) from {what}")).await
}

#[tokio::test]
async fn each_event_sees_what_the_ones_before_it_did() {
    let rig = rig(r#"
[[source.effect]]
kind = "sql"
order = "none"
statements = [
    "insert into places (id, place) select :id, count(*) from places",
    "update stock set n = n + (select place from places where id = :id) where id = 'all'",
]
parameters.id = "/id"
"#)
    .await;
    send(&rig, |_| "paid").await;
    let places = rig.column("select place from places order by place").await;
    let expected: Vec<String> = (0..EVENTS).map(|place| place.to_string()).collect();
    assert_eq!(places, expected.join(" "));
    let sum = 10 + EVENTS * (EVENTS - 1) / 2;
    assert_eq!(rig.column("select n from stock").await, sum.to_string());
}

#[tokio::test]
async fn a_failing_event_does_not_fail_others() {
    let rig = rig(r#"
[[source.effect]]
kind = "sql"
order = "none"
no_row = "skip"
when = ["sold"]
statements = ["update stock set n = n - 1 where id = 'all'", "insert into told (id) values (:id)"]
parameters.id = "/id"

[[source.effect]]
kind = "sql"
order = "none"
when = ["counted"]
statements = ["insert into places (id, place) select :id, count(*) from places"]
parameters.id = "/id"
"#)
    .await;
    // Ten items are in stock, and twelve are sold.
    send(&rig, |number| ["sold", "counted"][number % 2]).await;
    assert_eq!(rig.column("select n from stock").await, "0");
    assert_eq!(count(&rig, "told").await, "10");
    assert_eq!(count(&rig, "places").await, "12");
    let refused =
        "webhook_inbox where processing_status = 'dead_letter' and status_reason = 'constraint'";
    assert_eq!(count(&rig, refused).await, "2");
}

#[tokio::test]
async fn each_event_gets_its_own_outcome() {
    let rig = rig(r#"
[[source.effect]]
kind = "sql"
order = "none"
no_row = "skip"
only_if_changed = true
statements = ["update stock set n = n - 1 where id = 'all' and n > 0", "insert into told (id) values (:id)"]
parameters.id = "/id"
"#)
    .await;
    send(&rig, |_| "sold").await;
    assert_eq!(count(&rig, "told").await, "10");
    let unchanged = EVENTS - 10;
    let inbox =
        "webhook_inbox where processing_status = 'processed' and status_reason = 'unchanged'";
    assert_eq!(count(&rig, inbox).await, unchanged.to_string());
    let told = rig.column("select id from told order by id").await;
    for id in (0..EVENTS).map(|number| format!("e{number}")) {
        let was_sold = told.split(' ').any(|sold| sold == id);
        let expected = if was_sold { "applied" } else { "unchanged" };
        let story = rig.story(&id).await;
        assert_eq!(story.attempts[0].decisions[0]["decision"], expected, "{id}");
    }
}

#[tokio::test]
async fn a_failing_event_does_not_change_the_outcomes_of_others() {
    let rig = rig(r#"
[[source.effect]]
kind = "sql"
order = "none"
no_row = "skip"
when = ["sold"]
only_if_changed = true
statements = ["update stock set n = n - 1 where id = 'all' and n > 0", "insert into told (id) values (:id)"]
parameters.id = "/id"

[[source.effect]]
kind = "sql"
order = "none"
no_row = "skip"
when = ["broken"]
statements = ["update stock set n = -1 where id = 'all'"]
"#)
    .await;
    // Enough events that both kinds share a transaction.
    send_many(&rig, 200, |number| match number % 20 {
        19 => "broken",
        _ => "sold",
    })
    .await;
    assert_eq!(count(&rig, "told").await, "10");
    let of = |what: &str| format!("webhook_inbox where status_reason = '{what}'");
    assert_eq!(count(&rig, &of("constraint")).await, "10");
    assert_eq!(count(&rig, &of("unchanged")).await, "180");
}

#[tokio::test]
async fn a_statement_may_return_rows() {
    let rig = rig(r#"
[[source.effect]]
kind = "sql"
order = "none"
statements = ["select n from stock -- :id", "insert into told (id) values (:id)"]
parameters.id = "/id"
"#)
    .await;
    send(&rig, |_| "paid").await;
    assert_eq!(count(&rig, "told").await, EVENTS.to_string());
}

/// Two sources share a statement. One of them also has a second statement with an extra parameter.
#[tokio::test]
async fn the_same_statement_works_with_different_parameter_sets() {
    let machine = r#"
[[source.effect]]
kind = "transition"
state = "/type"
initial = "open"
transitions = { open = ["paid"], paid = ["back"] }
on.paid = ["update stock set n = n - 1 where id = 'all' and :id <> ''"]
"#;
    let plain = format!("{machine}parameters = {{ id = \"/id\" }}\n");
    let more = "on.back = [\"insert into told (id) values (:why)\"]\nparameters = { id = \"/id\", why = { from = \"/why\", optional = true } }\n";
    let other = SOURCE.replace("\"pay\"", "\"other\"");
    let rig = rig(&format!("{plain}{other}{machine}{more}")).await;
    for source in ["pay", "other", "pay", "other"] {
        let id = format!("{source}-{}", fastrand::u32(..));
        rig.accept(source, format!(r#"{{"id":"{id}","type":"paid"}}"#))
            .await;
        rig.drain().await;
        assert_eq!(rig.status_and_reason(&id).await.0, "processed", "{id}");
    }
    assert_eq!(rig.column("select n from stock").await, "6");
}

#[tokio::test]
async fn different_effects_in_a_batch_run_in_event_order() {
    let rig = rig(r#"
[[source.effect]]
kind = "sql"
order = "none"
when = ["made"]
statements = ["insert into places (id, place) select :id, count(*) from places"]
parameters.id = "/id"

[[source.effect]]
kind = "sql"
order = "none"
when = ["counted"]
statements = ["insert into told (id) select concat(:id, '-', count(*)) from places"]
parameters.id = "/id"
"#)
    .await;
    send(&rig, |number| ["made", "counted"][number % 2]).await;
    // Each `counted` event follows one more `made` event.
    let mut expected: Vec<String> = (1..EVENTS)
        .step_by(2)
        .map(|number| format!("e{number}-{}", number.div_ceil(2)))
        .collect();
    expected.sort();
    assert_eq!(
        rig.column("select id from told order by id").await,
        expected.join(" ")
    );
}

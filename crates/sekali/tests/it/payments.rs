//! SQL effects and state machines, with an order's payments as the example.

use std::collections::BTreeSet;

use futures_util::FutureExt as _;
use sekali_model::machine::{Machine, Step};

use super::support::{Options, Rig, sources};

const TABLES: &str = "
    create table orders (id text primary key, status text, total text, paid_at text);
    create table stock (id text primary key, n bigint);";

/// A source of payments with its effects.
fn payments(effects: &str) -> String {
    format!(
        r#"
[[source]]
id = "pay"
scheme = "timestamped"
secrets = ["test"]
[source.map]
event_id = "/id"
event_type = "/type"
entity_id = "/order"
{effects}"#
    )
}

const STATEMENTS: &str = r#"
[[source.effect]]
kind = "sql"
order = "none"
no_row = "skip"
when = ["payment.*"]
statements = [
    "update orders set status = 'PAID', total = :total, paid_at = :at where id = :order and status <> 'PAID'",
    "update stock set n = n - :pieces where id = :order",
]
only_if_changed = true
parameters.order = "/order"
parameters.total = { from = "/total", type = "text" }
parameters.at = { from = "/at", optional = true }
parameters.pieces = { from = "/pieces", type = "integer" }
"#;

const STEPS: &str = r#"
[[source.effect]]
kind = "transition"
state = "/status"
values = { SUCCESS = "paid", FAILED = "failed", EXPIRED = "expired", REFUND = "refunded" }
initial = "pending"
transitions = { pending = ["paid", "failed", "expired"], failed = ["paid"], paid = ["refunded"] }
"#;

const MIRROR: &str = r#"
table = "orders"
key = { id = "/order" }
column = "status"
on = { paid = ["update stock set n = n - 1 where id = :order"], expired = ["update stock set n = n + 1 where id = :order"] }
parameters = { order = "/order" }
"#;

fn options() -> Options {
    Options {
        setup: TABLES,
        ..Options::default()
    }
}

async fn rig(effects: &str) -> Rig {
    let rig = Rig::with(sources(&payments(effects)), options()).await;
    for order in ["a", "b"] {
        let sql = format!("insert into orders (id, status) values ('{order}', 'pending')");
        rig.script(&sql).await.unwrap();
        let sql = format!("insert into stock (id, n) values ('{order}', 10)");
        rig.script(&sql).await.unwrap();
    }
    rig
}

fn paid(id: &str, more: &str) -> String {
    format!(
        r#"{{"id":"{id}","type":"payment.succeeded","order":"a","total":"19.90","pieces":2{more}}}"#
    )
}

fn step(id: &str, status: &str) -> String {
    format!(r#"{{"id":"{id}","type":"payment.changed","order":"a","status":"{status}"}}"#)
}

#[tokio::test]
async fn statements_have_their_effect_once() {
    let rig = rig(STATEMENTS).await;
    // One payment, reported by two events. The first is sent twice.
    for body in [paid("e1", ""), paid("e1", ""), paid("e2", r#","at":null"#)] {
        rig.send("pay", body).await;
        rig.drain().await;
    }
    let order = rig.column("select status from orders where id = 'a'").await;
    assert_eq!(order, "PAID");
    assert_eq!(rig.column("select n from stock order by id").await, "8 10");
    assert_eq!(
        rig.column("select total from orders where id = 'a'").await,
        "19.90"
    );
    let decisions = |story: &sekali_status::reports::EventHistory| {
        story.attempts[0].decisions[0]["decision"].clone()
    };
    assert_eq!(decisions(&rig.story("e1").await), "applied");
    assert_eq!(decisions(&rig.story("e2").await), "unchanged");
}

#[tokio::test]
async fn parameters_cannot_inject_sql() {
    let rig = rig(STATEMENTS).await;
    let body = r#"{"id":"x","type":"payment.succeeded","order":"a' or '1'='1","total":"'; drop table orders; --","pieces":1}"#;
    rig.accept("pay", body.to_owned()).await;
    rig.drain().await;
    assert_eq!(
        rig.column("select status from orders order by id").await,
        "pending pending"
    );
    assert_eq!(rig.column("select n from stock order by id").await, "10 10");
}

#[tokio::test]
async fn a_parameter_of_the_wrong_type_is_a_dead_letter() {
    let rig = rig(STATEMENTS).await;
    let body = paid("odd", "").replace("\"pieces\":2", "\"pieces\":\"two\"");
    rig.accept("pay", body).await;
    rig.accept("pay", paid("good", "")).await;
    rig.drain().await;
    let event = rig.event("odd").await;
    assert_eq!(
        (event.status.as_str(), event.reason.as_deref()),
        ("dead_letter", Some("field_invalid"))
    );
    assert!(event.error_message.unwrap().contains("parameter pieces"));
    assert_eq!(rig.column("select n from stock where id = 'a'").await, "8");
}

#[tokio::test]
async fn a_condition_sees_the_document_that_a_form_holds() {
    let document = "document = { form = \"payload\" }\n[[source.effect]]";
    let condition = "condition = '.pieces == 2'\nonly_if_changed = true";
    let effects = STATEMENTS
        .replace("[[source.effect]]", document)
        .replace("only_if_changed = true", condition);
    let rig = rig(&effects).await;
    for body in [
        paid("two", ""),
        paid("one", "").replace("\"pieces\":2", "\"pieces\":1"),
    ] {
        let escaped = body.bytes().map(|byte| format!("%{byte:02X}"));
        let request = rig.sign("pay", format!("payload={}", escaped.collect::<String>()));
        let request = request.with("content-type", "application/x-www-form-urlencoded");
        rig.receive("pay", request).await.unwrap();
    }
    rig.drain().await;
    assert_eq!(rig.status_and_reason("two").await.0, "processed");
    assert_eq!(rig.status_and_reason("one").await.0, "ignored_unmatched");
    assert_eq!(rig.column("select n from stock where id = 'a'").await, "8");
}

#[tokio::test]
async fn a_cancelled_sync_request_leaves_its_event_to_the_workers() {
    let source = payments(STATEMENTS).replace("id = \"pay\"", "id = \"pay\"\nmode = \"sync\"");
    let rig = Rig::with(sources(&source), options()).await;
    let delivery = rig
        .delivery("pay", rig.sign("pay", paid("left", "")))
        .unwrap();
    let mut admitted = Box::pin(rig.engine.admission().submit(delivery));
    assert!(admitted.as_mut().now_or_never().is_none());
    // The receipt is ready, but the request never polls for it.
    rig.until("it is stored", async || {
        rig.column("select processing_status from webhook_inbox")
            .await
            == "processing"
    })
    .await;
    drop(admitted);
    rig.settled("left", "processed").await;
}

/// Returns every permutation of `items`.
fn permutations<T: Clone>(items: &[T]) -> Vec<Vec<T>> {
    if items.is_empty() {
        return vec![Vec::new()];
    }
    let mut all = Vec::new();
    for index in 0..items.len() {
        let mut rest = items.to_vec();
        let first = rest.remove(index);
        for mut order in permutations(&rest) {
            order.insert(0, first.clone());
            all.push(order);
        }
    }
    all
}

#[tokio::test]
async fn transitions_reach_the_same_state_in_every_arrival_order() {
    for settings in [String::new(), MIRROR.to_owned()] {
        let mut ends = BTreeSet::new();
        // A payment that fails, then succeeds, and is refunded later.
        for order in permutations(&["FAILED", "SUCCESS", "REFUND"]) {
            let rig = rig(&format!("{STEPS}{settings}")).await;
            for status in &order {
                rig.accept("pay", step(status, status)).await;
            }
            rig.drain().await;
            let state = if settings.is_empty() {
                rig.column("select state from webhook_entities").await
            } else {
                rig.column("select status from orders where id = 'a'").await
            };
            ends.insert(state);
            for status in order {
                let (status, reason) = rig.status_and_reason(status).await;
                let is_fine = status == "processed"
                    || (status == "ignored_transition" && reason == "state_closed");
                assert!(is_fine, "{status} {reason}");
            }
        }
        assert_eq!(ends, ["refunded".to_owned()].into());
    }
}

#[tokio::test]
async fn a_late_event_does_not_reopen_a_state() {
    let rig = rig(&format!("{STEPS}{MIRROR}")).await;
    for (id, status) in [
        ("e1", "EXPIRED"),
        ("e2", "SUCCESS"),
        ("e3", "EXPIRED"),
        ("e4", "ON_HOLD"),
    ] {
        rig.accept("pay", step(id, status)).await;
        rig.drain().await;
    }
    let status_and_reason = |status: &str, reason: &str| (status.to_owned(), reason.to_owned());
    assert_eq!(
        rig.status_and_reason("e1").await,
        status_and_reason("processed", "")
    );
    assert_eq!(
        rig.status_and_reason("e2").await,
        status_and_reason("ignored_transition", "state_closed")
    );
    assert_eq!(
        rig.status_and_reason("e3").await,
        status_and_reason("ignored_transition", "state_reached")
    );
    assert_eq!(
        rig.status_and_reason("e4").await,
        status_and_reason("ignored_unmatched", "state_unknown")
    );
    assert_eq!(
        rig.column("select status from orders order by id").await,
        "expired pending"
    );
    // Only the transition that was taken ran its statements.
    assert_eq!(rig.column("select n from stock order by id").await, "11 10");
}

#[tokio::test]
async fn a_state_in_a_user_column_is_independent_of_the_entity_state() {
    let own = STEPS.replace("kind =", "when = [\"payment.*\"]\nkind =");
    let shipped = r#"
[[source.effect]]
kind = "transition"
when = ["shipment.*"]
state = "/status"
initial = "pending"
transitions = { pending = ["SENT"] }
table = "orders"
key = { id = "/order" }
column = "status"
"#;
    let rig = rig(&format!("{own}{shipped}")).await;
    let sent = step("sent", "SENT").replace("payment.changed", "shipment.sent");
    for body in [sent, step("paid", "SUCCESS")] {
        rig.accept("pay", body).await;
        rig.drain().await;
    }
    for id in ["sent", "paid"] {
        assert_eq!(rig.status_and_reason(id).await.0, "processed", "{id}");
    }
    let status = "select status from orders where id = 'a'";
    assert_eq!(rig.column(status).await, "SENT");
    let kept = "select state from webhook_entities";
    assert_eq!(rig.column(kept).await, "paid");
}

#[tokio::test]
async fn an_early_transition_waits_and_costs_no_attempt() {
    let rig = rig(&format!("{STEPS}wait = \"1h\"")).await;
    rig.accept("pay", step("back", "REFUND")).await;
    rig.until("it waits", async || {
        rig.status_and_reason("back").await == ("received".into(), "waiting_for_transition".into())
    })
    .await;
    assert_eq!(rig.event("back").await.attempts, 0);
    rig.accept("pay", step("paid", "SUCCESS")).await;
    rig.drain().await;
    assert_eq!(
        rig.status_and_reason("back").await,
        ("processed".into(), String::new())
    );
    assert_eq!(
        rig.column("select state from webhook_entities").await,
        "refunded"
    );
    let story = rig.story("back").await;
    assert_eq!(
        story.attempts.last().unwrap().decisions[0]["step"][0],
        "paid"
    );

    // A transition that never becomes possible is ignored after the wait.
    let other = step("never", "REFUND").replace("\"order\":\"a\"", "\"order\":\"b\"");
    rig.accept("pay", other).await;
    rig.until("it waits", async || {
        rig.status_and_reason("never").await.0 == "received"
    })
    .await;
    rig.advance(3_600_001);
    rig.drain().await;
    let status_and_reason = rig.status_and_reason("never").await;
    assert_eq!(
        status_and_reason,
        ("ignored_transition".into(), "transition_timed_out".into())
    );
}

#[tokio::test]
async fn a_transition_waits_for_its_row() {
    let rig = rig(&format!("{STEPS}{MIRROR}wait = \"1h\"")).await;
    let early =
        |id: &str| step(id, "SUCCESS").replace("\"order\":\"a\"", &format!("\"order\":\"{id}\""));
    rig.accept("pay", early("soon")).await;
    rig.accept("pay", early("never")).await;
    rig.until("both wait", async || {
        let is_waiting = async |id| rig.status_and_reason(id).await.1 == "waiting_for_row";
        is_waiting("soon").await && is_waiting("never").await
    })
    .await;
    rig.script("insert into orders (id, status) values ('soon', null)")
        .await
        .unwrap();
    rig.advance(60_001);
    rig.settled("soon", "processed").await;
    assert_eq!(
        rig.column("select status from orders where id = 'soon'")
            .await,
        "paid"
    );
    rig.advance(3_600_001);
    rig.drain().await;
    assert_eq!(
        rig.status_and_reason("never").await,
        ("dead_letter".into(), "row_missing".into())
    );
}

#[tokio::test]
async fn an_invalid_statement_is_reported_at_startup() {
    let rig = rig(STATEMENTS).await;
    let wrong = STATEMENTS.replace("update stock", "update shelves");
    let error = rig
        .restart(sources(&payments(&wrong)), &[])
        .await
        .err()
        .unwrap();
    let text = sekali_model::error::chain(&error);
    assert!(
        text.starts_with("source.pay.effect[0].statements[1]: "),
        "{text}"
    );
    assert!(text.contains("shelves"), "{text}");
}

#[tokio::test]
async fn amounts_are_stored_exactly_or_refused() {
    let effect = r#"
[[source.effect]]
kind = "sql"
order = "none"
statements = ["insert into amounts (id, amount) values (:id, :amount)"]
parameters = { id = "event:id", amount = { from = "/amount", type = "decimal" } }
"#;
    let options = Options {
        setup: "create table amounts (id text primary key, amount decimal(40,20));",
        ..Options::default()
    };
    let rig = Rig::with(sources(&payments(effect)), options).await;
    for (id, amount, is_exact) in [
        ("a", "0.1", true),
        ("b", "12345678901234567890.12", true),
        ("c", "\"19.90\"", true),
        ("d", "1e2", false),
        ("e", "\"12,50\"", false),
        ("f", "\"NaN\"", false),
    ] {
        let body = format!(r#"{{"id":"{id}","type":"t","order":"a","amount":{amount}}}"#);
        rig.accept("pay", body).await;
        rig.drain().await;
        let event = rig.event(id).await;
        let is_sqlite = super::support::store_name() == "sqlite";
        let expected = match (is_exact, id) {
            // SQLite has no decimals, and would round it.
            (true, "b") if is_sqlite => ("dead_letter", Some("value_out_of_range")),
            (true, _) => ("processed", None),
            (false, _) => ("dead_letter", Some("field_invalid")),
        };
        assert_eq!(
            (event.status.as_str(), event.reason.as_deref()),
            expected,
            "{amount}"
        );
    }
    // On SQLite, an exact amount needs a text column.
    if super::support::store_name() != "sqlite" {
        let text = if super::support::store_name() == "postgres" {
            "text"
        } else {
            "char"
        };
        let query = format!("select cast(amount as {text}) from amounts order by id");
        let amounts = rig.column(&query).await;
        let amounts: Vec<&str> = amounts
            .split(' ')
            .map(|text| text.trim_end_matches('0'))
            .collect();
        assert_eq!(amounts, ["0.1", "12345678901234567890.12", "19.9"]);
    }
}

/// Returns a stream's final state by a naive method: every early transition is retried after each
/// step.
fn final_state(machine: &Machine, stream: &[&str]) -> String {
    let mut state = machine.initial().to_owned();
    let mut waiting = Vec::new();
    for next in stream {
        waiting.push(*next);
        while let Some(index) = waiting
            .iter()
            .position(|to| machine.judge(&state, to) != Step::Early)
        {
            let to = waiting.remove(index);
            if machine.judge(&state, to) == Step::Allowed {
                state = to.to_owned();
            }
        }
    }
    state
}

#[tokio::test]
async fn streams_of_payments_end_where_the_machine_says() {
    let rig = rig(&format!("{STEPS}{MIRROR}")).await;
    let source = &sources(&payments(STEPS))[0];
    let machine = source.effects[0].machine().unwrap();
    let words = [
        ("SUCCESS", "paid"),
        ("FAILED", "failed"),
        ("EXPIRED", "expired"),
        ("REFUND", "refunded"),
    ];
    let mut rng = fastrand::Rng::with_seed(7);
    let mut expected = Vec::new();
    for number in 0..60 {
        let id = format!("s{number:02}");
        rig.script(&format!(
            "insert into orders (id, status) values ('{id}', 'pending')"
        ))
        .await
        .unwrap();
        let stream: Vec<_> = (0..rng.usize(1..7))
            .map(|_| words[rng.usize(..4)])
            .collect();
        for (index, (word, _)) in stream.iter().enumerate() {
            let body = step(&format!("{id}-{index}"), word)
                .replace("\"order\":\"a\"", &format!("\"order\":\"{id}\""));
            rig.accept("pay", body).await;
            if rng.bool() {
                tokio::task::yield_now().await;
            }
        }
        let states: Vec<&str> = stream.iter().map(|(_, state)| *state).collect();
        expected.push(final_state(machine, &states));
    }
    let (expected, states) = (
        expected.join(" "),
        "select status from orders where id like 's%' order by id",
    );
    let there = async || rig.column(states).await == expected;
    rig.until("all are where the machine says", there).await;
    let moved = async || {
        let waits = "select count(*) from webhook_inbox where processing_status in ('received', 'processing') \
            and (status_reason is null or status_reason not in ('waiting_for_transition', 'waiting_for_row'))";
        rig.column(waits).await == "0"
    };
    rig.until("all are applied or wait", moved).await;
    assert_eq!(rig.column(states).await, expected, "and they stay there");
}

//! Rust handlers. Their writes commit together with the event's status, or not at all.

use std::time::Duration;

use sekali_model::event::StoredAnswer;
use sekali_sources::Source;
use sekali_sources::handler::{Event, Handled, Handler, HandlerError, Tx};

use super::support::{Options, Rig, sources};

const SETUP: &str = "create table balances (id text primary key, amount bigint);";
const SOURCE: &str = r#"
[[source]]
id = "pay"
scheme = "timestamped"
secrets = ["test"]
[source.map]
event_id = "/id"
event_type = "/type"
"#;

#[derive(serde::Deserialize)]
struct Credit {
    account: String,
    amount: i64,
    fails: Option<String>,
}

/// Credits an account, then fails in the way that the event's `fails` field names.
struct Ledger;

impl Handler for Ledger {
    type Payload = Credit;

    async fn handle(&self, event: Event<Credit>, tx: &mut Tx<'_>) -> Handled {
        let Credit {
            account,
            amount,
            fails,
        } = event.payload;
        let credit = "update balances set amount = amount + ? where id = ?";
        tx.execute(credit, &[amount.into(), account.as_str().into()])
            .await?;

        match fails.as_deref() {
            Some("later") if event.attempt == 1 => Err(HandlerError::retry_after(
                Duration::from_secs(90),
                "the bank is closed",
            )),
            Some("now") => Err(HandlerError::dead("there is no such account")),
            Some("panic") => panic!("a handler of a test"),
            // A handler that swallows a database error must not commit half a transaction.
            Some("hidden") => {
                let _ = tx.execute("update nowhere set amount = 1", &[]).await;
                Ok(StoredAnswer::ok())
            }
            Some("rollback") => {
                let _ = tx.execute("rollback", &[]).await;
                Ok(StoredAnswer::ok())
            }
            Some("database") => {
                tx.execute("update nowhere set amount = 1", &[]).await?;
                Ok(StoredAnswer::ok())
            }
            _ => Ok(StoredAnswer::json(&amount)),
        }
    }
}

fn handled() -> Vec<Source> {
    sources(SOURCE)
        .into_iter()
        .map(|source| source.handled_by(&["credit.*"], Ledger))
        .collect()
}

async fn rig() -> Rig {
    let options = Options {
        setup: SETUP,
        ..Options::default()
    };
    let rig = Rig::with(handled(), options).await;
    rig.script("insert into balances (id, amount) values ('a', 0)")
        .await
        .unwrap();
    rig
}

fn credit(id: &str, more: &str) -> String {
    format!(r#"{{"id":"{id}","type":"credit.made","account":"a","amount":5{more}}}"#)
}

async fn balance(rig: &Rig) -> String {
    rig.column("select amount from balances").await
}

#[tokio::test]
async fn a_handler_has_its_effect_once() {
    let rig = rig().await;
    for body in [credit("e", ""), credit("e", ""), credit("f", "")] {
        rig.send("pay", body).await;
    }
    let other = credit("g", "").replace("credit.made", "credit_card.seen");
    rig.accept("pay", other).await;
    rig.drain().await;
    assert_eq!(balance(&rig).await, "10");
    assert_eq!(
        rig.status_and_reason("g").await,
        ("ignored_unmatched".into(), "no_effect".into())
    );
}

#[tokio::test]
async fn a_failed_handler_is_rolled_back() {
    let rig = rig().await;
    for (id, fails) in [
        ("dead", "now"),
        ("odd", "database"),
        ("late", "later"),
        ("good", ""),
    ] {
        rig.accept("pay", credit(id, &format!(r#","fails":"{fails}""#)))
            .await;
    }
    rig.settled("good", "processed").await;
    for (id, status, reason) in [
        ("dead", "dead_letter", "handler_failed"),
        ("odd", "failed", "effect_failed"),
        ("late", "failed", "handler_failed"),
    ] {
        let event = rig.settled(id, status).await;
        assert_eq!(event.reason.as_deref(), Some(reason), "{id}");
    }
    assert_eq!(balance(&rig).await, "5");
    // The retry happens after the delay that the handler asked for, and not before.
    rig.advance(80_000);
    rig.steps.after_polls().await;
    assert_eq!(rig.event("late").await.status, "failed");
    rig.advance(10_001);
    rig.settled("late", "processed").await;
    assert_eq!(balance(&rig).await, "10");
}

#[tokio::test]
async fn a_payload_that_does_not_deserialize_is_a_dead_letter() {
    let rig = rig().await;
    rig.accept(
        "pay",
        credit("e", "").replace("\"amount\":5", "\"amount\":\"five\""),
    )
    .await;
    rig.drain().await;
    let event = rig.event("e").await;
    assert_eq!(
        (event.status.as_str(), event.reason.as_deref()),
        ("dead_letter", Some("field_invalid"))
    );
    assert!(event.error_message.unwrap().contains("five"));
}

#[tokio::test]
async fn a_panic_or_swallowed_error_does_not_block_other_events() {
    let rig = rig().await;
    let is_sqlite = super::support::store_name() == "sqlite";
    for (id, fails) in [
        ("p1", "panic"),
        ("p2", "panic"),
        ("h", "hidden"),
        ("good", ""),
    ] {
        rig.accept("pay", credit(id, &format!(r#","fails":"{fails}""#)))
            .await;
    }
    rig.settled("good", "processed").await;
    for id in ["p1", "p2"] {
        let event = rig.settled(id, "failed").await;
        assert_eq!(event.reason.as_deref(), Some("handler_failed"));
    }
    // SQLite and MySQL continue the transaction after a failed statement, so the earlier credit
    // commits.
    let hidden = if super::support::store_name() == "postgres" {
        "failed"
    } else {
        "processed"
    };
    rig.settled("h", hidden).await;
    let expected = if is_sqlite || hidden == "processed" {
        "10"
    } else {
        "5"
    };
    assert_eq!(balance(&rig).await, expected);
}

#[tokio::test]
async fn a_handler_that_rolls_back_fails_only_its_own_event() {
    let rig = rig().await;
    for (id, fails) in [
        ("one", ""),
        ("two", ""),
        ("undone", "rollback"),
        ("three", ""),
    ] {
        rig.accept("pay", credit(id, &format!(r#","fails":"{fails}""#)))
            .await;
    }
    for id in ["one", "two", "three"] {
        rig.settled(id, "processed").await;
    }
    let event = rig.settled("undone", "failed").await;
    assert_eq!(event.reason.as_deref(), Some("handler_failed"));
    assert_eq!(balance(&rig).await, "15");
}

#[tokio::test]
async fn an_error_message_with_a_nul_can_be_stored() {
    let rig = rig().await;
    let body = credit("e", "").replace("\"amount\":5", "\"amount\":\"a\\u0000b\"");
    rig.accept("pay", body).await;
    rig.drain().await;
    assert_eq!(rig.event("e").await.status, "dead_letter");
}

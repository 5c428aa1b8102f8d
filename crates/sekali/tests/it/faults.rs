//! Failures while applying. Only the faulty event fails, and it is retried or becomes a dead
//! letter.

use std::time::Duration;

use sekali_model::limits::Limits;
use sekali_testkit::PATIENCE;
use tokio::time::timeout;

use super::support::steps::APPLY;
use super::support::{
    Options, Rig, START_MS, docs, limits, source, sources, store_name, titled, update,
};

/// A trigger that refuses to insert a row titled `poison`.
pub(crate) const REFUSES_POISON: &str = "create trigger poison before insert on docs when new.title = 'poison' begin \
    select raise(abort, 'poison is refused'); end";

#[tokio::test]
async fn a_poison_event_is_a_dead_letter_and_the_others_are_applied() {
    let rig = Rig::start(&docs("")).await;
    rig.script(REFUSES_POISON).await.unwrap();
    for number in 0..100 {
        rig.accept(
            "docs",
            update(&format!("e-{number}"), &format!("d-{number}"), 1),
        )
        .await;
        if number == 50 {
            rig.accept("docs", titled("p", "p", 1, "poison")).await;
        }
    }
    rig.drain().await;
    let poison = rig.event("p").await;
    assert_eq!(
        (poison.status.as_str(), poison.reason.as_deref()),
        ("dead_letter", Some("constraint"))
    );
    assert_eq!(poison.attempts, 1);
    assert!(poison.error_message.unwrap().contains("poison is refused"));
    assert_eq!(
        rig.column("select count(*) from docs where event like 'e-%'")
            .await,
        "100"
    );
    assert_eq!(
        rig.column("select count(*) from writes").await,
        "100",
        "applied once each"
    );
    let twice = "select inbox_seq from webhook_attempts group by inbox_seq having count(*) <> 1";
    assert_eq!(rig.column(twice).await, "");
}

#[tokio::test]
async fn a_missing_field_is_a_dead_letter() {
    let rig = Rig::start(&docs("").replace(", optional = true", "")).await;
    rig.accept(
        "docs",
        r#"{"id":"a","type":"doc.updated","entity":"a","version":1}"#,
    )
    .await;
    rig.accept("docs", update("c", "c", 1)).await;
    rig.drain().await;
    assert_eq!(
        rig.status_and_reason("a").await,
        ("dead_letter".into(), "field_missing".into())
    );
    assert_eq!(rig.column("select event from docs").await, "c");
}

#[tokio::test]
async fn a_transient_failure_is_retried_when_due() {
    let rig = Rig::start(&docs("retry = { base = \"10s\" }")).await;
    rig.script("create trigger broken before insert on docs begin select fail(); end")
        .await
        .unwrap();
    rig.accept("docs", update("e", "d", 1)).await;
    let failed = rig.settled("e", "failed").await;
    assert_eq!(failed.reason.as_deref(), Some("effect_failed"));
    assert!(failed.error_message.unwrap().contains("docs"));
    let next = failed.next_attempt_at.unwrap() - START_MS;
    assert!(
        (100..=10_000).contains(&next),
        "tried again after {next} ms"
    );
    rig.script("drop trigger broken").await.unwrap();
    rig.advance(next - 1);
    rig.accept("docs", update("mark", "m", 1)).await;
    rig.settled("mark", "processed").await;
    assert_eq!(rig.event("e").await.status, "failed", "too early");
    rig.advance(1);
    assert_eq!(rig.settled("e", "processed").await.attempts, 2);
    assert_eq!(
        rig.column("select event from writes order by n").await,
        "mark e"
    );
    let attempts = rig.story("e").await.attempts;
    let statuses: Vec<_> = attempts.iter().map(|row| row.status.as_str()).collect();
    assert_eq!(statuses, ["failed", "processed"]);
}

#[tokio::test]
async fn attempts_are_bounded_and_a_resend_does_not_hide_the_dead_letter() {
    let rig = Rig::start(&docs("retry = { max_attempts = 3, base = \"1s\" }")).await;
    rig.script("create trigger broken before insert on docs begin select fail(); end")
        .await
        .unwrap();
    rig.accept("docs", update("e", "d", 1)).await;
    for attempt in 1..3 {
        rig.until("the attempt failed", async || {
            rig.event("e").await.attempts == attempt
        })
        .await;
        rig.settled("e", "failed").await;
        assert_eq!(
            rig.send("docs", update("e", "d", 1)).await,
            sekali_model::reason::Outcome::Duplicate
        );
        rig.advance(60_000);
    }
    let dead = rig.settled("e", "dead_letter").await;
    assert_eq!((dead.attempts, dead.next_attempt_at), (3, None));
    assert_eq!(
        rig.send("docs", update("e", "d", 1)).await,
        sekali_model::reason::Outcome::Duplicate
    );
    assert_eq!(rig.event("e").await.status, "dead_letter");
    assert_eq!(rig.story("e").await.attempts.len(), 3);
}

#[tokio::test]
async fn a_damaged_or_lost_payload_is_a_dead_letter() {
    let settings = docs("unusable = \"store\"\nretry = { max_attempts = 2 }");
    let rig = Rig::start(&settings).await;
    let held = |id: &str| {
        format!(
            r#"{{"id":"{id}","type":"doc.updated","entity":"{id}","at":"2026-12-01T10:00:00Z"}}"#
        )
    };
    for id in ["a", "b", "c", "d"] {
        rig.accept("docs", held(id)).await;
    }
    let of = |id: &str| format!("seq = (select seq from webhook_inbox where event_id = '{id}')");
    // On MySQL only grants make payloads append-only. There is no trigger to drop.
    if !matches!(store_name().as_str(), "mariadb" | "mysql") {
        let change = format!(
            "update webhook_payloads set body = x'7b7d' where {}",
            of("a")
        );
        let changed = rig.script(&change).await;
        assert!(sekali_model::error::chain(&changed.unwrap_err()).contains("append only"));
        rig.script("drop trigger webhook_payloads_append_only")
            .await
            .unwrap();
    }
    rig.script(&format!(
        "update webhook_payloads set body = x'7b7d' where {}; \
         update webhook_payloads set body = 'text' where {}; \
         delete from webhook_payloads where {}",
        of("a"),
        of("b"),
        of("c")
    ))
    .await
    .unwrap();
    rig.advance(36_000_000);
    // A payload that cannot be read is retried, not assumed to be gone.
    let unseen = rig.settled("c", "failed").await;
    assert_eq!(unseen.reason.as_deref(), Some("payload_unseen"));
    rig.until("b, c and d had their first attempt", async || {
        rig.event("b").await.status != "received" && rig.event("d").await.status == "processed"
    })
    .await;
    rig.advance(3_600_000);
    rig.drain().await;
    assert_eq!(
        rig.status_and_reason("a").await,
        ("dead_letter".into(), "payload_damaged".into())
    );
    // Only SQLite can store text in a binary column.
    let other = match store_name().as_str() {
        "sqlite" => "payload_unseen",
        _ => "payload_damaged",
    };
    assert_eq!(
        rig.status_and_reason("b").await,
        ("dead_letter".into(), other.into())
    );
    assert_eq!(
        rig.status_and_reason("c").await,
        ("dead_letter".into(), "payload_unseen".into())
    );
    assert_eq!(rig.status_and_reason("d").await.0, "processed");
    assert_eq!(rig.column("select event from docs").await, "d");
}

/// A trigger that makes inserting a row titled `slow` outlast every timeout.
pub(crate) const SLOW: &str =
    "create trigger slow after insert on docs when new.title = 'slow' begin select busy(); end";

#[tokio::test]
async fn a_slow_effect_times_out_and_becomes_a_dead_letter() {
    let limits = Limits {
        effect_timeout: Duration::from_millis(100),
        ..limits()
    };
    let options = Options {
        limits,
        ..Options::default()
    };
    // The quick event has a timeout of its own, which it never reaches.
    let patient = source("other", "").replace("table = ", "timeout = '1h'\ntable = ");
    let both = docs("retry = { max_attempts = 2 }") + &patient;
    let rig = Rig::with(sources(&both), options).await;
    rig.script(SLOW).await.unwrap();

    rig.accept("other", update("quick", "q", 1)).await;
    rig.accept("docs", titled("slow", "s", 1, "slow")).await;
    rig.settled("slow", "failed").await;
    rig.settled("quick", "processed").await;

    rig.advance(3_600_000);
    let slow = rig.settled("slow", "dead_letter").await;
    assert_eq!(
        (slow.attempts, slow.reason.as_deref()),
        (2, Some("effect_timeout"))
    );
    assert_eq!(rig.column("select event from writes").await, "quick");
}

/// The effect never ends and never times out. So a delivery that waited for it would hang.
#[tokio::test]
async fn slow_effects_do_not_slow_the_answers_of_other_sources() {
    let limits = Limits {
        apply_budget: Duration::from_millis(10),
        ..limits()
    };
    let options = Options {
        limits,
        ..Options::default()
    };
    let rig = Rig::with(sources(&(docs("") + &source("other", ""))), options).await;
    rig.script(SLOW).await.unwrap();
    rig.accept("docs", titled("slow", "s", 1, "slow")).await;
    rig.steps.running(APPLY).await;

    let mut version = 0;
    let mut deliver = async || {
        version += 1;
        let body = update(&format!("o-{version}"), "o", version);
        let answer = timeout(PATIENCE, rig.accept("other", body)).await;
        answer.expect("the answer waits for the effect");
    };
    let attempts = "select a.reason from webhook_attempts a \
        join webhook_inbox i on i.seq = a.inbox_seq where i.event_id = 'slow'";

    if store_name() == "sqlite" {
        // SQLite has one writer, so the effect has to give way.
        rig.until("the effect has given way", async || {
            deliver().await;
            rig.column(attempts).await == "preempted"
        })
        .await;
    } else {
        for _ in 0..20 {
            deliver().await;
        }
        assert!(rig.steps.is_running(APPLY));
        assert_eq!(rig.column(attempts).await, "");
    }
}

//! Events with the same timestamp. Ordering information from the sender wins.
//! Without any, arrival order decides, and the attempt records that.

use super::support::{Rig, sources};

const AT: i64 = 1_796_083_100;

/// Returns the config of a source that uses `preset` and stores each entity's status.
fn keeps(preset: &str, entity: &str, status: &str, settings: &str) -> String {
    format!(
        "[[source]]\nid = \"sender\"\npreset = \"{preset}\"\nrevision = 4\nsecrets = [\"test\"]\n{settings}\n\
         [[source.effect]]\nkind = \"upsert\"\ntable = \"docs\"\nkey = {{ entity = \"{entity}\" }}\n\
         columns = {{ title = \"{status}\", event = \"event:id\" }}\n"
    )
}

fn subscriptions(settings: &str) -> String {
    keeps("stripe", "/data/object/id", "/data/object/status", settings)
}

/// Returns a Stripe event. `before` is the previous status.
fn stripe(id: &str, kind: &str, status: &str, before: Option<&str>, at: i64) -> String {
    let before = before
        .map(|before| format!(r#","previous_attributes":{{"status":"{before}"}}"#))
        .unwrap_or_default();
    format!(
        r#"{{"id":"evt_{id}","type":"customer.subscription.{kind}","created":{at},"data":{{"object":{{"id":"sub_1","object":"subscription","status":"{status}","n":1}}{before}}}}}"#
    )
}

/// Applies bodies one after the other, and returns the status at the end.
async fn end(rig: &Rig, bodies: &[&String]) -> String {
    for body in bodies {
        rig.accept("sender", (*body).clone()).await;
        rig.drain().await;
    }
    rig.column("select title from docs").await
}

#[tokio::test]
async fn the_later_subscription_change_wins_in_either_arrival_order() {
    for [first, second] in [["a", "b"], ["b", "a"]] {
        let created = stripe(first, "created", "incomplete", None, AT);
        let updated = stripe(second, "updated", "active", Some("incomplete"), AT);
        for bodies in [[&created, &updated], [&updated, &created]] {
            let rig = Rig::start(&subscriptions("")).await;
            assert_eq!(end(&rig, &bodies).await, "active", "{bodies:?}");
        }
        // Two changes in one second, and either could follow the other. The earlier state decides.
        let before = stripe("0", "updated", "active", Some("incomplete"), AT - 60);
        let fails = stripe(first, "updated", "past_due", Some("active"), AT);
        let works = stripe(second, "updated", "active", Some("past_due"), AT);
        for bodies in [
            [&before, &fails, &works],
            [&before, &works, &fails],
            [&works, &fails, &before],
        ] {
            let rig = Rig::start(&subscriptions("")).await;
            assert_eq!(end(&rig, &bodies).await, "active", "{bodies:?}");
            let last = rig.story(&format!("evt_{second}")).await;
            assert_eq!(last.event.status, "processed");
        }
    }
}

#[tokio::test]
async fn an_invoice_that_is_finalized_and_paid_in_one_second_ends_paid() {
    let rig = Rig::start(&subscriptions("")).await;
    let events = [
        ("finalized", "open", None),
        ("updated", "open", Some("draft")),
        ("updated", "draft", None),
        ("paid", "paid", None),
    ];
    for number in 0..24 {
        let (mut left, mut digits, entity) = (events.to_vec(), number, format!("in_{number}"));
        for len in (1..=4).rev() {
            let (kind, status, before) = left.remove(digits % len);
            digits /= len;
            let body = stripe(&format!("{number}_{len}"), kind, status, before, AT)
                .replace("customer.subscription", "invoice")
                .replace("subscription", "invoice");
            end(&rig, &[&body.replace("sub_1", &entity)]).await;
        }
    }
    assert_eq!(rig.column("select distinct title from docs").await, "paid");
}

#[tokio::test]
async fn an_erased_event_keeps_the_tie_that_it_has_won() {
    for order in [["open", "paid"], ["paid", "open"]] {
        let rig = Rig::start(&subscriptions("")).await;
        let [first, second] = order.map(|status| {
            stripe(status, "sent", status, None, AT).replace("subscription", "invoice")
        });
        end(&rig, &[&first, &second]).await;
        let seq = rig.event("evt_paid").await.seq;
        rig.engine
            .store()
            .write(sekali_repair::corrections::Erase { seq })
            .await
            .unwrap();
        rig.redrive(vec![rig.event("evt_open").await.seq], true)
            .await;
        rig.drain().await;
        assert_eq!(
            rig.column("select title from docs").await,
            "paid",
            "{order:?}"
        );
    }
}

#[tokio::test]
async fn ties_are_also_broken_within_one_batch() {
    let before = stripe("0", "updated", "active", Some("incomplete"), AT - 60);
    let fails = stripe("a", "updated", "past_due", Some("active"), AT);
    let works = stripe("b", "updated", "active", Some("past_due"), AT);
    let rig = Rig::start(&subscriptions("")).await;
    let held = rig.hold_writer().await;
    let accepting = [before, works, fails].map(|body| rig.accept("sender", body));
    let (_, ()) = tokio::join!(futures_util::future::join_all(accepting), held.release());
    rig.drain().await;
    assert_eq!(rig.column("select title from docs").await, "active");
}

#[tokio::test]
async fn linked_updates_of_one_second_end_right_in_every_order_of_arrival() {
    let logs = "[[source.effect]]\nkind = 'sql'\norder = 'none'\nstatements = [\"insert into writes (entity) values ('once')\"]";
    let rig = Rig::start(&(subscriptions("") + logs)).await;
    let mut sent = 0;
    for len in [3_usize, 4] {
        for number in 0..(1..=len).product() {
            let (mut steps, mut digits, entity): (Vec<_>, usize, _) =
                ((0..len).collect(), number, format!("sub_{len}_{number}"));
            for left in (1..=len).rev() {
                let step = steps.remove(digits % left);
                (digits, sent) = (digits / left, sent + 1);
                let body = stripe(
                    &sent.to_string(),
                    "updated",
                    &(step + 1).to_string(),
                    Some(&step.to_string()),
                    AT,
                );
                end(&rig, &[&body.replace("sub_1", &entity)]).await;
            }
            assert_eq!(
                rig.column(&format!("select title from docs where entity = '{entity}'"))
                    .await,
                len.to_string(),
                "{entity}"
            );
        }
    }
    assert_eq!(
        rig.column("select count(*) from writes where entity = 'once'")
            .await,
        sent.to_string()
    );
}

#[tokio::test]
async fn arrival_breaks_remaining_ties_and_is_recorded() {
    for ids in [["a", "b"], ["b", "a"]] {
        let [first, second] = ids.map(|id| stripe(id, "updated", id, None, AT));
        let rig = Rig::start(&subscriptions("")).await;
        assert_eq!(end(&rig, &[&first, &second]).await, ids[1]);
        let decisions = &rig.story(&format!("evt_{}", ids[1])).await.attempts[0].decisions;
        assert_eq!(decisions[0]["tie"], "arrival");
        let rig = Rig::start(&subscriptions("tie = \"id\"")).await;
        assert_eq!(end(&rig, &[&first, &second]).await, "b");
    }
}

#[tokio::test]
async fn the_time_in_a_delivery_id_breaks_ties() {
    // The second UUID has the later timestamp, but sorts first as text.
    let ids = [
        "f0000001-cc78-11e3-81ab-4c9367dc0958",
        "00000001-cc79-11e3-81ab-4c9367dc0958",
    ];
    let issue = |action: &str| {
        format!(
            r#"{{"action":"{action}","issue":{{"id":7,"state":"{action}","updated_at":"2026-11-30T23:59:00Z"}}}}"#
        )
    };
    let [closed, reopened] = [issue("closed"), issue("reopened")];
    for order in [[0, 1], [1, 0]] {
        let rig = Rig::start(&keeps("github", "/issue/id", "/issue/state", "")).await;
        for index in order {
            let body = [&closed, &reopened][index].clone();
            let request = rig.sign("sender", body);
            let request = request
                .with("x-github-event", "issues")
                .with("x-github-delivery", ids[index]);
            rig.receive("sender", request).await.unwrap();
            rig.drain().await;
        }
        assert_eq!(rig.column("select title from docs").await, "reopened");
        let story = rig.story(ids[order[1]]).await;
        assert_eq!(
            story.event.event_type,
            ["issues.closed", "issues.reopened"][order[1]]
        );
        assert_eq!(story.attempts[0].decisions[0]["tie"], "sequence");
    }
}

#[tokio::test]
async fn a_sequence_number_in_the_body_breaks_ties() {
    let map = "[source.map]\nsequence = \"/number\"\n";
    let text = subscriptions("tie = \"id\"")
        .replace("[[source.effect]]", &format!("{map}[[source.effect]]"));
    let body = |id: &str, number: i64| {
        let body = stripe(id, "updated", &number.to_string(), None, AT);
        body.replacen('{', &format!(r#"{{"number":"{number}","#), 1)
    };
    let (lower, higher) = (body("z", 9), body("a", 10));
    for bodies in [[&lower, &higher], [&higher, &lower]] {
        let rig = Rig::start(&text).await;
        assert_eq!(end(&rig, &bodies).await, "10");
    }
}

#[test]
fn the_most_specific_pattern_sets_the_rank() {
    let text = subscriptions("rank = [\"*.created\", \"*\", \"*.deleted\", \"x.deleted\"]");
    let [source] = &sources(&text)[..] else {
        panic!("one source")
    };
    let ranks = ["x.created", "x.updated", "y.deleted", "x.deleted"].map(|kind| source.rank(kind));
    assert_eq!(ranks, [1, 2, 3, 4]);
}

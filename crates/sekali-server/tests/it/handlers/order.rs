//! A `latest` handler ends at the event at which a table would, whichever way the events reach it.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ring::hmac;
use serde_json::{Value, json};

use super::model::{Model, Route, settle};
use super::{permutations, post};
use crate::support::{
    Connection, ORDERS_SECRET, Server, TestStore, asked, assert_has, at_once, eventually, now,
    on_each_store, sign,
};

const ROUTES: [Route; 2] = [Route::Message, Route::Forward];
pub(crate) const STRIPE: &str = "preset = 'stripe'\nsecrets = ['env:ORDERS_SECRET']";
pub(super) const AT: i64 = 1_767_225_600;

const KEPT: &str =
    "create table if not exists kept (entity varchar(64) primary key, event varchar(99));";
const KEEPS: &str = "[[source.effect]]\nkind = 'upsert'\n# accept: mixed_objects\ntable = 'kept'\nkey.entity = 'event:entity_id'\ncolumns.event = 'event:id'";

on_each_store! {
    messages_end_where_a_table_ends: rule;
    forwards_end_where_a_table_ends: rule;
    messages_follow_revised_ties: rule;
    forwards_follow_revised_ties: rule;
    a_replay_to_new_handlers_follows_ties: rule;
    random_ties_end_where_a_table_ends: rule;
    untimed_deletions_end_where_a_table_ends: rule;
    a_forced_replay_keeps_a_restored_entity: rule;
    a_restore_wins_if_it_is_forwarded_before_its_deletion: rule;
}

fn messages_end_where_a_table_ends(store: &TestStore) {
    ends_where_a_table_ends(store, Route::Message);
}

fn forwards_end_where_a_table_ends(store: &TestStore) {
    ends_where_a_table_ends(store, Route::Forward);
}

/// Sends random events with many equal versions and times, and resets an entity now and then.
fn ends_where_a_table_ends(store: &TestStore, route: Route) {
    let seed = fastrand::u64(..);
    println!("seed {seed}");
    let mut dice = fastrand::Rng::with_seed(seed);

    let (version, time) = ("map.version = '/version'", "map.occurred_at = '/at'");
    let orders = [
        format!("{version}\n{time}"),
        format!("{version}\n{time}\nequal_version = 'ignore'"),
        format!("{time}\ntie = 'arrival'"),
        format!("{time}\nrank = ['created', 'updated']"),
    ];
    for (round, order) in orders.iter().enumerate() {
        let source = format!(
            "unsigned = true\n{order}\nmap.event_id = '/id'\nmap.event_type = '/type'\nmap.entity_id = '/entity'\n{KEEPS}"
        );
        let model = Model::start();
        let sekali = store.receiver(&model.config(route, &source), KEPT).serve();
        let ids = Vec::from_iter(
            (0..40).map(|number| format!("{round}-{:02}-{number}", dice.usize(..99))),
        );
        for (number, id) in ids.iter().enumerate() {
            let entity = format!("e{round}-{}", dice.usize(..8));
            let (kind, at) = (
                ["created", "updated"][dice.usize(..2)],
                format!("2026-01-01T00:00:0{}Z", dice.usize(..3)),
            );
            post(
                &sekali,
                "shop",
                &json!({ "id": id, "type": kind, "entity": entity, "version": dice.usize(1..4), "at": at }),
            );
            if number % 16 == 15 {
                store.wait_applied();
                sekali
                    .start
                    .succeeds(&["entities", "reset", "shop", &entity, "--yes"]);
            }
        }
        settle(store);
        let rows = Vec::from_iter(
            model
                .latest()
                .iter()
                .map(|(entity, id)| format!("{entity}|{id}")),
        );
        let kept = store.query(&format!(
            "select entity, event from kept where entity like 'e{round}%' order by 1"
        ));
        assert_eq!(rows.join("\n"), kept, "{order}");
        let mut ids = ids;
        ids.sort();
        assert_eq!(model.counted(), ids);
    }
}

/// Returns a change of a subscription's status. Only the statuses show its place within a second.
pub(super) fn change(entity: &str, id: &str, (before, status): (&str, &str), at: i64) -> Value {
    let object = json!({ "id": entity, "object": "subscription", "status": status });
    let data = json!({ "object": object, "previous_attributes": { "status": before } });
    json!({ "id": format!("evt_{entity}_{id}"), "type": "customer.subscription.updated", "created": at, "data": data })
}

pub(crate) fn send_as_stripe(sekali: &Server, event: &Value) {
    let (body, time) = (event.to_string(), now().to_string());
    let signature = format!(
        "t={time},v1={}",
        sign(ORDERS_SECRET, &time, body.as_bytes())
    );
    let reply = Connection::open(sekali.address()).ask(
        "POST /hooks/shop",
        &[("Stripe-Signature", &signature)],
        &body,
    );
    assert!(reply.status < 300, "{}", reply.text());
}

/// Returns the events of one entity for each order of arrival.
/// The right last one has the id `last`.
pub(super) fn tied_stories() -> Vec<Vec<Value>> {
    let chain = [
        ("z", ("0", "1"), AT),
        ("y", ("1", "2"), AT),
        ("x", ("2", "3"), AT),
        ("last", ("3", "4"), AT),
    ];
    // Either of the last two could follow the other. The first, a minute earlier, decides.
    let circle = [
        ("z", ("new", "active"), AT - 60),
        ("y", ("active", "due"), AT),
        ("last", ("due", "active"), AT),
    ];

    let mut stories = Vec::new();
    for changes in [&chain[..], &circle[..]] {
        for order in permutations(changes.len()) {
            let entity = format!("sub{}", stories.len());
            let event = |index: &usize| {
                let (id, statuses, at) = changes[*index];
                change(&entity, id, statuses, at)
            };
            stories.push(order.iter().map(event).collect());
        }
    }
    stories
}

fn assert_right(model: &Model, stories: &[Vec<Value>]) {
    let right =
        (0..stories.len()).map(|number| (format!("sub{number}"), format!("evt_sub{number}_last")));
    assert_eq!(model.latest(), BTreeMap::from_iter(right));
    let mut ids = Vec::from_iter(
        stories
            .iter()
            .flatten()
            .map(|event| event["id"].as_str().unwrap()),
    );
    ids.sort_unstable();
    assert_eq!(model.counted(), ids, "a revised tie must not repeat `each`");
}

fn messages_follow_revised_ties(store: &TestStore) {
    follows_revised_ties(store, Route::Message);
}

fn forwards_follow_revised_ties(store: &TestStore) {
    follows_revised_ties(store, Route::Forward);
}

fn follows_revised_ties(store: &TestStore, route: Route) {
    let (model, stories) = (Model::start(), tied_stories());
    let sekali = store.receiver(&model.config(route, STRIPE), "").serve();
    for step in 0..4 {
        stories
            .iter()
            .filter_map(|story| story.get(step))
            .for_each(|event| send_as_stripe(&sekali, event));
        settle(store);
    }
    assert_right(&model, &stories);
    assert!(model.heads().iter().any(|head| head["latest_only"] == true));
}

#[test]
fn tied_events_may_arrive_at_once() {
    for route in ROUTES {
        let (store, model, stories) = (TestStore::sqlite(), Model::start(), tied_stories());
        let sekali = store.receiver(&model.config(route, STRIPE), "").serve();
        at_once(4, |step| {
            stories
                .iter()
                .filter_map(|story| story.get(step))
                .for_each(|event| send_as_stripe(&sekali, event))
        });
        settle(&store);
        assert_right(&model, &stories);
    }
}

fn replay_to_app(sekali: &Server) {
    let command = "events replay --source shop --to app --because test --per-second 10000 --wait";
    sekali.start.succeeds(&Vec::from_iter(command.split(' ')));
}

fn a_replay_to_new_handlers_follows_ties(store: &TestStore) {
    let (model, stories) = (Model::start(), tied_stories());
    let earlier = store
        .receiver(&format!("[[source]]\nid = 'shop'\n{STRIPE}"), "")
        .serve();
    // The last to arrive of every second story comes after the replay.
    let (mut early, mut late) = (Vec::new(), Vec::new());
    for (number, story) in stories.iter().enumerate() {
        let (before, after) = story.split_at(story.len() - number % 2);
        early.extend(before);
        late.extend(after);
    }
    early
        .iter()
        .for_each(|event| send_as_stripe(&earlier, event));
    store.wait_applied();
    drop(earlier);
    let sekali = store
        .receiver(&model.config(Route::Message, STRIPE), "")
        .serve();
    for _ in 0..2 {
        replay_to_app(&sekali);
        late.iter().for_each(|event| send_as_stripe(&sekali, event));
        settle(store);
        assert_right(&model, &stories);
    }
}

/// Sends five events for each of many entities, on both routes, and compares handlers and table
/// after each step.
fn agrees_with_a_table(
    store: &TestStore,
    source: &str,
    story: impl Fn(&mut fastrand::Rng, &str) -> Vec<Value>,
    send: fn(&Server, &Value),
) {
    let seed = fastrand::u64(..);
    println!("seed {seed}");
    let mut dice = fastrand::Rng::with_seed(seed);

    for route in ROUTES {
        let model = Model::start();
        let sekali = store
            .receiver(&model.config(route, &format!("{source}\n{KEEPS}")), KEPT)
            .serve();

        let mut stories = BTreeMap::new();
        for entity in
            (0..asked("SEKALI_HANDLER_STORIES", 12)).map(|number| format!("{route:?}{number}"))
        {
            let mut events = story(&mut dice, &entity);
            dice.shuffle(&mut events);
            stories.insert(entity, events);
        }

        for step in 0..5 {
            stories
                .values()
                .for_each(|events| send(&sekali, &events[step]));
            settle(store);

            let kept = store.query("select entity, event from kept");
            let latest = model.latest();
            for (entity, events) in &stories {
                let row = format!("{entity}|{}", latest[entity]);
                assert!(
                    kept.lines().any(|line| line == row),
                    "{row} after {}",
                    json!(events[..=step])
                );
            }
        }
    }
}

fn random_ties_end_where_a_table_ends(store: &TestStore) {
    let story = |dice: &mut fastrand::Rng, entity: &str| {
        let (mut status, mut at) = (0, AT);
        let next = |step: usize| {
            let before = status.to_string();
            (status, at) = (
                (status + dice.usize(1..4)) % 4,
                at + i64::from(dice.u8(..3) == 0),
            );
            change(
                entity,
                &step.to_string(),
                (&before, &status.to_string()),
                at,
            )
        };
        (0..5).map(next).collect()
    };
    agrees_with_a_table(store, STRIPE, story, send_as_stripe);
}

const WOOCOMMERCE: &str = "preset = 'woocommerce'\nsecrets = ['env:ORDERS_SECRET']";

/// Returns an event of an order. A deletion has no time.
fn order(entity: &str, step: usize, action: &str) -> Value {
    let mut body = json!({ "id": entity });
    if action != "deleted" {
        body["date_modified_gmt"] = format!("2026-01-01T00:00:{step:02}").into();
    }
    json!({ "id": format!("{entity}-{step}"), "topic": format!("order.{action}"), "body": body })
}

fn send_as_woocommerce(sekali: &Server, event: &Value) {
    let body = event["body"].to_string();
    let signature = BASE64_STANDARD.encode(hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, ORDERS_SECRET.as_bytes()),
        body.as_bytes(),
    ));
    let headers = [
        ("X-WC-Webhook-Signature", &*signature),
        ("X-WC-Webhook-Delivery-ID", event["id"].as_str().unwrap()),
        ("X-WC-Webhook-Topic", event["topic"].as_str().unwrap()),
        ("X-WC-Webhook-Resource", "order"),
        ("X-WC-Webhook-Source", "shop"),
    ];
    Connection::open(sekali.address()).ask("POST /hooks/shop", &headers, &body);
}

fn untimed_deletions_end_where_a_table_ends(store: &TestStore) {
    let story = |dice: &mut fastrand::Rng, entity: &str| {
        let mut action = "";
        let next = |step| {
            action = if action == "deleted" {
                "restored"
            } else {
                ["updated", "deleted"][dice.usize(..2)]
            };
            order(entity, step, action)
        };
        (0..5).map(next).collect()
    };
    agrees_with_a_table(store, WOOCOMMERCE, story, send_as_woocommerce);
}

/// The update is the newest, but arrived between the deletion and the restore, and was ignored.
fn a_forced_replay_keeps_a_restored_entity(store: &TestStore) {
    for route in ROUTES {
        let (model, entity) = (Model::start(), format!("{route:?}"));
        let config = model.config(route, &format!("{WOOCOMMERCE}\n{KEEPS}"));
        let sekali = store.receiver(&config, KEPT).serve();
        let ends_at = |step: usize| {
            settle(store);
            let row = store.query(&format!("select event from kept where entity = '{entity}'"));
            assert_has(&row, &format!("{entity}-{step}"));
            assert_eq!(model.latest()[&entity], row);
        };
        for (step, action, last) in [
            (3, "updated", 3),
            (1, "deleted", 1),
            (4, "updated", 1),
            (2, "restored", 2),
        ] {
            send_as_woocommerce(&sekali, &order(&entity, step, action));
            ends_at(last);
        }
        for action in ["updated", "deleted", "restored"] {
            let command = format!(
                "events replay --source shop --entity {entity} --type order.{action} --force --yes --because test --wait"
            );
            sekali.start.succeeds(&Vec::from_iter(command.split(' ')));
            ends_at(4);
        }
    }
}

#[test]
fn any_number_of_delayed_updates_may_follow_a_restore() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let sekali = store
        .receiver(&model.config(Route::Message, WOOCOMMERCE), "")
        .serve();
    for (step, action) in ["deleted", "restored"]
        .into_iter()
        .chain(["updated"; 40])
        .enumerate()
    {
        send_as_woocommerce(&sekali, &order("a", step, action));
    }
    settle(&store);
    assert_has(&model.latest()["a"], "a-41");
}

#[test]
fn a_restore_wins_while_its_deletion_is_still_being_forwarded() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let sekali = store
        .receiver(&model.config(Route::Forward, WOOCOMMERCE), "")
        .serve();
    model.hold_answers_for("order.deleted");
    std::thread::scope(|threads| {
        threads.spawn(|| send_as_woocommerce(&sekali, &order("a", 0, "deleted")));
        eventually("the deletion is handled", || model.counted().len() == 1);
        send_as_woocommerce(&sekali, &order("a", 1, "restored"));
        model.mend();
    });
    settle(&store);
    assert_has(&model.latest()["a"], "a-1");
}

/// The restore is placed before Sekali has recorded the deletion, as if both had arrived within a
/// millisecond.
fn a_restore_wins_if_it_is_forwarded_before_its_deletion(store: &TestStore) {
    for (entity, is_in_flight, late_updates) in [("a", true, 0), ("b", false, 0), ("c", false, 40)]
    {
        let model = Model::start();
        let config = model.config(Route::Forward, &format!("{WOOCOMMERCE}\n{KEEPS}"));
        let sekali = store.receiver(&config, KEPT).serve();
        model.script(&format!("{entity}-0"), "reject", "not now");
        send_as_woocommerce(&sekali, &order(entity, 0, "deleted"));
        store.query("delete from webhook_positions");
        model.mend();
        if is_in_flight {
            model.hold_answers_for("order.restored");
        }
        std::thread::scope(|threads| {
            let restore =
                threads.spawn(|| send_as_woocommerce(&sekali, &order(entity, 59, "restored")));
            eventually("the restore is handled", || {
                model.counted().len() == 1 && (is_in_flight || restore.is_finished())
            });
            for step in 1..=late_updates {
                send_as_woocommerce(&sekali, &order(entity, step, "updated"));
            }
            if late_updates > 0 {
                sekali.reload();
            }
            let seq = store
                .query("select seq from webhook_inbox where processing_status = 'dead_letter'");
            sekali
                .start
                .succeeds(&["events", "redrive", &format!("#{seq}")]);
            eventually("the deletion is handled", || {
                model.counted().len() == 2 + late_updates
            });
            model.mend();
        });
        settle(store);
        let kept = || store.query(&format!("select event from kept where entity = '{entity}'"));
        let row = kept();
        assert_has(&row, &format!("{entity}-59"));
        store.query("update kept set event = 'damaged'");
        sekali.start.succeeds(&["rebuild", "kept", "--yes"]);
        settle(store);
        assert_eq!(kept(), row);
        assert_eq!(model.latest()[entity], row);
        assert_eq!(model.counted().len(), 2 + late_updates);
    }
}

/// The row only marks the deletion, so it has no tombstone.
/// Pruning leaves the types and times that decide.
#[test]
fn a_delayed_update_does_not_undo_a_deletion() {
    for (story, last) in [
        ("created deleted updated", "a-1"),
        ("created deleted prune updated", "a-1"),
        ("created deleted restored prune updated", "a-4"),
        ("created deleted prune restored", "a-3"),
        ("created failing updated redrive", "a-1"),
        ("created failing updated prune redrive", "a-1"),
        ("created failing restored updated prune redrive", "a-3"),
    ] {
        for route in [None, Some(Route::Message), Some(Route::Forward)] {
            let (store, model) = (TestStore::sqlite(), Model::start());
            let source = format!("{WOOCOMMERCE}\n{KEEPS}");
            let config = route.map_or_else(
                || format!("[[source]]\nid = 'shop'\n{source}"),
                |route| model.config(route, &source),
            );
            let config = format!("{config}\n[retention]\npayloads = '1ms'\naudit = '1ms'");
            let sekali = store.receiver(&config, KEPT).serve();
            for (step, action) in story.split(' ').enumerate() {
                match action {
                    "prune" => drop(sekali.start.succeeds(&["prune"])),
                    "redrive" => drop(sekali.start.succeeds(&["events", "redrive", "#2"])),
                    "failing" => {
                        store.query("create trigger refuse before update on kept begin select raise(abort, 'not now'); end");
                        send_as_woocommerce(&sekali, &order("a", step, "deleted"));
                        settle(&store);
                        store.query("drop trigger refuse");
                    }
                    action => send_as_woocommerce(&sekali, &order("a", step, action)),
                }
                settle(&store);
            }
            let row = store.query("select event from kept");
            assert!(row.starts_with(last), "{route:?}, {story}: {row}");
            if route.is_some() {
                assert_eq!(model.latest()["a"], row, "{route:?}, {story}");
            }
        }
    }
}

/// The handlers have committed `c`, but Sekali has not heard of it.
/// Its next attempt is only a duplicate.
#[test]
fn a_forward_whose_answer_was_lost_follows_a_revised_tie() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let sekali = store
        .receiver(&model.config(Route::Forward, STRIPE), "")
        .serve();
    send_as_stripe(&sekali, &change("sub", "c", ("2", "3"), AT));
    store.query("update webhook_inbox set processing_status = 'dead_letter'");
    for (id, statuses) in [("a", ("0", "1")), ("b", ("1", "2"))] {
        send_as_stripe(&sekali, &change("sub", id, statuses, AT));
    }
    settle(&store);
    assert_eq!(model.latest()["sub"], "evt_sub_c");
}

/// The preset says which events delete. Their names do not.
#[test]
fn only_a_deletion_outdates_what_is_dated_before_its_arrival() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let source = "preset = 'webflow'\nrevision = 4\nsecrets = ['env:ORDERS_SECRET']";
    let sekali = store
        .receiver(&model.config(Route::Message, source), "")
        .serve();
    for (entity, untimed) in [
        ("gone", "collection_item_unpublished"),
        ("kept", "ecomm_inventory_changed"),
    ] {
        let changed = |at: &str| {
            (
                "collection_item_changed",
                json!({ "id": entity, "lastUpdated": at }),
            )
        };
        for (kind, payload) in [
            changed("2026-01-01T00:00:00Z"),
            (untimed, json!({ "id": entity })),
            changed("2026-01-02T00:00:00Z"),
        ] {
            let body = json!({ "triggerType": kind, "payload": payload }).to_string();
            let time = (now() * 1000).to_string();
            let key = hmac::Key::new(hmac::HMAC_SHA256, ORDERS_SECRET.as_bytes());
            let signature = hex::encode(hmac::sign(&key, format!("{time}:{body}").as_bytes()));
            let headers = [
                ("X-Webflow-Timestamp", &*time),
                ("X-Webflow-Signature", &signature),
            ];
            Connection::open(sekali.address()).ask("POST /hooks/shop", &headers, &body);
            settle(&store);
        }
    }
    let late = Vec::from_iter(
        store
            .query("select error_message from webhook_outbox order by inbox_seq")
            .lines()
            .map(|summary| summary != "ran count, keep"),
    );
    assert_eq!(late, [false, false, true, false, false, false]);
}

#[test]
fn a_replay_to_new_handlers_follows_untimed_deletions() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let earlier = store
        .receiver(&format!("[[source]]\nid = 'shop'\n{WOOCOMMERCE}"), "")
        .serve();
    for (entity, story) in [
        ("a", "updated deleted restored"),
        ("b", "created deleted updated"),
        ("c", "deleted restored updated"),
    ] {
        for (step, action) in story.split(' ').enumerate() {
            send_as_woocommerce(&earlier, &order(entity, step, action));
        }
    }
    store.wait_applied();
    drop(earlier);
    let sekali = store
        .receiver(&model.config(Route::Message, WOOCOMMERCE), "")
        .serve();
    replay_to_app(&sekali);
    settle(&store);
    assert_eq!(
        Vec::from_iter(model.latest().values().map(|id| &id[..3])),
        ["a-2", "b-1", "c-2"]
    );
}

/// Plays steps on one subscription: a change as `ID BEFORE AFTER SECOND`, or else a command.
/// Returns where `latest` ends.
fn after_steps(model: &Model, route: Route, effects: &str, steps: &[&str]) -> String {
    let store = TestStore::sqlite();
    let sekali = store
        .receiver(
            &model.config(route, &format!("{STRIPE}\nwait_for_row = '1s'\n{effects}")),
            KEPT,
        )
        .serve();

    for step in steps {
        match step.split(' ').collect::<Vec<_>>()[..] {
            [id, before, after, second] if id.len() == 1 => {
                let at = AT + second.parse::<i64>().unwrap();
                send_as_stripe(&sekali, &change("sub", id, (before, after), at));
            }
            ref command => drop(sekali.start.succeeds(command)),
        }
        settle(&store);
    }

    if !effects.is_empty() {
        assert_eq!(
            store.query("select event from kept"),
            model.latest()["sub"],
            "{steps:?}"
        );
    }
    model.latest()["sub"].replace("evt_sub_", "")
}

#[test]
fn ties_survive_resets_erasing_and_dead_letters() {
    const RESET: &str = "entities reset shop sub --yes";
    for route in ROUTES {
        for (steps, last) in [
            (
                &["x b a 9", "y a b 9", RESET, "a c a 0", "b a d 1"][..],
                "b",
            ),
            (&["a 0 1 0", "c 2 3 0", RESET, "b 1 2 0"], "b"),
            (
                &[
                    "b 1 2 0",
                    "a 0 1 0",
                    "events erase evt_sub_b --yes",
                    "events replay evt_sub_a --force --yes",
                ],
                "b",
            ),
            // The events before the tie are tied too.
            (&["c a b 1", "d b a 2", "e a b 2", "b c a 1"], "e"),
        ] {
            assert_eq!(
                after_steps(&Model::start(), route, KEEPS, steps),
                last,
                "{route:?} {steps:?}"
            );
        }
        let rejects = Model::start();
        rejects.script("evt_sub_c", "reject", "fraud");
        assert_eq!(
            after_steps(&rejects, route, "", &["a 0 1 0", "c 2 3 0", "b 1 2 0"]),
            "b"
        );
    }
    let steps = [
        "x 0 1 9",
        RESET,
        "events replay --source shop --to app --because test --wait",
        "a 0 1 0",
    ];
    let late = Model::start();
    late.script("evt_sub_x", "done", "");
    assert_eq!(after_steps(&late, Route::Message, "", &steps), "a");
    let keys = Vec::from_iter(
        late.heads()
            .iter()
            .map(|head| head["order"]["position"].to_string()),
    );
    assert!(keys[1] < keys[2], "{keys:?}");

    let fails_for_b = format!("{KEEPS}\ncondition = '.id != \"evt_sub_b\" or error'");
    assert_eq!(
        after_steps(
            &Model::start(),
            Route::Message,
            &fails_for_b,
            &["b 1 2 0", "c 2 3 0", "a 0 1 0"]
        ),
        "c"
    );
}

/// The entity's last event is of a type that writes no row.
/// The row's own tie is revised all the same.
#[test]
fn a_row_follows_a_revised_tie_behind_an_event_that_it_does_not_take() {
    let (store, model) = (TestStore::sqlite(), Model::start());
    let source = format!("{STRIPE}\n{KEEPS}\nwhen = ['customer.subscription.updated']");
    let sekali = store
        .receiver(&model.config(Route::Message, &source), KEPT)
        .serve();
    for (entity, at) in [("later", AT + 1), ("tied", AT)] {
        let mut notice = change(entity, "notice", ("3", "4"), at);
        notice["type"] = "customer.subscription.trial_will_end".into();
        let changes = [("c", ("2", "3")), ("a", ("0", "1")), ("b", ("1", "2"))];
        let [c, a, b] = changes.map(|(id, statuses)| change(entity, id, statuses, AT));
        for event in [c, a, notice, b] {
            send_as_stripe(&sekali, &event);
            settle(&store);
        }
    }
    assert_eq!(
        store.query("select event from kept order by 1"),
        "evt_later_c\nevt_tied_c"
    );
}

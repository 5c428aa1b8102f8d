//! A `latest` handler ends at the event at which a table would, whichever way the events reach it.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::model::{Model, Route, settle};
use super::{permutations, post};
use crate::support::{
    Connection, ORDERS_SECRET, Server, TestStore, at_once, now, on_each_store, sign,
};

const ROUTES: [Route; 2] = [Route::Message, Route::Forward];
const STRIPE: &str = "preset = 'stripe'\nsecrets = ['env:ORDERS_SECRET']";
const AT: i64 = 1_767_225_600;

on_each_store! {
    messages_end_where_a_table_ends;
    forwards_end_where_a_table_ends;
    messages_follow_revised_ties;
    forwards_follow_revised_ties;
    a_replay_to_new_handlers_follows_ties;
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
    let schema =
        "create table if not exists kept (entity varchar(64) primary key, event varchar(64));";
    let (version, time) = ("map.version = '/version'", "map.occurred_at = '/at'");
    let orders = [
        format!("{version}\n{time}"),
        format!("{version}\n{time}\nequal_version = 'ignore'"),
        format!("{time}\ntie = 'arrival'"),
        format!("{time}\nrank = ['created', 'updated']"),
    ];
    for (round, order) in orders.iter().enumerate() {
        let source = format!(
            "unsigned = true\n{order}\nmap.event_id = '/id'\nmap.event_type = '/type'\nmap.entity_id = '/entity'\n\
            [[source.effect]]\nkind = 'upsert'\ntable = 'kept'\nkey.entity = '/entity'\ncolumns.event = 'event:id'"
        );
        let model = Model::start();
        let sekali = store
            .receiver(&model.config(route, &source), schema)
            .serve();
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
fn change(entity: &str, id: &str, (before, status): (&str, &str), at: i64) -> Value {
    let object = json!({ "id": entity, "object": "subscription", "status": status });
    let data = json!({ "object": object, "previous_attributes": { "status": before } });
    json!({ "id": format!("evt_{entity}_{id}"), "type": "customer.subscription.updated", "created": at, "data": data })
}

fn send_as_stripe(sekali: &Server, event: &Value) {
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

/// Returns the events of one entity for each order of arrival. The right last one has the id `last`.
fn tied_stories() -> Vec<Vec<Value>> {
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

fn a_replay_to_new_handlers_follows_ties(store: &TestStore) {
    let (model, stories) = (Model::start(), tied_stories());
    let earlier = store
        .receiver(
            &format!("edition = 2\n[[source]]\nid = 'shop'\n{STRIPE}"),
            "",
        )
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
        sekali.start.succeeds(&[
            "events",
            "replay",
            "--source",
            "shop",
            "--to",
            "app",
            "--because",
            "test",
            "--per-second",
            "10000",
            "--wait",
        ]);
        late.iter().for_each(|event| send_as_stripe(&sekali, event));
        settle(store);
        assert_right(&model, &stories);
    }
}

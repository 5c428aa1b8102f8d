//! A `latest` handler that follows states ends at the event that a row shows.

use sekali_order::{LatestResend, PlanAction};

use crate::cases::worlds;
use crate::events::{Sent, at, e};
use crate::properties::seeds;
use crate::world::World;

/// Whether each payment attempt is an entity, as at Stripe. Otherwise the order is, as at Midtrans.
const ENTITIES: [bool; 2] = [true, false];

fn step(sent: Sent, attempt: &str, state: &str, spans_entities: bool) -> Sent {
    let sent = sent.reports(attempt, state);
    if spans_entities {
        sent.followed(Some("o"))
    } else {
        sent.of("o").followed(None)
    }
}

/// Returns the events `e1`, `e2` and so on for steps such as `a paid`.
fn story(steps: &[&str], spans_entities: bool) -> Vec<Sent> {
    let event = |(step_text, number): (&&str, _)| {
        let (attempt, state) = step_text.split_once(' ').unwrap();
        step(e(number), attempt, state, spans_entities)
    };
    steps.iter().zip(1..).map(event).collect()
}

fn unfollowed(sent: &Sent) -> Sent {
    sent.clone().with(|event| event.handler_states.clear())
}

#[test]
fn a_failed_attempt_does_not_undo_a_payment() {
    for spans_entities in ENTITIES {
        for world in worlds(&story(
            &["a pending", "a paid", "b expired"],
            spans_entities,
        )) {
            assert_eq!(world.latest("o"), "e2", "{}", world.story());
        }
    }
}

#[test]
fn an_older_attempt_that_becomes_the_best_is_sent_again() {
    for spans_entities in ENTITIES {
        let events = story(&["a paid", "b paid", "b refunded"], spans_entities);
        let world = World::after(&events);
        assert!(matches!(
            world.resent[..],
            [LatestResend::Event { seq: 1, .. }]
        ));
        for world in worlds(&events) {
            assert_eq!(world.latest("o"), "e1", "{}", world.story());
        }
    }
}

#[test]
fn an_older_attempt_without_its_body_is_reported_once() {
    let mut events = story(&["a paid", "b paid", "b refunded", "c expired"], true);
    // A row would make a dead letter of the refund.
    for sent in &mut events {
        sent.event.plans[0].action = PlanAction::Run { may_write: false };
    }
    let mut world = World::after(&events[..2]);
    world.erase_body("e1");
    world.receive(events[2].clone());
    world.receive(events[3].clone());
    assert_eq!(world.resent, [LatestResend::Lost("e1".into())]);
}

#[test]
fn keys_pass_those_from_before_the_effect_followed_states() {
    let events = story(&["a pending", "a paid", "b expired", "a refunded"], false);
    let mut world = World::after(&[unfollowed(&events[1]), unfollowed(&events[2])]);
    assert_eq!(world.latest("o"), "e3");
    world.reconfigure(&events);
    world.receive(events[0].clone());
    assert_eq!(world.latest("o"), "e2");
    world.receive(unfollowed(&events[3]));
    assert_eq!(world.latest("o"), "e4");
}

#[test]
fn a_higher_rank_passes_the_keys_once_the_effect_follows_states_no_more() {
    let ranked = |id, state, rank| {
        step(at(1, id), "a", state, false).with(|event| event.position.rank = rank)
    };
    let mut world = World::after(&[ranked("paid", "paid", 1)]);
    world.receive(unfollowed(&ranked("refunded", "refunded", 2)));
    assert_eq!(world.latest("o"), "refunded");
}

#[test]
fn a_late_event_stays_late_if_the_state_of_a_newer_one_is_lost() {
    let events = story(&["a pending", "a paid"], false);
    let mut world = World::after(&[unfollowed(&events[1])]);
    world.erase_body("e2");
    world.receive(events[0].clone());
    assert_eq!(world.latest("o"), "e2");
}

#[test]
fn a_late_event_from_before_its_entity_named_an_order_runs_no_handler() {
    let late = e(1).reports("a", "paid").followed(None);
    let world = World::after(&[step(e(2), "a", "refunded", true), late]);
    assert_eq!(Vec::from_iter(world.latest.keys()), ["o"]);
    assert_eq!(world.latest("o"), "e2");
}

#[test]
fn a_replay_corrects_an_order_whose_states_were_not_followed_for_a_while() {
    let events = story(&["a paid", "b expired"], false);
    let mut world = World::after(&[events[0].clone(), unfollowed(&events[1])]);
    assert_eq!(world.latest("o"), "e2");
    world.reconfigure(&events);
    world.replay_to_handlers("e2");
    assert_eq!(world.latest("o"), "e1");
}

#[test]
fn a_restore_does_not_turn_keys_back() {
    let tied = |id, state| step(at(1, id), "a", state, true);
    let events = [
        tied("x", "pending"),
        tied("y", "paid"),
        tied("z", "partly_refunded"),
    ];
    let mut restored = World::after(&events[..1]);
    restored.latest = World::after(&events).latest;
    restored.elapsed_ms += 1000;
    restored.receive(tied("new", "refunded"));
    assert_eq!(restored.latest("o"), "new");
}

#[test]
fn a_reset_forgets_the_attempts_of_its_entity() {
    let events = story(&["b pending", "a paid"], false);
    let mut world = World::after(&events[1..]);
    world.reset();
    world.receive(events[0].clone());
    assert_eq!(world.latest("o"), "e1");
}

#[test]
fn a_revised_tie_within_one_state_is_followed() {
    let change = |id, from, to| step(at(1, id).changing(from, to), "a", "pending", false);
    for world in worlds(&[
        change("z", "0", "1"),
        change("m", "1", "2"),
        change("a", "2", "3"),
    ]) {
        assert_eq!(world.latest("o"), "a", "{}", world.story());
    }
}

#[test]
fn the_handler_ends_at_the_event_that_the_row_shows() {
    const STATES: [&str; 5] = ["expired", "pending", "refunded", "partly_refunded", "paid"];
    for (seed, mut rng) in seeds() {
        let spans_entities = rng.bool();
        let mut world = World::default();
        let assert_agrees = |world: &World| {
            let id = world.latest("o");
            let row = format!("orders o: fee={id} status={id}");
            assert_eq!(world.tables(), row, "seed {seed}: {}", world.story());
        };
        // The times are random, so this is any order of arrival, with many ties.
        for number in 0..rng.usize(1..9) {
            let sent = at(rng.i64(1..5), &format!("{}-{number}", rng.u8(..)));
            let attempt = rng.choice(["x", "y", "z"]).unwrap();
            world.receive(step(
                sent,
                attempt,
                rng.choice(STATES).unwrap(),
                spans_entities,
            ));
            assert_agrees(&world);
            if rng.u8(..4) == 0 {
                let again = world.events().nth(rng.usize(..=number)).unwrap();
                world.apply(&again.position.event_id.clone());
                assert_agrees(&world);
            }
        }
    }
}

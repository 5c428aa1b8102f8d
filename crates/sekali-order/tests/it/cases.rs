//! A case for each rule in `docs/understand/guarantees.md` and `order.md` that a decision keeps.
//!
//! The others are about storing, so the engine's tests hold them.

use sekali_model::error::Failure;
use sekali_model::order::{EffectOrder, EqualVersion, IMPORT_PREFIX, Tie};
use sekali_model::reason::{Reason, Status};
use sekali_order::{
    DecisionMode, Disposition, GapRules, NoDecision, PlanAction, RowChange, SenderSequence,
    SequenceValue, decide,
};

use crate::events::{Sent, at, e, row};
use crate::world::{Ended, START, World};

const BOTH: &[&str] = &["email", "name"];
const NAME: &[&str] = &["name"];
const EMAIL: &[&str] = &["email"];
const DONE: Ended = Ended::Applied(Status::Processed, None);

pub(crate) fn late(reason: Reason) -> Ended {
    Ended::Applied(Status::IgnoredOutOfOrder, Some(reason))
}

/// Returns the world after each order of arrival.
pub(crate) fn worlds(events: &[Sent]) -> Vec<World> {
    orders(events)
        .iter()
        .map(|order| World::after(order))
        .collect()
}

pub(crate) fn orders(events: &[Sent]) -> Vec<Vec<Sent>> {
    let mut orders = vec![Vec::new()];
    for event in events {
        let insert = |order: &Vec<Sent>, place| {
            [
                &order[..place],
                std::slice::from_ref(event),
                &order[place..],
            ]
            .concat()
        };
        orders = orders
            .iter()
            .flat_map(|order| (0..=order.len()).map(|place| insert(order, place)))
            .collect();
    }
    orders
}

#[track_caller]
fn assert_in_every_order(events: &[Sent], tables: &str) {
    for world in worlds(events) {
        assert_eq!(world.tables(), tables, "{}", world.story());
    }
}

/// Makes a test of each line: its name, its events, and the tables in which every order of arrival
/// must end.
macro_rules! in_every_order {
    ($($name:ident: $events:expr => $tables:expr;)*) => {$(
        #[test]
        fn $name() {
            assert_in_every_order(&$events, $tables);
        }
    )*};
}

fn ranked(rank: i64, id: &str) -> Sent {
    at(1, id)
        .with(|event| event.position.rank = rank)
        .upsert(NAME)
}

fn in_sequence(number: i128, id: &str) -> Sent {
    at(1, id).upsert(NAME).with(|event| {
        event.source.sequence = Some(SenderSequence::RisingValue);
        event.sequence = Some(SequenceValue::Number(number));
    })
}

/// Four changes of one value, the last three within one second.
/// Their ids are in the opposite order.
fn chain() -> [Sent; 4] {
    let changes = [
        (0, "z", "", "1"),
        (1, "y", "1", "2"),
        (1, "x", "2", "3"),
        (1, "w", "3", "2"),
    ];
    changes.map(|(second, id, from, to)| at(second, id).changing(from, to).upsert(NAME))
}

fn cut_short(sent: Sent) -> Sent {
    sent.plan(|plan| {
        if let PlanAction::List(list) = &mut plan.action {
            list.values.as_mut().unwrap().is_cut_short = true;
        }
    })
}

in_every_order! {
    in_order_the_higher_version_wins:
        [e(1).version(2).upsert(NAME), e(2).version(1).upsert(NAME), e(3).upsert(NAME)] => "people a: name=e1";
    in_order_then_the_later_time:
        [e(1).upsert(NAME), e(2).upsert(NAME), e(3).upsert(NAME)] => "people a: name=e3";
    in_order_then_the_higher_rank:
        [ranked(2, "x"), ranked(1, "y"), ranked(0, "z")] => "people a: name=x";
    in_order_then_the_senders_sequence:
        [in_sequence(10, "x"), in_sequence(9, "y")] => "people a: name=x";
    in_order_then_the_values_before_a_change:
        chain() => "people a: name=w";
    in_order_then_the_higher_id:
        [ranked(0, "x"), ranked(0, "y"), ranked(0, "z")] => "people a: name=z";

    column_by_column:
        [e(1).upsert(BOTH), e(2).upsert(BOTH), e(3).upsert(NAME)] => "people a: email=e2 name=e3";
    column_by_column_across_entities:
        [e(1).upsert(BOTH), e(2).of("b").upsert(BOTH), e(3).upsert(NAME)] => "people a: email=e2 name=e3";
    a_delete_after_a_newer_upsert_resets_the_older_columns:
        [e(1).upsert(BOTH), e(2).delete(), e(3).upsert(NAME)] => "people a: name=e3";
    an_upsert_after_a_newer_delete_does_nothing:
        [e(1).upsert(BOTH), e(2).delete()] => "";
    a_newer_event_that_wrote_another_table_stops_nothing:
        [e(1).upsert(NAME), e(2).writes(RowChange::Upsert, "orders", "a", &["fee"])] => "orders a: fee=e2; people a: name=e1";
    an_update_never_creates_a_row_or_keeps_it_from_being_deleted:
        [e(1).upsert(BOTH), e(2).delete(), e(3).update(NAME)] => "";
    an_upsert_before_a_delete_stays_deleted_despite_a_newer_update:
        [e(1).upsert(BOTH), e(6).update(NAME), e(4).delete(), e(3).upsert(BOTH)] => "";
    a_new_row_gets_the_values_of_updates_that_came_first:
        [e(1).upsert(BOTH), e(2).update(NAME)] => "people a: email=e1 name=e2";

    a_list_deletes_the_rows_that_left_it:
        [e(1).items("a", &["x", "y"]), e(2).items("a", &["x"]), e(3).items("a", &["z"])] => "items z: count=e3 person=e3";
    a_row_that_moves_to_another_parent_stays:
        [e(1).items("a", &["x"]), e(2).of("b").items("b", &["x"]), e(3).items("a", &[""; 0])] => "items x: count=e2 person=e2";
    a_list_that_is_cut_short_deletes_nothing:
        [e(1).items("a", &["x"]), cut_short(e(2).items("a", &["y"]))] => "items x: count=e1 person=e1; items y: count=e2 person=e2";
    a_row_of_a_newer_list_that_is_cut_short_outlives_a_whole_list:
        [e(2).items("a", &["w", "x"]), cut_short(e(4).items("a", &["y"])), e(3).items("a", &["x"]), e(1).items("a", &["z"])] => "items x: count=e3 person=e3; items y: count=e4 person=e4";
    deleting_a_parent_empties_its_lists:
        [e(1).upsert(NAME).items("a", &["x"]), e(2).delete()] => "";

    a_paid_attempt_outlives_a_newer_one_that_expires:
        [e(1).reports("x", "pending"), e(2).reports("x", "paid"), e(3).reports("y", "expired")] => "orders o: fee=e2 status=e2";
    a_refund_shows_the_other_paid_attempt_again:
        [e(1).reports("x", "paid"), e(2).reports("y", "paid"), e(3).reports("y", "refunded")] => "orders o: fee=e1 status=e1";
    states_order_the_events_of_one_second:
        [at(1, "y").reports("x", "pending"), at(1, "x").reports("x", "paid")] => "orders o: fee=x status=x";
}

#[test]
fn applied_once() {
    let mut world = World::after(&[e(1).upsert(NAME).sets(EMAIL)]);
    world.rows.clear();
    assert_eq!(
        world.apply("e1"),
        Ended::Applied(Status::Processed, Some(Reason::AlreadyApplied))
    );
    assert_eq!(world.tables(), "");
    assert_eq!(world.ran, ["e1"]);
}

#[test]
fn in_order_the_first_of_two_equal_versions_wins_if_they_are_ignored() {
    let first_wins = |sent: Sent| {
        sent.version(1)
            .upsert(NAME)
            .with(|event| event.source.equal_version = EqualVersion::Ignore)
    };
    let mut world = World::after(&[first_wins(e(1))]);
    assert_eq!(world.receive(first_wins(e(2))), late(Reason::EqualVersion));
    let variant = first_wins(e(3)).with(|event| event.is_accepted_variant = true);
    assert_eq!(world.receive(variant), DONE);
}

#[test]
fn in_order_the_later_arrival_wins_a_tie_if_the_source_says_so() {
    let by_arrival = |id| ranked(0, id).with(|event| event.source.tie = Tie::Arrival);
    assert_eq!(
        World::after(&[by_arrival("y"), by_arrival("x")]).tables(),
        "people a: name=x"
    );
}

#[test]
fn without_an_order_the_later_arrival_wins() {
    let unordered = |number| {
        e(number)
            .upsert(NAME)
            .plan(|plan| plan.order = EffectOrder::None)
    };
    assert_eq!(
        World::after(&[unordered(2), unordered(1)]).tables(),
        "people a: name=e1"
    );
}

#[test]
fn nothing_lost() {
    let cases = [
        (e(1).upsert(NAME), late(Reason::OlderTime)),
        (
            e(1).upsert(EMAIL),
            Ended::Applied(Status::Processed, Some(Reason::OlderTime)),
        ),
        (
            e(3),
            Ended::Applied(Status::IgnoredUnmatched, Some(Reason::NoEffect)),
        ),
        (
            e(3).moves_to("new"),
            Ended::Applied(Status::IgnoredTransition, Some(Reason::StateReached)),
        ),
        (
            e(3).moves_to("shipped"),
            Ended::Not(Disposition::Wait(
                Reason::WaitingForTransition,
                START + 10_002,
            )),
        ),
    ];
    for (sent, expected) in cases {
        assert_eq!(World::after(&[e(2).upsert(NAME)]).receive(sent), expected);
    }
}

#[test]
fn delivered_at_least_once() {
    let mut world = World::after(&[e(2).upsert(NAME)]);
    world.receive(
        e(1).upsert(NAME)
            .does(EffectOrder::None, PlanAction::Run { may_write: false }),
    );
    assert_eq!(world.ran, ["e1"]);
}

#[test]
fn handled_once_a_latest_handler_ends_at_the_event_of_the_row() {
    let versions =
        [e(3).version(1), e(2).version(2), e(1).version(3)].map(|sent| sent.upsert(NAME));
    for story in [
        &chain()[..],
        &versions,
        &[in_sequence(10, "x"), in_sequence(9, "y")],
    ] {
        for world in worlds(story) {
            assert_eq!(
                world.tables(),
                format!("people a: name={}", world.latest("a"))
            );
        }
    }
}

#[test]
fn failures_are_isolated() {
    let failure = Failure {
        reason: Reason::FieldMissing,
        message: "no name".into(),
        is_permanent: true,
        retry_after: None,
    };
    let unreadable = |sent: Sent| {
        let plan = sent.upsert(NAME).row_plan(|plan| plan.values.id = None);
        plan.plan(|plan| plan.failure = Some(failure.clone()))
    };
    let mut world = World::after(&[e(2).upsert(BOTH)]);
    assert_eq!(
        world.receive(unreadable(e(4).upsert(EMAIL))),
        Ended::Not(Disposition::Refuse(failure.clone()))
    );
    // It could not have written anything.
    assert_eq!(world.receive(unreadable(e(1))), late(Reason::OlderTime));
    assert_eq!(world.receive(e(3).upsert(BOTH)), DONE);
    assert_eq!(world.tables(), "people a: email=e3 name=e3");
}

#[test]
fn a_statement_counts_as_writing_the_columns_that_it_sets() {
    let world = World::after(&[
        e(0).upsert(BOTH),
        e(4).sets(NAME),
        e(3).sets(EMAIL),
        e(2).sets(BOTH),
        e(1).upsert(BOTH),
    ]);
    assert_eq!(world.ran, ["e4", "e3"]);
    assert_eq!(world.tables(), "people a: email=e0 name=e0");
}

#[test]
fn a_handler_counts_as_writing_the_whole_row() {
    let mut world =
        World::after(&[e(2).does(EffectOrder::None, PlanAction::Run { may_write: true })]);
    assert_eq!(world.receive(e(1).upsert(BOTH)), late(Reason::OlderTime));
}

#[test]
fn a_reset_discards_what_its_entity_wrote() {
    let mut world = World::after(&[e(1).version(9).upsert(NAME), e(2).version(1).upsert(NAME)]);
    world.reset();
    assert_eq!(world.apply("e1"), late(Reason::OlderTime));
    assert_eq!(world.apply("e2"), DONE);
    assert_eq!(world.tables(), "people a: name=e2");
}

#[test]
fn an_update_dated_before_an_untimed_deletion_is_stale_and_a_restore_is_not() {
    let of_shop = |sent: Sent| sent.with(|event| event.source.has_untimed = true);
    let deletion = of_shop(at(0, "gone").delete()).with(|event| {
        event.remapped.is_untimed = true;
        event.remapped.deletes = true;
    });
    let mut world = World::after(&[of_shop(e(1).upsert(NAME)), deletion]);
    assert_eq!(
        world.receive(of_shop(e(2).upsert(NAME))),
        late(Reason::OlderTime)
    );
    assert_eq!(world.latest("a"), "gone");
    world.receive(of_shop(e(3).upsert(NAME)).with(|event| event.remapped.restores = true));
    assert_eq!(world.tables(), "people a: name=e3");
    assert_eq!(world.latest("a"), "e3");
}

#[test]
fn the_order_survives_a_switch_of_revision() {
    let old = e(2)
        .with(|event| event.entity.entity_type = "old".into())
        .upsert(NAME);
    let former = old.event.entity.clone();
    let mut world = World::after(&[old]);
    world.erase_body("e2");
    let renamed = e(1).does(
        EffectOrder::LatestWins,
        PlanAction::Run { may_write: false },
    );
    assert_eq!(
        world.receive(renamed.with(|event| event.remapped.former_entities = vec![former])),
        late(Reason::OlderTime)
    );
}

#[test]
fn a_version_waits_for_the_one_before_it() {
    let gaps = GapRules {
        wait_ms: 5000,
        first_version: Some(1),
    };
    let version = |number| {
        e(number)
            .version(number)
            .upsert(NAME)
            .with(|event| event.source.gaps = Some(gaps))
    };
    let mut world = World::default();
    assert_eq!(
        world.receive(version(2)),
        Ended::Not(Disposition::Wait(Reason::WaitingForVersion, START + 5001))
    );
    assert_eq!(world.receive(version(1)), DONE);
    assert_eq!(world.apply("e2"), DONE);
    world.receive(version(4));
    world.elapsed_ms += 5000;
    assert_eq!(
        world.apply("e4"),
        Ended::Applied(Status::Processed, Some(Reason::GapTimedOut))
    );
}

#[test]
fn an_early_transition_waits_with_all_of_its_effects() {
    let mut world = World::after(&[e(2).upsert(NAME).moves_to("shipped")]);
    assert_eq!(world.tables(), "");
    world.receive(e(1).moves_to("paid"));
    assert_eq!(world.apply("e2"), DONE);
    assert_eq!(world.ran, ["e1", "e2"]);
}

#[test]
fn a_lookup_of_a_deleted_row_gives_null_or_skips_the_write() {
    for (is_optional, tables) in [(true, "invoices i: total=e3"), (false, "")] {
        let world = World::after(&[e(1).upsert(NAME), e(2).delete(), e(3).invoice(is_optional)]);
        assert_eq!(world.tables(), tables);
    }
}

#[test]
fn a_row_that_a_cascade_removed_comes_back_whole() {
    let mut world = World::after(&[e(1).upsert(BOTH)]);
    world.rows.remove(&row("people", "a"));
    world.receive(e(2).upsert(NAME));
    assert_eq!(world.tables(), "people a: email=e1 name=e2");
}

#[test]
fn an_attempt_whose_payload_is_gone_cannot_be_shown_again() {
    let mut world = World::after(&[e(1).reports("x", "paid"), e(2).reports("y", "paid")]);
    world.erase_body("e1");
    let ended = world.receive(e(3).reports("y", "refunded"));
    assert!(
        matches!(ended, Ended::Not(Disposition::Refuse(failure)) if failure.reason == Reason::PayloadMissing)
    );
}

#[test]
fn a_damaged_order_is_an_error() {
    let mut world = World::after(&[e(1).upsert(BOTH), e(3).upsert(NAME)]);
    world.damage();
    let late = e(2).upsert(BOTH).event;
    let decided = world.ask(&mut world.snapshot(), None, |snapshot| {
        decide(&late, DecisionMode::Forward, snapshot)
    });
    assert!(matches!(decided, Err(NoDecision::Undecodable(..))));
}

#[test]
fn a_long_list_is_decided_as_often_as_a_short_one() {
    let loads = |len| {
        let ids: Vec<_> = (0..len).map(|index| format!("i{index}")).collect();
        World::after(&[
            e(1).items("a", &ids),
            e(3).items("a", &["x"]),
            e(2).items("a", &ids),
        ])
        .loads
    };
    assert_eq!(loads(200), loads(2));
}

/// Makes an event an imported object whose row was found right.
fn found_right(sent: Sent) -> Sent {
    sent.with(|event| event.position.event_id.insert_str(0, IMPORT_PREFIX))
        .plan(|plan| plan.is_found_right = true)
}

#[test]
fn an_object_that_was_found_right_only_becomes_the_origin() {
    let mut world = World::default();
    world.set(row("people", "a"), "name", "theirs");
    assert_eq!(world.receive(found_right(e(2).upsert(NAME))), DONE);
    world.receive(e(1).upsert(BOTH));
    assert_eq!(world.tables(), "people a: email=e1 name=theirs");
    world.receive(e(3).upsert(NAME));
    assert_eq!(world.tables(), "people a: email=e1 name=e3");
}

#[test]
fn an_object_that_was_found_right_undoes_an_older_event_that_came_in_between() {
    let between = |sent: Sent| World::after(&[sent, found_right(e(2).upsert(NAME))]).tables();
    let imported = format!("people a: name={IMPORT_PREFIX}e2");
    assert_eq!(between(e(1).upsert(NAME)), imported);
    assert_eq!(between(e(1).delete()), imported);
    assert_eq!(between(e(3).upsert(NAME)), "people a: name=e3");
}

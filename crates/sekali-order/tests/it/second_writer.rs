//! The table is the truth: an application writes the same rows, and an operator changes the
//! configuration.

use sekali_model::order::EffectOrder;
use sekali_model::reason::Reason;
use sekali_order::{PlanAction, RowChange};

use crate::cases::{late, orders};
use crate::events::{Sent, e, row};
use crate::world::World;

/// Builds the events `e1`, `e2`, … from a text such as `x paid, y expired`.
fn reports(story: &str) -> Vec<Sent> {
    let reports = story
        .split(", ")
        .filter_map(|report| report.split_once(' '));
    (1..)
        .zip(reports)
        .map(|(number, (attempt, state))| e(number).reports(attempt, state))
        .collect()
}

fn order_with(status: &str) -> World {
    let mut world = World::default();
    world.set(row("orders", "o"), "status", status);
    world
}

#[test]
fn a_paid_state_in_the_table_stops_attempts_that_were_never_paid() {
    let cases = [
        ("x expired", "status=Paid"),
        ("x pending, x expired, y pending", "status=Paid"),
        ("x pending, y paid, x expired", "fee=e2 status=e2"),
        ("x refunded", "fee=e1 status=e1"),
        // It is no payment attempt, so it does not outlast one that was paid and is voided.
        ("x paid, x expired", "fee=e2 status=e2"),
        ("x paid, x expired, y pending", "fee=e3 status=e3"),
    ];
    for (story, expected) in cases {
        for order in orders(&reports(story)) {
            let world = order_with("Paid").then(&order);
            assert_eq!(
                world.tables(),
                format!("orders o: {expected}"),
                "{story}: {}",
                world.story()
            );
        }
    }
}

#[test]
fn a_paid_state_may_be_written_between_two_events() {
    let [paid, pending, expired] = reports("y paid, x pending, x expired").try_into().unwrap();
    let mut world = World::after(&[pending]);
    world.set(row("orders", "o"), "status", "PAID");
    world.receive(expired);
    assert_eq!(world.tables(), "orders o: fee=e2 status=PAID");
    world.receive(paid);
    assert_eq!(world.tables(), "orders o: fee=e1 status=e1");
}

#[test]
fn a_replay_does_not_pass_a_guard() {
    for story in ["x pending, x expired", "x paid, x expired"] {
        for value in ["PAID", "SHIPPED"] {
            let mut world = World::after(&reports(story));
            world.set(row("orders", "o"), "status", value);
            world.apply("e1");
            world.apply("e2");
            assert_eq!(
                world.tables(),
                format!("orders o: fee=e2 status={value}"),
                "{story}"
            );
        }
    }
}

#[test]
fn a_refund_passes_the_guards_although_the_row_shows_another() {
    let events = reports("x refunded, y refunded");
    for value in ["PAID", "SHIPPED"] {
        let mut world = World::after(&events[1..]);
        world.set(row("orders", "o"), "status", value);
        assert_eq!(
            world.then(&events[..1]).tables(),
            "orders o: fee=e2 status=e2"
        );
    }
}

#[test]
fn a_late_event_of_a_voided_attempt_does_not_pass_a_guard() {
    let events = reports("x pending, x paid, x expired, y expired");
    for value in ["PAID", "SHIPPED"] {
        let mut world = World::after(&events[1..3]);
        world.set(row("orders", "o"), "status", value);
        let tables = world.then(&events[3..]).then(&events[..1]).tables();
        assert_eq!(tables, format!("orders o: fee=e3 status={value}"));
    }
}

#[test]
fn a_paid_state_that_another_effect_wrote_is_no_guard() {
    let marks = e(1).writes(RowChange::Upsert, "orders", "o", &["status"]);
    let mut world = World::after(&[
        marks.row_plan(|plan| plan.values.guarded = vec![("status", "paid".into())])
    ]);
    world.set(row("orders", "o"), "status", "paid");
    world.receive(e(2).reports("x", "expired"));
    assert_eq!(world.tables(), "orders o: fee=e2 status=e2");
}

#[test]
fn the_applications_own_state_stays_against_all_but_a_reversal() {
    let cases = [
        ("x paid, x paid", "fee=e2 status=SHIPPED"),
        ("x paid, y expired", "fee=e1 status=SHIPPED"),
        ("x pending, x expired", "fee=e1 status=SHIPPED"),
        ("x paid, x partly_refunded", "fee=e2 status=SHIPPED"),
        ("x paid, y paid, y refunded", "fee=e1 status=SHIPPED"),
        ("x paid, x refunded", "fee=e2 status=e2"),
        ("x paid, x expired", "fee=e2 status=e2"),
        ("x paid, y pending, x expired", "fee=e2 status=e2"),
    ];
    for (story, expected) in cases {
        let events = reports(story);
        let mut world = World::after(&events[..1]);
        world.set(row("orders", "o"), "status", "SHIPPED");
        assert_eq!(
            world.then(&events[1..]).tables(),
            format!("orders o: {expected}"),
            "{story}"
        );
    }
}

#[test]
fn the_applications_own_state_stays_against_an_effect_without_states() {
    let world = order_with("shipped").then(&[e(1).writes(
        RowChange::Update,
        "orders",
        "o",
        &["fee", "status"],
    )]);
    assert_eq!(world.tables(), "orders o: fee=e1 status=shipped");
}

#[test]
fn the_newest_list_deletes_rows_from_before() {
    for order in orders(&[
        e(1).items("a", &["old", "x"]),
        e(2).items("a", &["KEPT", "y"]),
    ]) {
        let mut world = World::default();
        for id in ["old", "kept"] {
            world.set(row("items", id), "person", "theirs");
        }
        let tables = world.then(&order).tables();
        assert!(
            !tables.contains("old") && !tables.contains(" x:") && tables.contains(" y:"),
            "{tables}"
        );
    }
}

#[test]
fn an_unknown_row_stays_if_the_table_may_only_spell_it_differently() {
    let mut world = World::default();
    world.set(row("items", "x"), "person", "theirs");
    assert!(
        world
            .then(&[e(1).items("a", &["X"])])
            .tables()
            .contains("items x:")
    );
}

#[test]
fn deleting_a_parent_deletes_its_rows_from_before() {
    let mut world = World::default();
    world.set(row("items", "old"), "person", "theirs");
    assert_eq!(world.then(&[e(1).delete()]).tables(), "");
}

#[test]
fn an_existing_row_gets_its_other_columns_if_its_lookup_is_deleted() {
    let world = World::after(&[
        e(1).upsert(&["name"]),
        e(2).invoice(false),
        e(3).delete(),
        e(4).invoice(false),
    ]);
    assert_eq!(world.tables(), "invoices i: person=e2 total=e4");
}

#[test]
fn a_late_event_loses_to_a_statement_that_had_no_order() {
    let mut world = World::after(&[e(1).upsert(&["email"]), e(3).sets(&["unordered"])]);
    world.replan(e(3).sets(&["name"]));
    assert_eq!(world.receive(e(2).sets(&["name"])), late(Reason::OlderTime));
    world.receive(
        e(2).with(|event| event.position.event_id = "f2".into())
            .upsert(&["email", "name"]),
    );
    assert_eq!(world.tables(), "people a: email=f2");
}

#[test]
fn a_late_event_loses_after_a_rename() {
    let write = |number, table, column| {
        e(number)
            .of("b")
            .writes(RowChange::Upsert, table, "a", &[column])
    };
    for (table, column) in [("people", "email"), ("invoices", "name")] {
        let mut world = World::after(&[write(2, table, column)]);
        world.replan(write(2, "people", "name"));
        assert_eq!(
            world.receive(write(1, "people", "name")),
            late(Reason::OlderTime)
        );
    }
    let mut world = World::after(&[e(2).items("former", &["y"])]);
    world.replan(e(2).items("a", &["y"]));
    assert_eq!(
        world.receive(e(1).items("a", &["x"])),
        late(Reason::OlderTime)
    );
}

#[test]
fn an_effect_that_was_added_later_holds_nothing_back() {
    let message = || e(2).does(EffectOrder::None, PlanAction::Run { may_write: false });
    let mut world = World::after(&[message()]);
    world.replan(message().upsert(&["name"]).plan(|plan| plan.name = "new"));
    world.receive(e(1).upsert(&["name"]));
    assert_eq!(world.tables(), "people a: name=e1");
}

//! The operator's commands on a source of thin events.

use super::thin::{full, set_name, start, thin, update};
use crate::handlers::order::send_as_stripe;
use crate::support::{TestStore, assert_has};

#[test]
fn replays_and_rebuilds_use_the_stored_object() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    let late = thin("evt_0", "created");
    update(&shop, "evt_1", "Ada");
    store.wait_applied();
    set_name(&shop, "Bea");
    send_as_stripe(&shop.server, &late);
    store.wait_applied();
    shop.api.take_requests();
    store.run("update objects set state = 'wrong'");
    for command in [
        "rebuild objects --yes",
        "events replay --type customer.created --force --yes --because test --wait",
    ] {
        shop.succeeds(command);
        assert_eq!(shop.rows(), "cus_1|Bea", "{command}");
    }
    shop.succeeds("events replay --type notice --force --yes --because test --wait");
    assert_eq!(shop.ledger(), "evt_1");
    assert!(shop.api.take_requests().is_empty());
    shop.assert_well();
}

#[test]
fn a_full_event_runs_only_if_it_is_redriven_by_its_id() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    send_as_stripe(&shop.server, &full("evt_1", "Ada"));
    for command in [
        "events redrive --all",
        "events redrive --unusable",
        "events replay evt_1 --force --yes --because test",
        "events replay --source shop --force --yes --because test --wait",
        "rebuild objects --yes",
    ] {
        shop.prints(command);
        assert_eq!(shop.rows() + &shop.ledger(), "", "{command}");
        assert_has(&shop.fails("status"), "1 full event");
    }
    shop.succeeds(&shop.remedy("events redrive").replace("ID", "evt_1"));
    assert_eq!(shop.ledger(), "evt_1");
    shop.assert_well();
}

#[test]
fn the_remedy_for_a_full_event_ends_its_problem() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    send_as_stripe(&shop.server, &full("evt_1", "Ada"));
    assert_has(&shop.fails("status"), "may be the only report");
    assert_eq!(shop.remedy("import"), "import shop");
    assert_has(&shop.succeeds(&shop.remedy("events list")), "evt_1");
    shop.succeeds(&shop.remedy("events dismiss").replace("ID", "evt_1"));
    shop.assert_well();
}

#[test]
fn an_erased_customer_does_not_return() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    let late = thin("evt_0", "updated");
    update(&shop, "evt_1", "Ada");
    store.wait_applied();
    shop.api.hold(|| update(&shop, "evt_2", "Ada"));
    shop.succeeds("entities erase shop --customer cus_1 --force --yes");
    store.run("delete from objects");
    shop.api.release();
    send_as_stripe(&shop.server, &late);
    assert_eq!(shop.rows(), "");
    let export = shop.succeeds("events export");
    assert!(!export.contains("Ada"), "{export}");
    shop.assert_well();
}

#[test]
fn a_retry_after_pruning_is_still_a_duplicate() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    let event = thin("evt_1", "updated");
    set_name(&shop, "Ada");
    send_as_stripe(&shop.server, &event);
    store.wait_applied();
    shop.change(
        "[store]",
        "[retention]\npayloads = '1ms'\naudit = '1ms'\n[store]",
    );
    shop.succeeds("prune");
    send_as_stripe(&shop.server, &event);
    shop.prints("events replay --type notice --force --yes --because test --wait");
    assert_eq!(shop.ledger(), "evt_1");
    assert_eq!(shop.dead_letters(), "");
}

#[test]
fn test_takes_full_events_and_send_takes_thin_ones() {
    let store = TestStore::sqlite();
    let shop = start(&store);
    for (name, event) in [
        ("full.json", full("evt_1", "Ada")),
        ("thin.json", thin("evt_2", "updated")),
    ] {
        std::fs::write(shop.server.folder().join(name), event.to_string()).unwrap();
    }
    assert_has(
        &shop.succeeds("test --database sqlite:test.db full.json"),
        "Ada",
    );
    set_name(&shop, "Bea");
    shop.send("thin.json");
    assert_eq!(shop.rows(), "cus_1|Bea");
}

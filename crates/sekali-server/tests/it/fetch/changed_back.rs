//! The object of a bare notice returns to an earlier state, as after a refund that fails.

use std::time::Duration;

use serde_json::{Value, json};

use super::bare::{FORM, announce, notify, notify_of_mercado_pago, payment};
use super::{Api, ApiShop, FETCH, ONE_RETRY, SECRETS, START, ledger, upsert};
use crate::forwarded::APPLICATION_SECRET;
use crate::handlers::model::settle;
use crate::support::{
    Application, Connection, Kind, Shop, TestStore, assert_has, at_once, eventually,
    on_each_server, on_each_store,
};

const ID: &str = "/_embedded/entity/id";
const REFUNDED: &str = "/_embedded/entity/amountRefunded/value";
const MESSAGE: &str = "[[source.effect]]\nkind = 'message'\nto = 'app'\n";

on_each_store! {
    only_rows_and_latest_handlers_get_a_state_again;
}

on_each_server! {
    two_nodes_store_one_change_once;
}

/// An application with `each` and `latest` handlers. It records its requests.
struct Handlers(Application);

impl Handlers {
    fn start() -> Self {
        Self::answering_latest(|| json!({ "result": "done", "ran": ["keep"], "withheld": ["pay"] }))
    }

    /// Starts an application that gives this answer to a request with an action.
    fn answering_latest(answer: impl Fn() -> Value + Send + Sync + 'static) -> Self {
        Self(Application::with_bodies(0, move |asked| {
            let (head, _) = parse(&asked["body"]);
            let mut answer = if head["action"].is_null() {
                json!({ "result": "done", "ran": ["keep", "pay"] })
            } else {
                answer()
            };
            answer["sekali"] = 1.into();
            if answer["result"] == "refused" {
                return (401, answer.to_string());
            }
            answer["key"] = head["key"].clone();
            (200, answer.to_string())
        }))
    }

    /// The space keeps `Start` from taking the URL for that of the store.
    fn destination(&self) -> String {
        format!(
            "[[destination]]\nid = 'app'\nkind = 'app'\n url = 'http://127.0.0.1:{}/'\n\
             secret = 'env:ORDERS_SECRET'\n{ONE_RETRY}",
            self.0.port()
        )
    }

    /// Returns the head and the event of each request, in the order of their positions.
    fn requests(&self, shop: &ApiShop<'_>) -> Vec<(Value, Value)> {
        settle(shop.store);
        let mut requests = Vec::from_iter(self.0.asked().iter().map(|asked| parse(&asked["body"])));
        requests.sort_by_key(|(head, _)| head["order"]["position"].as_str().map(str::to_owned));
        requests
    }

    /// Lists the requests in that order, each as the handlers that it is for and a value.
    fn got(&self, shop: &ApiShop<'_>, pointer: &str) -> String {
        let describe = |(head, event): &(Value, Value)| {
            let handlers = head["action"].as_str().unwrap_or("all");
            let value = event.pointer(pointer).unwrap().as_str().unwrap();
            format!("{handlers}:{value}")
        };
        Vec::from_iter(self.requests(shop).iter().map(describe)).join(" ")
    }
}

fn parse(request: &str) -> (Value, Value) {
    let (head, event) = request.split_once('\n').unwrap();
    (head.parse().unwrap(), event.parse().unwrap())
}

fn start<'s>(store: &'s TestStore, app: &Handlers, effects: &str) -> ApiShop<'s> {
    let config = format!("{FETCH}{START}{effects}{}", app.destination());
    let api = Api::start();
    let receiver = api.receiver(store, "mollie", &config);
    let shop = Shop::serve(store, receiver.env("LOG_SECRET", APPLICATION_SECRET));
    ApiShop { api, shop }
}

/// Announces a payment with each of these refunded totals in turn.
fn refund(shop: &ApiShop<'_>, totals: &[&str]) {
    for total in totals {
        announce(shop, &payment("tr_a", "a chair", total, "0.00"));
    }
}

fn count_stored(shop: &ApiShop<'_>) -> usize {
    shop.store.wait_applied();
    shop.count("webhook_inbox where event_type <> 'notice'")
}

fn only_rows_and_latest_handlers_get_a_state_again(store: &TestStore) {
    let (app, log) = (Handlers::start(), Application::start(Duration::ZERO));
    let effects = format!(
        "{}{}{}{MESSAGE}accept_fetched = true\n\
         [[source.effect]]\nkind = 'message'\nto = 'log'\n\
         [[destination]]\nid = 'log'\nkind = 'http'\n url = 'http://127.0.0.1:{}/'\nsecret = 'env:LOG_SECRET'\n",
        upsert("['payment.*']", ID, REFUNDED),
        ledger("payment.paid", ID),
        ledger("payment.refunded", REFUNDED).replace("kind =", "name = 'refunds'\nkind ="),
        log.port()
    );
    let shop = start(store, &app, &effects);
    for total in ["0.00", "4.00", "0.00", "4.00", "0.00"] {
        let changed = payment("tr_a", "a chair", total, "0.00");
        shop.api.set("/v2/payments/tr_a", changed);
        // Each notice waits for the previous one's row. If it were fetched earlier, it would find
        // the old row, and store one more object that only writes rows.
        for _ in 0..4 {
            notify(&shop, "tr_a");
            store.wait_applied();
        }
        assert_eq!(shop.rows(), format!("tr_a|{total}"));
    }
    assert_eq!(
        app.got(&shop, REFUNDED),
        "all:0.00 all:4.00 latest:0.00 latest:4.00 latest:0.00"
    );
    assert_eq!(count_stored(&shop), 5);
    assert_eq!(shop.ledger(), "4.00 tr_a");
    assert_eq!(log.asked().len(), 2);
    assert_eq!(
        shop.count("webhook_outbox where processing_status <> 'processed'"),
        0
    );

    // Each return needs a receipt of its own.
    let requests = app.requests(&shop);
    let (head, other) = (&requests[4].0, &requests[2].0);
    assert_ne!(head["key"], other["key"]);
    assert_eq!(head["type"], "payment.paid");
    assert_eq!(head["latest_only"], true);
    assert_eq!(head["order"]["entity"], requests[0].0["order"]["entity"]);
    assert_eq!(
        head["headers"],
        json!({ "content-type": "application/json", "sekali-origin": "fetch" })
    );

    // A new fact after that runs everything again.
    refund(&shop, &["6.00"]);
    assert!(app.got(&shop, REFUNDED).ends_with(" latest:0.00 all:6.00"));
    assert_eq!(shop.ledger(), "4.00 6.00 tr_a");
}

#[test]
fn a_change_that_is_no_fact_writes_only_rows() {
    let (store, app) = (TestStore::sqlite(), Handlers::start());
    let table = upsert("['payment.*']", ID, "/_embedded/entity/description");
    let shop = start(&store, &app, &(table + MESSAGE));
    refund(&shop, &["0.00"]);
    announce(&shop, &payment("tr_a", "a table", "0.00", "0.00"));
    assert_eq!(shop.rows(), "tr_a|a table");
    assert_eq!(app.got(&shop, REFUNDED), "all:0.00");
    shop.assert_well();
}

#[test]
fn a_replay_and_a_rebuild_run_nothing_else_for_that_state() {
    let (store, app) = (TestStore::sqlite(), Handlers::start());
    let effects = upsert("['payment.*']", ID, REFUNDED) + &ledger("payment.paid", ID) + MESSAGE;
    let shop = start(&store, &app, &effects);
    refund(&shop, &["0.00", "4.00", "0.00"]);
    settle(&store);
    shop.assert_well();

    // It is stored like an imported object.
    let shown = shop.json("events list --id (import)");
    let id = shown[0]["event_id"].as_str().unwrap();
    let headers = &shop.json(&format!("events show {id}"))["headers"];
    assert_has(
        &headers.to_string().replace('\\', ""),
        r#""sekali-origin":"import""#,
    );

    // The notices run nothing again, and the event runs only what it ran before.
    for filter in ["--type notice --since 30d", "--id (import)"] {
        shop.succeeds(&format!(
            "events replay --source shop {filter} --force --yes --because test --wait"
        ));
    }
    assert_eq!(
        app.got(&shop, REFUNDED),
        "all:0.00 all:4.00 latest:0.00 latest:0.00"
    );
    store.run("delete from objects");
    shop.succeeds("rebuild objects --yes");
    assert_eq!(shop.rows(), "tr_a|0.00");
    assert_eq!(shop.ledger(), "tr_a");
    assert_eq!(app.requests(&shop).len(), 4);
}

#[test]
fn a_table_and_an_application_may_take_different_types() {
    let (store, app) = (TestStore::sqlite(), Handlers::start());
    let effects = upsert("['payment.paid']", ID, REFUNDED) + MESSAGE;
    let shop = start(&store, &app, &effects);
    refund(&shop, &["2.00", "4.00", "2.00"]);
    assert_eq!(shop.rows(), "tr_a|2.00");
    assert_eq!(
        app.got(&shop, "/type"),
        "all:payment.paid all:payment.refunded all:payment.refunded latest:payment.refunded"
    );
}

#[test]
fn an_application_without_the_action_gets_no_dead_letter_and_no_retry() {
    for (result, message) in [
        (
            "reject",
            "sekali.go takes a fetched object only as a new event, with accept_fetched = true",
        ),
        ("refused", "it has a newer form; upgrade sekali-app"),
        ("refused", "unknown version"),
    ] {
        let store = TestStore::sqlite();
        let app = Handlers::answering_latest(
            move || json!({ "result": result, "error": { "message": message } }),
        );
        let shop = start(&store, &app, MESSAGE);
        refund(&shop, &["0.00", "4.00", "0.00", "6.00"]);
        assert_eq!(
            app.got(&shop, REFUNDED),
            "all:0.00 all:4.00 latest:0.00 all:6.00"
        );
        assert_eq!(
            shop.count("webhook_outbox where error_message like '%does not support the action%'"),
            1
        );
        shop.assert_well();
    }
}

#[test]
fn any_other_failure_is_a_dead_letter_whose_redrive_is_for_latest_too() {
    for error in [
        json!({ "result": "reject", "error": { "handler": "keep", "message": "no such order" } }),
        json!({ "result": "refused", "error": { "message": "the signature is wrong" } }),
    ] {
        let store = TestStore::sqlite();
        let app = Handlers::answering_latest(move || error.clone());
        let shop = start(&store, &app, MESSAGE);
        refund(&shop, &["0.00", "4.00", "0.00"]);
        let before = app.requests(&shop).len();
        assert_eq!(
            shop.count("webhook_outbox where processing_status = 'dead_letter'"),
            1
        );

        shop.change(MESSAGE, &format!("{MESSAGE}accept_fetched = true\n"));
        shop.succeeds("events redrive --result failed");
        eventually("it is sent again", || app.0.asked().len() > before);
        assert_eq!(app.got(&shop, REFUNDED).matches("all:").count(), 2);
    }
}

fn two_nodes_store_one_change_once(kind: Kind) {
    let (store, app) = (TestStore::on(kind), Handlers::start());
    let shop = start(&store, &app, MESSAGE);
    refund(&shop, &["0.00", "4.00"]);
    let config = format!("{FETCH}{START}{MESSAGE}{}", app.destination());
    let other = shop.api.receiver(&store, "mollie", &config).serve();

    let nodes = [shop.server.address(), other.address()];
    for total in ["0.00", "4.00", "0.00"] {
        let changed = payment("tr_a", "a chair", total, "0.00");
        shop.api.set("/v2/payments/tr_a", changed);
        at_once(4, |index| {
            let reply = Connection::open(nodes[index % 2]).ask("POST /hooks/shop", FORM, "id=tr_a");
            assert_eq!(reply.status, 200);
        });
        store.wait_applied();
    }
    assert_eq!(
        app.got(&shop, REFUNDED),
        "all:0.00 all:4.00 latest:0.00 latest:4.00 latest:0.00"
    );
    assert_eq!(count_stored(&shop), 5);
}

#[test]
fn the_ids_decide_once_the_bodies_are_pruned() {
    let (store, app) = (TestStore::sqlite(), Handlers::start());
    let shop = start(&store, &app, MESSAGE);
    shop.edit_config("[store]", "[retention]\npayloads = '1ms'\n[store]");
    let prune = || {
        settle(&store);
        store.run("update webhook_inbox set received_at = received_at - 1000, processed_at = processed_at - 1000");
        shop.succeeds("prune");
        assert_eq!(shop.count("webhook_payloads"), 0);
    };

    for (refunded, charged_back, stored) in [
        ("4.00", "6.00", 3),
        ("4.00", "6.00", 3),
        ("0.00", "6.00", 4),
        ("0.00", "6.00", 4),
        ("0.00", "0.00", 5),
    ] {
        announce(&shop, &payment("tr_a", "a chair", refunded, charged_back));
        assert_eq!(count_stored(&shop), stored);
        prune();
    }
    assert!(
        app.got(&shop, "/type")
            .ends_with(" latest:payment.charged_back latest:payment.paid")
    );
}

#[test]
fn a_payment_from_before_the_start_reaches_latest_once() {
    let (store, app) = (TestStore::sqlite(), Handlers::start());
    let shop = start(&store, &app, &(ledger("payment.paid", ID) + MESSAGE));
    let mut old = payment("tr_old", "a chair", "0.00", "0.00");
    old["paidAt"] = "2023-01-01T00:00:00+00:00".into();
    announce(&shop, &old);
    announce(&shop, &old);
    assert_eq!(app.got(&shop, REFUNDED), "latest:0.00");
    assert_eq!(shop.ledger(), "");
}

#[test]
fn an_erased_payment_does_not_return() {
    let (store, app) = (TestStore::sqlite(), Handlers::start());
    let shop = start(&store, &app, MESSAGE);
    refund(&shop, &["0.00", "4.00"]);
    settle(&store);
    shop.succeeds("entities erase shop tr_a --yes");
    refund(&shop, &["0.00"]);
    assert_eq!(app.got(&shop, REFUNDED), "all:0.00 all:4.00");
    assert_eq!(count_stored(&shop), 2);
}

#[test]
fn a_mediation_at_mercado_pago_can_end() {
    let (store, app) = (TestStore::sqlite(), Handlers::start());
    let config = format!("{SECRETS}{FETCH}{START}{MESSAGE}{}", app.destination());
    let shop = ApiShop::start(&store, "mercado-pago", &config);
    for status in ["approved", "in_mediation", "approved", "approved"] {
        notify_of_mercado_pago(&shop, status, 0);
        store.wait_applied();
    }
    assert_eq!(
        app.got(&shop, "/data/status"),
        "all:approved all:in_mediation latest:approved"
    );
}

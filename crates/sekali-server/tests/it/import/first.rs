//! `import.handlers`: imports reach the `latest` handlers, and those wait for the first import
//! after the first webhook.

use std::ops::Deref;

use serde_json::{Value, json};

use super::{SECRET, Stripe, StripeShop, fail, send};
use crate::mirror::{generated_effects, generated_sql};
use crate::support::{
    Application, Kind, Shop, Start, TestStore, assert_has, eventually, on_each_server,
    on_each_store,
};

on_each_store! {
    handlers_wait_for_an_import_after_the_first_webhook;
    an_object_that_cannot_be_written_holds_only_its_own_customer;
    live_events_go_ahead_of_imported_objects;
}

on_each_server! {
    two_nodes_import_once_and_release_every_message: rule;
}

const HELD: &str = "webhook_outbox where held_for is not null and status_reason = 'waiting_for_message' and processing_status = 'received'";

/// A table of Stripe's subscriptions, with an application that accepts everything.
struct Mirrored<'s> {
    shop: StripeShop<'s>,
    application: Application,
}

impl<'s> Deref for Mirrored<'s> {
    type Target = StripeShop<'s>;

    fn deref(&self) -> &StripeShop<'s> {
        &self.shop
    }
}

fn head_of(body: &str) -> Value {
    serde_json::from_str(body.lines().next().unwrap()).unwrap()
}

/// Prepares a receiver whose effects keep a table of whole subscriptions.
fn with_effects(store: &TestStore, stripe: &Stripe, more: &str) -> Start {
    let effects = generated_effects("stripe_subscriptions");
    let config = stripe.source(&format!("{effects}[source.import]\n{more}\n"));
    super::prepare(store, &config, &generated_sql(store))
}

/// `more` continues the source after its import settings.
fn prepare(store: &TestStore, stripe: &Stripe, application: &Application, more: &str) -> Start {
    let more = format!(
        "handlers = true\n{more}\n[[source.effect]]\nkind = 'message'\nto = 'app'\n\
         [[destination]]\nid = 'app'\nkind = 'app'\n url = 'http://127.0.0.1:{}/'\nsecret = 'env:SECRET'\n\
         [alerts]\nbacklog = '1s'\n",
        application.port()
    );
    with_effects(store, stripe, &more)
}

impl<'s> Mirrored<'s> {
    fn start(store: &'s TestStore, more: &str) -> Self {
        Self::with_handler(store, more, "latest")
    }

    /// `kind` is that of the one handler that the application lists.
    fn with_handler(store: &'s TestStore, more: &str, kind: &'static str) -> Self {
        let stripe = Stripe::with_customers(3);
        let application = Application::with_bodies(0, move |asked| {
            let key = &head_of(&asked["body"])["key"];
            let handlers = json!([{ "name": "plan", "kind": kind, "source": "shop", "types": ["customer.subscription.*"] }]);
            let answer = json!({ "sekali": 1, "key": key, "result": "done", "handlers": handlers });
            (200, answer.to_string())
        });
        let shop = Shop::serve(store, prepare(store, &stripe, &application, more));
        Self {
            shop: StripeShop { stripe, shop },
            application,
        }
    }

    /// Lists the entities that the application was called for, sorted.
    /// That of an imported object ends with `!`.
    fn calls(&self) -> String {
        let call = |head: Value| {
            let mark = if head["action"] == "import" { "!" } else { "" };
            format!("{}{mark}", head["entity"].as_str().unwrap())
        };
        let asked = self.application.asked();
        let mut calls = Vec::from_iter(asked.iter().map(|request| call(head_of(&request["body"]))));
        calls.sort();
        calls.join(" ")
    }

    fn wait_for_calls(&self, expected: &str) {
        let count = expected.split(' ').count();
        eventually("the messages are sent", || {
            self.count("webhook_outbox where processing_status = 'processed'") >= count
        });
        assert_eq!(self.calls(), expected);
    }

    fn wait_until_held(&self, count: usize) {
        eventually("the messages are held", || self.count(HELD) == count);
    }

    fn cancel(&self, id: &str) {
        self.announce(
            "customer.subscription.deleted",
            id,
            json!({ "status": "canceled" }),
        );
    }
}

fn handlers_wait_for_an_import_after_the_first_webhook(store: &TestStore) {
    let mut shop = Mirrored::start(store, "");

    // This import is too early, and so is one after a webhook that was ignored.
    let mut in_test_mode = shop
        .stripe
        .change("customer.updated", "cus_1", &json!({}), 0);
    in_test_mode["livemode"] = json!(false);
    shop.deliver(&in_test_mode);
    shop.import("--yes", &["3 objects queued for the latest handlers"]);
    shop.wait_until_held(3);
    store.run("update webhook_outbox set created_at = 1");
    let status = shop.status();
    assert_has(&status, "are waiting for its first webhook");
    assert!(!status.contains("message_backlog"), "{status}");

    // The first webhook starts an import, which fails.
    shop.stripe.account().add_customer(4, 1);
    shop.forbid("subscriptions");
    shop.deliver(&shop.stripe.change(
        "customer.subscription.deleted",
        "sub_1",
        &json!({ "status": "canceled" }),
        0,
    ));
    shop.wait_for_status("is not complete, and its handlers are waiting for it");
    assert_has(&shop.status(), "403");
    shop.wait_for_status("has a backlog of 4 messages");
    shop.wait_until_held(4);
    assert_eq!(shop.calls(), "");

    shop.shop.shop.server.kill9();
    shop.stripe.intercept(|_| None);
    shop.shop.shop.server.restart();
    shop.wait_for_calls("sub_1 sub_1! sub_2! sub_3! sub_4!");
    assert_eq!(
        shop.settled("select distinct attempts from webhook_outbox"),
        "1"
    );
    assert!(!shop.status().contains("waiting for"));

    // The hold is over for good, and an unchanged account calls nothing.
    shop.stripe.intercept(|_| None);
    shop.shop.shop.server.kill9();
    shop.shop.shop.server.restart();
    shop.assert_nothing_to_write();
    shop.change("sub_2", "status", "past_due");
    shop.import("--yes", &["1 object queued for the latest handlers"]);
    shop.wait_for_calls("sub_1 sub_1! sub_2! sub_2! sub_3! sub_4!");
}

fn two_nodes_import_once_and_release_every_message(kind: Kind) {
    let store = TestStore::on(kind);
    let shop = Mirrored::start(&store, "");
    let second = prepare(&store, &shop.stripe, &shop.application, "").serve();
    shop.import("--yes", &["3 written"]);
    shop.wait_until_held(3);

    let event = shop
        .stripe
        .change("customer.subscription.updated", "sub_1", &json!({}), 0);
    assert!(send(&event, second.address()));
    shop.wait_for_calls("sub_1 sub_1! sub_2! sub_3!");
    let imports = || {
        (shop.server.log() + &second.log())
            .matches("import.finished")
            .count()
    };
    eventually("the import is logged", || imports() > 0);
    assert_eq!(imports(), 1);
}

#[test]
fn a_row_is_not_written_without_its_message() {
    let store = TestStore::sqlite();
    let shop = Mirrored::start(&store, "");
    store.run("create trigger refuse before insert on webhook_outbox begin select raise(abort, 'refused'); end");
    shop.refusal("--yes");
    assert_eq!(shop.count("stripe_subscriptions"), 0);
}

#[test]
fn without_import_write_the_first_import_writes_only_the_mirror() {
    let store = TestStore::sqlite();
    store
        .run("create table people (id text primary key, name text); create table ledger (id text)");
    let own = "[[source.effect]]\nkind = 'upsert'\ntable = 'people'\nwhen = ['customer.updated']\nkey.id = '/data/object/id'\n\
        columns.name = '/data/object/name'\n\
        [[source.effect]]\nkind = 'sql'\norder = 'none'\nstatements = ['insert into ledger values (:id)']\nparameters.id = 'event:entity_id'";
    let shop = Mirrored::start(&store, own);

    shop.deliver(
        &shop
            .stripe
            .change("customer.subscription.updated", "sub_1", &json!({}), 0),
    );
    shop.wait_for_calls("sub_1 sub_2! sub_3!");
    assert_eq!(
        (shop.count("stripe_subscriptions"), shop.count("people")),
        (3, 0)
    );
    assert_eq!(shop.settled("select id from ledger"), "sub_1");
    shop.wait_for_status("people: missing (3)");
}

/// Starts a shop whose first import cannot write `sub_2` and `sub_3`.
/// `cus_2` also has `sub_old`, from which alone a handler would derive a wrong plan.
fn with_two_unwritable_rows(store: &TestStore) -> Mirrored<'_> {
    let shop = Mirrored::start(store, "");
    let ended = json!({ "object": "subscription", "id": "sub_old", "customer": "cus_2", "created": 1, "status": "canceled" });
    shop.stripe.account().add(ended);
    // One object cannot even become an event, and the other does not fit its row.
    shop.change("sub_2", "status", "a\0b");
    shop.change("sub_3", "cancel_at_period_end", "perhaps");
    if store.url.starts_with("sqlite") {
        store.run("create trigger refuse before insert on stripe_subscriptions when new.cancel_at_period_end = 'perhaps' begin select raise(abort, 'refused'); end");
    }

    shop.cancel("sub_1");
    shop.wait_for_calls("sub_1");
    shop.wait_for_status("The handlers of 2 customers are waiting for these rows");
    shop.wait_until_held(1);
    shop
}

fn an_object_that_cannot_be_written_holds_only_its_own_customer(store: &TestStore) {
    let mut shop = with_two_unwritable_rows(store);
    assert!(!shop.status().contains("import_failed"));

    // The hold survives a restart, and also applies to the customer's webhooks.
    shop.shop.shop.server.kill9();
    shop.shop.shop.server.restart();
    shop.announce("customer.updated", "cus_3", json!({}));
    shop.announce("customer.updated", "cus_1", json!({}));
    shop.wait_for_calls("cus_1 sub_1");
    shop.wait_until_held(2);

    shop.change("sub_2", "status", "active");
    assert_has(&shop.refusal("--yes"), "sub_3");
    shop.wait_for_calls("cus_1 sub_1 sub_2! sub_old!");
    shop.wait_for_status("The handlers of 1 customer are waiting");
    shop.wait_until_held(1);

    shop.succeeds("sources dismiss shop rows_differ");
    shop.wait_for_calls("cus_1 cus_3 sub_1 sub_2! sub_old!");
}

#[test]
fn webhooks_that_write_the_rows_release_their_customers() {
    let store = TestStore::sqlite();
    let shop = with_two_unwritable_rows(&store);
    shop.edit_config("[alerts]", "[alerts]\nevery = '1s'");
    shop.server.reload();
    for id in ["sub_2", "sub_3"] {
        let fields = json!({ "status": "active", "cancel_at_period_end": false });
        let mut event = shop
            .stripe
            .change("customer.subscription.updated", id, &fields, 0);
        event["data"]["previous_attributes"] = json!({});
        shop.deliver(&event);
    }
    shop.wait_for_calls("sub_1 sub_2 sub_3 sub_old!");
}

#[test]
fn if_the_rows_of_too_many_customers_fail_all_handlers_wait_for_another_import() {
    let store = TestStore::sqlite();
    let shop = Mirrored::start(&store, "");
    for number in 4..=504 {
        let mut account = shop.stripe.account();
        account.add_customer(number, 1);
        account.object(&format!("sub_{number}"))["status"] = json!("a\0b");
    }
    shop.cancel("sub_1");
    shop.wait_for_status("rows of more than 500 customers could not be written");
    shop.wait_until_held(3);
    assert_eq!(shop.calls(), "");
}

fn live_events_go_ahead_of_imported_objects(store: &TestStore) {
    const OBJECTS: usize = 40;
    let shop = Mirrored::start(store, "");
    for number in 4..=OBJECTS {
        shop.stripe.account().add_customer(number, 1);
    }
    // The application takes one request at a time. After a reload, claims begin with one message.
    shop.edit_config("kind = 'app'", "kind = 'app'\nconcurrency = 1");
    shop.server.reload();

    // Waits for all messages, and returns how many imported objects came before the last webhook.
    let sent_before_webhook = || {
        eventually("the messages are sent", || {
            shop.count("webhook_outbox where processing_status <> 'processed'") == 0
        });
        let asked = shop.application.asked();
        let last_round = asked[asked.len() - OBJECTS - 1..].iter();
        let heads = last_round.map(|request| head_of(&request["body"]));
        heads.take_while(|head| head["action"] == "import").count()
    };

    shop.import("--yes", &["40 written"]);
    shop.wait_until_held(OBJECTS);
    shop.announce("customer.updated", "cus_1", json!({}));
    let mut counts = vec![sent_before_webhook()];

    for (status, are_retries) in [("past_due", false), ("unpaid", true)] {
        shop.succeeds("destinations pause app");
        shop.server.reload();
        for number in 1..=OBJECTS {
            shop.change(&format!("sub_{number}"), "status", status);
        }
        shop.import("--yes", &["40 written"]);
        if are_retries {
            store.run(
                "update webhook_outbox set processing_status = 'failed', attempts = 1, next_attempt_at = created_at \
                 where processing_status = 'received'",
            );
        }
        shop.announce("customer.updated", "cus_1", json!({}));
        shop.server.reload();
        shop.succeeds("destinations resume app");
        counts.push(sent_before_webhook());
    }

    // Several claims run at once, so a few objects may reach the application first.
    assert!(
        counts.iter().all(|count| *count < OBJECTS / 2),
        "{counts:?}"
    );
}

#[test]
fn a_lost_cancellation_is_owed_to_an_each_handler_and_not_to_a_latest_one() {
    for (kind, is_owed) in [("latest", false), ("each", true)] {
        let store = TestStore::sqlite();
        let shop = Mirrored::with_handler(&store, "", kind);
        shop.forbid("events");
        shop.announce("customer.subscription.created", "sub_1", json!({}));
        shop.wait_for_calls("sub_1 sub_2! sub_3!");
        eventually("the handler is recorded", || {
            shop.count("webhook_applications") == 1
        });

        shop.change("sub_1", "status", "canceled");
        let printed = shop.succeeds("import shop --yes");
        assert_has(&printed, "1 object queued for the latest handlers");
        assert_eq!(printed.contains("never handled"), is_owed, "{printed}");
    }
}

#[test]
fn no_repair_gets_a_message_past_the_hold_or_loses_one() {
    let store = TestStore::sqlite();
    let shop = Mirrored::start(&store, "");
    shop.import("--yes", &["3 written"]);
    shop.wait_until_held(3);
    shop.forbid("subscriptions");
    shop.announce("customer.subscription.updated", "sub_1", json!({}));
    shop.wait_until_held(4);

    shop.succeeds("events redrive --source shop --result failed,retrying");
    shop.succeeds("events replay --source shop --entity sub_2 --force --yes --because test");
    shop.wait_until_held(5);
    shop.succeeds("rebuild stripe_subscriptions --yes");
    shop.succeeds("prune");
    shop.succeeds("entities erase shop --customer cus_3 --yes --force");
    shop.server.reload();
    shop.wait_until_held(4);
    assert_eq!(shop.calls(), "");

    shop.stripe.intercept(|_| None);
    shop.succeeds("import shop --yes");
    shop.wait_for_calls("sub_1 sub_1! sub_2! sub_2!");
}

#[test]
fn removing_the_key_releases_the_held_messages() {
    let store = TestStore::sqlite();
    let shop = Mirrored::start(&store, "");
    shop.import("--yes", &["3 written"]);
    shop.wait_until_held(3);

    shop.edit_config("handlers = true", "");
    shop.server.reload();
    shop.wait_for_calls("sub_1! sub_2! sub_3!");
}

#[test]
fn another_source_and_another_destination_are_not_held() {
    let store = TestStore::sqlite();
    let other = "[[source.effect]]\nkind = 'message'\nto = 'log'\n[[destination]]\nid = 'log'\nkind = 'file'\npath = 'log.jsonl'\n\
        [[source]]\nid = 'open'\npreset = 'stripe'\nsecrets = ['env:SECRET']\n[[source.effect]]\nkind = 'message'\nto = 'app'\n";
    let shop = Mirrored::start(&store, "");
    shop.edit_config("[[destination]]", &format!("{other}[[destination]]"));
    shop.server.reload();
    shop.forbid("subscriptions");

    shop.cancel("sub_1");
    let url = shop.server.url("/hooks/open");
    shop.succeeds(&format!(
        "send --preset stripe --secret env:SECRET --scenario customer --url {url}"
    ));
    shop.wait_until_held(1);
    eventually("the other messages are sent", || {
        shop.count("webhook_outbox where processing_status <> 'processed'") == 1
    });
    assert!(shop.calls().starts_with("cus_") && !shop.calls().contains("sub_1"));
}

#[test]
fn the_key_needs_an_application_and_is_ignored_for_midtrans() {
    let (store, stripe) = (TestStore::sqlite(), Stripe::with_customers(0));
    let start = with_effects(&store, &stripe, "handlers = true");
    assert_has(
        &fail(&start, "check"),
        "import.handlers: the source has no `message` effect",
    );

    let midtrans = "[[source]]\nid = 'shop'\npreset = 'midtrans'\nrevision = 4\nsecrets = ['env:SECRET']\napi.key = 'env:SECRET'\nimport.handlers = true";
    let start = Start::new(midtrans).env("SECRET", SECRET);
    assert_has(&fail(&start, "check"), "so they reach your handlers anyway");
}

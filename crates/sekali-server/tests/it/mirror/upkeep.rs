//! The server keeps the tables right without a command, and is a good guest at the provider.

use serde_json::json;

use super::api::error;
use super::objects::lines;
use super::{Api, CHECK_OF_LOG, DAILY_IMPORT, Mirrored, Provider};
use crate::support::{TestStore, assert_has, eventually, on_each_store};

on_each_store! {
    an_emptied_and_a_dropped_table_are_filled_again;
    the_daily_import_repairs_every_column;
}

fn stripe_with_customers(count: usize) -> Api {
    let api = Api::start(Provider::Stripe);
    api.account().add_many("customer", "cus", count);
    api
}

/// Returns an instance with one organization, of which every user is a member.
pub(super) fn clerk_with_members(count: usize) -> Api {
    let api = Api::start(Provider::Clerk);
    let mut account = api.account();
    account
        .add_many("organization", "org", 1)
        .add_many("user", "user", count);
    for number in 1..=count {
        let member = json!({ "organization": { "id": "org_1" }, "public_user_data": { "user_id": format!("user_{number}") } });
        account.add("organization_membership", &format!("mem_{number}"), member);
    }
    drop(account);
    api
}

fn an_emptied_and_a_dropped_table_are_filled_again(store: &TestStore) {
    let api = stripe_with_customers(20);
    api.account()
        .add_many("product", "prod", 2)
        .add_many("charge", "ch", 1)
        .add(
            "invoice",
            "in_1",
            json!({ "status": "paid", "lines": lines("1", 12) }),
        )
        .add("price", "price_inline", json!({ "active": false }));
    api.account().object("price_inline").is_unlisted = true;
    let shop = Mirrored::watchful(
        store,
        api,
        "mirror = ['customer', 'product', 'price', 'invoice', 'charge']",
    );
    shop.announce("price.created", "price_inline", json!({}));

    // A webhook's row does not hide that the others are gone.
    store.run("delete from stripe_customers; delete from stripe_invoice_lines; delete from stripe_prices; drop table stripe_products");
    shop.announce("customer.updated", "cus_1", json!({ "name": "second" }));
    shop.announce("product.updated", "prod_1", json!({ "name": "second" }));
    eventually("the tables are filled", || {
        shop.count("stripe_customers") == 20
    });
    shop.wait_until_well();
    shop.wait_until_exact();
    assert_eq!(shop.api.requests("/v1/charges"), 1);
}

fn the_daily_import_repairs_every_column(store: &TestStore) {
    let api = stripe_with_customers(3);
    api.account().add(
        "invoice",
        "in_1",
        json!({ "status": "draft", "lines": lines("1", 3) }),
    );
    let shop = Mirrored::filled(
        store,
        api,
        &format!("mirror = ['customer', 'invoice']\n{DAILY_IMPORT}"),
    );

    store.run("update stripe_customers set email = 'typed@example.com' where id = 'cus_2'");
    store.run("update stripe_invoice_lines set amount = 9");
    shop.api.account().object("cus_1").json["name"] = json!(null);
    shop.api.account().object("cus_3").is_deleted = true;
    shop.wait_for_import();
    shop.wait_until_exact();
    assert_eq!(
        shop.settled("select id, name, email from stripe_customers"),
        "cus_1|| cus_2|first|"
    );
    assert_eq!(
        shop.settled("select amount from stripe_invoice_lines"),
        "1 2 3"
    );
    shop.wait_until_well();
}

#[test]
fn status_says_how_far_the_fill_is_and_a_restart_continues_it() {
    let store = TestStore::sqlite();
    let api = stripe_with_customers(30);
    api.intercept(|_, request| {
        (request.parameter("starting_after") == Some("cus_17")).then(|| error(503, "busy"))
    });
    let mut shop = Mirrored::serve(&store, api, "mirror = ['product', 'customer']");
    shop.wait_for_status("the server has filled 1 of 2 kinds, and has read 7 customers so far");

    shop.shop.server.kill9();
    store.run("update webhook_reconciliations set lease_until = 0");
    shop.api.intercept(|_, request| {
        let begins_again =
            request.route.ends_with("s") && request.parameter("starting_after").is_none();
        let is_of_objects =
            request.route.contains("/customers") || request.route.contains("/products");
        (begins_again && is_of_objects).then(|| error(403, "not_again"))
    });
    shop.shop.server.restart();
    shop.wait_until_well();
    assert_eq!(shop.wrong_rows(), [""; 0]);
}

#[test]
fn the_first_lost_event_of_a_type_is_filled_in() {
    let store = TestStore::sqlite();
    let api = stripe_with_customers(1);
    api.account()
        .add("price", "price_1", json!({ "active": true }));
    let shop = Mirrored::filled(
        &store,
        api,
        &format!("mirror = ['customer', 'price']\n{CHECK_OF_LOG}"),
    );
    shop.announce("customer.updated", "cus_1", json!({}));

    // No list could prove this deletion.
    let now = crate::support::now();
    eventually("a second has passed", || crate::support::now() > now);
    shop.api.account().delete("price.deleted", "price_1");
    shop.wait_until_exact();
    shop.wait_until_well();
}

#[test]
fn a_restored_backup_catches_up() {
    let store = TestStore::sqlite();
    let api = stripe_with_customers(2);
    api.account()
        .add("price", "price_1", json!({ "active": true }));
    let keys = format!("mirror = ['customer', 'price']\n{CHECK_OF_LOG}");
    let mut shop = Mirrored::filled(&store, api, &keys);
    shop.announce("customer.updated", "cus_1", json!({ "name": "second" }));
    shop.wait_until_well();
    shop.succeeds("backup copy.db");

    shop.announce("customer.updated", "cus_2", json!({ "name": "second" }));
    let deletion = shop.api.account().delete("price.deleted", "price_1");
    shop.deliver(&deletion);
    shop.shop.server.kill9();
    shop.succeeds("restore copy.db");
    assert_eq!(shop.count("stripe_prices"), 1);

    shop.shop.server.restart();
    shop.wait_until_exact();
    shop.wait_until_well();
}

#[test]
fn a_kind_that_the_key_may_not_read_is_named_and_tried_alone() {
    let store = TestStore::sqlite();
    let api = stripe_with_customers(2);
    api.account().add_many("dispute", "dp", 1);
    api.refuse("/disputes", 403, "more_permissions_required");
    let shop = Mirrored::serve(&store, api, "mirror = ['customer', 'dispute']");
    shop.wait_for_status("dispute: the API at");
    assert_has(
        &shop.fails("status"),
        "403 Forbidden (more_permissions_required)",
    );

    shop.api.recover();
    shop.wait_until_well();
    assert_eq!(shop.wrong_rows(), [""; 0]);
    assert_eq!(shop.api.requests("/v1/customers"), 1);
}

#[test]
fn a_kind_that_is_turned_off_is_empty_and_proves_no_deletion() {
    let store = TestStore::sqlite();
    let shop = Mirrored::filled(&store, clerk_with_members(2), "mirror = true");
    shop.api
        .refuse("/organization", 403, "organization_not_enabled_in_instance");
    for _ in 0..3 {
        shop.succeeds("import clerk --yes");
    }
    assert_eq!(shop.wrong_rows(), [""; 0]);
    shop.wait_until_well();
}

#[test]
fn a_404_or_two_lists_prove_a_deletion_at_clerk() {
    let store = TestStore::sqlite();
    let shop = Mirrored::filled(&store, clerk_with_members(10), "mirror = true");
    shop.api.account().delete("user.deleted", "user_1");

    // A member of the first page leaves, so that the second page skips `mem_3`.
    shop.api.intercept(|account, request| {
        if request.route.ends_with("memberships") && request.parameter("offset") == Some("7") {
            account.object("mem_10").is_deleted = true;
        }
        None
    });
    shop.succeeds("import clerk --yes");
    assert_eq!(
        (
            shop.count("clerk_users"),
            shop.count("clerk_organization_memberships")
        ),
        (9, 9)
    );
    shop.succeeds("import clerk --yes");
    assert_eq!(shop.count("clerk_organization_memberships"), 9);
    shop.succeeds("import clerk --yes");
    assert_eq!(shop.wrong_rows(), [""; 0]);

    // Mere activity is no difference.
    shop.api.account().object("user_2").json["last_active_at"] = json!(1);
    shop.api.account().object("mem_2").json["organization"]["last_active_at"] = json!(1);
    assert_has(&shop.succeeds("import clerk"), "no differences");

    // A late event of a member does not outlive her organization.
    let late = shop
        .api
        .account()
        .change("organizationMembership.updated", "mem_2", json!({}));
    let deletion = shop.api.account().delete("organization.deleted", "org_1");
    shop.deliver(&deletion);
    shop.deliver(&late);
    assert_eq!(shop.count("clerk_organization_memberships"), 0);
}

#[test]
fn an_unlisted_or_final_object_stays_and_is_not_read_each_day() {
    let store = TestStore::sqlite();
    let api = stripe_with_customers(1);
    api.account().add(
        "invoice",
        "in_1",
        json!({ "status": "paid", "lines": lines("1", 12) }),
    );
    let shop = Mirrored::filled(
        &store,
        api,
        "mirror = ['price', 'invoice', 'payment_method']",
    );
    shop.api
        .account()
        .add("price", "price_inline", json!({ "active": false }))
        .add("payment_method", "card_1", json!({ "customer": null }));
    shop.api.account().object("price_inline").is_unlisted = true;
    shop.announce("price.created", "price_inline", json!({}));
    shop.announce("payment_method.detached", "card_1", json!({}));
    shop.wait_until_well();

    let reads = || ["/price_inline", "/card_1", "/lines"].map(|end| shop.api.requests(end));
    let before = reads();
    shop.succeeds("import stripe --yes");
    shop.succeeds("import stripe --yes");
    assert_eq!(reads(), before);
    assert_eq!(shop.wrong_rows(), [""; 0]);
}

#[test]
fn many_deletions_at_once_and_the_key_of_another_account_change_no_row() {
    let store = TestStore::sqlite();
    let shop = Mirrored::filled(&store, clerk_with_members(20), "mirror = ['user']");

    for number in 2..=20 {
        shop.api
            .account()
            .object(&format!("user_{number}"))
            .is_deleted = true;
    }
    assert_has(&shop.fails("import clerk --yes"), "no row was deleted");
    assert_has(&shop.fails("status"), "may belong to another account");

    shop.api.account().object("user_1").is_deleted = true;
    shop.api.account().add_many("user", "stranger", 2);
    assert_has(&shop.fails("import clerk --yes"), "nothing was written");
    assert_eq!(shop.count("clerk_users where id like 'user%'"), 20);
    assert_eq!(shop.count("clerk_users"), 20);

    shop.succeeds("import clerk --yes --trust-key");
    assert_eq!(
        shop.settled("select id from clerk_users"),
        "stranger_1 stranger_2"
    );
    shop.wait_until_well();
}

#[test]
fn a_list_inside_an_object_that_never_ends_is_stopped() {
    let store = TestStore::sqlite();
    let shop = Mirrored::filled(&store, Api::start(Provider::Stripe), "mirror = ['invoice']");
    shop.api
        .account()
        .add("invoice", "in_1", json!({ "lines": lines("1", 11) }));
    let mut page = 0;
    shop.api.intercept(move |_, request| {
        page += 1;
        let mut endless = lines(&page.to_string(), 1000);
        endless["has_more"] = json!(true);
        request
            .route
            .ends_with("/lines")
            .then(|| crate::import::reply(200, &endless))
    });
    assert_has(&shop.fails("import stripe --yes"), "10000");
}

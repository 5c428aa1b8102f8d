//! What `status` and the console say about tenants, and what they never show.

use serde_json::json;

use super::{
    ACCEPTED, QUERY, WRONG, assert_no_secret, config, pay, payment, platform, receiver, secret_of,
};
use crate::console::Visit;
use crate::support::{Kind, Shop, TestStore, assert_has, at_once, eventually, hook, on_each_store};

on_each_store! {
    an_empty_result_is_a_problem_once_tenants_have_sent_events;
}

fn problems(shop: &Shop<'_>) -> Vec<String> {
    let status = shop.json("status");
    let kinds = status["problems"].as_array().unwrap().iter();
    kinds
        .map(|problem| problem["kind"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn one_tenant_s_mistake_is_a_note_that_names_only_known_tenants() {
    let store = TestStore::sqlite();
    let start = receiver(&store, &["fine", "stale", "sloppy"], "");
    store.run("insert into shops (id, secret) values ('unset', null), ('<b>padded', ' fake-secret-of-padded')");
    let config = start.read("sekali.toml") + "\n[admin]\nlisten = \"127.0.0.1:0\"\n";
    let shop = Shop::serve(&store, start.file("sekali.toml", config));

    // Far more than half of the source's deliveries are refused.
    assert_eq!(pay(&shop.server, "fine", "o1"), ACCEPTED);
    at_once(30, |number| {
        let tenant = if number % 2 == 0 { "stale" } else { "stranger" };
        assert_eq!(
            payment(tenant, "another", "o1").send(&shop.server).says(),
            WRONG
        );
        let without_id = payment("sloppy", "sloppy", "o1").without("x-webhook-id");
        assert_eq!(without_id.send(&shop.server).status, 400);
    });
    eventually("the refusals are stored", || {
        shop.count("webhook_deliveries") == 61
    });
    shop.wait_for_status("the latest request of 2 tenants");

    let status = shop.succeeds("status");
    let padded = "<b>padded (the secret begins or ends with whitespace), unset (the secret is null or empty)";
    for part in [
        "All is well",
        padded,
        "stale (signature_wrong at ",
        "sloppy (event_id_missing at ",
    ] {
        assert_has(&status, part);
    }
    assert!(!status.contains("fine") && !shop.server.log().contains("had a wrong signature"));

    let console = Visit::of(&shop.server);
    let overview = console.page("/");
    assert_has(&overview, "&lt;b&gt;padded");
    assert_has(&overview, "stale (signature_wrong");
    let metrics = shop.server.internal("/metrics").text();
    assert!(!metrics.contains("sloppy"));
    let report = store.query("select report from webhook_nodes");
    for shown in [
        status,
        overview,
        console.page("/sources"),
        console.page("/refusals"),
        metrics,
        report,
        shop.server.log(),
    ] {
        assert!(!shown.contains("stranger"), "{shown}");
        assert_no_secret(&shown);
    }

    // A success ends a tenant's note, and so does another secret.
    store.run(&format!(
        "update shops set secret = '{}' where id in ('stale', 'unset')",
        secret_of("another")
    ));
    assert_eq!(
        payment("unset", "another", "o1").send(&shop.server).says(),
        ACCEPTED
    );
    assert_eq!(pay(&shop.server, "sloppy", "o1"), ACCEPTED);
    eventually("only one note is left", || {
        let status = shop.succeeds("status");
        !status.contains("latest request") && !status.contains("unset")
    });
}

#[test]
#[ignore = "needs PostgreSQL"]
fn several_refused_tenants_are_a_problem_until_one_succeeds_on_any_node_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    let shops = ["a", "b", "c", "d"];
    let shop = platform(&store, &shops, "");
    let other_node = store.receiver(&config(""), "").serve();
    assert_eq!(pay(&shop.server, "d", "o1"), ACCEPTED);

    // The application begins to encrypt its column.
    // A tenant that succeeded before that proves nothing.
    store.run("update shops set secret = md5(secret)");
    for node in [&shop.server, &other_node] {
        assert_eq!(pay(node, "refresh", "o1"), WRONG);
    }
    assert_eq!(pay(&shop.server, "a", "o1"), WRONG);
    assert_eq!(pay(&other_node, "b", "o1"), WRONG);
    shop.wait_for_status("the latest request of 2 tenants");
    assert_eq!(problems(&shop), [""; 0]);
    assert_eq!(pay(&shop.server, "c", "o1"), WRONG);
    shop.wait_for_status("the requests of 3 tenants are refused, and no tenant succeeds");
    assert_eq!(problems(&shop), ["wrong_signatures"]);

    store.run(&format!(
        "update shops set secret = '{}' where id = 'd'",
        secret_of("d")
    ));
    assert_eq!(pay(&other_node, "d", "o2"), ACCEPTED);
    shop.wait_for_status("All is well");
}

fn an_empty_result_is_a_problem_once_tenants_have_sent_events(store: &TestStore) {
    let shop = platform(store, &[], "");
    assert_eq!(pay(&shop.server, "a", "o1"), WRONG);
    eventually("the node has reported", || {
        shop.count("webhook_nodes where report like '%\"tenants\":0%'") == 1
    });
    assert_has(&shop.succeeds("status"), "All is well");

    store.run(&super::sign_up(&["a"]));
    assert_eq!(pay(&shop.server, "a", "o1"), ACCEPTED);
    store.run("delete from shops");
    assert_eq!(pay(&shop.server, "b", "o1"), WRONG);
    shop.wait_for_status("returns no rows");
    assert_eq!(problems(&shop), ["no_tenants"]);

    shop.succeeds(&shop.remedy("sources dismiss"));
    assert_has(&shop.succeeds("status"), "All is well");
}

#[test]
fn swapped_columns_show_no_secret_as_a_name() {
    let only_second = "select id, secret from shops union all select secret, id from shops";
    for (query, answer, note) in [
        (
            "select secret, id from shops",
            WRONG,
            "names no known tenant",
        ),
        (only_second, ACCEPTED, "could reveal a secret here"),
    ] {
        let store = TestStore::sqlite();
        let start = receiver(&store, &["7", "long-enough-for-a-secret"], "");
        let swapped = start.read("sekali.toml").replace(QUERY, query);
        let shop = Shop::serve(&store, start.file("sekali.toml", swapped));

        assert_eq!(pay(&shop.server, "7", "o1"), answer);
        assert_eq!(pay(&shop.server, "8", "o1"), WRONG);
        eventually("the node has reported", || {
            shop.count("webhook_nodes where report like '%unknown_at\":1%'") == 1
        });
        shop.wait_for_status(note);
        for command in ["status", "check", "doctor"] {
            assert_no_secret(&shop.prints(command));
        }
        assert_no_secret(&store.query("select report from webhook_nodes"));
    }
}

#[test]
fn a_request_without_a_signature_does_not_undo_a_tenant_s_success() {
    let store = TestStore::sqlite();
    let shop = platform(&store, &["a", "b", "c", "d"], "");
    for tenant in ["a", "b", "c"] {
        assert_eq!(pay(&shop.server, tenant, "o1"), ACCEPTED);
    }
    for tenant in ["a", "b", "c", "d"] {
        let unsigned = payment(tenant, tenant, "o2").without("x-webhook-signature");
        assert_eq!(unsigned.send(&shop.server).status, 401);
    }
    shop.wait_for_status("the latest request of 1 tenant: d (signature_missing");
    assert_has(&shop.succeeds("status"), "All is well");
}

#[test]
fn a_kept_request_has_no_secret_of_any_tenant() {
    let store = TestStore::sqlite();
    let shop = platform(&store, &["a", "b"], "keep_rejected = 10");
    let secret = secret_of("b");
    let requests = [
        payment(&secret, "a", "o1"),
        payment(&format!("a?token2={secret}"), "b", "o1"),
        payment("a", "b", "o1").header("X-Note", &secret),
        payment("a", "b", "o1").signature(&secret),
        hook("o1", json!({ "note": secret }).to_string()).to("shops/nobody"),
    ];
    at_once(requests.len(), |index| {
        assert_eq!(requests[index].send(&shop.server).status, 401)
    });

    // The node has not read this shop's secret yet, and the request has no signature.
    store.run(&super::sign_up(&["new"]));
    let unsigned = payment(&secret_of("new"), "new", "o1").without("x-webhook-signature");
    assert_eq!(unsigned.send(&shop.server).status, 401);

    eventually("all are kept", || {
        shop.count("webhook_rejected_requests") == 6
    });
    assert_no_secret(
        &store.query("select url, headers, cast(body as text) from webhook_rejected_requests"),
    );
}

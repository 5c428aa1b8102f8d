//! The errors and warnings about effects.

use crate::support::{Kind, Start, TestStore, assert_has, on_each_store};

on_each_store! {
    a_unique_index_on_which_elements_collide_is_named;
}

/// "fake-secret-for-these-checks", in the form that Clerk needs too.
const SECRET: &str = "whsec_ZmFrZS1zZWNyZXQtZm9yLXRoZXNlLWNoZWNrcw==";

const TABLES: &str = "create table if not exists orders (id text primary key, customer text unique, status text, total integer);
create table if not exists variants (id text primary key, product_id text)";

fn config(preset: &str, effect: &str) -> String {
    format!(
        "[[source]]\nid = 'shop'\npreset = '{preset}'\nrevision = 4\nsecrets = ['env:SECRET']\n{effect}\n"
    )
}

fn on_sqlite(preset: &str, effect: &str) -> Start {
    let config = config(preset, effect);
    Start::new("")
        .file("schema.sql", TABLES)
        .file(
            "sekali.toml",
            format!("store.setup = 'schema.sql'\n{config}"),
        )
        .env("SECRET", SECRET)
}

/// Returns the error or the warning with this code, for which `--strict` must fail.
fn warning(start: &Start, code: &str) -> Option<String> {
    let output = start.command(&["check", "--strict"]).output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert_has(&printed, "\ndatabase ");
    let line = printed
        .lines()
        .find(|line| line.contains(&format!("[{code}]")))?;
    assert!(!output.status.success());
    Some(line.to_owned())
}

#[test]
fn a_statement_that_finds_its_row_by_something_else_than_its_entity_is_named() {
    let check = |map: &str, keys: &str, condition: &str, value: &str| {
        let effect = format!(
            "{map}\n[[source.effect]]\nkind = 'sql'\nwhen = ['customer.subscription.*']\nno_row = 'wait'\n{keys}\n\
             statements = ['update orders set status = :status where {condition}']\n\
             parameters = {{ status = '/data/object/status', by = {value} }}"
        );
        warning(&on_sqlite("stripe", &effect), "ordered_by_entity")
    };
    let ordered = "order = 'latest_wins'";
    let customer = "'/data/object/customer'";
    let message = check("", ordered, "customer = :by", customer).unwrap();
    for part in ["(/data/object/id)", "in orders by :by", "add table and key"] {
        assert_has(&message, part);
    }
    let id = "'/data/object/id'";
    let keyed = format!("{ordered}\ntable = 'orders'\nkey.customer = {customer}");
    let own = format!("map.entity_id = {customer}");
    let joined = "map.entity_id = '{/data/object/id}:{/data/object/customer}'";
    for (map, keys, condition, value, warns) in [
        ("", ordered, "id = :by", id, false),
        ("", ordered, "id = :by", "'event:entity_id'", false),
        ("", ordered, "id = :by", "'s-{/data/object/id}'", false),
        ("", ordered, "id = :by", "{ jq = '.data.object.id' }", false),
        (
            "",
            ordered,
            "id = :by",
            "{ jq = '.data.object.customer' }",
            true,
        ),
        ("", ordered, "id <> :by", id, true),
        ("", ordered, "id = :by or customer = :status", id, true),
        ("", &*keyed, "customer = :by", customer, false),
        ("", "order = 'none'", "customer = :by", customer, false),
        (&*own, ordered, "customer = :by", customer, false),
        (&*own, ordered, "id = :by", id, true),
        (joined, ordered, "id = :by", id, true),
        (
            "map.entity_id = 'literal:all'",
            ordered,
            "id = :by",
            id,
            false,
        ),
    ] {
        let found = check(map, keys, condition, value);
        assert_eq!(found.is_some(), warns, "{map} {keys} {condition} {value}");
    }
}

#[test]
fn a_transition_for_an_order_with_payment_attempts_is_named() {
    let check = |preset: &str, map: &str, keys: &str| {
        let effect = format!(
            "fetch = false\n{map}\n[[source.effect]]\nkind = 'transition'\nstate = '/status'\ninitial = 'new'\ntransitions.new = ['paid']\n{keys}"
        );
        warning(&on_sqlite(preset, &effect), "transition_ignores_attempts")
    };
    let row = |types: &str, key: &str| {
        format!("when = [{types}]\ntable = 'orders'\ncolumn = 'status'\nkey.id = '{key}'")
    };
    let message = check("midtrans", "", &row("", "/order_id")).unwrap();
    assert_has(&message, "several (/transaction_id)");
    let order = "/data/object/metadata/order_id";
    for (preset, map, keys, warns) in [
        ("midtrans", "", String::new(), true),
        ("midtrans", "", row("", "event:entity_id"), true),
        ("midtrans", "", row("", "/transaction_id"), false),
        (
            "midtrans",
            "map.entity_id = '/transaction_id'",
            String::new(),
            false,
        ),
        ("stripe", "", row("'payment_intent.*'", order), true),
        (
            "stripe",
            "",
            row("'payment_intent.*'", "event:entity_id"),
            false,
        ),
        ("stripe", "", row("'customer.subscription.*'", order), false),
        ("clerk", "", row("", "/data/id"), false),
    ] {
        let found = check(preset, map, &keys);
        assert_eq!(found.is_some(), warns, "{preset} {map} {keys}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_merge_that_adds_under_latest_wins_is_named_on_postgres() {
    let store = TestStore::on(Kind::Postgres);
    if store.query("select current_setting('server_version_num')::int >= 150000") != "t" {
        return;
    }
    store.run(TABLES);
    for (order, value, warns) in [
        ("latest_wins", "o.total + 100", true),
        ("latest_wins", "100", false),
        ("none", "o.total + 100", false),
    ] {
        let effect = format!(
            "[[source.effect]]\nkind = 'sql'\norder = '{order}'\nparameters.id = '/data/object/id'\n\
             statements = ['merge into orders o using (select :id as id) s on o.id = s.id when matched then update set total = {value}']"
        );
        let config = config("stripe", &effect);
        let start = store.receiver(&config, "").env("SECRET", SECRET);
        let found = warning(&start, "late_merge_skipped");
        assert_eq!(found.is_some(), warns, "{order} {value}");
    }
}

#[test]
fn a_key_that_could_protect_or_delete_nothing_is_refused() {
    let row = "[[source.effect]]\nkind = 'upsert'\ntable = 'orders'\nkey.id = '/id'\ncolumns.total = '/total'";
    for (keys, problem) in [
        (
            "delete_unknown = true",
            "delete_unknown applies only with each",
        ),
        (
            "states = { state = '/status', order = ['PAID'], keep = ['SHIPPED'] }",
            "states.keep needs a column that is filled from the state, but none reads /status",
        ),
    ] {
        let start = on_sqlite("shopify", &format!("{row}\n{keys}"));
        assert_has(&start.fails(&["check"]), problem);
    }
}

fn a_unique_index_on_which_elements_collide_is_named(store: &TestStore) {
    let effect = "[[source.effect]]\nkind = 'upsert'\ntable = 'images'\neach = '/images'\nparent.product_id = '/id'\nkey.id = 'item:/id'\n\
        columns = { place = 'item:index', is_main = 'item:/main', code = { from = 'item:/code', insert_only = true } }";
    let config = config("shopify", effect);
    let start = store.receiver(&config, "").env("SECRET", SECRET);
    let check = |constraint: &str, index: &str| {
        store.run(&format!(
            "drop table if exists images;
            create table images (id bigint primary key, product_id bigint, place int, is_main int, code int, own int {constraint});
            {index}"
        ));
        warning(&start, "list_elements_collide")
    };
    let mut cases = vec![
        (", unique (product_id, place)", "", true),
        ("", "create unique index i on images (place, own)", true),
        ("", "create index i on images (product_id, place)", false),
        (", unique (id, place)", "", false),
        (", unique (own), unique (own, place)", "", false),
        (", unique (product_id, code)", "", false),
    ];
    let partial = "create unique index i on images (product_id) where is_main = 1";
    let computed = "create unique index i on images (product_id, abs(place))";
    let generated = ", main_of bigint as (if(is_main, product_id, null)) stored, unique (main_of)";
    match store.kind {
        None | Some(Kind::Postgres) => cases.extend([("", partial, true), ("", computed, true)]),
        Some(_) => cases.push((generated, "", true)),
    }
    for (constraint, index, warns) in &cases {
        let found = check(constraint, index);
        assert_eq!(found.is_some(), *warns, "{constraint} {index}");
    }
    if store.kind != Some(Kind::Postgres) {
        return;
    }
    for (constraint, index) in [
        (", unique (product_id, place)", ""),
        (", constraint \"Place\" unique (place) deferrable", ""),
        ("", "create unique index \"Place\" on images (place)"),
    ] {
        let message = check(constraint, index).unwrap();
        let (_, advice) = message.split_once("run: ").unwrap();
        store.run(advice.trim_end_matches("[list_elements_collide]"));
        assert_eq!(warning(&start, "list_elements_collide"), None);
    }
}

#[test]
fn a_state_that_its_guard_cannot_read_is_named() {
    let check = |state: &str, column: &str, own_paid: &str| {
        let effect = format!(
            "[[source.effect]]\nkind = 'upsert'\ntable = 'orders'\nkey.id = '/merchant_ref'\ncolumns.{column}\n\
             states = {{ state = {state}, order = ['UNPAID', 'PAID', 'REFUND'], paid = ['PAID'{own_paid}], refunded = ['REFUND'] }}"
        );
        warning(&on_sqlite("tripay", &effect), "unguarded_state")
    };
    let path = "'/status'";
    let filter = r#"{ jq = 'if .is_refunded then "REFUND" else .status end' }"#;
    let translated = r#"status.jq = '{PAID: "LUNAS"}[.status]'"#;
    for (state, column, said) in [
        (
            path,
            "status = 'event:type'",
            "whether status holds the state",
        ),
        (
            path,
            r#"total.jq = '.status == "PAID"'"#,
            "whether total holds",
        ),
        (path, translated, "add that value to states.paid"),
        (
            filter,
            "status = '/status'",
            "a refund may read like a payment",
        ),
    ] {
        assert_has(&check(state, column, "").expect(column), said);
    }
    for (state, column, own_paid) in [
        (path, "status = '/status'", ""),
        (path, "status.jq = '.status | ascii_downcase'", ""),
        (path, "total = '/total_amount'", ""),
        (
            path,
            r#"status.jq = 'if .status == "UNPAID" then "NEW" else .status end'"#,
            "",
        ),
        (path, &translated.replace("LUNAS", "paid"), ""),
        (path, translated, ", 'LUNAS'"),
        (filter, &format!("status = {filter}"), ""),
    ] {
        assert_eq!(check(state, column, own_paid), None, "{column}");
    }
}

#[test]
fn an_update_that_moves_a_row_to_another_list_is_named() {
    let check = |keys: &str| {
        let effects = format!(
            "[[source.effect]]\nkind = 'upsert'\ntable = 'variants'\neach = '/variants'\nparent.product_id = '/id'\nkey.id = 'item:/id'\n\
             [[source.effect]]\nname = 'move'\nwhen = ['variants/in_stock']\ntable = 'variants'\nkey.id = '/id'\n{keys}"
        );
        warning(&on_sqlite("shopify", &effects), "moved_by_update")
    };
    for keys in [
        "kind = 'update'\ncolumns.product_id = '/product_id'",
        "kind = 'sql'\norder = 'latest_wins'\nno_row = 'wait'\nparameters.id = '/id'\nstatements = ['update variants set product_id = 1 where id = :id']",
    ] {
        assert_has(&check(keys).unwrap(), "move sets product_id");
    }
    assert_eq!(
        check("kind = 'upsert'\ncolumns.product_id = '/product_id'"),
        None
    );
}

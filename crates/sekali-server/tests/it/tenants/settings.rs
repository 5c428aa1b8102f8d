//! What `check` refuses for such a source, and which effects it warns of.

use super::{QUERY, TABLES, config};
use crate::support::{Start, assert_has};

fn start(config: &str) -> Start {
    let tables = format!(
        "{TABLES}
        create table lines (shop_id text, order_id text, sku text, primary key (shop_id, order_id, sku));
        create table loose_lines (shop_id text, order_id text, sku text primary key);"
    );
    Start::new(config).file("schema.sql", tables).env(
        "APP_SECRET",
        "fake-secret-of-the-application-with-enough-bytes",
    )
}

/// Checks the file with `old` replaced by `new`. It must fail with a line number and these words.
#[track_caller]
fn assert_refused(old: &str, new: &str, says: &str) {
    let printed = start(&config("# more").replace(old, new)).fails(&["check"]);
    assert_has(&printed, says);
    assert_has(&printed, "sekali.toml:");
}

#[test]
fn only_the_path_can_name_the_tenant() {
    for scope in [
        "",
        "scope = '/shop', ",
        "scope = 'query:shop', ",
        "scope = ['tail:0', '/shop'], ",
        "scope = '{tail:0}{/shop}', ",
    ] {
        let says = "map.scope: with secrets_query, the URL has to name the tenant";
        assert_refused("scope = \"tail:0\", ", scope, says);
    }
}

#[test]
fn nothing_but_the_tenant_s_secret_can_verify() {
    let token = "scheme = { algorithm = 'equals', signature = { tail = 0, encoding = 'text' } }";
    for (scheme, says) in [
        (
            "scheme = 'timestamped'\nsecrets = ['env:ORDERS_SECRET']",
            "cannot be used beside secrets_query",
        ),
        ("unsigned = true", "cannot be combined with secrets_query"),
        (token, "the part of the URL that has the secret"),
        (
            "preset = 'aws-sns'\nrevision = 4",
            "signs with keys of its own",
        ),
        ("preset = 'app-store'", "signs with keys of its own"),
        (
            "preset = 'zoom'\nrevision = 4",
            "the handshake url_validation is",
        ),
        ("preset = 'asana'", "the handshake hook_secret is"),
    ] {
        assert_refused("scheme = \"timestamped\"", scheme, says);
    }
}

#[test]
fn the_provider_s_api_cannot_be_used() {
    for (key, setting) in [
        ("api", "api.key = 'env:ORDERS_SECRET'"),
        ("fetch", "fetch = true"),
        ("reconcile", "reconcile.every = '1h'"),
        ("import", "import.every = '1h'"),
    ] {
        assert_refused(
            "# more",
            setting,
            &format!("{key}: cannot be used with secrets_query"),
        );
    }
}

#[test]
fn the_query_is_one_statement_with_two_columns() {
    let with_parameter = "select id, secret from shops where id = :tenant";
    for query in ["", with_parameter, "select 1, 2; delete from shops"] {
        assert_refused(QUERY, query, "write one query without parameters");
    }
    assert_refused(
        QUERY,
        "select 1",
        "the tenant and its secret, but selects 1",
    );
    assert_refused(
        QUERY,
        "select 1, 2 from stores",
        "failed with the error code 1",
    );
}

#[test]
fn commands_that_cannot_work_are_refused_and_change_nothing() {
    let stripe = "[[source]]\nid = \"stripe\"\npreset = \"stripe\"\nmap.scope = \"tail:0\"\n\
        secrets_query = \"select id, secret from shops\"\n\
        [[source.effect]]\nkind = \"upsert\"\nwhen = [\"customer.updated\"]\ntable = \"payments\"\n\
        key = { shop_id = \"event:scope\", order_id = \"/data/object/id\" }";
    let start = start(stripe).file("objects.json", r#"{"id":"cus_1","object":"customer"}"#);
    start.succeeds(&["migrate"]);
    let before = start.read("sekali.toml");

    let own_account = "each tenant has an account of its own";
    for (command, says) in [
        ("init --add --app django", "find an order by its id alone"),
        ("init --add --api-key env:KEY", own_account),
        ("reconcile stripe --since 1d", own_account),
        ("import stripe", own_account),
        (
            "import stripe --file objects.json",
            "name the file's tenant with --tenant",
        ),
    ] {
        assert_has(&start.fails(&Vec::from_iter(command.split(' '))), says);
    }
    assert_eq!(start.read("sekali.toml"), before);
    assert!(!start.folder.path().join("webhooks.py").exists());
}

/// Returns the text of the warning about one more effect, if there is one.
fn warning(effect: &str) -> Option<String> {
    let app = "[[destination]]\nid = \"app\"\nkind = \"app\"\n url = \"http://127.0.0.1:9/\"\nsecret = \"env:APP_SECRET\"";
    let file = format!(
        "{}\n[[source.effect]]\nname = \"tried\"\n{effect}\n{app}",
        config("")
    );
    let checked = start(&file).command(&["check", "--json"]).output().unwrap();
    let report: serde_json::Value = serde_json::from_slice(&checked.stdout).unwrap();
    let warnings = report["warnings"].as_array().unwrap();
    let found = warnings
        .iter()
        .find(|warning| warning["code"] == "unchecked_tenant")?;
    assert_eq!(found["effect"], "tried");
    Some(found["message"].as_str().unwrap().to_owned())
}

#[test]
fn every_way_to_another_tenant_s_rows_is_reported() {
    let row = |key: &str, by: &str| {
        format!(
            "kind = 'update'\ntable = 'payments'\nkey = {{ order_id = '/order'{key} }}\ncolumns.paid_by = {by}"
        )
    };
    let sql = |statements: &str| {
        format!(
            "kind = 'sql'\norder = 'none'\nno_row = 'skip'\nparameters = {{ shop = 'event:scope', id = '/order' }}\nstatements = [{statements}]"
        )
    };
    let list = |table: &str, parent: &str| {
        format!(
            "kind = 'upsert'\ntable = '{table}'\neach = '/lines'\nkey.sku = 'item:/sku'\nparent = {{ order_id = '/order'{parent} }}"
        )
    };
    let transition = |key: &str, more: &str| {
        format!(
            "kind = 'transition'\nstate = '/by'\ninitial = 'a'\ntransitions.a = ['b']\ntable = 'payments'\ncolumn = 'paid_by'\n\
             key = {{ order_id = '/order'{key} }}\n{more}"
        )
    };
    let tenant = ", shop_id = 'event:scope'";
    let safe_update =
        "\"update payments set paid_by = 'x' where shop_id = :shop and order_id = :id\"";

    for safe in [
        row(tenant, "'/by'"),
        row(
            ", shop_id = { from = 'event:scope', lookup = { table = 'shops', by = 'id' } }",
            "'/by'",
        ),
        sql(safe_update),
        sql("'insert into payments (shop_id, order_id) values (:shop, :id)'"),
        list("lines", tenant),
        transition(tenant, ""),
    ] {
        assert_eq!(warning(&safe), None, "{safe}");
    }

    let statement = "does not seem to be restricted to the tenant's rows";
    for (risky, says) in [
        (row("", "'/by'"), "its key lacks the tenant"),
        (
            row(", shop_id = '/shop'", "'/by'"),
            "its key lacks the tenant",
        ),
        (
            row(", shop_id = ['/shop', 'event:scope']", "'/by'"),
            "its key lacks the tenant",
        ),
        (
            row(
                tenant,
                "{ from = '/by', lookup = { table = 'shops', by = 'id' } }",
            ),
            "its lookup in shops",
        ),
        (
            sql(&format!(
                "{safe_update}, 'delete from lines where order_id = :id'"
            )),
            "`delete from lines …`",
        ),
        (
            sql("'update payments set shop_id = :shop where order_id = :id'"),
            statement,
        ),
        (
            sql("'delete from payments where shop_id = :shop or order_id = :id'"),
            statement,
        ),
        (list("loose_lines", ""), "its parent lacks the tenant"),
        (
            list("loose_lines", tenant),
            "the table's unique index lacks the tenant",
        ),
        (transition("", ""), "its key lacks the tenant"),
        (
            transition(
                tenant,
                "parameters.id = '/order'\non.b = ['delete from lines where order_id = :id']",
            ),
            statement,
        ),
        (
            "kind = 'message'\nto = 'app'".to_owned(),
            "whether your application checks",
        ),
    ] {
        assert_has(
            &warning(&risky).unwrap_or_else(|| panic!("no warning for\n{risky}")),
            says,
        );
    }
}

#[test]
fn a_statement_that_has_the_tenant_may_still_reach_another_s_row() {
    let warning_of = |statement: &str| {
        let parameters = "parameters = { shop = 'event:scope', id = '/order' }";
        warning(&format!(
            "kind = 'sql'\norder = 'none'\nno_row = 'skip'\n{parameters}\nstatements = [{statement:?}]"
        ))
    };
    let values = "loose_lines (shop_id, sku) values (:shop, :id)";
    for statement in [
        format!("insert or replace into {values}"),
        format!("insert into {values} on conflict (sku) do update set order_id = 'x'"),
        format!("insert into {values} on conflict (sku) do update set order_id = order_id + 1"),
        "update payments set paid_by = 'x' from shops where shops.id = :shop and order_id = :id"
            .to_owned(),
        "update payments set paid_by = paid_by + :shop where order_id = :id".to_owned(),
        "insert into lines select :shop, order_id, paid_by from payments where order_id = :id"
            .to_owned(),
    ] {
        assert!(warning_of(&statement).is_some(), "{statement}");
    }

    let upsert = "insert into payments (shop_id, order_id) values (:shop, :id) on conflict (shop_id, order_id) do update set paid_by = 'x'";
    assert_eq!(warning_of(upsert), None);
}

#[test]
fn an_effect_is_an_error_and_a_forward_a_warning_until_each_is_accepted() {
    let forward = "mode = 'sync'\nforward = { format = 'app', url = 'http://127.0.0.1:9/', secret = 'env:APP_SECRET' }";
    let file = config(forward).replace("shop_id = \"event:scope\"", "shop_id = \"/shop\"");
    let accepting = |list: &str| start(&format!("{file}\n[check]\naccept = {list}"));

    let both = r#"["unchecked_tenant:forward", "unchecked_tenant:upsert payments"]"#;
    let effect = r#""unchecked_tenant:upsert payments""#;
    for list in ["[]", "['unchecked_tenant']", "['unchecked_tenant:forward']"] {
        assert_has(&accepting(list).fails(&["check"]), effect);
    }
    let only_effect = accepting(&format!("[{effect}]"));
    only_effect.succeeds(&["check"]);
    assert_has(
        &only_effect.fails(&["check", "--strict"]),
        "unchecked_tenant:forward",
    );
    accepting(both).succeeds(&["check", "--strict"]);
}

//! What `edition = 2` changes, and what `check` says about a file without it.

use crate::forwarded::APPLICATION_SECRET;
use crate::support::{Start, assert_has};

const TABLES: &str = "create table if not exists orders (id text primary key, code text unique, status text, total integer);
create table if not exists items (order_id text, sku text primary key, tenant text, unique (tenant, sku));";

const SOURCE: &str =
    "[[source]]\nid = 'shop'\npreset = 'stripe'\nsecrets = ['env:APPLICATION_SECRET']\n";

const FORWARD: &str =
    "mode = 'sync'\nforward = { url = 'http://127.0.0.1:1/', secret = 'env:APPLICATION_SECRET' }\n";

fn receiver(first_lines: &str, rest: &str) -> Start {
    Start::new("")
        .file("schema.sql", TABLES)
        .file(
            "sekali.toml",
            format!("{first_lines}\n[store]\nsetup = 'schema.sql'\n{SOURCE}{rest}"),
        )
        .env("APPLICATION_SECRET", APPLICATION_SECRET)
}

fn sql(name: &str, settings: &str, statement: &str) -> String {
    format!(
        "[[source.effect]]\nkind = 'sql'\nname = '{name}'\nwhen = ['issues']\n{settings}\nstatements = [\"{statement}\"]\n"
    )
}

#[test]
fn one_line_replaces_the_settings_that_undo_old_defaults() {
    let printed =
        receiver("edition = 2", FORWARD).succeeds(&["check", "--strict", "--edition", "2"]);
    assert!(!printed.contains("warning"), "{printed}");
    assert_has(&printed, "edition = 2 changes nothing");
    assert_has(
        &receiver("edition = 3", "").fails(&["check"]),
        "knows no edition 3",
    );
    assert_has(
        &receiver("", "edition = 2").fails(&["check"]),
        "write it in the first line",
    );
}

#[test]
fn check_lists_what_the_edition_would_change() {
    let effect = sql("pay", "", "update orders set status = 'paid'");
    let printed =
        receiver("", &format!("{FORWARD}{effect}")).succeeds(&["check", "--edition", "2"]);
    let (_, changes) = printed.split_once("with edition = 2").unwrap();
    for key in [
        "negative_buckets = true",
        "revision = 1",
        "forward.final",
        "\"event_id\"",
        "\"utf8\"",
        "order = \"none\" keeps",
        "no_row = \"skip\" keeps",
    ] {
        assert_has(changes, key);
    }
}

#[test]
fn vague_statements_are_a_warning_in_older_files_and_an_error_in_edition_2() {
    let effect = "revision = 2\n".to_owned() + &sql("pay", "", "update orders set status = 'paid'");
    let printed = receiver("", &effect).succeeds(&["check", "--strict"]);
    assert_has(&printed, "[implicit_order]");
    assert_has(&printed, "[implicit_no_row]");
    assert_has(
        &receiver("edition = 2", &effect).fails(&["check"]),
        "order is missing",
    );
}

#[test]
fn a_warning_can_be_accepted_for_one_effect() {
    let adds = |name| {
        sql(
            name,
            "order = 'latest_wins'\nno_row = 'skip'",
            "update orders set total = total + 1",
        )
    };
    let effects = adds("one") + &adds("two");
    let accepting = |list| receiver(&format!("edition = 2\ncheck.accept = [{list}]"), &effects);
    let printed = accepting("'late_event_skipped:one'").fails(&["check", "--strict"]);
    assert_has(&printed, "accepted: source shop: one");
    assert_has(&printed, "warning: source shop: two");
    accepting("'late_event_skipped:one', { code = 'late_event_skipped', effect = 'two' }")
        .succeeds(&["check", "--strict"]);
}

#[test]
fn effects_that_may_write_wrong_rows_fail_a_strict_check() {
    let row = |settings: &str| format!("[[source.effect]]\nwhen = ['issues']\n{settings}\n");
    let ordered = "order = 'latest_wins'\nno_row = 'skip'";
    let by = |key: &str| {
        row(&format!(
            "kind = 'update'\ntable = 'orders'\nkey.{key} = '/id'\ncolumns.status = '/status'"
        ))
    };
    let list = row(
        "kind = 'upsert'\ntable = 'items'\neach = '/items'\nparent.order_id = '/id'\nkey.sku = 'item:'",
    );
    for (code, effects) in [
        ("different_keys", by("id") + &by("code")),
        (
            "unknown_parent",
            list.replace("key.sku", "key.tenant = '/shop'\nkey.sku"),
        ),
        (
            "overlapping_lists",
            list.replace("'/items'", "'/saved'") + &list,
        ),
        (
            "own_row_awaited",
            row("kind = 'upsert'\ntable = 'orders'\nkey.id = '/id'")
                + &row(
                    "kind = 'transition'\nstate = '/status'\ninitial = 'new'\ntransitions.new = ['paid']\ntable = 'orders'\nkey.id = '/id'\ncolumn = 'status'",
                ),
        ),
        (
            "guarded_wait",
            sql(
                "pay",
                "order = 'none'\nno_row = 'wait'",
                "update orders set status = 'paid' where status <> 'paid'",
            ),
        ),
        (
            "overlapping_statements",
            sql("a", ordered, "update orders set status = 'a'")
                + &sql("b", ordered, "update orders set status = 'b', total = 1"),
        ),
        (
            "unknown_parent",
            list + &row("kind = 'delete'\ntable = 'orders'\nkey.id = '/id'"),
        ),
    ] {
        assert_has(
            &receiver("edition = 2", &effects).fails(&["check", "--strict"]),
            &format!("[{code}]"),
        );
    }
}

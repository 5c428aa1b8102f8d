//! What `check --strict` says about a short file, and about risky effects.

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
fn a_short_file_has_no_warning_and_may_say_edition_2() {
    for first_line in ["", "edition = 2"] {
        let printed = receiver(first_line, FORWARD).succeeds(&["check", "--strict"]);
        assert!(!printed.contains("warning"), "{printed}");
    }
    for (first_line, rest, problem) in [
        ("edition = 1", "", "Keep your file's behaviour"),
        ("edition = 3", "", "there is no edition 3"),
        ("", "edition = 2", "write it in the first line"),
    ] {
        assert_has(&receiver(first_line, rest).fails(&["check"]), problem);
    }
}

#[test]
fn vague_statements_are_refused() {
    let effect = sql("pay", "", "update orders set status = 'paid'");
    let printed = receiver("", &effect).fails(&["check"]);
    assert_has(&printed, "order is missing");
    assert_has(&printed, "no_row is missing");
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
    let accepting = |list| {
        receiver(
            &format!("check.accept = ['unknown_type', {list}]"),
            &effects,
        )
    };
    let printed = accepting("'late_event_skipped:one'").fails(&["check", "--strict"]);
    assert_has(&printed, "accepted: source shop: one");
    assert_has(&printed, "error: source shop: two");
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
            &receiver("", &effects).fails(&["check", "--strict"]),
            &format!("[{code}]"),
        );
    }
}

//! `explain`, and the places that point to it.

use std::collections::BTreeSet;
use std::process::Command;

use regex_lite::Regex;

use super::{Ran, beside};
use crate::docs::{read, text_files};
use crate::support::{Server, Start, assert_has};

/// Runs `explain` in an empty folder, without a config file.
fn explain(arguments: &[&str]) -> Ran {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_sekali"));
    command.current_dir(&folder).arg("explain").args(arguments);
    command.output().unwrap().into()
}

#[test]
fn each_kind_of_code_has_a_meaning_and_a_remedy() {
    for (name, kind, says) in [
        (
            "no_unique_key",
            "a finding of `check`",
            "`create unique index`",
        ),
        ("source_silent", "a problem", "`alerts.silence`"),
        ("signature_wrong", "a reason", "`sekali verify"),
        ("waiting_for_lock", "a detail of a reason", "locked"),
        ("rejected_too_large", "an outcome of a delivery", "413"),
        ("nothing_to_do", "a result of an event", "No effect"),
        ("discarded", "a state of an event or message", "operator"),
    ] {
        let ran = explain(&[name]);
        assert!(ran.out.starts_with(&format!("{name} ({kind})\n\n")));
        ran.assert(0, says);
        ran.assert(0, "What to do: ");
    }
}

#[test]
fn a_name_with_two_meanings_gets_both() {
    let ran = explain(&["field_missing"]);
    ran.assert(0, "field_missing (a problem)");
    ran.assert(0, "field_missing (a reason)");
}

#[test]
fn a_key_has_its_default_or_an_example_and_a_table_its_keys() {
    explain(&["retention.keys"]).assert(0, "Default: `keys = \"400d\"`");
    explain(&["source.id"]).assert(0, "It is required.\n\nExample: `id = ");
    explain(&["source.effect.states"]).assert(0, "\n- `keep_after_payment`: ");

    let source = explain(&["source"]).out;
    assert_has(&source, "\n- `answer.status`: ");
    assert!(!source.contains("- `map.event_id`"), "{source}");
}

#[test]
fn a_name_may_be_typed_as_it_stands_in_a_message_or_a_file() {
    for (typed, name) in [
        ("[no_unique_key]", "no_unique_key"),
        ("No-Unique-Key", "no_unique_key"),
        ("event_id_as_key:log", "event_id_as_key"),
        ("stalled.raised", "stalled"),
        ("tolerance", "source.tolerance"),
        ("[[source.effect]]", "source.effect"),
    ] {
        let ran = explain(&[typed]);
        assert!(ran.out.starts_with(&format!("{name} (")), "{typed}");
    }
}

#[test]
fn an_unknown_name_gets_the_nearest_ones() {
    explain(&["no_uniqe_key"]).assert(3, "did you mean no_unique_key?");
    explain(&["tolerence"]).assert(3, "did you mean tolerance?");
    explain(&["backlog_"]).assert(3, "did you mean backlog?");
    explain(&["silent"]).assert(3, "did you mean source_silent?");
    for nonsense in ["qqqqqq", "", "[]", "é\n"] {
        explain(&[nonsense]).assert(3, "`sekali explain` lists all names");
    }
    explain(&["stalled", "--schema"]).assert(2, "cannot be used with");
}

#[test]
fn the_names_are_listed_and_completed() {
    let list = explain(&[]);
    let script = Start::new("").succeeds(&["completions", "zsh"]);
    for name in ["no_unique_key", "stalled", "retention", "grants-mysql.sql"] {
        list.assert(0, name);
        assert_has(&script, name);
    }
}

#[test]
fn the_grants_are_printed_as_they_are_in_the_manual() {
    for script in ["grants-postgres.sql", "grants-mysql.sql"] {
        assert_eq!(
            explain(&[script]).out,
            read(&format!("docs/guide/{script}"))
        );
    }
}

#[test]
fn the_schema_is_json_that_describes_the_keys() {
    let schema = explain(&["--schema"]).json();
    assert_has(schema["$schema"].as_str().unwrap(), "json-schema.org");
    assert!(schema["properties"]["source"].is_object(), "{schema}");
}

#[test]
fn every_name_that_a_message_or_a_page_gives_is_explained() {
    let mention = Regex::new(r"sekali explain ([a-z][a-z0-9_.-]*[a-z0-9])").unwrap();
    let mut names = BTreeSet::new();
    for (_, text) in text_files() {
        names.extend(
            mention
                .captures_iter(&text)
                .map(|found| found[1].to_owned()),
        );
    }

    assert!(names.contains("grants-postgres.sql") || names.contains("guess"));
    names.retain(|name| explain(&[name]).code != Some(0));
    assert!(names.is_empty(), "{names:?}");
}

#[test]
fn check_and_status_show_codes_and_point_to_their_explanation() {
    const WITHOUT_ID: &str =
        "[[source]]\nid = 'shop'\nscheme = 'body-hmac'\nsecrets = ['env:SHOP']";
    let start = Start::new(WITHOUT_ID).env("SHOP", "fake-secret-of-the-shop");
    let checked = start.fails(&["check"]);
    assert_has(&checked, " [missing_event_id]\n");
    assert_has(&checked, "`sekali explain missing_event_id`");

    start.succeeds(&["migrate"]);
    let status = start.fails(&["status"]);
    assert_has(&status, " [no_server]\n");
    assert_has(&status, "`sekali explain no_server`");

    let well = beside(&Server::start(""), &["status"]);
    well.assert(0, "All is well");
    assert!(!well.out.contains("explain"), "{}", well.out);
}

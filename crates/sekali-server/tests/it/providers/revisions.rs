//! Types and entities that changed between releases. A custom map simulates the earlier preset.

use super::fixture::{Case, Fixture};
use crate::support::{Server, assert_has};

/// Applies the fixture's `first` event under an earlier map, and restarts without that.
fn upgraded(fixture: &Fixture, earlier_map: &str, when: &[&str]) -> (Server, Case) {
    let case = Case {
        name: "kept".into(),
        when: when.iter().map(ToString::to_string).collect(),
        ..fixture.pairs.clone()
    };
    let mut server = fixture
        .start(
            &format!(
                "{}{earlier_map}\n{}",
                fixture.source("kept", None),
                case.effects()
            ),
            std::slice::from_ref(&case),
        )
        .serve();
    fixture.deliver(&server, "kept", &fixture.event("first"), None);
    server.reconfigure(&fixture.config([&case]));
    server.restart();
    (server, case)
}

#[test]
fn a_name_matches_all_its_actions_only_if_the_preset_says_so() {
    for (preset, map, name, matches) in [
        (
            "github",
            "map.event_type = 'header:X-GitHub-Event'",
            "issues",
            true,
        ),
        (
            "gitlab",
            "map.event_type = 'header:X-Gitlab-Event'",
            "Issue Hook",
            true,
        ),
        (
            "stripe",
            "map.event_type = 'literal:customer'",
            "customer",
            false,
        ),
    ] {
        let fixture = Fixture::of(preset);
        let (server, case) = upgraded(&fixture, map, &[name]);
        fixture.deliver(&server, "kept", &fixture.event("second"), None);
        assert!(
            case.table(&server)
                .values()
                .eq([&case.shows[usize::from(matches)]]),
            "{preset}"
        );
    }
}

#[test]
fn a_renamed_entity_starts_at_its_former_position() {
    let fixture = Fixture::of("discord");
    let (server, case) = upgraded(&fixture, "map.entity_type = 'literal:user'", &[]);
    for (event, shown) in ["older", "second"].into_iter().zip(&case.shows) {
        fixture.deliver(&server, "kept", &fixture.event(event), None);
        assert!(case.table(&server).values().eq([shown]), "{event}");
        server.start.succeeds(&["rebuild", "kept", "--yes"]);
        assert!(case.table(&server).values().eq([shown]), "{event}, rebuilt");
    }
}

#[test]
fn rebuild_rereads_types_and_does_not_swap_if_they_match_no_effect() {
    let fixture = Fixture::of("github");
    let (server, mut case) = upgraded(
        &fixture,
        "map.event_type = 'header:X-GitHub-Event'",
        &["issues"],
    );
    server.edit("create table fresh (id text primary key, value text)");
    let swap = [
        "rebuild",
        "kept",
        "--into",
        "fresh",
        "--swap",
        "--events-only",
    ];
    case.when = vec!["issues.locked".into()];
    server.reconfigure(&fixture.config([&case]));
    assert_has(&server.start.fails(&swap), "no longer match any effect");
    case.when = vec!["issues.*".into()];
    server.reconfigure(&fixture.config([&case]));
    server.start.succeeds(&swap);
    assert!(case.table(&server).values().eq([&case.shows[0]]));
}

#[test]
fn a_source_writes_its_revision_if_the_presets_revisions_differ() {
    let check = |preset: &'static str, first_line: &str, revision: &str| {
        let fixture = Fixture::of(preset);
        let source = fixture
            .source("shop", None)
            .replace("revision = 1", revision);
        fixture.start(&format!("{first_line}{source}"), &[])
    };
    let refusal = check("jira", "", "").fails(&["check"]);
    assert_has(&refusal, "below its preset: revision = 4.");
    assert_has(&refusal, "must keep the revision that it had");
    assert_has(&check("jira", "", "").refusal(), "revision = 4");
    assert_has(
        &check("jira", "", "revision = 5").fails(&["check"]),
        "there is no revision 5",
    );

    check("jira", "", "revision = 1").succeeds(&["check", "--strict"]);
    check("jira", "edition = 2", "").succeeds(&["check", "--strict"]);
    check("stripe", "", "").succeeds(&["check", "--strict"]);
}

#[test]
fn after_the_switch_rebuild_writes_what_was_dropped_as_overtaken() {
    let fixture = Fixture::of("jira");
    let revised = fixture
        .cases
        .iter()
        .find(|case| case.revision.is_some() && case.before.is_empty() && case.rows.len() == 2)
        .unwrap();
    let released = [Case {
        revision: None,
        ..revised.clone()
    }];
    let server = fixture.start(&fixture.config(&released), &released).serve();
    assert_eq!(fixture.play(&server, &released[0]).unwrap().len(), 1);
    server.edit(&format!("delete from {}", revised.id()));
    server.reconfigure(&fixture.config([revised]));
    server.start.succeeds(&["rebuild", &revised.id(), "--yes"]);
    assert_eq!(revised.table(&server), revised.rows);
}

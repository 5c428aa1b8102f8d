//! `init --app` for a second provider, and for a container.

use super::SECRET;
use crate::support::{ORDERS, Start, assert_has};

fn folder() -> Start {
    [
        "STRIPE_WEBHOOK_SECRET",
        "CLERK_WEBHOOK_SECRET",
        "GITHUB_WEBHOOK_SECRET",
        "SEKALI_APP_SECRET",
    ]
    .iter()
    .fold(Start::new(ORDERS), |start, name| start.env(name, SECRET))
}

#[test]
fn a_second_provider_shares_the_application_and_its_secret() {
    let start = folder();
    start.succeeds(&["init", "new.toml", "--preset=stripe", "--app=nextjs"]);
    let before = start.read("new.toml");
    let add = [
        "init",
        "new.toml",
        "--add",
        "--preset=clerk",
        "--app=nextjs",
    ];
    let printed = start.succeeds(&add);
    assert_has(
        &printed,
        r#"webhooks.each("clerk", "*", { name: "count_clerk" }"#,
    );
    assert_has(&printed, "export CLERK_WEBHOOK_SECRET=");
    assert!(!printed.contains("SEKALI_APP_SECRET"), "{printed}");
    assert_has(&start.succeeds(&add), "was not changed");
    let after = start.read("new.toml");
    assert!(after.starts_with(&before));
    assert_eq!(after.matches("to = \"app\"").count(), 2);
    start.succeeds(&["check", "--strict=all", "--config=new.toml"]);
}

#[test]
fn a_source_with_a_table_gains_handlers() {
    let start = folder();
    assert_has(
        &start.succeeds(&["init", "--add", "--app=django"]),
        "export SEKALI_APP_SECRET=",
    );
    assert_has(&start.succeeds(&["check", "--strict=all"]), "3 effects");
}

#[test]
fn types_that_repeat_are_named_and_accepted_beside_other_warnings() {
    for check in [
        "",
        "[check] # ours\r\n[log]",
        "\u{feff}check.accept = [\n  'no_source', # ours\n]",
    ] {
        let start = folder().file("sekali.toml", check);
        assert_has(
            &start.succeeds(&["init", "--add", "--preset=github", "--app=php"]),
            "may run twice",
        );
        assert_has(
            &start.succeeds(&["check", "--strict=all"]),
            "accepted: source github",
        );
    }
}

#[test]
fn a_file_without_one_clear_application_is_left_alone() {
    for (config, says) in [
        (
            "destination = [{ id = 'app', kind = 'stdout' }]",
            "of another kind",
        ),
        (
            "destination = [{ id = 'a', kind = 'app' }, { id = 'b', kind = 'app' }]",
            "a, b",
        ),
        ("destination = []", "are not written as"),
    ] {
        let start = folder().file("sekali.toml", config);
        assert_has(
            &start.fails(&["init", "--add", "--preset=clerk", "--app=php"]),
            says,
        );
        assert_eq!(start.read("sekali.toml"), config);
    }
}

#[test]
fn a_container_does_not_call_itself() {
    let start = folder();
    assert_has(
        &start.succeeds(&[
            "init",
            "new.toml",
            "--preset=stripe",
            "--app=nextjs",
            "--docker",
        ]),
        "on 0.0.0.0",
    );
    assert_has(
        &start.read("new.toml"),
        "http://host.docker.internal:3000/api/sekali",
    );
    assert_has(&start.read("new.toml"), "allow_private = true");
    assert_has(
        &start.read("compose.yaml"),
        "host.docker.internal:host-gateway",
    );
    start.succeeds(&["init", "--add", "--app=nextjs"]);
    assert_has(
        &start.succeeds(&["init", "--docker"]),
        "leads to the container itself",
    );
}

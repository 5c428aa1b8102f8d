//! The files that users have copied from a release keep working.

use std::path::Path;

use super::{FOLDER, RELEASES, released};
use crate::docs::read;
use crate::forwarded::APPLICATION_SECRET;
use crate::payments;
use crate::support::Start;

/// Users copy these receivers, and never update them.
const COPIED_RECEIVERS: [&str; 4] = [
    "examples/go/schema.sql",
    "examples/go/sekali/sekali.go",
    "examples/rails/create_sekali_tables.rb",
    "examples/rails/sekali_controller.rb",
];

#[test]
fn the_conformance_suite_runs_the_released_files_for_go_and_rails() {
    for file in COPIED_RECEIVERS {
        assert!(
            read(file) == released("0.1.4", file),
            "{file} has changed, so let `conformance::basic` run the released file as well"
        );
    }
}

#[test]
fn released_configurations_pass_the_strict_check() {
    // The first release had no `--strict`.
    for release in &RELEASES[1..] {
        let examples = Path::new(FOLDER).join(release).join("examples");
        for example in examples.read_dir().unwrap() {
            let folder = example.unwrap().path();
            let read = |file| std::fs::read_to_string(folder.join(file));
            let checked = Start::new("")
                .file("sekali.toml", read("sekali.toml").unwrap())
                .file("schema.sql", read("schema.sql").unwrap_or_default())
                .file("events.jsonl", "")
                .env("GATEWAY_WEBHOOK_SECRET", payments::SECRET)
                .env("ACCOUNTS_SECRET", APPLICATION_SECRET)
                .env("APPLICATION_SECRET", APPLICATION_SECRET)
                .env("SEKALI_APP_SECRET", APPLICATION_SECRET)
                .command(&["check", "--strict"])
                .output()
                .unwrap();
            assert!(checked.status.success(), "{folder:?}: {checked:?}");
        }
    }
}

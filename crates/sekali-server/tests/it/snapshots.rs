//! The whole output and the exit code of the commands that people read, as text and as JSON.
//!
//! Each test plays a folder of `snapshots/cases`, and compares what was printed with a file of
//! `snapshots/expected`. After an intended change, run the test with `INSTA_UPDATE=always`, and
//! read the difference with git.

use std::collections::BTreeSet;

use sekali_model::warning::WarningCode;
use sekali_status::health::ProblemKind;

mod commands;
mod problems;
mod transcript;
mod warnings;

use transcript::{FOLDER, Transcript};

/// Lists the names that no snapshot has as the value of a JSON field.
fn never_shown(field: &str, all: &[impl ToString]) -> BTreeSet<String> {
    let mut names = BTreeSet::from_iter(all.iter().map(ToString::to_string));
    for file in std::fs::read_dir(format!("{FOLDER}/expected")).unwrap() {
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
        // `doctor` has a warning's code only at the end of its message.
        names.retain(|name| {
            !text.contains(&format!("\"{field}\": \"{name}\""))
                && !text.contains(&format!("[{name}]\""))
        });
    }
    names
}

#[test]
fn every_warning_is_shown() {
    let missing = never_shown("code", WarningCode::ALL);
    assert!(
        missing.is_empty(),
        "stage these in snapshots/warnings.rs: {missing:?}"
    );
}

#[test]
fn every_problem_is_shown() {
    let missing = never_shown("kind", ProblemKind::ALL);
    assert!(
        missing.is_empty(),
        "stage these in snapshots/cases/problems: {missing:?}"
    );
}

#[test]
fn every_problem_that_can_be_dismissed_is() {
    let files = std::fs::read_dir(format!("{FOLDER}/expected")).unwrap();
    let all: String = files
        .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap())
        .collect();
    for kind in ProblemKind::dismissable() {
        assert!(
            all.contains(&format!("dismissed {kind} of ")),
            "add {kind} to snapshots/cases/problems/dismissals.txt"
        );
    }
}

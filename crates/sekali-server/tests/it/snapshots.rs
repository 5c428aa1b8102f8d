//! The whole output and the exit code of the commands that people read, as text and as JSON.
//!
//! Each test plays a folder of `snapshots/cases`, and compares what was printed with a file of `snapshots/expected`. After an
//! intended change, run the test with `INSTA_UPDATE=always`, and read the difference with git.

use std::collections::BTreeSet;

mod commands;
mod problems;
mod transcript;
mod warnings;

use transcript::{FOLDER, Transcript};

/// Returns the names of a closed set, from the error that serde gives for an unknown one.
fn names_of<T: serde::de::DeserializeOwned>() -> BTreeSet<String> {
    let error = serde_json::from_str::<T>("\"?\"")
        .err()
        .unwrap()
        .to_string();
    let quoted = error.split('`').skip(3).step_by(2);
    quoted.map(str::to_owned).collect()
}

/// Lists the names that no snapshot has as the value of a JSON field.
fn never_shown(field: &str, mut names: BTreeSet<String>) -> BTreeSet<String> {
    assert!(names.len() > 30, "{names:?}");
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
    let missing = never_shown("code", names_of::<sekali_model::warning::WarningCode>());
    assert!(
        missing.is_empty(),
        "stage these in snapshots/warnings.rs: {missing:?}"
    );
}

#[test]
fn every_problem_is_shown() {
    let missing = never_shown("kind", names_of::<sekali_status::health::ProblemKind>());
    assert!(
        missing.is_empty(),
        "stage these in snapshots/cases/problems: {missing:?}"
    );
}

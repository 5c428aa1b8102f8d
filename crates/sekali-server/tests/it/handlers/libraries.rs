//! Runs each library's own tests, which need no server.

use std::process::Command;

use sekali_testkit::{require, run};
use tempfile::TempDir;

use crate::support::{Language, ROOT};

fn passes(language: Language, library: &str, arguments: &[&str]) {
    let folder = TempDir::new().unwrap();
    let files = [
        format!("{ROOT}/libraries/{library}/tests/."),
        format!("{ROOT}/libraries/vectors.json"),
    ];
    run(Command::new("cp").arg("-r").args(files).arg(folder.path()));
    run(language.interpreter(folder.path(), "").args(arguments));
}

#[test]
fn with_pytest() {
    passes(
        Language::Python,
        "python",
        &["-m", "pytest", "--quiet", "--ds=settings"],
    );
}

#[test]
fn with_vitest() {
    passes(
        Language::Node,
        "typescript",
        &[
            "node_modules/vitest/vitest.mjs",
            "run",
            "--no-cache",
            "--testTimeout=60000",
        ],
    );
}

#[test]
fn with_plain_php() {
    require("php-sqlite3");
    passes(Language::Php, "php", &["handlers.php"]);
}

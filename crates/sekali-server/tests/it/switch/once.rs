//! `once` in each language, on each database that the guide lists for it.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{ChildStdout, Stdio};
use std::time::Duration;

use super::{Example, Kind, Language, ROOT, TestStore};
use crate::support::{Group, on_each_store};

on_each_store! {
    php_applies_once;
    python_applies_once;
}

fn php_applies_once(database: &TestStore) {
    applies_once(Language::Php, database);
}

fn python_applies_once(database: &TestStore) {
    applies_once(Language::Python, database);
}

#[test]
fn node_applies_once() {
    applies_once(Language::Node, &TestStore::on(Kind::Postgres));
}

/// A process that applies one event. Dropping it is a `kill -9`.
struct Attempt {
    group: Group,
    stages: Lines<BufReader<ChildStdout>>,
}

impl Attempt {
    fn begin(example: &Example<'_>, key: usize) -> Self {
        let mut group = Group::start(
            example
                .interpreter()
                .args([example.language.script("crash"), format!("{key:064x}")])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped()),
        );
        let stages = BufReader::new(group.process().stdout.take().unwrap()).lines();
        Self { group, stages }.reach("begun")
    }

    fn reach(mut self, stage: &str) -> Self {
        assert_eq!(self.stages.next().expect(stage).unwrap(), stage);
        self
    }

    fn commit(mut self) -> Self {
        writeln!(self.group.process().stdin.as_mut().unwrap()).unwrap();
        self.reach("committed")
    }
}

fn applies_once(language: Language, database: &TestStore) {
    let example = Example::new(language, database);
    let script = language.script("crash");
    let original = format!("{ROOT}/crates/sekali-server/tests/it/switch/{script}");
    std::fs::copy(original, example.folder().join(script)).unwrap();
    let applied = || database.query("select count(*) from ledger");
    let write = |key| Attempt::begin(&example, key).reach("written");

    drop(write(1));
    assert_eq!(applied(), "0", "killed before the commit");
    drop(write(1).commit());
    assert_eq!(applied(), "1", "retried, and killed after the commit");
    drop(write(1).commit());
    assert_eq!(applied(), "1", "retried again");

    for (key, first_commits) in [(2, true), (3, false)] {
        let first = write(key);
        let duplicate = Attempt::begin(&example, key);
        // Lets the duplicate reach the first attempt's lock.
        std::thread::sleep(Duration::from_millis(50));
        drop(if first_commits { first.commit() } else { first });
        drop(duplicate.reach("written").commit());
        assert_eq!(applied(), key.to_string(), "{first_commits}");
    }
}

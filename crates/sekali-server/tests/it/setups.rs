//! A first setup is right, or Sekali says that it may not be.
//!
//! Each TOML file in `setups` has cases: a table, the options of `init`, some events, and the rows
//! that they must leave.

use serde::Deserialize;
use serde_json::Value;

use crate::support::{Start, TestStore, assert_has, at_once};
use crate::test_command::Ended;

mod endings;
mod guesses;
mod learning;
mod levels;
mod mistakes;
mod questions;
mod shortest;
mod words;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CaseFile {
    case: Vec<Case>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Case {
    name: String,
    /// The options of `init`. The events are in the files `1.json`, `2.json` and so on.
    init: String,
    schema: String,
    /// The statements that create the application's rows.
    before: String,
    scenario: Option<String>,
    events: Vec<String>,
    /// Whether nothing orders the events, so that other orders may end differently.
    by_arrival: bool,
    /// A text that `init` must print.
    says: String,
    rows: serde_json::Map<String, Value>,
}

/// A user's folder, and a database with the user's tables.
struct Setup<'s> {
    folder: Start,
    store: &'s TestStore,
}

impl<'s> Setup<'s> {
    fn new(store: &'s TestStore, schema: &str) -> Self {
        let folder = Start::new("")
            .env("DATABASE_URL", &store.url)
            .env("SECRET", "fake-secret-for-a-first-setup");
        std::fs::remove_file(folder.folder.path().join("sekali.toml")).unwrap();
        store.run(schema);
        Self { folder, store }
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.folder.path().join(name), text).unwrap();
    }

    fn run(&self, line: &str) -> Ended {
        Ended::of(&self.folder, &Vec::from_iter(line.split_whitespace()))
    }

    /// Returns what `init` prints.
    fn init(&self, options: &str) -> String {
        let ended = self.run(&format!("init --store {} {options}", self.store.url));
        ended.expect(0, &[]).text.clone()
    }

    fn test(&self, options: &str) -> Ended {
        self.run(&format!(
            "test --database env:DATABASE_URL --shuffles 2 {options}"
        ))
    }

    /// Writes a file with one source.
    fn configure(&self, preset: &str, effects: &str) {
        let source = format!(
            "[[source]]\nid = '{preset}'\npreset = '{preset}'\nrevision = 4\nsecrets = ['env:SECRET']"
        );
        let without_api = if preset == "midtrans" {
            "fetch = false"
        } else {
            ""
        };
        self.write(
            "sekali.toml",
            &format!("store.url = 'env:DATABASE_URL'\n{source}\n{without_api}\n{effects}"),
        );
    }
}

/// Checks that `check` has found no mistaken mapping.
pub(crate) fn assert_no_mistake(printed: &str) {
    let codes = "guess unknown_type unknown_path unknown_state mixed_objects event_id_as_key wrong_units missing_states counted_twice";
    for code in codes.split(' ') {
        assert!(!printed.contains(&format!("[{code}]")), "{printed}");
    }
}

/// Runs a function for each item, several at a time, since `sekali test` mostly waits for the next
/// second.
fn for_each<T: Sync>(items: &[T], run: impl Fn(&T) + Sync) {
    const THREADS: usize = 4;
    at_once(THREADS, |first| {
        items.iter().skip(first).step_by(THREADS).for_each(&run)
    });
}

impl Case {
    fn play(&self) {
        let store = TestStore::migrated_sqlite();
        let setup = Setup::new(&store, &self.schema);

        let mut options = vec!["--json --before before.sql".to_owned()];
        options.extend(
            self.scenario
                .iter()
                .map(|name| format!("--scenario {name}")),
        );
        for (number, event) in (1..).zip(&self.events) {
            setup.write(&format!("{number}.json"), event);
            options.push(format!("{number}.json"));
        }
        setup.write("before.sql", &self.before);

        assert_has(&setup.init(&self.init), &self.says);
        setup.folder.confirm_guesses("sekali.toml");
        let report = setup.test(&options.join(" ")).json();

        let is_fine =
            |case: &Value| case["result"] == "ok" || (self.by_arrival && case["name"] == "orders");
        let has_rows = report["rows"].as_object() == Some(&self.rows);
        assert!(
            has_rows && report["cases"].as_array().unwrap().iter().all(is_fine),
            "{} ({}): {report}",
            self.name,
            self.init
        );
    }
}

#[test]
fn what_init_writes_leaves_the_right_rows() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/setups");
    let cases: Vec<Case> = (std::fs::read_dir(folder).unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "toml")
        })
        .flat_map(|path| {
            toml::from_str::<CaseFile>(&std::fs::read_to_string(path).unwrap())
                .unwrap()
                .case
        })
        .collect();
    assert!(cases.len() > 100);
    for_each(&cases, Case::play);
}

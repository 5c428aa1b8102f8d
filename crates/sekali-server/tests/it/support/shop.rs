//! A running receiver together with its database.
//! Fixtures for one subject add their provider or application to it.

use serde_json::Value;

use super::{Server, Start, TestStore, assert_has, eventually};

/// A running receiver. Its commands are given as one line, and run beside it on the same config
/// file.
pub(crate) struct Shop<'s> {
    pub(crate) store: &'s TestStore,
    pub(crate) server: Server,
}

impl<'s> Shop<'s> {
    /// Starts a receiver that was prepared for this store.
    pub(crate) fn serve(store: &'s TestStore, start: Start) -> Self {
        let server = start.serve();
        Self { store, server }
    }

    /// Runs a command that has to succeed, and returns everything that it printed.
    #[track_caller]
    pub(crate) fn succeeds(&self, line: &str) -> String {
        self.server.start.succeeds(&words(line))
    }

    /// Runs a command that has to fail, and returns everything that it printed.
    #[track_caller]
    pub(crate) fn fails(&self, line: &str) -> String {
        self.server.start.fails(&words(line))
    }

    /// Runs a command, and returns its exit code with everything that it printed.
    pub(crate) fn run(&self, line: &str) -> (i32, String) {
        let output = self.server.run(&words(line));
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), printed)
    }

    /// Runs a command that may fail, but not for its usage. Returns everything that it printed.
    #[track_caller]
    pub(crate) fn prints(&self, line: &str) -> String {
        let (code, printed) = self.run(line);
        assert_ne!(code, 2, "wrong usage: {printed}");
        printed
    }

    /// Runs a command with `--json`, and returns what it printed.
    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        let output = self.server.run(&words(&format!("{line} --json")));
        serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
    }

    /// Returns the command in `status` that begins with these words.
    #[track_caller]
    pub(crate) fn remedy(&self, words: &str) -> String {
        let status = self.prints("status");
        let mut commands = status
            .split('`')
            .filter_map(|part| part.strip_prefix("sekali "));
        commands
            .find(|command| command.starts_with(words))
            .expect(&status)
            .to_owned()
    }

    /// Waits until `status` prints a text.
    pub(crate) fn wait_for_status(&self, part: &str) {
        eventually(part, || self.prints("status").contains(part));
    }

    /// Replaces a text in the config file.
    /// The next command reads the change, and the server does after a reload.
    #[track_caller]
    pub(crate) fn edit_config(&self, old: &str, new: &str) {
        let config = self.server.start.read("sekali.toml");
        assert_has(&config, old);
        let path = self.server.folder().join("sekali.toml");
        std::fs::write(path, super::with_accepted(&config.replace(old, new))).unwrap();
    }

    /// Makes the server store events without applying them, as if they were in a backlog.
    pub(crate) fn stop_workers(&self) {
        self.edit_config("[worker]\n", "[worker]\ncount = 0\n");
        self.server.reload();
    }

    pub(crate) fn start_workers(&self) {
        self.edit_config("[worker]\ncount = 0\n", "[worker]\n");
        self.server.reload();
    }

    /// Counts the rows of a table, which a `where` may follow.
    pub(crate) fn count(&self, rows: &str) -> usize {
        let count = self.store.query(&format!("select count(*) from {rows}"));
        count.parse().unwrap()
    }

    /// Waits for the workers, and returns the sorted rows of a query with spaces between them.
    pub(crate) fn settled(&self, query: &str) -> String {
        self.store.wait_applied();
        let text = self.store.query(query);
        let mut rows = Vec::from_iter(text.lines());
        rows.sort_unstable();
        rows.join(" ")
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

//! Signals from a server: the transactions that it has finished, by their names.
//!
//! A test waits for these instead of sleeping. If it expects that nothing happens, it first waits
//! for the transaction in which it would have happened.

use std::io::{BufRead as _, BufReader};
use std::process::ChildStdout;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use super::{PATIENCE, now_ms};

pub(crate) const POLL: &str = "look for due work";
pub(crate) const APPLY: &str = "apply events";

/// How often a wait looks again without a signal. Another node or a command may have written.
const WITHOUT_SIGNAL: Duration = Duration::from_millis(100);

/// What the processes of one [`Server`](super::Server) have printed for `SEKALI_TEST_STEPS`.
#[derive(Default)]
pub(crate) struct Steps {
    state: Mutex<EndedSteps>,
    changed: Condvar,
}

#[derive(Default)]
struct EndedSteps {
    /// The name of each transaction, and when it began in milliseconds UTC.
    all: Vec<(String, i64)>,
    writes: usize,
}

impl Steps {
    /// Reads the output of a process in the background, until it ends.
    pub(super) fn follow(self: Arc<Self>, output: ChildStdout) {
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let (began_ms, rest) = line.split_once(' ').unwrap();
                let (kind, name) = rest.split_once(' ').unwrap();
                let mut state = self.state.lock().unwrap();
                state.all.push((name.to_owned(), began_ms.parse().unwrap()));
                if kind == "write" {
                    state.writes += 1;
                }
                self.changed.notify_all();
            }
        });
    }

    /// Lists the transactions that began after a time, in the order in which they ended.
    pub(crate) fn after(&self, at_ms: i64) -> Vec<String> {
        let state = self.state.lock().unwrap();
        let later = state.all.iter().filter(|(_, began_ms)| *began_ms > at_ms);
        later.map(|(name, _)| name.clone()).collect()
    }

    /// Counts the transactions of one name that began after a time, and have ended.
    pub(crate) fn count_after(&self, at_ms: i64, name: &str) -> usize {
        self.after(at_ms).iter().filter(|of| *of == name).count()
    }

    /// Waits for the end of a periodic transaction that begins after this call.
    pub(crate) fn wait_for_next(&self, name: &str) {
        let called_ms = now_ms();
        let is_next = |(of, began_ms): &(String, i64)| of == name && *began_ms > called_ms;
        let is_missing = |state: &mut EndedSteps| !state.all.iter().any(is_next);

        let state = self.state.lock().unwrap();
        let waited = self.changed.wait_timeout_while(state, PATIENCE, is_missing);
        let is_late = waited.unwrap().1.timed_out();
        assert!(!is_late, "no signal: {name}");
    }

    /// Waits until the database has a state. `holds` is asked again whenever a write has ended.
    pub(crate) fn until_stored(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let began = Instant::now();
        loop {
            let writes = self.state.lock().unwrap().writes;
            if holds() {
                return;
            }
            assert!(began.elapsed() < PATIENCE, "never came true: {what}");

            let state = self.state.lock().unwrap();
            let is_same = |state: &mut EndedSteps| state.writes == writes;
            drop(
                self.changed
                    .wait_timeout_while(state, WITHOUT_SIGNAL, is_same),
            );
        }
    }
}

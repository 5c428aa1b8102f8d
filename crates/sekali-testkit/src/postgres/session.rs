//! A `psql` that stays connected. A test that waits asks many times, and a new connection costs far more than its query.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};

/// The line that follows each answer.
const END: &str = "sekali-testkit-end-of-answer";

/// A connection that lasts until it is dropped.
pub struct Session(Child);

impl Session {
    /// Connects to the database at `url`.
    pub fn open(url: &str) -> Self {
        let mut psql = super::client_of(url);
        psql.stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        Self(psql.spawn().unwrap())
    }

    /// Runs a query, and returns its output as [`super::query`] does. Returns `None` if the query or the connection
    /// has failed, which ends the session.
    pub fn query(&mut self, sql: &str) -> Option<String> {
        writeln!(self.0.stdin.as_mut()?, "{sql}\n;\n\\echo {END}").ok()?;
        let mut output = BufReader::new(self.0.stdout.as_mut()?);
        let mut answer = String::new();
        while output.read_line(&mut answer).ok()? > 0 {
            if let Some(rows) = answer.trim_end().strip_suffix(END) {
                return Some(rows.to_owned());
            }
        }
        None
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

//! A database client that stays connected.
//! A test that waits asks many times, and a new connection costs far more than its query.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

/// The line that follows each answer.
const END: &str = "sekali-testkit-end-of-answer";

/// Keeps the connection of the last query.
#[derive(Default)]
pub struct Session(Mutex<Option<Client>>);

impl Session {
    /// Runs a query and returns the client's output.
    /// Starts `client`, which is `psql` or `mariadb`, if there is no connection.
    ///
    /// Returns `None` if the query or the connection has failed, which ends the connection.
    pub fn query(&self, client: impl FnOnce() -> Command, sql: &str) -> Option<String> {
        let kept = self.0.lock().unwrap().take();
        let mut client = kept.unwrap_or_else(|| Client::start(client()));
        let answer = client.query(sql)?;
        *self.0.lock().unwrap() = Some(client);
        Some(answer)
    }

    /// Ends the connection.
    pub fn close(&self) {
        *self.0.lock().unwrap() = None;
    }
}

struct Client(Child);

impl Client {
    fn start(mut command: Command) -> Self {
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        Self(command.spawn().unwrap())
    }

    fn query(&mut self, sql: &str) -> Option<String> {
        writeln!(self.0.stdin.as_mut()?, "{sql}\n;\nselect '{END}';").ok()?;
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

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

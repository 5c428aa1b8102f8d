//! A long-lived database session for open transactions and repeated queries.
//! Starting a client for each query would cost more than the query.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use rusqlite::Connection;

use crate::error::Result;

/// How long a count may stay the same.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

/// A session; it ends when it is dropped.
pub(crate) enum Session {
    File(Connection),
    Client(Client),
}

/// A running client.
pub(crate) struct Client {
    child: Child,
    input: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Session {
    pub(crate) fn of(mut client: Command) -> Result<Self> {
        let client = client.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = client.spawn()?;
        Ok(Self::Client(Client {
            input: child.stdin.take().ok_or("no input")?,
            answers: BufReader::new(child.stdout.take().ok_or("no output")?).lines(),
            child,
        }))
    }

    /// Runs statements that return nothing.
    pub(crate) fn run(&mut self, sql: &str) -> Result<()> {
        match self {
            Self::File(db) => Ok(db.execute_batch(sql)?),
            Self::Client(_) => self.number(&format!("{sql}; select 0")).map(drop),
        }
    }

    /// Runs statements that return one number.
    pub(crate) fn number(&mut self, sql: &str) -> Result<i64> {
        match self {
            Self::File(db) => Ok(db.query_row(sql, [], |row| row.get(0))?),
            Self::Client(client) => {
                writeln!(client.input, "{sql};")?;
                let answer = client
                    .answers
                    .next()
                    .ok_or_else(|| format!("{sql}: failed"))?;
                Ok(answer?.trim().parse()?)
            }
        }
    }

    /// Polls a count of unfinished work until it is zero.
    pub(crate) async fn wait_for_zero(&mut self, pending: &str) -> Result<()> {
        let began = Instant::now();
        let (mut moved, mut last) = (began, 0);
        loop {
            let asked = Instant::now();
            let left = self.number(pending)?;
            if left == 0 {
                return Ok(());
            }
            if left != last {
                (moved, last) = (asked, left);
            }
            if moved.elapsed() > STALL_TIMEOUT {
                return Err("events were still waiting".into());
            }
            // Polling competes with the measurement, so it takes at most a twentieth of one
            // processor, and less in a long wait.
            let pause = (asked.elapsed() * 20).max(began.elapsed() / 200);
            tokio::time::sleep(Duration::from_millis(2) + pause).await;
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

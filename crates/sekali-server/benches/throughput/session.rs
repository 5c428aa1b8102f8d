//! A long-lived database session for open transactions and repeated queries. Starting a client for each query would
//! cost more than the query.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use rusqlite::Connection;

use crate::error::Result;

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
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

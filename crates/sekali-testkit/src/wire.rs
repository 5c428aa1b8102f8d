//! Reads a client's statements from its unencrypted connection to a database.

use std::collections::HashMap;

/// A database's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// PostgreSQL's.
    Postgres,
    /// That of MySQL and MariaDB.
    MySql,
}

/// What clients have asked of a database.
#[derive(Clone, Debug, Default)]
pub struct Transcript {
    /// The text of each statement that ran.
    /// A block of MariaDB's is one, as in that server's `Questions`.
    pub statements: Vec<String>,
    /// How often a client waited for an answer.
    /// Pings are left out, since they depend on how long a connection was idle.
    pub round_trips: usize,
    /// The committed transactions, including writes outside of any.
    pub commits: usize,
    /// The transactions that have begun, if the client has sent their names as comments.
    pub named: Vec<NamedTransaction>,
}

/// What a client has sent between the comments `/* begin STEP */` and `/* end */`.
#[derive(Clone, Debug)]
pub struct NamedTransaction {
    /// The name in the first comment.
    pub step: String,
    /// The text of each statement.
    pub statements: Vec<String>,
    /// Whether the second comment has come.
    has_ended: bool,
    /// The connection's [`Reader::id`].
    reader: u64,
}

/// Follows one connection.
pub(crate) struct Reader {
    id: u64,
    protocol: Protocol,
    unread: Vec<u8>,
    has_started: bool,
    is_in_transaction: bool,
    /// Whether PostgreSQL has been sent a statement since the last `Sync`, which is when a client
    /// waits.
    has_unsynced_statement: bool,
    /// The text of each prepared statement, by its name or id.
    prepared: HashMap<Vec<u8>, String>,
    /// The statement whose id is in MySQL's next answer.
    preparing: Option<String>,
}

impl Reader {
    pub(crate) fn new(protocol: Protocol) -> Self {
        Self {
            id: fastrand::u64(..),
            protocol,
            unread: Vec::new(),
            has_started: false,
            is_in_transaction: false,
            has_unsynced_statement: false,
            prepared: HashMap::new(),
            preparing: None,
        }
    }

    /// Reads bytes that the client has sent.
    pub(crate) fn request(&mut self, bytes: &[u8], transcript: &mut Transcript) {
        self.unread.extend_from_slice(bytes);
        while let Some(len) = self.next_len().filter(|len| *len <= self.unread.len()) {
            let message: Vec<u8> = self.unread.drain(..len).collect();
            match self.protocol {
                Protocol::Postgres if !self.has_started => self.has_started = true,
                Protocol::Postgres => self.postgres(message[0], &message[5..], transcript),
                // Only a command has the sequence number 0.
                Protocol::MySql if message[3] != 0 => {}
                Protocol::MySql => self.mysql(message[4], &message[5..], transcript),
            }
        }
    }

    /// Reads bytes that the server has sent.
    pub(crate) fn answer(&mut self, bytes: &[u8]) {
        if let Some(sql) = self.preparing.take()
            && let Some(id) = bytes.get(5..9)
        {
            self.prepared.insert(id.to_vec(), sql);
        }
    }

    fn next_len(&self) -> Option<usize> {
        let [a, b, c, d, e] = *self.unread.first_chunk()?;
        let len = match self.protocol {
            Protocol::Postgres if self.has_started => 1 + u32::from_be_bytes([b, c, d, e]),
            Protocol::Postgres => u32::from_be_bytes([a, b, c, d]),
            Protocol::MySql => 4 + u32::from_le_bytes([a, b, c, 0]),
        };
        Some(len as usize)
    }

    fn postgres(&mut self, kind: u8, body: &[u8], transcript: &mut Transcript) {
        const QUERY: u8 = b'Q';
        const PARSE: u8 = b'P';
        const BIND: u8 = b'B';
        const SYNC: u8 = b'S';

        self.has_unsynced_statement |= matches!(kind, PARSE | BIND);
        if kind == QUERY || (kind == SYNC && self.has_unsynced_statement) {
            transcript.round_trips += 1;
            self.has_unsynced_statement = false;
        }

        let field = |index| body.split(|byte| *byte == 0).nth(index).unwrap();
        match kind {
            QUERY => self.run(&text(field(0)), transcript),
            PARSE => _ = self.prepared.insert(field(0).to_vec(), text(field(1))),
            BIND => self.run(&self.prepared[field(1)].clone(), transcript),
            _ => {}
        }
    }

    fn mysql(&mut self, command: u8, body: &[u8], transcript: &mut Transcript) {
        const QUERY: u8 = 0x03;
        const PREPARE: u8 = 0x16;
        const EXECUTE: u8 = 0x17;

        if matches!(command, QUERY | PREPARE | EXECUTE) {
            transcript.round_trips += 1;
        }

        match command {
            QUERY => self.run(&text(body), transcript),
            PREPARE => self.preparing = Some(text(body)),
            EXECUTE => self.run(&self.prepared[&body[..4]].clone(), transcript),
            _ => {}
        }
    }

    /// Records the statements of one request. Sekali's literals have no semicolons.
    fn run(&mut self, sql: &str, transcript: &mut Transcript) {
        if let Some(comment) = sql.strip_circumfix("/* ", " */") {
            self.note_comment(comment, transcript);
            return;
        }
        if sql.starts_with("begin not atomic") {
            if sql.contains("COMMIT;") {
                transcript.commits += 1;
            }
            self.record(sql, transcript);
            return;
        }

        for statement in sql.split(';').map(str::trim) {
            let lower = statement.to_lowercase();
            let starts = |words: &[&str]| words.iter().any(|word| lower.starts_with(word));
            if starts(&["begin", "start transaction", "set autocommit = 0"]) {
                self.is_in_transaction = true;
            } else if lower == "commit" || lower == "rollback" {
                self.is_in_transaction = false;
            }

            let may_commit = starts(&["commit", "with", "insert", "update", "delete"]);
            if may_commit && !self.is_in_transaction {
                transcript.commits += 1;
            }
            self.record(statement, transcript);
        }
    }

    fn note_comment(&self, comment: &str, transcript: &mut Transcript) {
        if let Some(running) = self.running(transcript) {
            running.has_ended = true;
        }
        if let Some(step) = comment.strip_prefix("begin ") {
            transcript.named.push(NamedTransaction {
                step: step.to_owned(),
                statements: Vec::new(),
                has_ended: false,
                reader: self.id,
            });
        }
    }

    fn record(&self, statement: &str, transcript: &mut Transcript) {
        transcript.statements.push(statement.to_owned());
        if let Some(running) = self.running(transcript) {
            running.statements.push(statement.to_owned());
        }
    }

    /// Returns this connection's transaction, unless it began before the transcript did.
    fn running<'t>(&self, transcript: &'t mut Transcript) -> Option<&'t mut NamedTransaction> {
        let mut named = transcript.named.iter_mut();
        named.rfind(|named| named.reader == self.id && !named.has_ended)
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

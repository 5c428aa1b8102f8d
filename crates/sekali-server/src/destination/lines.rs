//! Messages as lines of JSON, appended to a file or written to standard output.

use std::fs::OpenOptions;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sekali::outbox::{Answer, Message, Publisher, Sending};
use tokio::sync::Mutex;

use super::{MessageJson, within};

/// How long a line may take: a disk may hang, and a reader may read no more.
const WITHIN: Duration = Duration::from_secs(10);

/// Where lines go.
#[derive(Clone)]
enum To {
    File(PathBuf),
    Stdout,
}

/// Writes a line for each message.
pub(crate) struct JsonLines {
    to: To,
    /// One line at a time, whole.
    turn: Arc<Mutex<()>>,
}

impl JsonLines {
    /// Appends to a file, which is made where it is missing.
    pub(crate) fn to_file(path: PathBuf) -> Self {
        Self::new(To::File(path))
    }

    /// Writes to standard output.
    pub(crate) fn to_stdout() -> Self {
        Self::new(To::Stdout)
    }

    fn new(to: To) -> Self {
        Self {
            to,
            turn: Arc::default(),
        }
    }

    async fn write(&self, message: &Message) -> Answer {
        let line = match line(message) {
            Ok(line) => line,
            Err(error) => return Answer::refused(error.to_string()),
        };
        // Waited for here: where a disk hangs, one thread does, and not one for each message.
        let (to, turn) = (self.to.clone(), self.turn.clone().lock_owned().await);
        let written = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            match to {
                To::Stdout => std::io::stdout().write_all(&line),
                To::File(path) => append(&path, &line)
                    .map_err(|error| std::io::Error::other(format!("{}: {error}", path.display()))),
            }
        });
        match written.await {
            Ok(Ok(())) => Answer::taken(None),
            Ok(Err(error)) => Answer::unavailable(error.to_string()),
            Err(error) => Answer::unavailable(error.to_string()),
        }
    }
}

impl Publisher for JsonLines {
    fn send<'a>(&'a self, message: &'a Message) -> Sending<'a> {
        Box::pin(within(WITHIN, self.write(message)))
    }
}

/// Appends a line to a file: whole, or not at all.
fn append(path: &Path, line: &[u8]) -> std::io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.read(true).append(true).create(true).open(path)?;
    let len = file.metadata()?.len();
    let mut last = [b'\n'];
    if len > 0 {
        file.seek(SeekFrom::End(-1))?;
        file.read_exact(&mut last)?;
    }
    // The process may have died in the middle of the line before.
    let begin: &[u8] = if last == [b'\n'] { b"" } else { b"\n" };
    let written = file.write_all(&[begin, line].concat());
    // A message counts as taken once it is on the disk.
    let written = written.and_then(|()| file.sync_data());
    if written.is_err() {
        file.set_len(len)?;
    }
    written
}

fn line(message: &Message) -> serde_json::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(&MessageJson::from(message))?;
    line.push(b'\n');
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_was_torn_spoils_no_other() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lines");
        append(&path, b"one\n").unwrap();
        std::fs::write(&path, "one\ntor").unwrap();
        append(&path, b"two\n").unwrap();
        append(&path, b"three\n").unwrap();
        let lines = std::fs::read_to_string(&path).unwrap();
        assert_eq!(lines, "one\ntor\ntwo\nthree\n");
    }
}

//! Messages as lines of JSON, appended to a file or written to standard output.

use std::fs::OpenOptions;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sekali_sources::outbox::{Answer, Message, Publisher, Sending};
use tokio::sync::Mutex;

use super::{MessageJson, with_timeout};

/// The time limit for writing a line. A disk may hang, or a reader may stop reading.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
enum LineOutput {
    File(PathBuf),
    Stdout,
}

/// Writes a line for each message.
pub(crate) struct JsonLines {
    to: LineOutput,
    /// Keeps lines from interleaving.
    write_lock: Arc<Mutex<()>>,
}

impl JsonLines {
    /// Appends to a file, creating it if needed.
    pub(crate) fn to_file(path: PathBuf) -> Self {
        Self::new(LineOutput::File(path))
    }

    /// Writes to standard output.
    pub(crate) fn to_stdout() -> Self {
        Self::new(LineOutput::Stdout)
    }

    fn new(to: LineOutput) -> Self {
        Self {
            to,
            write_lock: Arc::default(),
        }
    }

    async fn write(&self, message: &Message) -> Answer {
        let line = match line(message) {
            Ok(line) => line,
            Err(error) => return Answer::refused(error.to_string()),
        };

        // Locking before the spawn means that a hung disk blocks one thread, not one per message.
        let to = self.to.clone();
        let write_lock = self.write_lock.clone().lock_owned().await;
        let written = tokio::task::spawn_blocking(move || {
            let _guard = write_lock;
            match to {
                LineOutput::Stdout => std::io::stdout().write_all(&line),
                LineOutput::File(path) => append(&path, &line)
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
        Box::pin(with_timeout(WRITE_TIMEOUT, self.write(message)))
    }
}

/// Appends a line to a file. A failed write is rolled back.
fn append(path: &Path, line: &[u8]) -> std::io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.read(true).append(true).create(true).open(path)?;
    let len = file.metadata()?.len();

    let mut last = [b'\n'];
    if len > 0 {
        file.seek(SeekFrom::End(-1))?;
        file.read_exact(&mut last)?;
    }

    // If the process died in the middle of the previous line, that line is ended first.
    let begin: &[u8] = if last == [b'\n'] { b"" } else { b"\n" };
    let written = file.write_all(&[begin, line].concat());
    // A message counts as delivered only once it is on disk.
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
    fn a_torn_line_does_not_corrupt_the_next() {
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

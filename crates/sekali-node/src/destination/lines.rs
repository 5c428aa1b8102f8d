//! Messages as lines of JSON, appended to a file or written to standard output.

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sekali_sources::outbox::{Answer, Message, Publisher, Sending};
use tokio::sync::Mutex;

use super::{MessageJson, with_timeout};

mod file;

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
        file::remember(&path);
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
                LineOutput::File(path) => file::append(&path, &line)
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

fn line(message: &Message) -> serde_json::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(&MessageJson::from(message))?;
    line.push(b'\n');
    Ok(line)
}

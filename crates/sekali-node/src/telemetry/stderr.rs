//! Writes the log on its own thread.
//! If standard error fails or blocks, lines are dropped and the server carries on.

use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use sekali_model::text::unsafe_text::escape_json;
use sekali_model::timings::Timeout;

use crate::config::LogFormat;

/// How many bytes of lines may wait.
const MAX_QUEUED: usize = 4 << 20;
const FLUSH_WITHIN: Timeout = Timeout::seconds(1);

/// The queue of the log's thread. Each write is a whole line, and never blocks or fails.
pub(super) struct LogQueue {
    lines: mpsc::Sender<Vec<u8>>,
    queued_bytes: AtomicUsize,
    lost_lines: AtomicUsize,
}

impl LogQueue {
    pub(super) fn start(format: LogFormat) -> io::Result<Arc<Self>> {
        let (lines, queued) = mpsc::channel();
        let queue = Arc::new(Self {
            lines,
            queued_bytes: 0.into(),
            lost_lines: 0.into(),
        });
        let for_thread = queue.clone();
        std::thread::Builder::new()
            .name("sekali-log".into())
            .spawn(move || for_thread.write_out(queued, format))?;
        Ok(queue)
    }

    fn write_out(&self, lines: mpsc::Receiver<Vec<u8>>, format: LogFormat) {
        let has_colours = format == LogFormat::Human && io::stderr().is_terminal();
        let mut stderr = TrackedStderr { last: b'\n' };
        for line in lines {
            // A write that failed may have left half a line.
            let start = if stderr.last == b'\n' { "" } else { "\n" };
            if stderr
                .write_all((start.to_owned() + &escaped(&line, has_colours)).as_bytes())
                .is_err()
            {
                self.lost_lines.fetch_add(1, Relaxed);
            } else if self.queued_bytes.load(Relaxed) < MAX_QUEUED / 2
                && let lines @ 1.. = self.lost_lines.swap(0, Relaxed)
            {
                tracing::warn!(
                    target: "sekali::telemetry::stderr",
                    event = "log.dropped",
                    lines,
                    "log lines were lost because standard error could not be written"
                );
            }
            self.queued_bytes.fetch_sub(line.len(), Relaxed);
        }
    }
}

impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queued_bytes.load(Relaxed) < MAX_QUEUED {
            self.queued_bytes.fetch_add(line.len(), Relaxed);
            let _ = self.lines.send(line.to_vec());
        } else {
            self.lost_lines.fetch_add(1, Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Standard error, with the last byte that reached it.
struct TrackedStderr {
    last: u8,
}

impl Write for TrackedStderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = io::stderr().write(bytes)?;
        self.last = bytes[..written].last().copied().unwrap_or(self.last);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Escapes characters that terminals and log collectors would interpret.
/// JSON has them only inside strings, so it stays valid.
fn escaped(line: &[u8], has_colours: bool) -> String {
    let text = String::from_utf8_lossy(line);
    if has_colours {
        Vec::from_iter(text.split('\x1b').map(escape_json)).join("\x1b")
    } else {
        escape_json(&text).into_owned()
    }
}

/// A guard that waits a moment for the queued lines to be written when it is dropped.
#[must_use]
pub struct FlushGuard(pub(super) Arc<LogQueue>);

impl Drop for FlushGuard {
    fn drop(&mut self) {
        let began = Instant::now();
        while self.0.queued_bytes.load(Relaxed) > 0 && began.elapsed() < FLUSH_WITHIN.get() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_json_line_keeps_its_meaning_without_raw_controls() {
        let line = super::escaped("\"ü\u{85}\u{9b}\"\n".as_bytes(), false);
        assert_eq!(line, "\"ü\\u0085\\u009b\"\n");
        assert_eq!(
            serde_json::from_str::<String>(&line).unwrap(),
            "ü\u{85}\u{9b}"
        );
    }
}

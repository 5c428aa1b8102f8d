//! Command output: text and tables for people, JSON for scripts.
//!
//! Line feeds in lines, notes and table cells are escaped, so a sender's text or an error cannot
//! forge a line of output.
//!
//! A failed write does not interrupt a command in the middle of a change. It is recorded, and fails
//! the command when it finishes. Commands that run indefinitely poll [`check`] or [`is_closed`].

use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::os::fd::AsFd as _;
use std::sync::OnceLock;

use sekali_model::text::unsafe_text::{escape, escape_json, escape_line};
use serde::Serialize;
use tokio::io::Interest;
use tokio::net::unix::pipe;

mod compact;
mod layout;
mod spinner;

pub use compact::{CompactCell, CompactColumn, CompactRow};
pub use spinner::Spinner;

/// The first failed write to standard output.
static FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Runs a write to standard output and records any failure.
/// Later writes are skipped, so the output has no gaps.
pub fn write(write: impl FnOnce(&mut io::Stdout) -> io::Result<()>) {
    let mut out = io::stdout();
    if !is_closed()
        && let Err(error) = write(&mut out).and_then(|()| out.flush())
    {
        let _ = FAILURE.set(error);
    }
}

/// Returns whether a write to standard output has failed, for any reason.
pub fn is_closed() -> bool {
    FAILURE.get().is_some()
}

/// Fails if output was lost. A pipe closed by its reader, such as `head`, is not an error.
pub fn check() -> anyhow::Result<()> {
    match FAILURE.get() {
        Some(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(anyhow::Error::new(error).context("could not write to standard output"))
        }
        _ => Ok(()),
    }
}

/// Waits until standard output is a pipe without a reader.
/// Never returns if the system cannot report that.
pub async fn reader_gone() {
    let out = io::stdout().as_fd().try_clone_to_owned();
    // The checked constructor would make standard output non-blocking.
    match out.and_then(pipe::Sender::from_owned_fd_unchecked) {
        Ok(out) if out.ready(Interest::ERROR).await.is_ok() => {}
        _ => std::future::pending().await,
    }
}

/// Writes one line to standard output. Line feeds at the start of `text` become empty lines.
/// All other line feeds are escaped.
pub fn line(text: &str) {
    lines(&one_line(text));
}

fn one_line(text: &str) -> String {
    let (gap, rest) = text.split_at(text.len() - text.trim_start_matches('\n').len());
    format!("{gap}{}", escape_line(rest))
}

/// Writes a text of several lines to standard output.
/// Use it only for Sekali's own texts, and for a document under a heading.
pub fn lines(text: &str) {
    write(|out| writeln!(out, "{}", escape(text)));
}

/// Writes a value as indented JSON.
pub fn json(value: &impl Serialize) -> anyhow::Result<()> {
    lines(&escape_json(&serde_json::to_string_pretty(value)?));
    Ok(())
}

/// Writes a value as one line of JSON.
pub fn json_line(value: &impl Serialize) -> anyhow::Result<()> {
    line(&escape_json(&serde_json::to_string(value)?));
    Ok(())
}

/// Writes one line to standard error, as [`line()`] does.
pub fn note(text: &str) {
    notes(&one_line(text));
}

/// Writes a text of several lines to standard error, as [`lines`] does.
pub fn notes(text: &str) {
    let _ = writeln!(io::stderr(), "{}", escape(text));
}

/// Overwrites the current line of standard error, if that is a terminal. An empty text clears it.
pub fn progress(text: &str) {
    if io::stderr().is_terminal() {
        let _ = write!(io::stderr(), "\r\x1b[K{}", escape_line(text));
    }
}

/// Writes an error and its causes to standard error, one per line.
pub fn error(error: &anyhow::Error) {
    let mut causes = error.chain();
    if let Some(first) = causes.next() {
        notes(&format!("error: {first}"));
    }
    for cause in causes {
        notes(&format!("  because: {cause}"));
    }
}

/// Writes a table that fits the terminal.
/// In a pipe, each row stays one line, since scripts read it.
pub fn table(head: &[&str], mut rows: Vec<Vec<String>>) {
    for cell in rows.iter_mut().flatten() {
        *cell = escape_line(cell).into_owned();
    }
    lines(&layout::fit(
        head,
        rows,
        terminal_width().unwrap_or(usize::MAX),
    ));
}

/// Writes a table with two lines for each row, and cuts the values that do not fit into `width`.
pub fn compact_table(columns: &[CompactColumn], rows: &[CompactRow], width: usize) {
    lines(&compact::fit(columns, rows, width));
}

/// Returns the width of the terminal, or `None` if standard output is a pipe or a file.
#[expect(
    clippy::disallowed_methods,
    reason = "this describes the terminal, and is no setting"
)]
pub fn terminal_width() -> Option<usize> {
    let asked = std::env::var("COLUMNS")
        .ok()
        .and_then(|text| text.parse::<usize>().ok());
    let terminal = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    asked
        .into_iter()
        .chain([terminal.ws_col.into()])
        .find(|width| *width > 0)
}

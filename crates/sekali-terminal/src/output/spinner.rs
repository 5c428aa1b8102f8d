//! Shows the progress of a command whose duration is unknown.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::ProgressBar;

/// A status line on standard error, which is cleared on drop.
/// Without a terminal, it prints a changed text every five seconds.
pub struct Spinner {
    bar: ProgressBar,
    last_period: AtomicU64,
}

impl Spinner {
    /// Creates a spinner that shows `text`.
    pub fn new(text: &'static str) -> Self {
        let bar = ProgressBar::new_spinner().with_message(text);
        bar.enable_steady_tick(Duration::from_millis(120));
        Self {
            bar,
            last_period: AtomicU64::new(0),
        }
    }

    /// Replaces the text. `is_wait` marks a text that explains a wait, which is printed at once
    /// even without a terminal.
    pub fn show(&self, text: String, is_wait: bool) {
        let period = self.bar.elapsed().as_secs() / 5;
        let is_due = self.last_period.swap(period, Ordering::Relaxed) != period;
        if (is_wait || is_due) && self.bar.is_hidden() && text != self.bar.message() {
            super::note(&text);
        }
        self.bar.set_message(text);
    }

    /// Prints a line of the command's result above the spinner.
    pub fn print(&self, text: &str) {
        self.bar.suspend(|| super::line(text));
    }
}

impl Drop for Spinner {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

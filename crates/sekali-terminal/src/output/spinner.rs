//! Shows what a run of unknown length is doing.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use indicatif::ProgressBar;

/// A line on standard error that is cleared when this is dropped. Without a terminal, it prints a line every five seconds.
pub struct Spinner {
    bar: ProgressBar,
    last_period: AtomicU64,
}

impl Spinner {
    /// Starts to show the text.
    pub fn new(text: &'static str) -> Self {
        let bar = ProgressBar::new_spinner().with_message(text);
        bar.enable_steady_tick(Duration::from_millis(120));
        Self {
            bar,
            last_period: AtomicU64::new(0),
        }
    }

    /// Shows a text. The reason of a wait is printed at once.
    pub fn show(&self, text: String, is_wait: bool) {
        let period = self.bar.elapsed().as_secs() / 5;
        let is_due = self.last_period.swap(period, Ordering::Relaxed) != period;
        if (is_wait || is_due) && self.bar.is_hidden() && text != self.bar.message() {
            super::note(&text);
        }
        self.bar.set_message(text);
    }

    /// Prints a line of the result above it.
    pub fn print(&self, text: &str) {
        self.bar.suspend(|| super::line(text));
    }
}

impl Drop for Spinner {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

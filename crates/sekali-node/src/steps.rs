//! Prints the name of each transaction that has ended, so that a test of the binary can wait for
//! it.
//!
//! Only a debug build does this, and only if `SEKALI_TEST_STEPS` is set.
//! Each line on standard output has the time at which the transaction began, its kind and its name:
//!
//! ```text
//! 1796083200000 write apply events
//! ```
//!
//! If the variable is `comments`, a database server is sent the names too.

use std::io::Write as _;

use sekali_db::StepListener;
use sekali_model::clock::Clock;

#[derive(Debug)]
pub(crate) struct StepPrinter {
    pub(crate) wants_comments: bool,
}

impl StepListener for StepPrinter {
    fn begin(&self, step: &'static str, is_write: bool) -> Box<dyn Send> {
        let kind = if is_write { "write" } else { "read" };
        let began_ms = Clock::System.now_ms();
        Box::new(PrintOnDrop(format!("{began_ms} {kind} {step}\n")))
    }

    fn wants_comments(&self) -> bool {
        self.wants_comments
    }
}

struct PrintOnDrop(String);

impl Drop for PrintOnDrop {
    fn drop(&mut self) {
        // The test may have ended.
        let _ = std::io::stdout().write_all(self.0.as_bytes());
    }
}

//! Lets tests follow a store's transactions by their names, the
//! [`STEP`](crate::Transaction::STEP)s.
//!
//! Much of a node's work leaves no trace if it finds nothing to do: a poll, a claim, a check for
//! alerts. A test that expects nothing to happen waits for the end of such a transaction, instead
//! of sleeping. A test that counts statements leaves those transactions out by name.

use std::fmt::Debug;
use std::panic::RefUnwindSafe;

/// Is told of each transaction of a store. Only tests set one.
pub trait StepListener: Debug + Send + Sync + RefUnwindSafe {
    /// Is called before a transaction waits for its connection. The result is dropped once the
    /// transaction has committed, has failed or was cancelled.
    fn begin(&self, step: &'static str, is_write: bool) -> Box<dyn Send>;

    /// Returns whether a proxy in front of a database server needs the names too.
    ///
    /// Each transaction is then sent between the comments `/* begin STEP */` and `/* end */`, which
    /// take a round trip each.
    fn wants_comments(&self) -> bool {
        false
    }
}

//! The timeout that the transactions of workers and of the relay share.

use std::time::Duration;

/// Timeout for a worker's bookkeeping transactions. Much shorter than a lease.
pub(crate) const WORKER_TIMEOUT: Duration = Duration::from_secs(10);

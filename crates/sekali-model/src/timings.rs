//! How long a fault must last until Sekali reports it, and how often Sekali checks for faults.
//!
//! These times depend on each other, so a test of the binary can only shorten all of them by one
//! factor. They affect what is reported, never what is stored or applied. Leases, timeouts and
//! retries do not belong among them.
//!
//! A [`Timeout`] is the opposite: a test makes it so long that it cannot fire.

use std::num::NonZeroU32;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::clock::millis;

/// The time between two looks at whether the tables of a mirror were dropped or emptied.
pub const CHECK_MIRROR: Timing = Timing::seconds(30);
/// The time between two heartbeats of a node.
pub const HEARTBEAT: Timing = Timing::seconds(10);
/// A node is gone after two missed heartbeats.
/// A shorter time without a server is a restart, and not an outage.
pub const GONE_AFTER: Timing = Timing::seconds(25);
/// How long an event must remain the oldest of its source before the workers' error is recorded on
/// it.
pub const STUCK_AFTER: Timing = Timing::seconds(15);
/// How long events may be due without any attempt finishing, before that counts as a stall.
pub const STALLED_AFTER: Timing = Timing::seconds(20);
/// The age from which an event or message counts as failing.
/// With the default delays, it has had five attempts by then.
pub const FAILING_AFTER: Timing = Timing::seconds(20);
/// A destination that has failed for this long is a problem.
pub const UNREACHABLE_AFTER: Timing = Timing::seconds(20);
/// An outage of the store is over once nothing has failed for this long, and a probe succeeds.
pub const CALM_AFTER: Timing = Timing::seconds(5);
/// The shortest outage of the store that is recorded although no delivery was refused.
pub const MIN_OUTAGE: Timing = Timing::seconds(10);
/// After an outage of the store has lasted this long, a node alerts without the queue.
/// It is also the time between its tries.
pub const ALERT_DIRECTLY_AFTER: Timing = Timing::seconds(30);
/// The shortest time between two requests that ask one application for its handlers.
pub const LIST_HANDLERS: Timing = Timing::seconds(5);
/// The time between two writes of what a node has learned about handlers.
pub const RECORD_HANDLERS: Timing = Timing::seconds(2);
/// The same, if the answers only repeat earlier ones. With [`RECORD_HANDLERS`], it has to stay
/// below [`HANDLER_MISSING_AFTER`], or another node's answer could make a handler seem missing.
pub const RECORD_REPEATS: Timing = Timing::seconds(9);
/// A handler is missing once no answer has named it for this long.
/// During a rolling deploy, some answers still do.
pub const HANDLER_MISSING_AFTER: Timing = Timing::seconds(15);
/// Two nodes may have different settings for this long, as they do during a rolling deploy.
pub const DISAGREE_AFTER: Timing = Timing::seconds(180);
/// How long a node counts as active after traffic or a change.
pub const ACTIVE_FOR: Timing = Timing::seconds(60);
/// The time between two checks for alerts while a node is active, unless `alerts.every` is shorter.
pub const ALERT_INTERVAL: Timing = Timing::seconds(5);

static SPEED: OnceLock<NonZeroU32> = OnceLock::new();

/// Divides all timings of this process by `factor`. Only the first call has an effect.
pub fn speed_up(factor: NonZeroU32) {
    SPEED.get_or_init(|| factor);
}

/// A duration that [`speed_up`] shortens.
#[derive(Clone, Copy, Debug)]
pub struct Timing(Duration);

impl Timing {
    const fn seconds(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }

    /// Returns the duration.
    pub fn get(self) -> Duration {
        self.0 / SPEED.get().map_or(1, |factor| factor.get())
    }

    /// Returns the duration in milliseconds.
    pub fn ms(self) -> i64 {
        millis(self.get())
    }
}

static ARE_TIMEOUTS_LONG: AtomicBool = AtomicBool::new(false);

/// Makes every [`Timeout`] of this process a hundred times as long.
pub fn lengthen_timeouts() {
    ARE_TIMEOUTS_LONG.store(true, Ordering::Relaxed);
}

/// A fixed time after which Sekali stops waiting, and gives up or falls back on another way.
///
/// On a busy machine, such a time may pass although nothing is wrong. A fallback may also hide that
/// the usual way is broken. So a test calls [`lengthen_timeouts`], unless it is about one of them.
#[derive(Clone, Copy, Debug)]
pub struct Timeout(pub Duration);

impl Timeout {
    /// Creates a timeout of whole seconds.
    pub const fn seconds(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }

    /// Returns the duration.
    pub fn get(self) -> Duration {
        if ARE_TIMEOUTS_LONG.load(Ordering::Relaxed) {
            self.0.saturating_mul(100)
        } else {
            self.0
        }
    }
}

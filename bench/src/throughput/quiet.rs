//! Waits for an idle machine before a measurement, and detects other processes' load during it.
//!
//! This process and its descendants count as the benchmark. So do kernel threads, which flush its
//! writes. Linux charges some stolen time to the waiting processes, so slightly more outside load
//! can go unnoticed on a busy host.

use std::time::{Duration, Instant};

use crate::processes::{Processes, machine_seconds};

mod worked;

use worked::Worked;

/// How long the machine must be quiet.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// The time between progress messages while waiting.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Waits up to `patience` for idle processors.
/// If they stay busy, the measurement will be marked as disturbed.
pub(crate) async fn wait(patience: Duration) {
    let (started, mut logged_at) = (Instant::now(), None::<Instant>);
    loop {
        let (before, [busy, _]) = (Processes::now(), machine_seconds());
        tokio::time::sleep(QUIET_PERIOD).await;
        let worked = Worked {
            all: machine_seconds()[0] - busy,
            own: 0.0,
            at_most: QUIET_PERIOD.as_secs_f64() * processors(),
        };
        if worked.is_quiet() {
            return;
        }
        let now = Processes::now();
        let busiest = now.busiest_since(&before);
        if started.elapsed() >= patience {
            return eprintln!("the machine is still busy, mostly with {busiest}; measuring anyway");
        }
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            let percent = worked.share_of_others() * 100.0;
            eprintln!("waiting for a quiet machine: {percent:.0} % busy, mostly with {busiest}");
            logged_at = Some(Instant::now());
        }
    }
}

/// Cumulative processor seconds at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    at: Instant,
    receiver: f64,
    servers: f64,
    all: f64,
    own: f64,
    stolen: f64,
    /// The receiver's resident memory.
    pub(crate) resident_bytes: u64,
}

/// Processor usage between two moments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UsageDelta {
    /// Wall-clock seconds.
    pub(crate) took: f64,
    /// Processor seconds of the receiver and of its database servers.
    pub(crate) receiver: f64,
    pub(crate) servers: f64,
    /// Whether other processes used enough to invalidate the measurement.
    pub(crate) is_disturbed: bool,
    /// The share that the hypervisor stole.
    pub(crate) stolen: f64,
    /// The receiver's resident memory at the end.
    pub(crate) resident_bytes: u64,
}

impl Usage {
    pub(crate) fn now(receiver: u32, servers: &[u32]) -> Self {
        let (processes, [all, stolen]) = (Processes::now(), machine_seconds());
        Self {
            at: Instant::now(),
            receiver: processes.seconds(receiver),
            servers: servers.iter().map(|id| processes.seconds(*id)).sum(),
            all,
            own: processes.seconds(std::process::id()) + processes.kernel_seconds(),
            stolen,
            resident_bytes: processes.resident_bytes(receiver),
        }
    }

    pub(crate) fn until(&self, after: &Self) -> UsageDelta {
        let took = (after.at - self.at).as_secs_f64();
        let worked = Worked {
            all: after.all - self.all,
            own: after.own - self.own,
            at_most: took * processors(),
        };
        UsageDelta {
            took,
            receiver: after.receiver - self.receiver,
            servers: after.servers - self.servers,
            is_disturbed: worked.is_disturbed(),
            stolen: (after.stolen - self.stolen) / worked.at_most,
            resident_bytes: after.resident_bytes,
        }
    }
}

fn processors() -> f64 {
    std::thread::available_parallelism().map_or(1.0, |count| usize::from(count) as f64)
}

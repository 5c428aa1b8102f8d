//! The thresholds for a quiet machine and a disturbed measurement.
//!
//! This file has no imports, so `./test lints` can run its test without building the benchmark.

/// A machine is quiet below this share of processor time.
const QUIET_SHARE: f64 = 0.03;
/// The share that other processes may use during a measurement.
const MAX_OTHER_SHARE: f64 = 0.05;

/// Busy processor seconds over an interval.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Worked {
    /// Used by all processes.
    pub(crate) all: f64,
    /// Used by the benchmark.
    pub(crate) own: f64,
    /// The capacity of all processors together.
    pub(crate) at_most: f64,
}

impl Worked {
    /// Returns whether a measurement may begin.
    pub(crate) fn is_quiet(&self) -> bool {
        self.share_of_others() < QUIET_SHARE
    }

    /// Returns whether other processes used enough to invalidate a measurement.
    pub(crate) fn is_disturbed(&self) -> bool {
        self.share_of_others() > MAX_OTHER_SHARE
    }

    /// Returns the share of the capacity that other processes used.
    pub(crate) fn share_of_others(&self) -> f64 {
        (self.all - self.own) / self.at_most
    }
}

#[cfg(test)]
mod tests {
    use super::Worked;

    /// Ten seconds on two processors.
    fn in_ten_seconds(all: f64, own: f64) -> Worked {
        Worked {
            all,
            own,
            at_most: 20.0,
        }
    }

    #[test]
    fn figures_wait_for_a_quiet_machine_and_are_marked_otherwise() {
        assert!(in_ten_seconds(0.2, 0.0).is_quiet());
        assert!(
            !in_ten_seconds(10.0, 0.0).is_quiet(),
            "one processor is taken"
        );
        // The benchmark itself may use all processors. Only the load of other processes counts.
        assert!(!in_ten_seconds(20.0, 19.8).is_disturbed());
        assert!(in_ten_seconds(20.0, 12.0).is_disturbed());
        assert!(in_ten_seconds(4.0, 2.0).is_disturbed());
    }
}

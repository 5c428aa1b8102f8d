//! Notices a machine that is too busy for races. With no core free, an endpoint's threads run one after the other.

/// Counts the races that passed, and those during which the machine was busy.
#[derive(Default)]
pub(super) struct Load {
    races: usize,
    busy: usize,
}

impl Load {
    /// Records a race that has just passed. Only Linux reports its load in this way.
    pub(super) fn sample(&mut self) {
        self.record(&std::fs::read_to_string("/proc/stat").unwrap_or_default());
    }

    fn record(&mut self, stat: &str) {
        let is_core = |line: &&str| line.starts_with("cpu") && !line.starts_with("cpu ");
        let cores = stat.lines().filter(is_core).count();
        let running = stat
            .lines()
            .find_map(|line| line.strip_prefix("procs_running ")?.parse::<usize>().ok());
        self.races += 1;
        // The storm itself is one of them.
        self.busy += usize::from(running.is_some_and(|running| running > cores + 1));
    }

    pub(super) fn note(&self) -> Option<String> {
        const NOTE: &str = "the machine was busy, which can hide a race; run the storm on a quiet one, or with --only twins --times 10";
        (self.busy * 2 > self.races).then(|| NOTE.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_noted(running: &[usize]) -> bool {
        let mut load = Load::default();
        for running in running {
            load.record(&format!(
                "cpu  2 0\ncpu0 1 0\ncpu1 1 0\nprocs_running {running}\n"
            ));
        }
        load.note().is_some()
    }

    #[test]
    fn a_machine_is_busy_if_threads_mostly_wait_for_a_core() {
        assert!(is_noted(&[4, 9, 1]));
        assert!(!is_noted(&[3, 3, 3]), "each has a core");
        assert!(!is_noted(&[9, 1, 1]), "a moment does not count");
        assert!(!is_noted(&[]));
    }
}

//! Notices if the machine has no free core.
//! An endpoint's threads then run one after the other, which hides races.

/// Counts the races that passed, and those that had no free core.
#[derive(Default)]
pub(super) struct Load {
    races: usize,
    busy: usize,
}

impl Load {
    /// Records a race that has just passed. The load is known only on Linux.
    pub(super) fn sample(&mut self) {
        let has_one_core = std::thread::available_parallelism().is_ok_and(|cores| cores.get() == 1);
        let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        self.record(&stat, has_one_core);
    }

    fn record(&mut self, stat: &str, has_one_core: bool) {
        let is_core = |line: &&str| line.starts_with("cpu") && !line.starts_with("cpu ");
        let cores = stat.lines().filter(is_core).count();
        let running = stat
            .lines()
            .find_map(|line| line.strip_prefix("procs_running ")?.parse::<usize>().ok());
        // The storm itself counts as running.
        let is_overloaded = running.is_some_and(|running| running > cores + 1);

        self.races += 1;
        if has_one_core || is_overloaded {
            self.busy += 1;
        }
    }

    pub(super) fn note(&self) -> Option<String> {
        const NOTE: &str = "the machine had no free core, so a race may have been missed; repeat \
            the storm on a quiet machine with two cores or more";
        let was_mostly_busy = self.busy * 2 > self.races;
        if was_mostly_busy {
            Some(NOTE.to_owned())
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_noted(running: &[usize]) -> bool {
        let mut load = Load::default();
        for running in running {
            let stat = format!("cpu  2 0\ncpu0 1 0\ncpu1 1 0\nprocs_running {running}\n");
            load.record(&stat, false);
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

    #[test]
    fn a_single_core_is_never_free() {
        let mut load = Load::default();
        load.record("", true);
        assert!(load.note().is_some());
    }
}

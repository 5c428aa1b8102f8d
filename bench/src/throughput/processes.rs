//! Reads processor time and memory from `/proc`.

use std::collections::HashMap;
use std::time::Duration;

/// `PF_KTHREAD`, the flag of kernel threads.
const KERNEL: u64 = 0x20_0000;

/// All processes at one moment.
pub(crate) struct Processes(HashMap<u32, Process>);

struct Process {
    name: String,
    parent: u32,
    is_kernel: bool,
    /// Processor time, including that of exited children.
    nanos: u64,
}

impl Processes {
    pub(crate) fn now() -> Self {
        let mut tries = 0..5;
        loop {
            let ids: Vec<u32> = std::fs::read_dir("/proc")
                .into_iter()
                .flatten()
                .flatten()
                .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
                .collect();
            let all: HashMap<_, _> = ids
                .iter()
                .filter_map(|id| Some((*id, Process::read(*id)?)))
                .collect();
            // Retry if a process exited during the scan.
            // Its time has moved to a parent that was read already.
            if all.len() == ids.len() || tries.next().is_none() {
                return Self(all);
            }
        }
    }

    /// Returns the processor seconds of a process and its descendants.
    pub(crate) fn seconds(&self, id: u32) -> f64 {
        self.below(id).map(|id| self.0[&id].nanos).sum::<u64>() as f64 / 1e9
    }

    /// Returns the processor seconds of kernel threads.
    pub(crate) fn kernel_seconds(&self) -> f64 {
        self.0
            .values()
            .filter(|process| process.is_kernel)
            .map(|process| process.nanos)
            .sum::<u64>() as f64
            / 1e9
    }

    /// Returns the resident memory of a process and its descendants. Shared pages count once.
    pub(crate) fn resident_bytes(&self, id: u32) -> u64 {
        self.below(id)
            .filter_map(|id| memory(id, "smaps_rollup", "Pss:"))
            .sum()
    }

    /// Returns the sum of the highest resident memory of a process and of each descendant.
    pub(crate) fn peak_bytes(&self, id: u32) -> u64 {
        self.below(id)
            .filter_map(|id| memory(id, "status", "VmHWM:"))
            .sum()
    }

    /// Returns the name of the process that used the most processor time since `before`.
    pub(crate) fn busiest_since(&self, before: &Self) -> &str {
        let used = |id: &u32| {
            let earlier = before.0.get(id).map_or(0, |process| process.nanos);
            self.0[id].nanos.saturating_sub(earlier)
        };
        self.0
            .keys()
            .max_by_key(|id| used(id))
            .map_or("", |id| &self.0[id].name)
    }

    fn below(&self, id: u32) -> impl Iterator<Item = u32> {
        let is_below = move |mut process: u32| {
            while process != id {
                match self.0.get(&process) {
                    Some(Process { parent, .. }) if *parent != 0 => process = *parent,
                    _ => return false,
                }
            }
            true
        };
        self.0.keys().copied().filter(move |id| is_below(*id))
    }
}

impl Process {
    fn read(id: u32) -> Option<Self> {
        let text = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        let (head, rest) = text.rsplit_once(')')?;
        // The state and the parent follow the name.
        // In proc(5), the flags are field 9 and the times are fields 14 to 17.
        let fields: Vec<u64> = rest
            .split_ascii_whitespace()
            .skip(1)
            .map(|field| field.parse().unwrap_or(0))
            .collect();
        let nanos = |range: std::ops::Range<usize>| {
            Some(fields.get(range)?.iter().sum::<u64>() * 10_000_000)
        };
        Some(Self {
            name: head.split_once('(')?.1.to_owned(),
            parent: u32::try_from(*fields.first()?).ok()?,
            is_kernel: fields.get(5)? & KERNEL != 0,
            nanos: nanos(10..12)?.max(nanos_of_threads(id)) + nanos(12..14)?,
        })
    }
}

/// Waits until a process has done next to nothing for a moment.
pub(crate) async fn wait_until_idle(id: u32) {
    const MOMENT: Duration = Duration::from_millis(40);
    loop {
        let before = nanos_of_threads(id);
        tokio::time::sleep(MOMENT).await;
        if Duration::from_nanos(nanos_of_threads(id).saturating_sub(before)) < MOMENT / 20 {
            return;
        }
    }
}

/// Returns the exact time of a process's live threads.
/// The process's own counter has only 10 ms resolution.
fn nanos_of_threads(id: u32) -> u64 {
    std::fs::read_dir(format!("/proc/{id}/task"))
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|thread| {
            std::fs::read_to_string(thread.path().join("schedstat"))
                .ok()?
                .split(' ')
                .next()?
                .parse::<u64>()
                .ok()
        })
        .sum()
}

/// Reads a line of a file in `/proc/ID`, as bytes.
fn memory(id: u32, file: &str, label: &str) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/{id}/{file}")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    let kilobytes: u64 = line.trim().trim_end_matches(" kB").parse().ok()?;
    Some(kilobytes * 1024)
}

/// Returns the machine's busy and stolen processor seconds since boot.
pub(crate) fn machine_seconds() -> [f64; 2] {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let line = text.lines().next().unwrap_or_default();
    let fields: Vec<u64> = line
        .split_ascii_whitespace()
        .skip(1)
        .map(|field| field.parse().unwrap_or(0))
        .collect();
    // The fields are user, nice, system, idle, iowait, irq, softirq and steal.
    let sum = |which: &[usize]| {
        which
            .iter()
            .filter_map(|field| fields.get(*field))
            .sum::<u64>() as f64
            / 100.0
    };
    [sum(&[0, 1, 2, 5, 6]), sum(&[7])]
}

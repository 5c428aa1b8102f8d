//! Counts the receiver's instructions, and its calls of the allocator and of SQLite.

use std::path::PathBuf;
use std::process::Command;

use sekali_testkit::{program, run};

use super::cost::{Cost, Count};
use crate::error::Result;
use crate::paths::scratch_folder;

/// What SQLite's log adds to each page.
const FRAME_HEADER_BYTES: i64 = 24;

/// The functions of mimalloc that Rust's allocator calls.
const ALLOCATING: [&str; 8] = [
    "mi_malloc",
    "mi_malloc_aligned",
    "mi_realloc",
    "mi_realloc_aligned",
    "mi_wmalloc_small",
    "mi_wzalloc_small",
    "mi_zalloc",
    "mi_zalloc_aligned",
];

/// The profile of one process.
pub(super) struct Callgrind {
    /// Keeps the profile of the last round, for `callgrind_annotate`.
    file: PathBuf,
    dumps: usize,
}

impl Callgrind {
    pub(super) fn new() -> Self {
        Self {
            file: scratch_folder().join("callgrind.out"),
            dumps: 0,
        }
    }

    /// Returns the words to put before the receiver's command.
    pub(super) fn wrapper(&self) -> Vec<String> {
        let valgrind = program("valgrind", "valgrind", &[]).display().to_string();
        let file = format!("--callgrind-out-file={}", self.file.display());
        let flags = ["--tool=callgrind", "--quiet", "--compress-strings=no"];
        [valgrind, file]
            .into_iter()
            .chain(flags.map(str::to_owned))
            .collect()
    }

    pub(super) fn reset(pid: u32) {
        command(pid, "zero");
    }

    /// Returns the counts since the last reset. `page_bytes` is SQLite's page size.
    pub(super) fn read(&mut self, pid: u32, page_bytes: i64) -> Result<Cost> {
        command(pid, "dump");
        self.dumps += 1;
        std::fs::rename(
            format!("{}.{}", self.file.display(), self.dumps),
            &self.file,
        )?;
        parse(&std::fs::read_to_string(&self.file)?, page_bytes)
    }
}

fn command(pid: u32, name: &str) {
    run(Command::new(program("vgdb", "valgrind", &[])).args([
        &format!("--pid={pid}"),
        "--max-invoke-ms=5",
        name,
    ]));
}

fn parse(profile: &str, page_bytes: i64) -> Result<Cost> {
    let (mut cost, mut lines) = (Cost::default(), profile.lines());
    let (mut function, mut callee) = ("", "");
    while let Some(line) = lines.next() {
        if let Some(name) = line.strip_prefix("fn=") {
            function = name;
        } else if let Some(name) = line.strip_prefix("cfn=") {
            callee = name;
        } else if let Some(rest) = line.strip_prefix("calls=") {
            let calls: i64 = rest.split(' ').next().unwrap_or_default().parse()?;
            if let Some((count, amount)) = meaning_of(callee, page_bytes) {
                cost.add(count, calls * amount);
            }
            // The next line repeats the callee's instructions.
            lines.next();
        } else if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) {
            let instructions = line.rsplit(' ').next().unwrap_or_default().parse()?;
            cost.add(Count::Instructions, instructions);
            if !function.contains("sha256") {
                cost.add(Count::InstructionsWithoutHashing, instructions);
            }
        }
    }
    Ok(cost)
}

/// Returns what one call of a function counts as.
fn meaning_of(function: &str, page_bytes: i64) -> Option<(Count, i64)> {
    // The compiler marks its copies with a dot, and Callgrind marks recursion with a quote.
    Some(match function.split(['.', '\'']).next()? {
        name if ALLOCATING.contains(&name) => (Count::Allocations, 1),
        "sqlite3VdbeHalt" => (Count::Statements, 1),
        "pagerWalFrames" => (Count::Commits, 1),
        "sqlite3BtreeInsert" | "sqlite3BtreeDelete" => (Count::Entries, 1),
        "walWriteOneFrame" => (Count::BytesLogged, page_bytes + FRAME_HEADER_BYTES),
        _ => return None,
    })
}

//! Finds the benchmark's own files, its scratch folder and the binary that it measures.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Returns the path of a file or folder in `bench`.
pub(crate) fn bench(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

/// Returns `tmp` in the target folder that holds this program. SQLite's databases are stored there,
/// because the system's temporary folder may be in memory.
pub(crate) fn scratch_folder() -> &'static Path {
    static FOLDER: LazyLock<PathBuf> = LazyLock::new(|| {
        let program = std::env::current_exe().expect("could not find the running program");
        let profile_folder = program.parent().expect("a program is in a folder");
        let folder = profile_folder.with_file_name("tmp");
        std::fs::create_dir_all(&folder).expect("could not create the scratch folder");
        folder
    });
    &FOLDER
}

/// Returns the binary to measure.
#[expect(clippy::disallowed_methods, reason = "the benchmark has no config")]
pub(crate) fn sekali_binary() -> OsString {
    std::env::var_os("SEKALI")
        .expect("set SEKALI to the binary to measure, or run bench/throughput")
}

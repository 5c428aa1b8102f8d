//! The Python virtual environment with the packages that tests use.

use std::path::{Path, PathBuf};

/// The `bin` folder of the environment that `./test` creates.
const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/python/bin");

/// Returns the environment's `bin` folder.
///
/// # Panics
///
/// Panics with installation instructions if the environment is missing.
pub fn programs() -> &'static Path {
    crate::require("python-clients");
    let path = Path::new(PROGRAMS);
    let how = "python3 -m venv target/python && \
               target/python/bin/pip install -r crates/sekali-testkit/python.txt";
    assert!(
        path.join("moto_server").is_file(),
        "Python packages are missing; `./test` installs them, or: {how}"
    );
    path
}

pub(crate) fn program(name: &str) -> PathBuf {
    programs().join(name)
}

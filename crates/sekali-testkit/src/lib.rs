//! Private servers for tests: started from the installed programs on free ports in folders of their own.
//!
//! A process starts each kind of server once, when a test first asks for it, and every test gets a database of its own.
//! The servers end with the process, however it ends. A program that is missing is a failure that names its package.

#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

pub mod galera;
pub mod mysql;
pub mod nats;
pub mod pgbouncer;
pub mod postgres;
mod process;
pub mod proxy;
pub mod python;
pub mod rabbitmq;
pub mod redis;
pub mod sqs;

pub use process::{Process, signal};

/// Finds an installed program, in these folders or where programs usually are.
///
/// # Panics
///
/// A program that is missing is told with the package that has it.
#[expect(
    clippy::disallowed_methods,
    reason = "that is where programs are found"
)]
pub fn program(name: &str, package: &str, folders: &[&Path]) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let usual = ["/usr/sbin", "/usr/local/sbin"].map(PathBuf::from);
    folders
        .iter()
        .map(|folder| (*folder).to_owned())
        .chain(std::env::split_paths(&path))
        .chain(usual)
        .find_map(|folder| {
            let file = folder.join(name);
            file.is_file().then_some(file)
        })
        .unwrap_or_else(|| panic!("{name} is missing: install it with `apt-get install {package}`"))
}

/// Finds a free port that the system gives to no outgoing connection: a server may take a while until it listens.
///
/// # Panics
///
/// Fails where there is none.
pub fn free_port() -> u16 {
    const TRIES: usize = 1000;
    let random = || RandomState::new().build_hasher().finish();
    let mut ports = (0..TRIES).map(|_| 12_000 + (random() % 20_000) as u16);
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    ports.find(is_free).expect("a free port")
}

/// Runs a command to its end.
///
/// # Panics
///
/// A failure is told with everything that the command wrote.
pub fn run(command: &mut Command) -> String {
    try_run(command).unwrap_or_else(|said| panic!("{command:?}: {said}"))
}

/// Like [`run`], for a command that may fail; the error is what it wrote.
pub(crate) fn try_run(command: &mut Command) -> Result<String, String> {
    let done = command.output().unwrap();
    let [out, err] = [&done.stdout, &done.stderr].map(|text| String::from_utf8_lossy(text));
    if done.status.success() {
        Ok(out.into_owned())
    } else {
        Err(format!("{out}{err}"))
    }
}

//! A private NATS server with JetStream.

use tempfile::TempDir;

use crate::process::{Process, folder};
use crate::server::Server;

const USER: &str = "daemon";

/// A NATS server.
pub type Nats = Server<Program>;

/// Marks a [`Server`] as NATS.
pub enum Program {}

impl Nats {
    /// Starts a server.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn start() -> Self {
        Self::resume(folder(USER), crate::free_port())
    }

    /// Starts a server with extra arguments, such as `--auth`.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn start_with(settings: &[&str]) -> Self {
        Self::run(folder(USER), crate::free_port(), settings)
    }

    /// Starts a server with the folder and port of an earlier one, and keeps its streams.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn resume(folder: TempDir, port: u16) -> Self {
        Self::run(folder, port, &[])
    }

    fn run(folder: TempDir, port: u16, settings: &[&str]) -> Self {
        let streams = folder.path().join("streams").display().to_string();
        let port_text = port.to_string();
        let arguments: Vec<String> = ["-a", "127.0.0.1", "-p", &port_text, "-js", "-sd", &streams]
            .iter()
            .chain(settings)
            .map(|text| (*text).to_owned())
            .collect();
        let program = crate::program("nats-server", "nats-server", &[]);
        let is_ready = || crate::listens(port);
        let process = Process::start(folder, USER, &program, &arguments, is_ready);
        Self::new(process, port)
    }

    /// Returns the URL of the server.
    pub fn url(&self) -> String {
        format!("nats://127.0.0.1:{}", self.port())
    }
}

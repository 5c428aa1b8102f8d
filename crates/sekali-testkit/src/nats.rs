//! A private NATS server with JetStream.

use std::net::TcpStream;

use tempfile::TempDir;

use crate::process::{Process, folder};

const USER: &str = "daemon";

/// A NATS server.
pub struct Nats {
    process: Process,
    port: u16,
}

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
        let is_ready = || TcpStream::connect(("127.0.0.1", port)).is_ok();
        let process = Process::start(folder, USER, &program, &arguments, is_ready);
        Self { process, port }
    }

    /// Returns the port that it listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URL of the server.
    pub fn url(&self) -> String {
        format!("nats://127.0.0.1:{}", self.port)
    }

    /// Kills the server. Returns its folder and port for [`Self::resume`].
    ///
    /// # Panics
    ///
    /// Panics if [`Process::kill`] does.
    pub fn kill(self) -> (TempDir, u16) {
        (self.process.kill(), self.port)
    }
}

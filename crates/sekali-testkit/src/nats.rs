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

    /// Starts a server with settings of its own, such as `--auth`.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn start_with(settings: &[&str]) -> Self {
        Self::run(folder(USER), crate::free_port(), settings)
    }

    /// Starts a server in the place of an earlier one, with the streams of that.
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
        let arguments = ["-a", "127.0.0.1", "-p", &port_text, "-js", "-sd", &streams];
        let arguments: Vec<String> = arguments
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

    /// Returns the address that clients are given.
    pub fn url(&self) -> String {
        format!("nats://127.0.0.1:{}", self.port)
    }

    /// Ends the server without a word; its folder and port can be taken up again.
    ///
    /// # Panics
    ///
    /// Fails where the process cannot be ended.
    pub fn kill(self) -> (TempDir, u16) {
        (self.process.kill(), self.port)
    }
}

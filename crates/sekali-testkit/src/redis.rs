//! A private Redis server.

use std::process::Command;

use tempfile::TempDir;

use crate::process::{Process, folder};
use crate::server::Server;

const USER: &str = "redis";

/// A Redis server.
pub type Redis = Server<Program>;

/// Marks a [`Server`] as Redis.
pub enum Program {}

impl Redis {
    /// Starts a server with extra arguments, such as `--maxmemory`.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn start(settings: &[&str]) -> Self {
        Self::resume(folder(USER), crate::free_port(), settings)
    }

    /// Starts an empty server with the folder and port of an earlier one.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn resume(folder: TempDir, port: u16, settings: &[&str]) -> Self {
        let port_text = port.to_string();
        let folder_text = folder.path().display().to_string();
        let usual = [
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            "--port",
            &port_text,
            "--dir",
            &folder_text,
        ];
        let arguments: Vec<String> = usual
            .iter()
            .chain(settings)
            .map(|text| (*text).to_owned())
            .collect();

        let is_ready = || {
            client(port)
                .arg("ping")
                .output()
                .is_ok_and(|answer| answer.stdout.starts_with(b"PONG"))
        };
        let program = crate::program("redis-server", "redis-server", &[]);
        let process = Process::start(folder, USER, &program, &arguments, is_ready);
        Self::new(process, port)
    }

    /// Returns the URL of the server.
    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port())
    }

    /// Runs a command and returns what it prints.
    ///
    /// # Panics
    ///
    /// A server that cannot be reached fails the test.
    pub fn run(&self, arguments: &[&str]) -> String {
        crate::run(client(self.port()).args(arguments))
            .trim()
            .to_owned()
    }
}

fn client(port: u16) -> Command {
    let mut command = Command::new(crate::program("redis-cli", "redis-server", &[]));
    command.args(["-h", "127.0.0.1", "-p", &port.to_string()]);
    command
}

//! What all servers have in common: a process, and the port that it listens on.

use std::marker::PhantomData;
use std::sync::atomic::{AtomicU32, Ordering};

use tempfile::TempDir;

use crate::process::Process;
use crate::session::Session;

/// A running server. The module of each `Program` adds how to start it and how to talk to it.
pub struct Server<Program> {
    process: Process,
    port: u16,
    /// The connection that creates databases. A shared server gets one for every test.
    pub(crate) admin: Session,
    program: PhantomData<Program>,
}

impl<Program> Server<Program> {
    pub(crate) fn new(process: Process, port: u16) -> Self {
        Self {
            process,
            port,
            admin: Session::default(),
            program: PhantomData,
        }
    }

    /// Returns the server's process.
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// Returns the port that the server listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Stops the server with a signal, such as `TERM`. Returns its folder and port, with which it can be resumed.
    ///
    /// # Panics
    ///
    /// Panics if the process does not exit.
    pub fn stop(self, signal: &str) -> (TempDir, u16) {
        (self.process.stop(signal), self.port)
    }

    /// Kills the server. Returns its folder and port, with which it can be resumed.
    ///
    /// # Panics
    ///
    /// Panics if [`Process::kill`] does.
    pub fn kill(self) -> (TempDir, u16) {
        (self.process.kill(), self.port)
    }
}

/// Returns a name that no other database of this process has.
pub(crate) fn database_name() -> String {
    static CREATED: AtomicU32 = AtomicU32::new(0);
    let number = CREATED.fetch_add(1, Ordering::Relaxed);
    format!("t{}_{number}", std::process::id())
}

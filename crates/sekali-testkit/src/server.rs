//! What all servers have in common: a process, and the port that it listens on.

use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{OnceLock, mpsc};
use std::thread;

use tempfile::TempDir;

use crate::process::Process;
use crate::session::Session;

/// A running server. The module of each `Program` adds how to start it and how to talk to it.
pub struct Server<Program> {
    /// `None` if another process has started the server.
    process: Option<Process>,
    folder: PathBuf,
    port: u16,
    /// The connection that creates databases. A shared server gets one for every test.
    pub(crate) admin: Session,
    /// Sends statements to the thread that runs them in the background.
    later: OnceLock<mpsc::Sender<String>>,
    program: PhantomData<Program>,
}

impl<Program> Server<Program> {
    pub(crate) fn new(process: Process, port: u16) -> Self {
        let folder = process.folder().to_owned();
        Self {
            process: Some(process),
            ..Self::at(port, folder)
        }
    }

    /// Returns the server whose [`Self::address`] is in an environment variable, if that is set.
    #[expect(
        clippy::disallowed_methods,
        reason = "the servers are started for a whole run"
    )]
    pub(crate) fn named_in(variable: &str) -> Option<Self> {
        let address = std::env::var(variable).ok()?;
        let (port, folder) = address.split_once(':').expect("PORT:FOLDER");
        Some(Self::at(port.parse().unwrap(), folder.into()))
    }

    fn at(port: u16, folder: PathBuf) -> Self {
        Self {
            process: None,
            folder,
            port,
            admin: Session::default(),
            later: OnceLock::new(),
            program: PhantomData,
        }
    }

    /// Returns what another process needs to use this server: its port and its folder.
    pub fn address(&self) -> String {
        format!("{}:{}", self.port, self.folder.display())
    }

    /// Returns the server's process.
    ///
    /// # Panics
    ///
    /// Panics if another process has started the server.
    pub fn process(&self) -> &Process {
        self.process.as_ref().expect("a server of this process")
    }

    /// Returns the server's folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the port that the server listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Stops the server with a signal, such as `TERM`.
    /// Returns its folder and port, with which it can be resumed.
    ///
    /// # Panics
    ///
    /// Panics if the process does not exit.
    pub fn stop(self, signal: &str) -> (TempDir, u16) {
        (self.process.unwrap().stop(signal), self.port)
    }

    /// Kills the server. Returns its folder and port, with which it can be resumed.
    ///
    /// # Panics
    ///
    /// Panics if [`Process::kill`] does.
    pub fn kill(self) -> (TempDir, u16) {
        (self.process.unwrap().kill(), self.port)
    }

    /// Runs a statement in the background, and ignores its result. It may have to wait for the
    /// locks of the test that is just ending.
    pub(crate) fn run_later(&self, client: impl Fn() -> Command + Send + 'static, sql: String) {
        let sender = self.later.get_or_init(|| {
            let (sender, statements) = mpsc::channel::<String>();
            thread::spawn(move || {
                let session = Session::default();
                for sql in statements {
                    session.query(&client, &sql);
                }
            });
            sender
        });
        sender.send(sql).unwrap();
    }
}

/// Returns a name that no other database has, in this process or in another.
pub(crate) fn database_name() -> String {
    format!("t{:016x}", fastrand::u64(..))
}

/// Returns the name of the database in a URL.
pub(crate) fn name_in(url: &str) -> &str {
    let (location, _query) = url.split_once('?').unwrap_or((url, ""));
    location.rsplit('/').next().unwrap()
}

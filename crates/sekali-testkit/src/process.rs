//! Runs a server as an unprivileged child process that ends with the test process.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{LazyLock, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, geteuid, kill_process};
use tempfile::TempDir;

use crate::PATIENCE;

/// Reads folder names from standard input and removes the folders when the test process exits.
/// It retries, because the servers may still be writing.
const CLEANUP_SCRIPT: &str = "trap '' INT TERM HUP
folders=$(cat)
for _ in 1 2 3 4 5; do
    sleep 0.5
    echo \"$folders\" | xargs -d '\\n' rm -rf -- && break
done";

/// The input of the clean-up script. It is needed because shared servers are never dropped.
static CLEANUP_INPUT: LazyLock<Mutex<ChildStdin>> = LazyLock::new(|| {
    let mut remover = Command::new("sh");
    remover.args(["-c", CLEANUP_SCRIPT]).stdin(Stdio::piped());
    remover.stdout(Stdio::null()).stderr(Stdio::null());
    Mutex::new(remover.spawn().unwrap().stdin.unwrap())
});

/// A running server.
pub struct Process {
    child: Child,
    /// Dropped after the server has ended.
    folder: TempDir,
    user: &'static str,
}

/// Sends a signal, such as `TERM`, to a process.
/// For `STOP`, waits until all its threads have stopped.
///
/// One thread handles `STOP` and stops the others.
/// On a busy machine they keep running until that thread is scheduled.
///
/// # Panics
///
/// Panics if the process does not exist.
pub fn signal(id: u32, name: &str) {
    let signal = match name {
        "CONT" => Signal::CONT,
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "KILL" => Signal::KILL,
        "QUIT" => Signal::QUIT,
        "STOP" => Signal::STOP,
        "TERM" => Signal::TERM,
        other => panic!("no test has sent {other} so far: add it here"),
    };
    kill_process(Pid::from_raw(id.cast_signed()).unwrap(), signal).unwrap();

    let sent = Instant::now();
    while name == "STOP" && !is_stopped(id) {
        assert!(sent.elapsed() < PATIENCE, "the process did not stop");
        thread::sleep(Duration::from_millis(1));
    }
}

fn is_stopped(id: u32) -> bool {
    std::fs::read_dir(format!("/proc/{id}/task"))
        .unwrap()
        .all(|thread| {
            let status = std::fs::read_to_string(thread.unwrap().path().join("status"));
            status.is_ok_and(|status| status.contains("\nState:\tT"))
        })
}

/// Creates a temporary folder owned by `user`.
pub(crate) fn folder(user: &str) -> TempDir {
    let folder = tempfile::Builder::new()
        .prefix("sekali-")
        .tempdir()
        .unwrap();
    writeln!(CLEANUP_INPUT.lock().unwrap(), "{}", folder.path().display()).unwrap();
    if is_root() {
        crate::run(Command::new("chown").arg(user).arg(folder.path()));
    }
    folder
}

/// Creates a temporary folder with a copy of another one's `data`.
/// That is much faster than initializing a server.
pub(crate) fn copy_of(template: &TempDir, user: &str) -> TempDir {
    let folder = folder(user);
    crate::run(
        Command::new("cp")
            .arg("-a")
            .arg(template.path().join("data"))
            .arg(folder.path()),
    );
    folder
}

/// Creates a command that runs as `user` if the tests run as root.
/// The servers refuse to run as root.
pub(crate) fn as_user(user: &str, program: &Path) -> Command {
    let mut command = if is_root() {
        let mut command = Command::new(setpriv());
        let ids = ["--reuid", user, "--regid", user, "--clear-groups", "--"];
        command.args(ids).arg(program);
        command
    } else {
        Command::new(program)
    };
    command.stdin(Stdio::null());
    command
}

fn setpriv() -> PathBuf {
    crate::program("setpriv", "util-linux", &[])
}

fn is_root() -> bool {
    geteuid().is_root()
}

impl Process {
    /// Starts a server and waits until it is ready.
    ///
    /// # Panics
    ///
    /// Panics with the server's log if it exits or does not become ready.
    pub fn start(
        folder: TempDir,
        user: &'static str,
        program: &Path,
        arguments: &[String],
        is_ready: impl Fn() -> bool,
    ) -> Self {
        let program = program.to_owned();
        let arguments = arguments.to_vec();
        let log = folder.path().join("log");
        let log_file = File::create(&log).unwrap();

        let (sender, receiver) = mpsc::channel();
        // `--pdeathsig` kills the server when the spawning thread ends, so that thread must live as
        // long as the process.
        thread::spawn(move || {
            let mut command = Command::new(setpriv());
            if is_root() {
                command.args(["--reuid", user, "--regid", user, "--clear-groups"]);
            }
            command
                .args(["--pdeathsig", "KILL", "--"])
                .arg(program)
                .args(arguments);
            let error = log_file.try_clone().unwrap();
            let spawned = command
                .stdin(Stdio::null())
                .stdout(log_file)
                .stderr(error)
                .spawn();
            sender.send(spawned.unwrap()).unwrap();
            loop {
                thread::park();
            }
        });
        let mut process = Self {
            child: receiver.recv().unwrap(),
            folder,
            user,
        };

        let started = Instant::now();
        while !is_ready() {
            let has_ended = process.child.try_wait().unwrap().is_some();
            let is_late = started.elapsed() > PATIENCE;
            if has_ended || is_late {
                let log = std::fs::read_to_string(&log).unwrap_or_default();
                panic!("the server did not start: {log}");
            }
            thread::sleep(crate::pause_after(started.elapsed()));
        }
        process
    }

    /// Returns the server's folder.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the file that the server writes its log to.
    pub fn log(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal, as [`signal`] does.
    ///
    /// # Panics
    ///
    /// Panics if the process does not exist.
    pub fn signal(&self, name: &str) {
        signal(self.child.id(), name);
    }

    /// Sends a signal, waits for the server to exit, and returns its folder.
    ///
    /// # Panics
    ///
    /// Panics if the process does not exit.
    pub fn stop(mut self, signal: &str) -> TempDir {
        self.signal(signal);
        let signalled = Instant::now();
        while self.child.try_wait().unwrap().is_none() {
            assert!(signalled.elapsed() < PATIENCE, "the server does not stop");
            thread::sleep(Duration::from_millis(5));
        }
        self.kill()
    }

    /// Kills the server and returns its folder.
    ///
    /// # Panics
    ///
    /// Panics if a temporary folder cannot be created.
    pub fn kill(mut self) -> TempDir {
        self.end();
        std::mem::replace(&mut self.folder, folder(self.user))
    }

    fn end(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.end();
    }
}

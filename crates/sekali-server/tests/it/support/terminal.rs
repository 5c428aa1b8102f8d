//! Runs a command at a pseudo-terminal.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::{Command, Output};

use rustix::fs::OFlags;
use rustix::pty::{grantpt, ptsname, unlockpt};

/// Runs a command at a terminal, and types `keys`. Its `stdout` is all that the screen has shown.
pub(crate) fn at_terminal(mut command: Command, keys: &str) -> Output {
    let mut user = open("/dev/ptmx".as_ref());
    grantpt(&user).unwrap();
    unlockpt(&user).unwrap();
    let name = ptsname(&user, Vec::new()).unwrap();
    let terminal = open(OsStr::from_bytes(name.as_bytes()));

    let mut child = command
        .stdin(terminal.try_clone().unwrap())
        .stdout(terminal.try_clone().unwrap())
        .stderr(terminal)
        .spawn()
        .unwrap();
    // The screen ends only once this process has closed its copies of the terminal.
    drop(command);

    // After the keys comes Ctrl-D, so that a further question fails instead of waiting.
    // A command that reads nothing may have ended already.
    let _ = user.write_all(format!("{keys}\x04").as_bytes());
    let mut screen = Vec::new();
    // Linux reports the end as an error.
    let _ = user.read_to_end(&mut screen);
    Output {
        status: child.wait().unwrap(),
        stdout: screen,
        stderr: Vec::new(),
    }
}

fn open(device: &OsStr) -> File {
    let mut options = File::options();
    options.read(true).write(true);
    options.custom_flags(OFlags::NOCTTY.bits().cast_signed());
    options.open(device).unwrap()
}

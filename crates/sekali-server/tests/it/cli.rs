//! The output and exit codes of each command. Most tests run while a server is up.

use std::io::read_to_string;
use std::process::{Command, Output};

use super::support::{Background, Server, Start, eventually};

mod audit;
mod bulk;
mod check;
mod config;
mod entities;
mod events;
mod explain;
mod files;
mod ignored_keys;
mod listen;
mod output;
mod rebuild;
mod rebuild_scopes;
mod renames;
mod replays;
mod risks;
mod send;
mod streams;
mod strict;
mod variables;

/// The output and exit code of a command.
struct Ran {
    code: Option<i32>,
    out: String,
    err: String,
}

impl Ran {
    /// Returns the output as JSON.
    fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out)
            .unwrap_or_else(|_| panic!("no JSON: {}{}", self.out, self.err))
    }

    /// Checks the exit code, and that the output contains `says`.
    fn assert(&self, code: i32, says: &str) {
        let said = format!("{}{}", self.out, self.err);
        assert_eq!(self.code, Some(code), "{said}");
        assert!(said.contains(says), "`{says}` is not in: {said}");
    }
}

impl From<Output> for Ran {
    fn from(output: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).expect("commands print text");
        Self {
            code: output.status.code(),
            out: text(output.stdout),
            err: text(output.stderr),
        }
    }
}

/// Runs a command beside a server.
fn beside(server: &Server, arguments: &[&str]) -> Ran {
    server.run(arguments).into()
}

/// Runs a command line beside a server, at a terminal with 80 columns.
fn at_terminal(server: &Server, arguments: &str) -> Ran {
    at_terminal_of(server, arguments, 80)
}

fn at_terminal_of(server: &Server, arguments: &str, columns: usize) -> Ran {
    let mut command = server.start.command(&Vec::from_iter(arguments.split(' ')));
    command.env("COLUMNS", columns.to_string());
    super::support::at_terminal(command, "").into()
}

/// Runs a command in a folder without a server.
fn alone(start: &Start, arguments: &[&str]) -> Ran {
    start.command(arguments).output().unwrap().into()
}

/// Waits for a command that prints little, and fails if it hangs.
fn ended(mut command: Background) -> Ran {
    let child = &mut command.0;
    eventually("the command ends", || child.try_wait().unwrap().is_some());
    Ran {
        code: child.wait().unwrap().code(),
        out: child
            .stdout
            .take()
            .map(|out| read_to_string(out).unwrap())
            .unwrap_or_default(),
        err: read_to_string(child.stderr.take().unwrap()).unwrap(),
    }
}

fn spawn(command: &mut Command) -> Background {
    Background(command.spawn().unwrap())
}

//! A private RabbitMQ broker.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::process::{Process, as_user, folder};

const USER: &str = "rabbitmq";
/// Where Debian has the programs that ask for no root.
const PROGRAMS: &str = "/usr/lib/rabbitmq/bin";

/// A RabbitMQ broker.
pub struct RabbitMq {
    process: Process,
    /// Knows where the broker's node is; without one of our own the node would leave a daemon behind.
    _names: Process,
    port: u16,
    /// The variables by which its tools find it.
    environment: Vec<String>,
}

impl RabbitMq {
    /// Starts a broker.
    ///
    /// # Panics
    ///
    /// A broker that cannot be started fails the test.
    pub fn start() -> Self {
        Self::resume(folder(USER), crate::free_port())
    }

    /// Starts a broker in the place of an earlier one, with what that stored.
    ///
    /// # Panics
    ///
    /// A broker that cannot be started fails the test.
    pub fn resume(folder: TempDir, port: u16) -> Self {
        let (names_port, far_port) = (crate::free_port(), crate::free_port());
        let names = names(names_port);
        let place = folder.path().display();
        // Named after its port and not its folder: what it stored is found by that name.
        let environment = [
            format!("HOME={place}"),
            format!("ERL_EPMD_PORT={names_port}"),
            "ERL_EPMD_ADDRESS=127.0.0.1".to_owned(),
            format!("RABBITMQ_NODENAME=test{port}@localhost"),
            "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1".to_owned(),
            format!("RABBITMQ_NODE_PORT={port}"),
            format!("RABBITMQ_DIST_PORT={far_port}"),
            format!("RABBITMQ_MNESIA_BASE={place}/mnesia"),
            format!("RABBITMQ_LOG_BASE={place}/logs"),
            format!("RABBITMQ_ENABLED_PLUGINS_FILE={place}/plugins"),
            format!("RABBITMQ_CONFIG_FILE={place}/none"),
            // Without it a script stays between us and the broker.
            "RUNNING_UNDER_SYSTEMD=true".to_owned(),
            // Tests have little memory and few schedulers to themselves.
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+S 1:1 +sbwt none".to_owned(),
        ];
        let server = format!("{PROGRAMS}/rabbitmq-server");
        crate::program("rabbitmq-server", "rabbitmq-server", &[Path::new(PROGRAMS)]);
        let arguments: Vec<String> = environment.iter().cloned().chain([server]).collect();
        let env = crate::program("env", "coreutils", &[]);
        let is_ready = || {
            let mut check = as_user(USER, &env);
            check.args(&environment[..4]);
            check.arg(format!("{PROGRAMS}/rabbitmq-diagnostics"));
            let checked = check.args(["-q", "check_port_connectivity"]).output();
            checked.is_ok_and(|checked| checked.status.success())
        };
        let process = Process::start(folder, USER, &env, &arguments, is_ready);
        Self {
            process,
            _names: names,
            port,
            environment: environment[..4].to_vec(),
        }
    }

    /// Evaluates Erlang expressions in the broker. Each call takes about a second.
    ///
    /// # Panics
    ///
    /// An expression that fails fails the test.
    pub fn eval(&self, expressions: &str) {
        crate::run(
            as_user(USER, &crate::program("env", "coreutils", &[]))
                .args(&self.environment)
                .args([&format!("{PROGRAMS}/rabbitmqctl"), "eval", expressions]),
        );
    }

    /// Returns the URL of the broker.
    pub fn url(&self) -> String {
        format!("amqp://guest:guest@127.0.0.1:{}", self.port)
    }

    /// Returns the port that it listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Ends the broker without a word; its folder and port can be taken up again.
    ///
    /// # Panics
    ///
    /// Fails where the process cannot be ended.
    pub fn kill(self) -> (TempDir, u16) {
        (self.process.kill(), self.port)
    }
}

/// Starts what Erlang finds its nodes by.
fn names(port: u16) -> Process {
    let program = crate::program("epmd", "erlang-base", &[]);
    let port_text = port.to_string();
    let arguments = ["-port", &port_text, "-address", "127.0.0.1"];
    let arguments: Vec<String> = arguments.map(str::to_owned).into();
    let is_ready = || {
        let mut ask = Command::new(&program);
        let asked = ask.args(["-port", &port_text, "-names"]).output();
        asked.is_ok_and(|asked| asked.status.success())
    };
    Process::start(folder(USER), USER, &program, &arguments, is_ready)
}

//! A private RabbitMQ broker.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::process::{Process, as_user, folder};

const USER: &str = "rabbitmq";
/// Debian's folder for the RabbitMQ programs that run without root.
const PROGRAMS: &str = "/usr/lib/rabbitmq/bin";

/// A RabbitMQ broker.
pub struct RabbitMq {
    process: Process,
    /// A private Erlang port mapper. Without it, the broker would start one and leave it running.
    _epmd: Process,
    port: u16,
    /// The environment variables with which the command-line tools find the broker.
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

    /// Starts a broker with the folder and port of an earlier one, and keeps its data.
    ///
    /// # Panics
    ///
    /// A broker that cannot be started fails the test.
    pub fn resume(folder: TempDir, port: u16) -> Self {
        let epmd_port = crate::free_port();
        let distribution_port = crate::free_port();
        let epmd = start_epmd(epmd_port);

        let home = folder.path().display();
        // The node is named after its port.
        // It finds its stored data by name, so the name must survive a restart.
        let environment = [
            format!("HOME={home}"),
            format!("ERL_EPMD_PORT={epmd_port}"),
            "ERL_EPMD_ADDRESS=127.0.0.1".to_owned(),
            format!("RABBITMQ_NODENAME=test{port}@localhost"),
            "RABBITMQ_NODE_IP_ADDRESS=127.0.0.1".to_owned(),
            format!("RABBITMQ_NODE_PORT={port}"),
            format!("RABBITMQ_DIST_PORT={distribution_port}"),
            format!("RABBITMQ_MNESIA_BASE={home}/mnesia"),
            format!("RABBITMQ_LOG_BASE={home}/logs"),
            format!("RABBITMQ_ENABLED_PLUGINS_FILE={home}/plugins"),
            format!("RABBITMQ_CONFIG_FILE={home}/none"),
            // Without this, the child process is a wrapper script instead of the broker.
            "RUNNING_UNDER_SYSTEMD=true".to_owned(),
            // Use one scheduler without busy waiting, because tests share little memory and few
            // cores.
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+S 1:1 +sbwt none".to_owned(),
        ];

        let server = format!("{PROGRAMS}/rabbitmq-server");
        crate::program("rabbitmq-server", "rabbitmq-server", &[Path::new(PROGRAMS)]);
        let arguments: Vec<String> = environment.iter().cloned().chain([server]).collect();
        let env = Path::new("env");

        let is_booted = || {
            let mut check = as_user(USER, env);
            check.args(&environment[..4]);
            check.arg(format!("{PROGRAMS}/rabbitmq-diagnostics"));
            let checked = check.args(["-q", "check_port_connectivity"]).output();
            checked.is_ok_and(|checked| checked.status.success())
        };
        let is_ready = || crate::listens(port) && is_booted();

        let process = Process::start(folder, USER, env, &arguments, is_ready);
        Self {
            process,
            _epmd: epmd,
            port,
            environment: environment[..4].to_vec(),
        }
    }

    /// Evaluates Erlang expressions in the broker. Each call takes about a second.
    ///
    /// # Panics
    ///
    /// Panics if an expression fails.
    pub fn eval(&self, expressions: &str) {
        crate::run(
            as_user(USER, Path::new("env"))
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

    /// Kills the broker. Returns its folder and port for [`Self::resume`].
    ///
    /// # Panics
    ///
    /// Panics if [`Process::kill`] does.
    pub fn kill(self) -> (TempDir, u16) {
        (self.process.kill(), self.port)
    }
}

/// Starts the Erlang port mapper.
fn start_epmd(port: u16) -> Process {
    let program = crate::program("epmd", "rabbitmq-server", &[]);
    let port_text = port.to_string();
    let arguments = ["-port", &port_text, "-address", "127.0.0.1"].map(str::to_owned);
    let is_ready = || {
        Command::new(&program)
            .args(["-port", &port_text, "-names"])
            .output()
            .is_ok_and(|output| output.status.success())
    };
    Process::start(folder(USER), USER, &program, &arguments, is_ready)
}

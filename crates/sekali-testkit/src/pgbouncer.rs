//! A private PgBouncer in front of a PostgreSQL server, with its default settings.

use crate::postgres::Postgres;
use crate::process::{Process, folder};

const USER: &str = "postgres";

/// A running pooler.
pub struct PgBouncer {
    _process: Process,
    port: u16,
    server_port: u16,
}

impl PgBouncer {
    /// Starts a pooler with further lines of settings, such as `pool_mode = transaction`.
    ///
    /// # Panics
    ///
    /// A pooler that cannot be started fails the test.
    pub fn start(server: &Postgres, settings: &[&str]) -> Self {
        Self::in_front_of(server.port(), settings)
    }

    /// Starts a pooler for the server at a port of this machine.
    ///
    /// # Panics
    ///
    /// A pooler that cannot be started fails the test.
    pub fn in_front_of(server_port: u16, settings: &[&str]) -> Self {
        let folder = folder(USER);
        let port = crate::free_port();
        let file = folder.path().join("pgbouncer.ini");
        let config = format!(
            "[databases]\n* = host=127.0.0.1 port={server_port} user={USER}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = any\n{}\n",
            settings.join("\n")
        );
        std::fs::write(&file, config).unwrap();

        let program = crate::program("pgbouncer", "pgbouncer", &[]);
        let is_ready = || crate::listens(port);
        Self {
            _process: Process::start(
                folder,
                USER,
                &program,
                &[file.display().to_string()],
                is_ready,
            ),
            port,
            server_port,
        }
    }

    /// Returns the port at which the pooler listens.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URL that leads through the pooler to the database at `direct`.
    pub fn url(&self, direct: &str) -> String {
        direct.replace(
            &format!(":{}/", self.server_port),
            &format!(":{}/", self.port),
        )
    }
}

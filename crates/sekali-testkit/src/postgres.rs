//! A private PostgreSQL server.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use tempfile::TempDir;

use crate::process::{Process, as_user, copy_of, folder};
use crate::server::{Server, database_name, name_in};

mod standby;

/// The `PGOPTIONS` with which a client finds both the test's tables and those of a new
/// installation.
pub const SEARCH_PATH: &str = "-c search_path=public,sekali";

const USER: &str = "postgres";

/// A PostgreSQL server with databases for tests.
pub type Postgres = Server<Program>;

/// Marks a [`Server`] as PostgreSQL.
pub enum Program {}

/// The environment variable with the [address](Server::address) of a shared server that is running.
pub const VARIABLE: &str = "SEKALI_TEST_POSTGRES";

/// Counts the sessions of the current database that wait for a lock.
pub const LOCK_WAITS: &str = "select count(*) from pg_stat_activity \
    where datname = current_database() and wait_event_type = 'Lock'";

/// Returns the server that tests share. The first call starts it, unless [`VARIABLE`] is set.
///
/// # Panics
///
/// A server that cannot be started fails the test.
pub fn server() -> &'static Postgres {
    // The data does not outlive the run, so durability is not needed. Autovacuum would visit each
    // database every minute.
    const SETTINGS: [&str; 4] = [
        "fsync=off",
        "full_page_writes=off",
        "autovacuum=off",
        "shared_buffers=32MB",
    ];
    static SERVER: OnceLock<Postgres> = OnceLock::new();
    SERVER
        .get_or_init(|| Postgres::named_in(VARIABLE).unwrap_or_else(|| Postgres::start(&SETTINGS)))
}

impl Postgres {
    /// Starts a server with extra settings.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn start(settings: &[&str]) -> Self {
        static TEMPLATE: OnceLock<TempDir> = OnceLock::new();
        let folder = copy_of(TEMPLATE.get_or_init(Self::install), USER);
        Self::resume(folder, crate::free_port(), settings)
    }

    fn install() -> TempDir {
        let folder = folder(USER);
        let data = folder.path().join("data");
        let mut init = as_user(USER, &program("initdb"));
        init.args([
            "--auth=trust",
            "--username=postgres",
            "--no-sync",
            "--encoding=UTF8",
            "-D",
        ]);
        crate::run(init.arg(&data));
        folder
    }

    /// Starts a server in the folder of an earlier one.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn resume(folder: TempDir, port: u16, settings: &[&str]) -> Self {
        let data = folder.path().join("data");
        let text = |path: &Path| path.to_str().unwrap().to_owned();
        let mut arguments = vec![
            "-D".to_owned(),
            text(&data),
            "-k".to_owned(),
            text(folder.path()),
        ];

        let port_text = format!("port={port}");
        let all = [
            &port_text,
            "listen_addresses=127.0.0.1",
            "max_connections=200",
            // A killed server would leave its segments in /dev/shm. These end with its folder.
            "dynamic_shared_memory_type=mmap",
        ];
        for setting in all.iter().chain(settings) {
            arguments.extend(["-c".to_owned(), (*setting).to_owned()]);
        }

        let pg_isready = program("pg_isready");
        let port_text = port.to_string();
        let is_ready = || {
            crate::listens(port)
                && Command::new(&pg_isready)
                    .args(["-q", "-h", "127.0.0.1", "-p", &port_text, "-U", USER])
                    .status()
                    .is_ok_and(|status| status.success())
        };
        let process = Process::start(folder, USER, &program("postgres"), &arguments, is_ready);
        Self::new(process, port)
    }

    /// Creates an empty database and returns its URL.
    ///
    /// # Panics
    ///
    /// Panics if the database cannot be created.
    pub fn database(&self) -> String {
        self.copy_of(&self.url("template1"))
    }

    /// Copies the database at a URL, which must have no connections. Returns the URL of the copy.
    ///
    /// # Panics
    ///
    /// Panics if the database cannot be created.
    pub fn copy_of(&self, url: &str) -> String {
        let name = database_name();
        let template = name_in(url);
        let create = format!("create database {name} template {template}");
        let client = || client_of(&self.url("postgres"));
        if self.admin.query(client, &create).is_none() {
            // A client of its own reports the error.
            self.sql("postgres", &create);
        }
        self.url(&name)
    }

    /// Drops the database at a URL in the background. A whole run would otherwise leave gigabytes.
    pub fn discard(&self, url: &str) {
        let admin = self.url("postgres");
        let drop = format!("drop database {} with (force)", name_in(url));
        self.run_later(move || client_of(&admin), drop);
    }

    /// Returns the URL of a database.
    pub fn url(&self, name: &str) -> String {
        format!(
            "postgres://{USER}@127.0.0.1:{}/{name}?sslmode=disable",
            self.port()
        )
    }

    /// Runs statements in a database and returns their output, with `|` between columns.
    ///
    /// # Panics
    ///
    /// Panics if a statement fails.
    pub fn sql(&self, database: &str, sql: &str) -> String {
        query(&self.url(database), sql)
    }
}

/// Runs a query on the database at `url` and returns its output, with `|` between columns.
///
/// # Panics
///
/// Panics if a statement fails.
pub fn query(url: &str, sql: &str) -> String {
    try_query(url, sql).unwrap_or_else(|message| panic!("{sql}: {message}"))
}

/// Like [`query`], but returns the server's message as the error.
pub fn try_query(url: &str, sql: &str) -> Result<String, String> {
    crate::try_run(client_of(url).args(["-c", sql]))
}

/// A dump of a database, which may be in use.
pub struct Backup {
    url: String,
    folder: TempDir,
}

impl Backup {
    /// Dumps the database at a URL.
    ///
    /// # Panics
    ///
    /// Panics if the dump fails.
    pub fn of(url: &str) -> Self {
        let folder = TempDir::new().expect("a folder for the dump");
        let mut dump = Command::new(program("pg_dump"));
        crate::run(
            dump.args(["--format=custom", "--file=dump", url])
                .current_dir(&folder),
        );
        Self {
            url: url.to_owned(),
            folder,
        }
    }

    /// Replaces the database's tables with those of the dump.
    pub fn restore(&self) {
        let mut restore = Command::new(program("pg_restore"));
        restore.args([
            "--clean",
            "--single-transaction",
            "--dbname",
            &self.url,
            "dump",
        ]);
        crate::run(restore.current_dir(&self.folder));
    }
}

/// Returns a command-line client for the database at `url`. It stops at the first failed statement.
pub fn client_of(url: &str) -> Command {
    let mut command = Command::new(program("psql"));
    command.args(["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-d", url]);
    command.env("PGOPTIONS", SEARCH_PATH);
    command
}

/// Finds a PostgreSQL program in `SEKALI_POSTGRES_BIN`, or else in Debian's folder for the newest
/// installed version.
#[expect(
    clippy::disallowed_methods,
    reason = "another version is chosen for a whole run"
)]
fn program(name: &str) -> PathBuf {
    let configured = std::env::var_os("SEKALI_POSTGRES_BIN").map(PathBuf::from);
    let mut versions: Vec<(u32, PathBuf)> = std::fs::read_dir("/usr/lib/postgresql")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| {
            let version = entry.file_name().to_str()?.parse().ok()?;
            Some((version, entry.path().join("bin")))
        })
        .collect();
    versions.sort_unstable();

    let newest = versions.iter().rev().map(|(_, folder)| folder.as_path());
    let folders: Vec<&Path> = configured
        .iter()
        .map(PathBuf::as_path)
        .chain(newest)
        .collect();
    crate::program(name, "postgresql", &folders)
}

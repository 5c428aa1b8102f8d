//! A run's private database servers, with their default durability.
//!
//! Each server runs under a supervisor process. The supervisor stops it and removes its directory
//! when the benchmark ends, even by a crash. A library preloaded into the supervisor simulates a
//! slow disk. It adds 2 ms to every sync, and only the server syncs there.

use std::cell::Cell;
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use sekali_testkit::mysql::{self, Flavor, MySql};
use sekali_testkit::postgres::{self, Postgres};
use sekali_testkit::proxy::Proxy;
use sekali_testkit::redis::Redis;
use sekali_testkit::wire::Protocol;
use sekali_testkit::{Process, program};
use tempfile::TempDir;

use crate::error::Result;
use crate::paths::bench;
use crate::session::Session;

/// The kind of database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Store {
    Sqlite,
    Postgres,
    /// PostgreSQL on a slow disk.
    SlowPostgres,
    MariaDb,
    MySql,
}

impl Store {
    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Sqlite => "SQLite",
            Self::Postgres => "PostgreSQL",
            Self::SlowPostgres => "PostgreSQL on a slow disk",
            Self::MariaDb => "MariaDB",
            Self::MySql => "MySQL",
        }
    }
}

/// The database of one measurement.
#[derive(Clone, Debug)]
pub(crate) enum BenchDatabase {
    /// A SQLite file in the contender's directory.
    File,
    Postgres(Database),
    /// MySQL or MariaDB.
    MySql(Database),
}

/// A database of a private server.
#[derive(Clone, Debug)]
pub(crate) struct Database {
    pub(crate) url: String,
    admin: String,
    name: String,
    /// The server's process id.
    server: u32,
}

impl Database {
    pub(crate) fn port(&self) -> Result<u16> {
        Ok(self
            .url
            .parse::<http::Uri>()?
            .port_u16()
            .ok_or("a URL without a port")?)
    }
}

/// The servers, each started on first use.
#[derive(Default)]
pub(crate) struct Servers {
    postgres: Option<Server>,
    slow_postgres: Option<Server>,
    mariadb: Option<Server>,
    mysql: Option<Server>,
    redis: Option<Server>,
}

struct Server {
    child: Child,
    /// The URL for creating databases.
    url: String,
    process: u32,
    made: Cell<u32>,
    /// The directory of the slow-disk library.
    _library: Option<TempDir>,
}

impl Servers {
    /// Creates an empty database.
    pub(crate) fn create_database(&mut self, store: Store) -> Result<BenchDatabase> {
        let (server, kind) = match store {
            Store::Sqlite => return Ok(BenchDatabase::File),
            Store::Postgres => (&mut self.postgres, "postgres"),
            Store::SlowPostgres => (&mut self.slow_postgres, "postgres"),
            Store::MariaDb => (&mut self.mariadb, "mariadb"),
            Store::MySql => (&mut self.mysql, "mysql"),
        };
        let server = start(server, kind, store == Store::SlowPostgres)?;
        server.made.set(server.made.get() + 1);
        let name = format!("bench{}", server.made.get());
        let (base, rest) = server.url.rsplit_once('/').ok_or("a URL without a name")?;
        let options = rest.split_once('?').map_or("", |(_, options)| options);
        let database = Database {
            url: format!("{base}/{name}?{options}"),
            admin: server.url.clone(),
            server: server.process,
            name,
        };
        let sql = format!("create database {}", database.name);
        if matches!(store, Store::MariaDb | Store::MySql) {
            mysql::query(&database.admin, &sql);
            return Ok(BenchDatabase::MySql(database));
        }
        postgres::query(&database.admin, &sql);
        Ok(BenchDatabase::Postgres(database))
    }

    /// Returns the Redis server's URL and process id.
    pub(crate) fn redis(&mut self) -> Result<(String, u32)> {
        let server = start(&mut self.redis, "redis", false)?;
        Ok((server.url.clone(), server.process))
    }
}

impl BenchDatabase {
    /// Starts a proxy that records what clients send to `port`, and returns it with the URL of this
    /// database behind it.
    ///
    /// `port` is the port of the server, or of its pooler.
    pub(crate) fn record(&self, port: u16) -> Result<(Proxy, String)> {
        let (database, protocol) = match self {
            Self::File => return Err("a file has no server".into()),
            Self::Postgres(database) => (database, Protocol::Postgres),
            Self::MySql(database) => (database, Protocol::MySql),
        };
        let proxy = Proxy::recording(port, protocol);
        let own_port = format!(":{}/", database.port()?);
        let url = database
            .url
            .replace(&own_port, &format!(":{}/", proxy.port()));
        Ok((proxy, url))
    }

    /// Returns the database on its server.
    pub(crate) fn on_server(&self) -> Result<&Database> {
        match self {
            Self::File => Err("a file has no server".into()),
            Self::Postgres(database) | Self::MySql(database) => Ok(database),
        }
    }

    /// Runs statements on a server's database.
    pub(crate) fn sql(&self, sql: &str) -> String {
        match self {
            Self::File => String::new(),
            Self::Postgres(database) => postgres::query(&database.url, sql),
            Self::MySql(database) => mysql::query(&database.url, sql),
        }
    }

    /// Opens a session with a server's database.
    pub(crate) fn session(&self) -> Result<Session> {
        match self {
            Self::File => Err("a file has no server".into()),
            Self::Postgres(database) => Session::of(postgres::client_of(&database.url)),
            Self::MySql(database) => {
                let mut client = mysql::client_of(&database.url);
                // Print each result immediately.
                client.arg("--unbuffered");
                Session::of(client)
            }
        }
    }

    /// Forces a checkpoint on PostgreSQL, so that a run does not pay for earlier runs' writes.
    pub(crate) fn checkpoint(&self) {
        if let Self::Postgres(_) = self {
            self.sql("checkpoint");
        }
    }

    /// Drops the database.
    pub(crate) fn remove(&self) {
        match self {
            Self::File => {}
            Self::Postgres(Database { admin, name, .. }) => {
                postgres::query(admin, &format!("drop database {name} with (force)"));
            }
            Self::MySql(Database { admin, name, .. }) => {
                mysql::query(admin, &format!("drop database {name}"));
            }
        }
    }

    /// Returns the server's process id, or 0 for SQLite.
    pub(crate) fn server(&self) -> u32 {
        match self {
            Self::File => 0,
            Self::Postgres(database) | Self::MySql(database) => database.server,
        }
    }
}

fn start<'s>(server: &'s mut Option<Server>, kind: &str, is_slow: bool) -> Result<&'s Server> {
    if server.is_none() {
        *server = Some(Server::start(kind, is_slow)?);
    }
    server.as_ref().ok_or_else(|| "no server".into())
}

impl Server {
    fn start(kind: &str, is_slow: bool) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["hold", kind]);
        let library = is_slow.then(slow_disk).transpose()?;
        if let Some((_, file)) = &library {
            command.env("LD_PRELOAD", file);
        }
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut line = String::new();
        BufReader::new(child.stdout.take().ok_or("no output")?).read_line(&mut line)?;
        let (url, process) = line
            .trim()
            .split_once(' ')
            .ok_or_else(|| format!("the server of {kind} did not start"))?;
        let server = Self {
            child,
            url: url.to_owned(),
            process: process.parse()?,
            made: Cell::new(0),
            _library: library.map(|(folder, _)| folder),
        };
        let maps = std::fs::read_to_string(format!("/proc/{process}/maps"))?;
        if !is_slow || maps.contains("slow-fsync") {
            Ok(server)
        } else {
            Err("the slow disk was not preloaded into the server".into())
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

/// Compiles the library that delays every sync.
fn slow_disk() -> Result<(TempDir, PathBuf)> {
    let folder = TempDir::new()?;
    // The server runs as another user, which must be able to read the library.
    std::fs::set_permissions(folder.path(), PermissionsExt::from_mode(0o755))?;
    let source = bench("support/slow-fsync.c");
    let file = folder.path().join("slow-fsync.so");
    let mut command = Command::new(program("cc", "gcc", &[]));
    command.args(["-shared", "-fPIC", "-O2", "-Wall", "-Werror", "-o"]);
    sekali_testkit::run(command.arg(&file).arg(source));
    Ok((folder, file))
}

/// Runs the supervisor. It starts a server, prints its URL and process id, and stops it when stdin
/// closes.
pub(crate) fn hold(kind: &str) -> Result<()> {
    let until_the_end = |url: String, process: &Process| {
        println!("{url} {}", process.id());
        std::io::stdin().read_to_end(&mut Vec::new()).map(drop)
    };
    match kind {
        "postgres" => {
            let server = Postgres::start(&[]);
            until_the_end(server.url("postgres"), server.process())?;
        }
        "mariadb" => {
            // MariaDB's default log and buffer pool are a tenth of what PostgreSQL gets with the
            // system's cache.
            let server = MySql::start(
                Flavor::MariaDb,
                &["--innodb-buffer-pool-size=1G", "--innodb-log-file-size=1G"],
            );
            until_the_end(server.url("mysql"), server.process())?;
        }
        "mysql" => {
            // The same sizes as MariaDB. Unlike MariaDB, it writes a binary log by default.
            let server = MySql::start(
                Flavor::MySql,
                &[
                    "--innodb-buffer-pool-size=1G",
                    "--innodb-redo-log-capacity=1G",
                ],
            );
            until_the_end(server.url("mysql"), server.process())?;
        }
        _ => {
            // Redis runs without persistence, its fastest setup.
            let server = Redis::start(&[]);
            until_the_end(server.url(), server.process())?;
        }
    }
    Ok(())
}

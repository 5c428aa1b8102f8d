//! A private MySQL or MariaDB server. MariaDB's command-line client talks to both.

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use tempfile::TempDir;

use crate::process::Process;
use crate::server::{Server, database_name, name_in};

mod flavor;

pub use flavor::Flavor;

/// A MySQL or MariaDB server with databases for tests.
pub type MySql = Server<Program>;

/// Marks a [`Server`] as MySQL or MariaDB.
pub enum Program {}

/// Counts the sessions of the current database that wait for a row's lock.
/// See [`lock_waits_pause`].
pub const LOCK_WAITS: &str = "select count(*) from information_schema.innodb_trx t \
    join information_schema.processlist p on p.id = t.trx_mysql_thread_id \
    where p.db = database() and t.trx_state = 'LOCK WAIT'";

/// Returns how long to pause before [`LOCK_WAITS`].
///
/// The server refreshes that list only if no session has read it for 100 ms.
/// The pause is random, so that two tests do not keep each other's list stale.
pub fn lock_waits_pause() -> Duration {
    Duration::from_millis(fastrand::u64(110..400))
}

/// Returns the server that tests share.
/// The first call starts it, unless [`Flavor::variable`] is set.
///
/// # Panics
///
/// A server that cannot be started fails the test.
pub fn server(flavor: Flavor) -> &'static MySql {
    static SERVERS: [OnceLock<MySql>; 2] = [OnceLock::new(), OnceLock::new()];
    SERVERS[flavor as usize].get_or_init(|| {
        MySql::named_in(flavor.variable())
            .unwrap_or_else(|| MySql::start(flavor, flavor.without_durability()))
    })
}

impl MySql {
    /// Starts a server with extra arguments.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn start(flavor: Flavor, arguments: &[&str]) -> Self {
        Self::resume(flavor, flavor.initialize(), crate::free_port(), arguments)
    }

    /// Starts a server in the folder of an earlier one.
    ///
    /// # Panics
    ///
    /// A server that cannot be started fails the test.
    pub fn resume(flavor: Flavor, folder: TempDir, port: u16, arguments: &[&str]) -> Self {
        let location = |name: &str| folder.path().join(name).display().to_string();
        let socket = location("sock");
        let mut all = vec![
            "--no-defaults".to_owned(),
            format!("--datadir={}", location("data")),
            format!("--socket={socket}"),
            format!("--port={port}"),
            format!("--pid-file={}", location("pid")),
            format!("--tmpdir={}", folder.path().display()),
            "--bind-address=127.0.0.1".to_owned(),
            "--skip-name-resolve".to_owned(),
            "--max-connections=400".to_owned(),
            "--table-open-cache=8000".to_owned(),
            "--table-definition-cache=8000".to_owned(),
            "--open-files-limit=32000".to_owned(),
        ];
        let arguments = flavor.arguments().iter().chain(arguments);
        all.extend(arguments.map(|argument| (*argument).to_owned()));

        // A cluster member accepts connections before it has caught up, but cannot read tables
        // until then.
        let probe = "select count(*) from mysql.user";
        let is_ready = || {
            UnixStream::connect(&socket).is_ok()
                && client(Path::new(&socket), "", probe).status.success()
        };
        let process = Process::start(folder, flavor.user(), &flavor.program(), &all, is_ready);
        let server = Self::new(process, port);

        server.sql(
            "",
            "create user if not exists 'sekali'@'127.0.0.1' identified by 'fake-password'; \
            grant all on *.* to 'sekali'@'127.0.0.1' with grant option",
        );
        server
    }

    /// Creates an empty database and returns its URL.
    ///
    /// # Panics
    ///
    /// Panics if the database cannot be created.
    pub fn database(&self) -> String {
        let name = database_name();
        let create = format!("create database {name}");
        if self.admin.query(|| self.client(""), &create).is_none() {
            // A client of its own reports the error.
            self.sql("", &create);
        }
        self.url(&name)
    }

    /// Drops the database at a URL in the background. A whole run would otherwise leave gigabytes.
    pub fn discard(&self, url: &str) {
        let socket = self.folder().join("sock");
        let drop = format!("drop database {}", name_in(url));
        self.run_later(move || root_client(&socket, ""), drop);
    }

    /// Returns the URL of a database.
    pub fn url(&self, name: &str) -> String {
        format!(
            "mysql://sekali:fake-password@127.0.0.1:{}/{name}?ssl-mode=disabled",
            self.port()
        )
    }

    /// Returns the administrator's command-line client for a database.
    pub fn client(&self, database: &str) -> Command {
        root_client(&self.folder().join("sock"), database)
    }

    /// Runs statements in a database and returns their output, with tabs between columns.
    ///
    /// # Panics
    ///
    /// Panics if a statement fails.
    pub fn sql(&self, database: &str, sql: &str) -> String {
        let output = client(&self.folder().join("sock"), database, sql);
        let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        assert!(output.status.success(), "{sql}: {out}{err}");
        out.into_owned()
    }
}

/// Runs a query on the database at `url` and returns its output, with tabs between columns.
///
/// # Panics
///
/// Panics if a statement fails.
pub fn query(url: &str, sql: &str) -> String {
    try_query(url, sql).unwrap_or_else(|message| panic!("{sql}: {message}"))
}

/// Like [`query`], but returns the server's message as the error.
pub fn try_query(url: &str, sql: &str) -> Result<String, String> {
    crate::try_run(client_of(url).args(["-e", sql]))
}

/// Returns a command-line client for the database at `url`. It stops at the first failed statement.
pub fn client_of(url: &str) -> Command {
    let (credentials, location) = url.rsplit_once('@').unwrap_or(("", url));
    let credentials = credentials.rsplit('/').next().unwrap_or_default();
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let location = location.split('?').next().unwrap_or_default();
    let (address, name) = location.split_once('/').unwrap_or((location, ""));
    let port = address.rsplit(':').next().unwrap_or_default();

    let mut command = plain_client();
    command.args(["-h", "127.0.0.1", "-P", port]);
    command.args([format!("-u{user}"), format!("-p{password}")]);
    command.args(["-D", name]);
    command
}

fn client(socket: &Path, database: &str, sql: &str) -> std::process::Output {
    root_client(socket, database)
        .args(["-e", sql])
        .output()
        .unwrap()
}

fn root_client(socket: &Path, database: &str) -> Command {
    let mut command = plain_client();
    command.arg("-uroot");
    command.arg(format!("--socket={}", socket.display()));
    if !database.is_empty() {
        command.arg(database);
    }
    command
}

/// Returns a client that prints only values.
/// It uses no TLS, whose set-up would take most of its time.
fn plain_client() -> Command {
    let mut command = Command::new(crate::program("mariadb", "mariadb-server", &[]));
    command.args(["--no-defaults", "--skip-ssl", "--unbuffered", "-N", "-B"]);
    command
}

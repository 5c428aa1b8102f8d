//! A database server that one test has to itself, and may stop, fill and lock.
//!
//! The server is durable, because tests kill it. A test's own statements run as the administrator,
//! so limits on the nodes' users do not affect them.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

use sekali_testkit::galera::Galera;
use sekali_testkit::mysql::{self, Flavor, MySql};
use sekali_testkit::postgres::{self, Postgres};
use sekali_testkit::{Session, program};

use super::eventually;

/// The kinds of servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Postgres,
    MySql(Flavor),
}

impl Kind {
    pub(crate) const MARIADB: Self = Self::MySql(Flavor::MariaDb);
    pub(crate) const MYSQL: Self = Self::MySql(Flavor::MySql);

    /// Waits until a session is waiting for a row's lock. `is_nonzero` runs a query that counts.
    pub(crate) fn wait_until_blocked(self, is_nonzero: impl Fn(&str) -> bool) {
        eventually("a session waits for a lock", || match self {
            Self::Postgres => is_nonzero(postgres::LOCK_WAITS),
            Self::MySql(_) => {
                std::thread::sleep(mysql::lock_waits_pause());
                is_nonzero(mysql::LOCK_WAITS)
            }
        });
    }
}

/// A server with one database.
pub(crate) struct Database {
    kind: Kind,
    port: u16,
    /// Extra server settings.
    settings: Vec<&'static str>,
    server: Running,
    /// Whether a later test may have the server.
    is_borrowed: bool,
    /// The connection of the last count, with which tests wait. Any other statement ends it.
    counting: Session,
}

/// The servers that tests have returned.
static SPARE: Mutex<Vec<(Kind, Running)>> = Mutex::new(Vec::new());

enum Running {
    Postgres(Postgres),
    MySql(MySql),
    /// Several servers with one database.
    Cluster(Galera),
    /// Stopped; its folder waits for the next start.
    Down(tempfile::TempDir),
    /// A placeholder while the state changes.
    Between,
}

const NAME: &str = "receiver";
/// The key of the advisory lock with which a [`Hold`] blocks statements.
const LOCK: &str = "4242";

/// A session that keeps its locks and snapshot until it is dropped.
pub(crate) struct Hold(Child);

impl Database {
    /// Starts a server with an empty database, and a user of each of these names who owns it.
    pub(crate) fn start(kind: Kind, users: &[&str], settings: &[&'static str]) -> Self {
        let server = match kind {
            Kind::Postgres => Running::Postgres(Postgres::start(settings)),
            Kind::MySql(flavor) => Running::MySql(MySql::start(flavor, settings)),
        };
        let database = Self::on(kind, server, settings);
        database.make(users);
        database
    }

    /// Like [`Self::start`], but takes over the server of a finished test if there is one.
    /// The test may crash the server, but must leave its settings as they were.
    pub(crate) fn borrow(kind: Kind, users: &[&str]) -> Self {
        let spare = SPARE
            .lock()
            .unwrap()
            .extract_if(.., |(of, _)| *of == kind)
            .next();

        let mut database = match spare {
            Some((_, server)) => {
                let database = Self::on(kind, server, &[]);
                database.clear();
                database.make(users);
                database
            }
            None => Self::start(kind, users, &[]),
        };
        database.is_borrowed = true;
        database
    }

    /// Starts a cluster of MariaDB servers with an empty database.
    pub(crate) fn start_cluster(len: usize, users: &[&str]) -> Self {
        let database = Self::on(Kind::MARIADB, Running::Cluster(Galera::start(len)), &[]);
        database.make(users);
        database
    }

    fn on(kind: Kind, server: Running, settings: &[&'static str]) -> Self {
        Self {
            kind,
            port: match &server {
                Running::Postgres(server) => server.port(),
                Running::MySql(server) => server.port(),
                Running::Cluster(cluster) => cluster.member(0).port(),
                Running::Down(_) | Running::Between => unreachable!("it was started"),
            },
            settings: settings.to_vec(),
            server,
            is_borrowed: false,
            counting: Session::default(),
        }
    }

    /// Removes the sessions, the database and the users of an earlier test.
    fn clear(&self) {
        match self.kind {
            Kind::Postgres => {
                self.run("postgres", &format!("drop database {NAME} with (force)"));
                let roles = "select string_agg(rolname, ', ') from pg_roles \
                             where rolname !~ '^(pg_|postgres$)'";
                let roles = self.run("postgres", roles);
                self.run("postgres", &format!("drop role {roles}"));
            }
            Kind::MySql(_) => {
                let sessions =
                    format!("select id from information_schema.processlist where db = '{NAME}'");
                for id in self.run("", &sessions).lines() {
                    // The session may have ended meanwhile.
                    let _ = mysql::try_query(&self.url("sekali"), &format!("kill {id}"));
                }

                let users = format!(
                    "select group_concat(quote(user), '@', quote(host)) from mysql.db \
                     where db = '{NAME}'"
                );
                let users = self.run("", &users);
                self.run("", &format!("drop user {users}; drop database {NAME}"));
            }
        }
    }

    /// Creates the database and its users.
    fn make(&self, users: &[&str]) {
        match self.kind {
            Kind::Postgres => {
                // All users share ownership of the tables.
                self.run("postgres", "create role owners");
                self.run("postgres", &format!("create database {NAME} owner owners"));
                for user in users {
                    let sql = format!(
                        "create role {user} login in role owners; \
                         alter role {user} set role = 'owners'"
                    );
                    self.run("postgres", &sql);
                }
            }
            Kind::MySql(_) => {
                self.run("", &format!("create database {NAME}"));
                for user in users {
                    let sql = format!(
                        "create user '{user}'@'127.0.0.1' identified by 'fake-password'; \
                         grant all on {NAME}.* to '{user}'@'127.0.0.1'"
                    );
                    self.run("", &sql);
                }
            }
        }
    }

    /// Returns the members of a cluster.
    pub(crate) fn cluster(&mut self) -> &mut Galera {
        match &mut self.server {
            Running::Cluster(cluster) => cluster,
            _ => panic!("it is no cluster"),
        }
    }

    /// Returns a user's URL for one cluster member.
    pub(crate) fn url_of(&self, user: &str, member: usize) -> String {
        match &self.server {
            Running::Cluster(cluster) => self.url_at(user, cluster.member(member).port()),
            _ => panic!("it is no cluster"),
        }
    }

    /// Returns whether generated row numbers increase in commit order.
    pub(crate) fn numbers_rise(&self) -> bool {
        !matches!(self.server, Running::Cluster(_))
    }

    /// Starts a synchronous standby.
    pub(crate) fn standby(&self) -> Postgres {
        match &self.server {
            Running::Postgres(server) => server.standby(&self.settings),
            _ => panic!("it is no running PostgreSQL"),
        }
    }

    /// Kills the server, and puts its standby in its place.
    pub(crate) fn fail_over(&mut self, standby: Postgres) {
        self.crash();
        standby.promote();
        self.port = standby.port();
        self.server = Running::Postgres(standby);
    }

    /// Returns the URL for a user.
    pub(crate) fn url(&self, user: &str) -> String {
        self.url_at(user, self.port)
    }

    /// Returns a user's URL with another port.
    pub(crate) fn url_at(&self, user: &str, port: u16) -> String {
        match self.kind {
            Kind::Postgres => format!("postgres://{user}@127.0.0.1:{port}/{NAME}?sslmode=disable"),
            Kind::MySql(_) => {
                format!("mysql://{user}:fake-password@127.0.0.1:{port}/{NAME}?ssl-mode=disabled")
            }
        }
    }

    /// Returns the kind of server.
    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the server's folder.
    pub(crate) fn folder(&self) -> &Path {
        match &self.server {
            Running::Postgres(server) => server.folder(),
            Running::MySql(server) => server.folder(),
            Running::Cluster(_) => panic!("a cluster has several"),
            Running::Down(folder) => folder.path(),
            Running::Between => unreachable!("nobody looks on the way"),
        }
    }

    /// Moves the data of an unused database to another folder, if the server supports that.
    pub(crate) fn move_rows(&self, place: &Path) {
        let place = place.display();
        let tablespace = format!("create tablespace elsewhere location '{place}'");
        self.run("postgres", &tablespace);
        let moved = format!("alter database {NAME} set tablespace elsewhere");
        self.run("postgres", &moved);
    }

    /// Returns the server's port.
    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Returns the text for this kind of server.
    pub(crate) fn pick<T>(&self, postgres: T, mysql: T) -> T {
        match self.kind {
            Kind::Postgres => postgres,
            Kind::MySql(_) => mysql,
        }
    }

    /// Runs statements as the administrator.
    pub(crate) fn sql(&self, sql: &str) -> String {
        self.run(NAME, sql)
    }

    /// Runs a query as the administrator, and returns the lines of its answer.
    pub(crate) fn lines(&self, sql: &str) -> Vec<String> {
        self.sql(sql).lines().map(str::to_owned).collect()
    }

    /// Runs a query that yields one number.
    pub(crate) fn count(&self, sql: &str) -> i64 {
        let counted = match &self.server {
            // PostgreSQL's statistics have what a session read only once it has ended.
            _ if !sql.starts_with("select count(") => None,
            Running::Postgres(server) => self
                .counting
                .query(|| postgres::client_of(&server.url(NAME)), sql),
            Running::MySql(server) => self.counting.query(|| server.client(NAME), sql),
            Running::Cluster(_) | Running::Down(_) | Running::Between => None,
        };
        let text = counted.unwrap_or_else(|| self.sql(sql));
        text.trim().parse().expect("a number")
    }

    fn run(&self, name: &str, sql: &str) -> String {
        self.counting.close();
        match &self.server {
            Running::Postgres(server) => server.sql(name, sql),
            Running::MySql(server) => server.sql(name, sql),
            // Commits of other members may not have reached this one yet.
            Running::Cluster(cluster) => {
                let sql = format!("set session wsrep_sync_wait = 15; {sql}");
                cluster.any().sql(name, &sql)
            }
            Running::Down(_) | Running::Between => panic!("the server is stopped: {sql}"),
        }
    }

    /// Crashes the server, so that its next start has to recover.
    pub(crate) fn crash(&mut self) {
        let (folder, _) = match std::mem::replace(&mut self.server, Running::Between) {
            // Immediate shutdown. A kill would leave backend processes behind, which block the next
            // start.
            Running::Postgres(server) => server.stop("QUIT"),
            Running::MySql(server) => server.kill(),
            Running::Cluster(_) | Running::Down(_) | Running::Between => {
                panic!("the server is stopped already")
            }
        };
        self.server = Running::Down(folder);
    }

    /// Restarts the server with the same folder and port.
    pub(crate) fn resume(&mut self) {
        let Running::Down(folder) = std::mem::replace(&mut self.server, Running::Between) else {
            panic!("the server runs");
        };
        self.server = match self.kind {
            Kind::Postgres => {
                Running::Postgres(Postgres::resume(folder, self.port, &self.settings))
            }
            Kind::MySql(flavor) => {
                Running::MySql(MySql::resume(flavor, folder, self.port, &self.settings))
            }
        };
    }

    /// Blocks every session that runs [`Self::held_up`].
    pub(crate) fn hold(&self) -> Hold {
        self.session(&self.pick(
            format!("select pg_advisory_lock({LOCK}), 1;\n"),
            format!("select get_lock('{LOCK}', 10);\n"),
        ))
    }

    /// Holds a snapshot until the result is dropped.
    pub(crate) fn snapshot(&self) -> Hold {
        self.session(self.pick(
            "begin isolation level repeatable read;\nselect 1;\n",
            "start transaction with consistent snapshot;\nselect 1;\n",
        ))
    }

    /// Locks a table, without writing, until the result is dropped.
    pub(crate) fn lock(&self, table: &str) -> Hold {
        self.session(&self.pick(
            format!("begin;\nlock table {table} in exclusive mode;\nselect 1;\n"),
            format!("lock tables {table} write;\nselect 1;\n"),
        ))
    }

    /// Runs statements in a session that stays open. The last one must return 1.
    pub(crate) fn session(&self, sql: &str) -> Hold {
        let port = self.port.to_string();
        let mut command = match self.kind {
            Kind::Postgres => {
                let mut command = Command::new(program("psql", "postgresql", &[]));
                command.args(["-X", "-q", "-A", "-t", "-h", "127.0.0.1", "-U", "postgres"]);
                command.args(["-p", &port, "-d", NAME]);
                command.env("PGOPTIONS", sekali_testkit::postgres::SEARCH_PATH);
                command
            }
            Kind::MySql(_) => {
                let mut command = Command::new(program("mariadb", "mariadb-server", &[]));
                command.args(["--no-defaults", "-N", "-B", "-n", "-usekali"]);
                command.args(["-pfake-password", "-h", "127.0.0.1", "-P", &port, NAME]);
                command
            }
        };

        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        // The session lasts as long as its input is open.
        let input = child.stdin.as_mut().unwrap();
        input.write_all(sql.as_bytes()).unwrap();
        input.flush().unwrap();

        let mut line = String::new();
        let mut output = BufReader::new(child.stdout.as_mut().unwrap());
        output.read_line(&mut line).unwrap();
        assert!(line.trim_end().ends_with('1'), "the session began: {line}");
        Hold(child)
    }

    /// Returns statements for a trigger that last as long as a [`Hold`] does.
    pub(crate) fn held_up(kind: Kind) -> String {
        match kind {
            Kind::Postgres => format!(
                "perform set_config('lock_timeout', '0', true); \
                 perform pg_advisory_lock_shared({LOCK}); \
                 perform pg_advisory_unlock_shared({LOCK});"
            ),
            // A second lock identifies the waiting user, since the process list shows a trigger's
            // definer instead.
            Kind::MySql(_) => format!(
                "do get_lock(substring_index(user(), '@', 1), 0); do get_lock('{LOCK}', 600); \
                 do release_lock('{LOCK}'); do release_lock(substring_index(user(), '@', 1));"
            ),
        }
    }

    /// Counts a user's blocked sessions.
    pub(crate) fn held_of(&self, user: &str) -> i64 {
        let sql = self.pick(
            "select count(*) from pg_stat_activity \
             where wait_event = 'advisory' and usename = '{}'",
            "select is_used_lock('{}') is not null",
        );
        self.count(&sql.replace("{}", user))
    }

    /// Counts a user's sessions that are idle in a transaction.
    pub(crate) fn idle_of(&self, user: &str) -> i64 {
        let sql = self.pick(
            "select count(*) from pg_stat_activity \
             where state like 'idle in transaction%' and usename = ",
            "select count(*) from information_schema.innodb_trx t \
             join information_schema.processlist p \
             on p.id = t.trx_mysql_thread_id where p.command = 'Sleep' and p.user = ",
        );
        self.count(&format!("{sql}'{user}'"))
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        let is_up = matches!(self.server, Running::Postgres(_) | Running::MySql(_));
        if self.is_borrowed && is_up && !std::thread::panicking() {
            let server = std::mem::replace(&mut self.server, Running::Between);
            SPARE.lock().unwrap().push((self.kind, server));
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

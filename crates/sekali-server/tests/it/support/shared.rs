//! A database on a server that all tests share.
//! It is quick to make, but a test may not stop its server.

use std::process::Command;

use sekali_testkit::proxy::Proxy;
use sekali_testkit::wire::Protocol;
use sekali_testkit::{Session, mysql, postgres};
use tempfile::TempDir;

use super::start::copy_migrated_sqlite;
use super::{Kind, Start, eventually, until_drained};

const READ_ONLY: &str = "begin read only;";

/// An empty database.
pub(crate) struct TestStore {
    /// `None` for SQLite.
    pub(crate) kind: Option<Kind>,
    pub(crate) url: String,
    /// The lines of `[store]` with which a receiver reaches it.
    pub(crate) settings: String,
    /// The connection of the last statement.
    session: Session,
    _folder: Option<TempDir>,
}

impl TestStore {
    pub(crate) fn sqlite() -> Self {
        let folder = TempDir::new().unwrap();
        let url = format!("sqlite:{}", folder.path().join("shop.db").display());
        Self {
            kind: None,
            settings: format!("url = {url:?}"),
            url,
            session: Session::default(),
            _folder: Some(folder),
        }
    }

    /// Returns a file that has Sekali's tables already, for a test that starts hundreds of
    /// commands.
    pub(crate) fn migrated_sqlite() -> Self {
        let store = Self::sqlite();
        copy_migrated_sqlite(store.url.trim_start_matches("sqlite:").as_ref());
        store
    }

    pub(crate) fn on(kind: Kind) -> Self {
        let url = match kind {
            Kind::Postgres => postgres::server().database(),
            Kind::MySql(flavor) => mysql::server(flavor).database(),
        };
        Self {
            kind: Some(kind),
            settings: format!("url = {url:?}\nallow_unsafe_durability = true"),
            url,
            session: Session::default(),
            _folder: None,
        }
    }

    /// Prepares a receiver on this database, with `schema` as its set-up statements.
    pub(crate) fn receiver(&self, config: &str, schema: &str) -> Start {
        let start = Start::new(config).store(&self.settings);
        if schema.is_empty() {
            let config = start
                .read("sekali.toml")
                .replace("setup = \"schema.sql\"\n", "");
            return start.file("sekali.toml", config);
        }
        start.file("schema.sql", schema)
    }

    /// Starts a proxy in front of the shared server that records statements, and returns it with
    /// this database's URL behind it.
    pub(crate) fn recorded(&self) -> (Proxy, String) {
        let (port, protocol) = match self.kind.unwrap() {
            Kind::Postgres => (postgres::server().port(), Protocol::Postgres),
            Kind::MySql(flavor) => (mysql::server(flavor).port(), Protocol::MySql),
        };
        let proxy = Proxy::recording(port, protocol);
        let url = self
            .url
            .replace(&format!(":{port}/"), &format!(":{}/", proxy.port()));
        (proxy, url)
    }

    /// Runs statements.
    pub(crate) fn run(&self, sql: &str) {
        match self.kind {
            None => self.file().execute_batch(sql).unwrap(),
            Some(_) => drop(self.query(sql)),
        }
    }

    /// Runs a query. Returns a line for each row, with `|` between its values and nothing for NULL.
    pub(crate) fn query(&self, sql: &str) -> String {
        let text = match self.kind {
            None => self.query_file(sql).unwrap(),
            Some(Kind::Postgres) => self.query_server(postgres::client_of, sql),
            Some(Kind::MySql(_)) => self
                .query_server(mysql::client_of, sql)
                .replace('\t', "|")
                .replace("NULL", ""),
        };
        text.trim_end().to_owned()
    }

    /// Waits until no event is pending.
    pub(crate) fn wait_applied(&self) {
        let pending = "select count(*) from webhook_inbox \
                       where processing_status in ('received', 'processing', 'failed')";
        // `init` gives the tables a schema of their own.
        let pending = match self.kind {
            Some(Kind::Postgres) => {
                format!("{READ_ONLY} set local search_path = public, sekali; {pending}; commit")
            }
            Some(Kind::MySql(_)) | None => pending.to_owned(),
        };

        // A database that is restarting gives no count.
        let pending = || self.query(&pending).parse().unwrap_or(i64::MAX);
        until_drained(pending, |what, holds| eventually(what, holds));
    }

    /// Waits until a session on a database server is waiting for a lock.
    pub(crate) fn wait_until_blocked(&self) {
        let kind = self.kind.expect("a database server");
        kind.wait_until_blocked(|sql| self.query(sql) != "0");
    }

    /// Reads and single changes of rows share a connection.
    /// Any other statement ends it, since it may change what a new session starts with.
    fn query_server(&self, client_of: fn(&str) -> Command, sql: &str) -> String {
        let is_read = sql.starts_with("select ") || sql.starts_with(READ_ONLY);
        let verb = sql.split(' ').next().unwrap_or_default();
        let is_single_change = ["insert", "update", "delete"].contains(&verb) && !sql.contains(';');
        if (is_read || is_single_change)
            && let Some(answer) = self.session.query(|| client_of(&self.url), sql)
        {
            return answer;
        }

        self.session.close();
        match self.kind {
            Some(Kind::Postgres) => postgres::query(&self.url, sql),
            _ => mysql::query(&self.url, sql),
        }
    }

    fn file(&self) -> rusqlite::Connection {
        rusqlite::Connection::open(self.url.trim_start_matches("sqlite:")).unwrap()
    }

    fn query_file(&self, sql: &str) -> rusqlite::Result<String> {
        let db = self.file();
        let mut statement = db.prepare(sql)?;
        let width = statement.column_count();
        let rows = statement.query_map([], |row| {
            let values = (0..width).map(|index| match row.get::<_, i64>(index) {
                Ok(number) => Ok(number.to_string()),
                Err(_) => row
                    .get::<_, Option<String>>(index)
                    .map(Option::unwrap_or_default),
            });
            Ok(values.collect::<rusqlite::Result<Vec<_>>>()?.join("|") + "\n")
        });
        rows?.collect()
    }
}

impl Drop for TestStore {
    fn drop(&mut self) {
        match self.kind {
            None => {}
            Some(Kind::Postgres) => postgres::server().discard(&self.url),
            Some(Kind::MySql(flavor)) => mysql::server(flavor).discard(&self.url),
        }
    }
}

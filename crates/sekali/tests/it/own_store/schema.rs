//! The schema is the same on all three databases, is created once however many nodes start, and has
//! readable views.

use std::collections::{BTreeMap, BTreeSet};

use sekali_db::error::{Error, Result};
use sekali_db::{Database, Schema, Store, StoreSettings};
use sekali_model::error::chain;
use sekali_testkit::mysql::{self, Flavor};
use sekali_testkit::postgres;
use tempfile::TempDir;

const MYSQL: &str = include_str!("../../../../sekali-db/migrations/mysql/0001_inbox.sql");
/// Words that MySQL 8 and 9 reserve, but MariaDB allows in at least some positions.
const RESERVED: &str = "cube cume_dist dense_rank empty except first_value function grouping groups intersect json_table \
    lag last_value lateral lead library manual nth_value ntile of optimizer_costs over parallel percent_rank qualify rank \
    recursive row row_number rows stored system tablesample virtual window";
/// How many nodes start at once.
const NODES: usize = 12;

/// An empty database for one test.
struct TestDatabase {
    kind: &'static str,
    url: String,
    _dir: Option<TempDir>,
}

/// Returns the number of migrations.
fn newest_version() -> usize {
    let folder = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../sekali-db/migrations/sqlite"
    );
    std::fs::read_dir(folder).unwrap().count()
}

/// Generates a test for each function on each database.
macro_rules! on_each_database {
    ($($name:ident;)*) => {
        $(mod $name {
            use super::TestDatabase;
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn on_sqlite() { super::$name(TestDatabase::sqlite()).await; }
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs PostgreSQL"]
            async fn on_postgres() { super::$name(TestDatabase::postgres()).await; }
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "needs MariaDB"]
            async fn on_mariadb() { super::$name(TestDatabase::mariadb()).await; }
        })*
    };
}

on_each_database! {
    nodes_that_start_at_once_create_the_schema_once;
    a_schema_of_a_later_version_is_refused;
    views_show_readable_times;
}

impl TestDatabase {
    fn sqlite() -> Self {
        let dir = TempDir::new().unwrap();
        Self {
            kind: "sqlite",
            url: format!("sqlite:{}", dir.path().join("test.db").display()),
            _dir: Some(dir),
        }
    }

    fn postgres() -> Self {
        Self {
            kind: "postgres",
            url: postgres::server().database(),
            _dir: None,
        }
    }

    fn mariadb() -> Self {
        Self {
            kind: "mariadb",
            url: mysql::server(Flavor::MariaDb).database(),
            _dir: None,
        }
    }

    async fn open(&self, schema: Schema) -> Result<Store> {
        let options = StoreSettings {
            schema,
            exclusive: false,
            allow_unsafe_durability: true,
            ..StoreSettings::serving(Database::parse(&self.url).unwrap())
        };
        Store::open(options).await
    }

    /// Runs a query through a separate client. Null is returned as an empty string.
    fn rows(&self, sql: &str) -> Vec<Vec<String>> {
        if self.kind == "sqlite" {
            let path = self.url.trim_start_matches("sqlite:");
            let db = rusqlite::Connection::open(path).unwrap();
            let mut statement = db.prepare(sql).unwrap();
            let width = statement.column_count();
            let row = |row: &rusqlite::Row<'_>| {
                let text = |index| match row.get_ref_unwrap(index) {
                    rusqlite::types::ValueRef::Null => String::new(),
                    rusqlite::types::ValueRef::Integer(number) => number.to_string(),
                    value => value.as_str().unwrap().to_owned(),
                };
                Ok((0..width).map(text).collect())
            };
            return statement
                .query_map([], row)
                .unwrap()
                .map(|row| row.unwrap())
                .collect();
        }

        let (printed, between) = match self.kind {
            "postgres" => (postgres::query(&self.url, sql), '|'),
            _ => (mysql::query(&self.url, sql), '\t'),
        };
        let value = |text: &str| match text {
            "NULL" => String::new(),
            text => text.to_owned(),
        };
        printed
            .lines()
            .map(|line| line.split(between).map(value).collect())
            .collect()
    }

    fn run(&self, sql: &str) {
        match self.kind {
            "sqlite" => {
                let path = self.url.trim_start_matches("sqlite:");
                let db = rusqlite::Connection::open(path).unwrap();
                db.execute_batch(sql).unwrap();
            }
            _ => drop(self.rows(sql)),
        }
    }

    /// Lists the columns of Sekali's tables in order. Nullable ones end in `?`.
    fn columns(&self) -> BTreeMap<String, Vec<String>> {
        let sql = match self.kind {
            "sqlite" => {
                "select m.name, c.name || case when c.\"notnull\" or c.pk then '' else '?' end \
                 from sqlite_master m join pragma_table_info(m.name) c where m.type in ('table', 'view') \
                 and (m.name like 'webhook%' or m.name like 'sekali%') order by m.name, c.cid"
            }
            "postgres" => {
                "select table_name, column_name || case is_nullable when 'YES' then '?' else '' end \
                 from information_schema.columns where table_schema = 'sekali' order by table_name, ordinal_position"
            }
            _ => {
                "select table_name, concat(column_name, case is_nullable when 'YES' then '?' else '' end) \
                 from information_schema.columns where table_schema = database() order by table_name, ordinal_position"
            }
        };

        let mut tables: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for row in self.rows(sql) {
            // The databases disagree on which columns of a view are nullable.
            let column = if row[0].starts_with("sekali_") {
                row[1].trim_end_matches('?').to_owned()
            } else {
                row[1].clone()
            };
            tables.entry(row[0].clone()).or_default().push(column);
        }
        // SQLite stores the version in the file header.
        tables.remove("webhook_schema");
        tables
    }

    /// Lists the keys and indexes as table, whether unique, and columns.
    fn indexes(&self) -> BTreeSet<String> {
        let sql = match self.kind {
            "sqlite" => {
                "select m.name || case when i.\"unique\" then ' unique ' else ' ' end || \
                 (select group_concat(c.name, ',') from pragma_index_info(i.name) c) \
                 from sqlite_master m join pragma_index_list(m.name) i where m.type = 'table' and m.name like 'webhook%' \
                 union all select m.name || ' unique ' || c.name from sqlite_master m join pragma_table_info(m.name) c \
                 where m.type = 'table' and m.name like 'webhook%' and c.pk = 1 and not exists \
                 (select 1 from pragma_index_list(m.name) where origin = 'pk')"
            }
            "postgres" => {
                "select t.relname || case when i.indisunique then ' unique ' else ' ' end || \
                 (select string_agg(a.attname, ',' order by k.n) from unnest(i.indkey) with ordinality k(c, n) \
                 join pg_attribute a on a.attrelid = t.oid and a.attnum = k.c) \
                 from pg_index i join pg_class t on t.oid = i.indrelid where t.relname like 'webhook%'"
            }
            _ => {
                "select concat(table_name, case when non_unique = 0 then ' unique ' else ' ' end, \
                 group_concat(column_name order by seq_in_index)) from information_schema.statistics \
                 where table_schema = database() group by table_name, index_name, non_unique"
            }
        };

        self.rows(sql)
            .into_iter()
            .map(|row| row[0].clone())
            .filter(|index| !index.starts_with("webhook_schema"))
            .collect()
    }
}

/// Checks that a database gets the same columns and indexes as SQLite.
/// `translate` maps its indexes to SQLite's.
async fn assert_schema_of_sqlite(test_db: TestDatabase, translate: fn(String) -> String) {
    let sqlite = TestDatabase::sqlite();
    for test_db in [&sqlite, &test_db] {
        test_db.open(Schema::Make).await.unwrap();
    }
    let columns = sqlite.columns();
    assert!(columns.len() >= 12, "{columns:?}");
    assert_eq!(columns, test_db.columns());
    let indexes = sqlite.indexes();
    assert!(indexes.len() >= 12, "{indexes:?}");
    assert_eq!(
        indexes,
        test_db.indexes().into_iter().map(translate).collect()
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_schema_agrees_with_sqlite_on_postgres() {
    // On PostgreSQL, the chunk tables' key is the queue order, and `id` has only a hash index.
    let own = |index: String| match index.split_once("parcels ") {
        Some((table, "id")) => format!("{table}parcels unique id"),
        Some((table, line)) => format!("{table}parcels {}", line.trim_start_matches("unique ")),
        None => index,
    };
    assert_schema_of_sqlite(TestDatabase::postgres(), own).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn the_schema_agrees_with_sqlite_on_mariadb() {
    assert_schema_of_sqlite(TestDatabase::mariadb(), std::convert::identity).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn no_name_on_mariadb_is_a_reserved_word_of_mysql() {
    let mariadb = TestDatabase::mariadb();
    mariadb.open(Schema::Make).await.unwrap();
    let is_reserved = |name: &&str| RESERVED.split(' ').any(|word| word == *name);
    for (table, columns) in mariadb.columns() {
        let mut names = columns.iter().map(|name| name.trim_end_matches('?'));
        assert_eq!(names.find(is_reserved), None, "{table}");
        assert!(!is_reserved(&&*table), "{table}");
    }
}

async fn nodes_that_start_at_once_create_the_schema_once(test_db: TestDatabase) {
    let test_db = std::sync::Arc::new(test_db);
    let starts = (0..NODES).map(|_| {
        let test_db = test_db.clone();
        tokio::spawn(async move { test_db.open(Schema::Make).await.map(drop) })
    });
    for start in starts.collect::<Vec<_>>() {
        if let Err(error) = start.await.unwrap() {
            panic!("{}: {}", test_db.kind, chain(&error));
        }
    }
    if test_db.kind != "sqlite" {
        let versions = test_db.rows("select count(*), max(version) from webhook_schema");
        let newest = newest_version().to_string();
        assert_eq!(versions, [[&*newest, &*newest]], "{}", test_db.kind);
    }
}

async fn a_schema_of_a_later_version_is_refused(test_db: TestDatabase) {
    test_db.open(Schema::Make).await.unwrap();
    test_db.run(match test_db.kind {
        "sqlite" => "pragma user_version = 99",
        _ => "insert into webhook_schema (version) values (99)",
    });
    for schema in [Schema::Make, Schema::Expect, Schema::Any] {
        let Err(Error::Conflict { problem }) = test_db.open(schema).await.map(drop) else {
            panic!("{} took {schema:?} of a later version", test_db.kind);
        };
        assert!(problem.contains("99"), "{problem}");
    }
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn an_interrupted_migration_is_finished_by_the_next_start_on_mariadb() {
    // MySQL commits each DDL statement separately.
    let statements: Vec<&str> = MYSQL
        .split(";\n")
        .filter(|sql| !sql.trim().is_empty())
        .collect();
    assert!(statements.len() >= 12, "{}", statements.len());
    let whole = TestDatabase::mariadb();
    whole.open(Schema::Make).await.unwrap();
    for done in 0..=statements.len() {
        let test_db = TestDatabase::mariadb();
        if done > 0 {
            test_db.run(&(statements[..done].join(";\n") + ";"));
        }
        if let Err(error) = test_db.open(Schema::Make).await {
            panic!("after {done} statements: {}", chain(&error));
        }
        assert_eq!(
            test_db.columns(),
            whole.columns(),
            "after {done} statements"
        );
        assert_eq!(
            test_db.indexes(),
            whole.indexes(),
            "after {done} statements"
        );
    }
}

async fn views_show_readable_times(test_db: TestDatabase) {
    test_db.open(Schema::Make).await.unwrap();
    let hash = match test_db.kind {
        "postgres" => "'\\x00ff'",
        _ => "x'00ff'",
    };
    for (id, occurred_at) in [
        ("late", "1796083200123456789"),
        ("early", "-1500000000"),
        ("full", "1796083200999999999"),
        ("never", "null"),
    ] {
        test_db.run(&format!(
                "insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, type_rank, \
                 payload_hash, fingerprint, received_at, processing_status, occurred_at) values \
                 ('s', '', '{id}', 't', '', '', 0, {hash}, {hash}, 1796083200007, 'received', {occurred_at})"
            ));
    }
    test_db.run(&format!(
            "insert into webhook_deliveries (received_at, source, outcome, http_status, payload_hash, duration_us) \
             values (1796083200007, 's', 'accepted', 202, {hash}, 1)"
        ));
    let events = "select event_id, received_at, occurred_at, processed_at, payload_hash from sekali_events order by seq";
    let received = "2026-12-01T00:00:00.007Z";
    let expected = [
        [
            "late",
            received,
            "2026-12-01T00:00:00.123456789Z",
            "",
            "00ff",
        ],
        [
            "early",
            received,
            "1969-12-31T23:59:58.500000000Z",
            "",
            "00ff",
        ],
        [
            "full",
            received,
            "2026-12-01T00:00:00.999999999Z",
            "",
            "00ff",
        ],
        ["never", received, "", "", "00ff"],
    ];
    assert_eq!(test_db.rows(events), expected, "{}", test_db.kind);
    let deliveries = "select received_at, outcome, payload_hash from sekali_deliveries";
    assert_eq!(test_db.rows(deliveries), [[received, "accepted", "00ff"]]);
}

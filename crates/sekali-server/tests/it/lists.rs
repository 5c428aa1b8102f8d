//! Listing a large inbox reads few rows, according to the database's own counters.
//!
//! SQLite shows no such counters to other processes. The engine's tests count its VM steps instead.

use std::process::Output;

use tempfile::TempDir;

use crate::support::{Database, Kind, Start, counted, eventually, on_each_server};

const USER: &str = "receiver";
const EVENTS: i64 = 100_000;
/// The most rows to read if an index narrows the search, and if none does.
const FEW: i64 = 10_000;
const MOST: i64 = 50_000;
/// The rows among which a forward's refusals are looked for.
const REFUSALS: i64 = 20_000;

/// One in 30 000 events is a dead letter, one in 40 000 of a rare source, and each tenth has a
/// tenant.
const FILL: &str = "insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, type_rank, \
    payload_hash, fingerprint, received_at, processing_status, status_reason, next_attempt_at) \
    select case when i % 40000 = 7 then 'rare' else 'orders' end, \
    case when i % 10 = 0 then concat('tenant-', i % 50) else '' end, concat('e-', i), 'order.paid', 'order', 'o', 0, \
    {hash}, {hash}, 1796083200000 + i * 1000, case when i % 30000 = 3 then 'dead_letter' else 'processed' end, \
    case when i % 30000 = 3 then 'constraint' end, case when i % 30000 = 3 then 253402300799000 end from {numbers}";

/// Each event has a delivered message, except that two are dead letters and one will be retried.
const MESSAGES: &str = "insert into webhook_outbox (nonce, destination, inbox_seq, effect, bytes, stale, created_at, processing_status, \
    next_attempt_at) select 0, 'app', seq, 'message app', 0, 0, received_at, \
    case when seq in (5, 70000) then 'dead_letter' when seq = 9 then 'failed' else 'processed' end, \
    case when seq in (5, 70000) then 253402300799000 when seq = 9 then 1 end from webhook_inbox";

on_each_server! {
    lists_read_few_rows_of_a_big_inbox;
}

fn lists_read_few_rows_of_a_big_inbox(kind: Kind) {
    check(&Inbox::on_server(kind));
}

#[test]
fn lists_find_everything_in_a_big_file() {
    check(&Inbox::in_file());
}

fn check(inbox: &Inbox) {
    for (filter, numbers, most) in [
        (&["--status", "dead_letter"][..], "90003 60003 30003 3", FEW),
        (&["--reason", "constraint"], "90003 60003 30003 3", FEW),
        (&["--status", "failed"], "", FEW),
        (&["--status", "received"], "", FEW),
        (
            &["--result", "failed"],
            "90003 70000 60003 30003 5 3",
            FEW + REFUSALS,
        ),
        (&["--result", "retrying,waiting"], "9", FEW),
        (&["--result", "done", "--limit", "1"], "100000", FEW),
        (&["--result", "late"], "", FEW),
        (
            &["--id", "e-4321"],
            "43219 43218 43217 43216 43215 43214 43213 43212 43211 43210 4321",
            FEW,
        ),
        (&["--id", "e-50010", "--source", "orders"], "50010", FEW),
        (&["--id", "e-40007", "--source", "orders"], "", FEW),
        (&["--source", "rare"], "80007 40007 7", FEW),
        (&["--source", "nobody"], "", FEW),
        (&["--entity", "nobody"], "", FEW),
        (&["--limit", "2"], "100000 99999", FEW),
        (
            &[
                "--since",
                "2026-12-01T01:00:00Z",
                "--until",
                "2026-12-01T01:00:02Z",
            ],
            "3601 3600",
            FEW,
        ),
        (&["--type", "order.lost"], "", MOST),
        (&["--reason", "older_version"], "", MOST),
    ] {
        let before = inbox.read();
        let ran = inbox.list(filter);
        let read = inbox.read() - before;
        assert_eq!(numbers_of(&ran), numbers, "{filter:?}");
        assert!(read < most, "{filter:?} read {read} rows");
        let goes_on = String::from_utf8_lossy(&ran.stderr).contains("continue with --before 79001");
        assert_eq!(goes_on, most == MOST, "{filter:?}");
    }
}

/// A large inbox without workers.
struct Inbox {
    start: Start,
    /// `None` for SQLite.
    database: Option<Database>,
    _folder: Option<TempDir>,
}

impl Inbox {
    fn on_server(kind: Kind) -> Self {
        let database = Database::start(kind, &[USER], &[]);
        let start = migrated(&counted::config(&database.url(USER)));
        let numbers = database.pick(
            "generate_series(1, {n}) i",
            "(with recursive r (j) as (select 0 union all select j + 1 from r where j < 999) \
             select a.j * 1000 + b.j + 1 as i from r a, r b where a.j < {n} / 1000) n order by i",
        );
        database.sql(&fill(numbers, database.pick("'\\x00'", "x'00'")));
        database.sql(MESSAGES);
        database.sql(database.pick(
            "vacuum analyze webhook_inbox, webhook_outbox",
            "analyze table webhook_inbox, webhook_outbox",
        ));
        Self {
            start,
            database: Some(database),
            _folder: None,
        }
    }

    fn in_file() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("big.db");
        let start = migrated(&format!("[store]\nurl = \"sqlite:{}\"\n", path.display()));
        let numbers = "(with recursive n (i) as (select 1 union all select i + 1 from n where i < {n}) select i from n)";
        let db = rusqlite::Connection::open(path).unwrap();
        db.execute_batch(&fill(numbers, "x'00'")).unwrap();
        db.execute_batch(MESSAGES).unwrap();
        Self {
            start,
            database: None,
            _folder: Some(folder),
        }
    }

    fn list(&self, filter: &[&str]) -> Output {
        let list = ["events", "list", "--json", "--config", "sekali.toml"];
        self.start
            .command(&[&list, filter].concat())
            .output()
            .unwrap()
    }

    /// Counts the rows and the entries of indexes that all sessions have read so far.
    fn read(&self) -> i64 {
        let Some(database) = &self.database else {
            return 0;
        };
        // PostgreSQL counts what a session read when it ends.
        let open = format!("select count(*) from pg_stat_activity where usename = '{USER}'");
        if database.kind() == Kind::Postgres {
            eventually("the session ended", || database.count(&open) == 0);
        }
        let schema = if database.kind() == Kind::MYSQL {
            "performance_schema"
        } else {
            "information_schema"
        };
        database.count(database.pick(
            "select seq_tup_read + (select sum(idx_tup_read) from pg_stat_user_indexes where relname = 'webhook_inbox') \
             from pg_stat_user_tables where relname = 'webhook_inbox'",
            &format!("select sum(variable_value) from {schema}.global_status where variable_name like 'handler_read%'"),
        ))
    }
}

/// Creates the schema.
fn migrated(config: &str) -> Start {
    let start = Start::new("").file("sekali.toml", config);
    let mut migrate = start.command(&["migrate", "--config", "sekali.toml"]);
    assert!(migrate.status().unwrap().success(), "there is no schema");
    start
}

fn fill(numbers: &str, hash: &str) -> String {
    let fill = FILL.replace("{numbers}", numbers).replace("{hash}", hash);
    fill.replace("{n}", &EVENTS.to_string())
}

/// Returns the numbers of the events that a command listed.
fn numbers_of(ran: &Output) -> String {
    let listed: serde_json::Value = serde_json::from_slice(&ran.stdout)
        .unwrap_or_else(|_| panic!("no JSON: {}", String::from_utf8_lossy(&ran.stderr)));
    let numbers: Vec<String> = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row["seq"].to_string())
        .collect();
    numbers.join(" ")
}

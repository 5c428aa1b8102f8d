//! An upgrade from the first schema, with events in every state.
//! Pending events continue, and finished ones stay finished.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sekali_db::error::Result;
use sekali_db::{Database, Store, StoreSettings};
use sekali_engine::engine::{Engine, EngineOptions};
use sekali_model::clock::Clock;
use sekali_model::observer::Silent;
use sekali_sources::{Source, Sources};
use sekali_status::reports::ReadDepth;
use sekali_testkit::mysql::{self, Flavor};
use sekali_testkit::{PATIENCE, postgres};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use crate::support::limits;

const BODY: &str = "{}";

/// Gets a row each time an event is applied.
const APPLIED: &str = "create table applied (id varchar(100) not null);";

/// Event states in the first schema.
/// Each is a status, with its attempts, due time, lease end and lease token.
const OLD_STATES: &[(&str, &str)] = &[
    ("received", "0, {due}, null, null"),
    ("failed", "3, {due}, null, null"),
    ("processing", "1, {due}, {due}, 'gone'"),
    ("dead_letter", "12, null, null, null"),
    ("processed", "1, null, null, null"),
    ("ignored_out_of_order", "1, null, null, null"),
];

/// Returns the number of events per state. `SEKALI_OLD_EVENTS` overrides the total.
#[expect(
    clippy::disallowed_methods,
    reason = "a longer run is asked for in the environment"
)]
fn per_state() -> usize {
    std::env::var("SEKALI_OLD_EVENTS").ok().map_or(20, |count| {
        let count: usize = count.parse().expect("SEKALI_OLD_EVENTS is a number");
        count.div_ceil(OLD_STATES.len())
    })
}

/// Returns SQL that inserts events as the first version did, spread evenly over the states.
/// They become due one by one, starting at `due_at`.
fn events(kind: &str, numbers: Range<usize>, due_at: i64) -> String {
    let hash: String = Sha256::digest(BODY)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let (hash, body) = match kind {
        "postgres" => (format!("'\\x{hash}'"), "'\\x7b7d'"),
        _ => (format!("x'{hash}'"), "x'7b7d'"),
    };
    let due_at = due_at - i64::try_from(numbers.start).unwrap();

    let mut sql = "begin; ".to_owned();
    for (index, (status, state)) in OLD_STATES.iter().enumerate() {
        let numbers = series(kind, numbers.start + index, numbers.end - 1);
        let state = state.replace("{due}", &format!("{due_at} + n"));
        sql += &format!(
            "insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, type_rank, payload_hash, \
             fingerprint, received_at, processing_status, attempts, next_attempt_at, lease_until, lease_token) \
             select 'old', '', concat('e-', n), 't', '', '', 0, {hash}, {hash}, 1, '{status}', {state} from ({numbers}) numbered; "
        );
    }

    sql + &format!(
        "insert into webhook_payloads (seq, headers, body) select seq, '{{}}', {body} from webhook_inbox i \
         where not exists (select 1 from webhook_payloads p where p.seq = i.seq); commit;"
    )
}

/// Returns a query for one state's event numbers `n` between `first` and `last`.
fn series(kind: &str, first: usize, last: usize) -> String {
    let step = OLD_STATES.len();
    match kind {
        "sqlite" => format!(
            "with recursive numbers (n) as (select {first} union all select n + {step} from numbers where n + {step} <= {last}) \
             select n from numbers"
        ),
        "postgres" => format!("select n from generate_series({first}, {last}, {step}) n"),
        _ => format!("select seq as n from seq_{first}_to_{last}_step_{step}"),
    }
}

/// A database with the first schema.
struct OldDatabase {
    kind: &'static str,
    url: String,
    _dir: TempDir,
}

impl OldDatabase {
    fn new(kind: &'static str, schema: &str) -> Self {
        let dir = TempDir::new().unwrap();
        let old = Self {
            kind,
            url: match kind {
                "sqlite" => format!("sqlite:{}", dir.path().join("old.db").display()),
                "postgres" => postgres::server().database(),
                _ => mysql::server(Flavor::MariaDb).database(),
            },
            _dir: dir,
        };
        old.run(schema);
        old.run(APPLIED);
        old.run(match kind {
            "sqlite" => "pragma user_version = 1",
            _ => "create table webhook_schema (version bigint primary key); insert into webhook_schema (version) values (1);",
        });
        old
    }

    fn run(&self, sql: &str) {
        match self.kind {
            "sqlite" => self.file().execute_batch(sql).unwrap(),
            "postgres" => drop(postgres::query(&self.url, sql)),
            _ => drop(mysql::query(&self.url, sql)),
        }
    }

    /// Runs `select count(*) from {what}`.
    fn count(&self, what: &str) -> usize {
        let sql = format!("select count(*) from {what}");
        let text = match self.kind {
            "sqlite" => self
                .file()
                .query_row(&sql, [], |row| row.get::<_, i64>(0))
                .unwrap()
                .to_string(),
            "postgres" => postgres::query(&self.url, &sql),
            _ => mysql::query(&self.url, &sql),
        };
        text.trim().parse().unwrap()
    }

    fn file(&self) -> rusqlite::Connection {
        rusqlite::Connection::open(self.url.trim_start_matches("sqlite:")).unwrap()
    }

    /// Writes events as nodes of the first version do.
    fn write(&self, numbers: Range<usize>, due_at: i64) {
        self.run(&events(self.kind, numbers, due_at));
    }
}

async fn start(url: &str, edition: Option<i64>) -> Result<Engine> {
    let config = serde_json::json!({
        "id": "old", "edition": edition, "unsigned": true, "map": { "event_id": "/id" },
        "effect": [{
            "kind": "sql", "order": "none",
            "statements": ["insert into applied (id) values (:id)"],
            "parameters": { "id": "event:id" },
        }],
    });
    let source = Source::new(serde_json::from_value(config).unwrap(), &|_| unreachable!());

    let store = Store::open(StoreSettings {
        allow_unsafe_durability: true,
        ..StoreSettings::serving(Database::parse(url).unwrap())
    });
    let options = EngineOptions {
        sources: Sources::new(vec![source.unwrap()]).unwrap(),
        retired: Vec::new(),
        limits: limits(),
        clock: Clock::System,
        observer: Arc::new(Silent),
        workers: 2,
        ..EngineOptions::new(Sources::default())
    };
    Engine::start(store.await.unwrap(), options).await
}

/// Waits until nothing is pending.
/// The timeout grows with `events`, because leased events are taken over one by one.
async fn wait_until_done(store: &Store, kind: &str, events: usize) {
    let limit = PATIENCE + Duration::from_millis(10) * u32::try_from(events).unwrap();
    let began = Instant::now();
    loop {
        let looked = Instant::now();
        if store.read(ReadDepth).await.unwrap().pending() == 0 {
            return;
        }
        assert!(began.elapsed() < limit, "{kind}: events stay pending");
        // Counting many events is slow and delays the workers.
        tokio::time::sleep(Duration::from_millis(10).max(looked.elapsed() * 10)).await;
    }
}

#[tokio::test]
async fn events_of_the_first_schema_continue_on_sqlite() {
    assert_events_continue(
        "sqlite",
        include_str!("../../../../sekali-db/migrations/sqlite/0001_inbox.sql"),
    )
    .await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn events_of_the_first_schema_continue_on_postgres() {
    assert_events_continue(
        "postgres",
        include_str!("../../../../sekali-db/migrations/postgres/0001_inbox.sql"),
    )
    .await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn events_of_the_first_schema_continue_on_mariadb() {
    assert_events_continue(
        "mysql",
        include_str!("../../../../sekali-db/migrations/mysql/0001_inbox.sql"),
    )
    .await;
}

async fn assert_events_continue(kind: &'static str, schema: &str) {
    let old = OldDatabase::new(kind, schema);
    let per_state = per_state();
    let events = per_state * OLD_STATES.len();
    old.write(0..events, 1);
    let refusal = start(&old.url, None).await.err().unwrap();
    assert!(refusal.to_string().contains("edition = 2"), "{refusal}");
    let engine = start(&old.url, Some(2)).await.unwrap();
    let store = engine.store().clone();
    wait_until_done(&store, kind, events).await;

    let count_with_status = |status: &str| {
        old.count(&format!(
            "webhook_inbox where processing_status = '{status}'"
        ))
    };
    // Received, failed and leased events have joined those that were processed already.
    assert_eq!(count_with_status("processed"), 4 * per_state, "{kind}");
    assert_eq!(
        count_with_status("ignored_out_of_order"),
        per_state,
        "{kind}"
    );
    assert_eq!(count_with_status("dead_letter"), per_state, "{kind}");
    assert_eq!(old.count("webhook_inbox"), events, "{kind}");
    let ids = "(select distinct id from applied) ids";
    assert_eq!(old.count(ids), 3 * per_state, "{kind}");
    assert_eq!(old.count("applied"), 3 * per_state, "{kind}: applied twice");
    engine.stop(PATIENCE).await;
}

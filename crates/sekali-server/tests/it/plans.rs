//! Query plans. The pages or rows read per event do not grow with the queue's history.
//!
//! PostgreSQL caches plans made while the tables are empty, and gathers no statistics for a minute.
//! Such a plan could scan a growing table for every batch. The tests read the plans from the
//! server's log.

use super::support::{
    Connection, Database, Kind, Server, Start, at_once, counted, eventually, hook, order,
};

mod soak;

const USER: &str = "receiver";
/// Enough executions for PostgreSQL to switch to a generic plan.
const ROUNDS: usize = 30;
const GROWING: [&str; 7] = [
    "webhook_inbox",
    "webhook_parcels",
    "webhook_payloads",
    "webhook_deliveries",
    "webhook_entities",
    "webhook_positions",
    "webhook_attempts",
];

#[test]
#[ignore = "needs PostgreSQL"]
fn a_new_table_is_never_scanned_in_full_on_postgres() {
    let settings = [
        "autovacuum=off",
        "session_preload_libraries=auto_explain",
        "auto_explain.log_min_duration=0",
        "log_line_prefix=@%u@",
    ];
    let database = Database::start(Kind::Postgres, &[USER], &settings);
    database.sql(&counted::tables(Kind::Postgres));
    let start = Start::new("").file("sekali.toml", counted::config(&database.url(USER)));
    // A migration may read whole tables.
    start.succeeds(&["migrate"]);
    let read_log = || std::fs::read_to_string(database.folder().join("log")).unwrap();
    let migrated_len = read_log().len();

    let server = start.serve();
    for round in 0..ROUNDS {
        let id = format!("e-{round}");
        // Send each event twice, because duplicates use different statements.
        for says in ["202 accepted", "200 duplicate"] {
            let body = order(&format!("o-{}", round % 3), round as i64, "paid");
            let reply = hook(&id, body).send(&server);
            assert_eq!(reply.says(), says, "{id}");
        }
        let applied = format!(
            "select count(*) from webhook_inbox where event_id = '{id}' and processing_status = 'processed'"
        );
        eventually("it is applied", || database.count(&applied) == 1);
    }
    let log = read_log();
    let plans: Vec<&str> = log[migrated_len..]
        .split("\n@")
        .filter_map(|entry| entry.strip_prefix(USER))
        .filter(|entry| entry.contains("plan:"))
        .collect();
    assert!(plans.len() > 10 * ROUNDS, "{} plans", plans.len());
    for plan in plans {
        for table in GROWING {
            let whole = format!("Seq Scan on {table}");
            assert!(!plan.contains(&whole), "{plan}");
        }
    }
}

/// Events of one round.
const EVENTS: usize = 1200;
/// Senders at once, so that events come in batches.
const SENDERS: usize = 12;

/// Events are applied after the answer, or before it.
const MODES: [&str; 2] = ["async", "sync"];

fn config(database: &Database, mode: &str) -> String {
    let config = counted::config(&database.url(USER));
    config.replace("[[source]]", &format!("[[source]]\nmode = \"{mode}\""))
}

/// Sends a round of events and waits until they are applied.
fn apply_some(server: &Server, database: &Database, round: usize) {
    at_once(SENDERS, |sender| {
        let mut connection = Connection::open(server.address());
        for number in (sender..EVENTS).step_by(SENDERS) {
            let id = format!("r{round}-{number}");
            let body = order(&format!("o-{number}"), round as i64, "paid");
            let reply = hook(&id, body).send_on(&mut connection).unwrap();
            assert!(matches!(reply.status, 200 | 202), "{id}: {}", reply.says());
        }
    });
    let pending = "select count(*) from webhook_inbox where source = 'orders' and processing_status = 'received'";
    eventually("they are applied", || database.count(pending) == 0);
}

/// Starts PostgreSQL with statement statistics, and prepares a receiver with a source in `mode`.
fn to_count(mode: &str) -> (Database, Start) {
    let settings = [
        "autovacuum=off",
        "shared_preload_libraries=pg_stat_statements",
        "pg_stat_statements.track=all",
    ];
    let database = Database::start(Kind::Postgres, &[USER], &settings);
    database.sql("create extension pg_stat_statements");
    database.sql(&counted::tables(Kind::Postgres));
    let start = Start::new("").file("sekali.toml", config(&database, mode));
    (database, start)
}

fn counting(mode: &str) -> (Database, Server) {
    let (database, start) = to_count(mode);
    let server = start.serve();
    (database, server)
}

/// Returns what was touched so far: pages of PostgreSQL by the receiver, or the rows that MariaDB
/// read.
fn touched(database: &Database) -> i64 {
    database.count(database.pick(
        "select coalesce(sum(shared_blks_hit + shared_blks_read), 0)::bigint from pg_stat_statements s \
         join pg_roles r on r.oid = s.userid where r.rolname <> 'postgres'",
        "select sum(variable_value) from information_schema.global_status \
         where variable_name in ('HANDLER_READ_KEY', 'HANDLER_READ_NEXT', 'HANDLER_READ_PREV', 'HANDLER_READ_RND_NEXT')",
    ))
}

/// Returns how many pages of PostgreSQL, or rows of MariaDB, an event of a round touches.
fn for_an_event(server: &Server, database: &Database, round: usize) -> i64 {
    let before = touched(database);
    apply_some(server, database, round);
    (touched(database) - before) / EVENTS as i64
}

/// Inserts a backlog for another source as a node would, and gathers statistics at that point.
const ANOTHER: &str = "
    insert into webhook_parcels (source, seqs, events, bytes, received_at)
        select 'another', n, 1, 100, 0 from generate_series(1, 100000) n;
    insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, type_rank, payload_hash, fingerprint,
            received_at, processing_status, next_attempt_at)
        select 'another', '', n, '', '', '', 0, '', '', 0, 'failed', extract(epoch from now()) * 1000 + n / 100
        from generate_series(1, 100000) n;
    analyze;";

#[test]
#[ignore = "needs PostgreSQL"]
fn the_backlog_of_one_source_costs_another_nothing_on_postgres() {
    let (database, server) = counting("async");
    let before = for_an_event(&server, &database, 0);
    database.sql(ANOTHER);

    // If that took long, the watchdog has found a stall.
    // It counts the backlog every few seconds, until an event has been applied.
    let reply = hook("between", order("o-0", 0, "paid")).send(&server);
    assert_eq!(reply.says(), "202 accepted");
    eventually("the watchdog sees no stall", || {
        let log = server.log();
        log.matches("source.stalled").count() == log.matches("source.recovered").count()
    });

    let beside = for_an_event(&server, &database, 1);
    println!("pages an event: {before}, beside another's backlog {beside}");
    assert!(beside < before + before / 4, "{before} {beside}");
}

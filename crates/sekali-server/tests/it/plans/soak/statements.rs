//! Bounds the work of each statement per call and per row, whatever the planner's statistics say.
//! This includes lease renewal and pruning.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::plans::{ANOTHER, USER, apply_some, config, to_count, touched};
use crate::support::{Database, Kind, Server, Start, counted, eventually, hook, order};

/// Inserts old, finished events of the receiver's source.
const DONE: &str = "
    insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, type_rank, payload_hash, fingerprint,
            received_at, processing_status, next_attempt_at)
        select 'orders', '', 'done-' || n, '', '', '', 0, '', '', 0, 'processing', 1700000000000 + n from generate_series(1, 50000) n;
    update webhook_inbox set processing_status = 'processed', next_attempt_at = null where source = 'orders';";

/// Asynchronous events also went through queue chunks.
const DONE_IN_CHUNKS: &str = "
    insert into webhook_parcels (source, seqs, events, bytes, received_at)
        select 'orders', n, 1, 100, 0 from generate_series(1, 50000) n;
    delete from webhook_parcels;";

/// Pages that a statement may touch per call, and per row found or changed.
/// It always has to step over rows that have just finished.
const A_CALL: f64 = 300.0;
const A_ROW: f64 = 60.0;
/// A fragment of the poll. It has no low-water mark, so its cost beside an old snapshot has no
/// bound. The rule "Slow polls" covers that.
const POLL: &str = "min(coalesce(lease_until";

#[test]
#[ignore = "long: ./soak runs it"]
fn each_statement_touches_few_pages_in_a_full_inbox() {
    for (beside, plans, mode) in [
        ("", "auto", "sync"),
        (ANOTHER, "auto", "sync"),
        (ANOTHER, "auto", "async"),
        (ANOTHER, "force_custom_plan", "async"),
    ] {
        let (database, start) = to_count(mode);
        let config = counted::with_short_lease(&start.read("sekali.toml"));
        let start = start.file("sekali.toml", config);
        let migrated = start.command(&["migrate"]).output().unwrap();
        assert!(migrated.status.success(), "{migrated:?}");
        database.sql(&format!(
            "alter role {USER} set plan_cache_mode = '{plans}'"
        ));
        // Keep finished rows from being marked dead.
        let _snapshot = database.snapshot();
        database.sql(DONE);
        if mode == "async" {
            database.sql(DONE_IN_CHUNKS);
        }
        let server = start.serve();
        database.sql(beside);
        // Claims step over finished rows until they have learned the queue's low-water mark.
        apply_some(&server, &database, 0);
        std::thread::sleep(Duration::from_secs(3));
        database.sql("select pg_stat_statements_reset()");
        apply_some(&server, &database, 1);
        apply_slowly(&server, &database);
        let statements = database.lines(TOUCHED_EACH);
        assert_all_work(&statements, &WORK);
        if mode == "async" {
            assert_all_work(&statements, &["for update skip locked"]);
        }
        for line in statements.iter().filter(|line| !line.contains(POLL)) {
            let mut parts = line.splitn(4, '|');
            let mut number = || parts.next().unwrap().parse::<f64>().unwrap();
            let (calls, pages, rows) = (number(), number(), number());
            let most = calls * A_CALL + rows * A_ROW;
            assert!(
                pages < most,
                "{mode}, {plans}: {calls} calls touched {pages} pages: {line}"
            );
        }
        // A synchronous request ends before its lease needs renewal.
        if mode == "async" {
            assert_renewals_touch_little(&database);
            assert_pruning_touches_little(&server, &database);
        }
    }
}

/// Calls, pages, rows and text of each statement that the receiver ran.
/// A statement with several changes reports no rows, so it counts as covering all events.
const TOUCHED_EACH: &str = "select calls, shared_blks_hit + shared_blks_read, \
    case when query like 'with w0%' then 1200 else rows end, regexp_replace(query, '\\s+', ' ', 'g') \
    from pg_stat_statements s join pg_roles r on r.oid = s.userid where r.rolname <> 'postgres'";

/// [`ANOTHER`] and [`DONE`] for MariaDB.
const ANOTHER_ON_MARIADB: &str = "
    insert into webhook_parcels (source, seqs, events, bytes, received_at)
        select 'another', seq, 1, 100, 0 from seq_1_to_100000;
    insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, type_rank, payload_hash, fingerprint,
            received_at, processing_status, next_attempt_at)
        select 'another', '', seq, '', '', '', 0, '', '', 0, 'failed', unix_timestamp() * 1000 + seq div 100 from seq_1_to_100000;";
const DONE_ON_MARIADB: &str = "
    insert into webhook_parcels (source, seqs, events, bytes, received_at)
        select 'orders', seq, 1, 100, 0 from seq_1_to_50000;
    delete from webhook_parcels;
    insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, type_rank, payload_hash, fingerprint,
            received_at, processing_status, next_attempt_at)
        select 'orders', '', concat('done-', seq), '', '', '', 0, '', '', 0, 'processing', 1700000000000 + seq from seq_1_to_50000;
    update webhook_inbox set processing_status = 'processed', next_attempt_at = null where source = 'orders';";

/// Calls, rows examined, rows found or changed, and text of each statement except the test's own
/// poll. MariaDB does not report prepared statements here. The per-event test covers those.
const EXAMINED_EACH: &str = "select count_star, sum_rows_examined, sum_rows_sent + sum_rows_affected, digest_text \
    from performance_schema.events_statements_summary_by_digest where schema_name = 'receiver' \
    and digest_text not like 'SELECT COUNT ( * ) FROM `webhook_inbox` WHERE SOURCE = ? AND `processing_status` = ?%'";

/// Rows that a statement may examine for a call, and for each row that it finds or changes.
const EXAMINED_A_CALL: f64 = 100.0;
const EXAMINED_A_ROW: f64 = 5.0;

#[test]
#[ignore = "long: ./soak runs it"]
fn each_statement_examines_few_rows_on_mariadb_in_a_full_inbox() {
    for (beside, mode) in [
        ("", "sync"),
        (ANOTHER_ON_MARIADB, "sync"),
        (ANOTHER_ON_MARIADB, "async"),
    ] {
        let database = Database::start(Kind::MARIADB, &[USER], &["--performance-schema=on"]);
        database.sql(&counted::tables(Kind::MARIADB));
        let config = counted::with_short_lease(&config(&database, mode));
        let start = Start::new("").file("sekali.toml", config);
        let migrated = start.command(&["migrate"]).output().unwrap();
        assert!(migrated.status.success(), "{migrated:?}");
        let _snapshot = database.snapshot();
        database.sql(DONE_ON_MARIADB);
        let server = start.serve();
        database.sql(beside);
        apply_some(&server, &database, 0);
        std::thread::sleep(Duration::from_secs(3));
        database.sql("truncate performance_schema.events_statements_summary_by_digest");
        apply_some(&server, &database, 1);
        apply_slowly(&server, &database);
        let statements = database.lines(EXAMINED_EACH);
        assert_all_work(&statements, &WORK_AS_TEXT);
        for line in statements {
            let mut parts = line.splitn(4, '\t');
            let mut number = || parts.next().unwrap().parse::<f64>().unwrap();
            let (calls, examined, rows) = (number(), number(), number());
            let most = calls * EXAMINED_A_CALL + rows * EXAMINED_A_ROW;
            assert!(examined < most, "{mode}: {calls} calls: {line}");
        }
        if mode == "async" {
            assert_pruning_touches_little(&server, &database);
        }
    }
}

/// Fragments of the statements that admit, apply and settle, without identifier quotes.
const WORK: [&str; 3] = [
    "insert into webhook_inbox",
    "insert into orders",
    "processed_at =",
];

/// Fragments of the statements that MariaDB gets unprepared.
const WORK_AS_TEXT: [&str; 2] = ["insert into webhook_payloads", "update webhook_inbox"];

/// Checks that the important statements were recorded, since an empty list would pass every bound.
fn assert_all_work(statements: &[String], expected: &[&str]) {
    let plain = |line: &String| line.to_lowercase().replace(['`', '"'], "");
    let statements: Vec<String> = statements.iter().map(plain).collect();
    for work in expected {
        let is_seen = statements.iter().any(|line| line.contains(*work));
        assert!(is_seen, "no statement has `{work}`: {statements:#?}");
    }
}

/// Applies an event that takes most of its lease, which is renewed after each third.
fn apply_slowly(server: &Server, database: &Database) {
    let reply = hook("slow2500-0", order("slow", 1, "paid")).send(server);
    assert!(matches!(reply.status, 200 | 202), "{}", reply.says());
    let applied = "select count(*) from runs where event_id = 'slow2500-0'";
    eventually("it is applied", || database.count(applied) == 1);
}

/// Calls of the statements that renew leases, and the pages that they touched.
/// One that takes a lease also writes its token.
const RENEWED: &str = "select coalesce(sum(calls), 0)::bigint, coalesce(sum(shared_blks_hit + shared_blks_read), 0)::bigint \
    from pg_stat_statements where query like '%set lease_until = v.c%' and query not like '%, lease_holder = %'";

/// Each renews one lease.
fn assert_renewals_touch_little(database: &Database) {
    let found = database.sql(RENEWED);
    let (calls, touched) = found.trim().split_once('|').expect("two columns");
    let [calls, touched] = [calls, touched].map(|number| number.parse::<f64>().unwrap());
    assert!(calls > 0.0, "no lease was renewed");
    assert!(
        touched < calls * (A_CALL + A_ROW),
        "{calls} renewals touched {touched}"
    );
}

/// Retains only the keys of earlier rounds.
const KEEPS_LITTLE: &str = "\n[retention]\npayloads = \"1s\"\naudit = \"1s\"\n";

/// PostgreSQL pages or MariaDB rows that pruning may read per removed row.
const A_REMOVED_ROW: i64 = 60;

/// Prunes the rows of [`DONE`] while another source has a backlog.
fn assert_pruning_touches_little(server: &Server, database: &Database) {
    let folder = server.folder();
    let config = std::fs::read_to_string(folder.join("sekali.toml")).unwrap();
    std::fs::write(folder.join("prune.toml"), config + KEEPS_LITTLE).unwrap();
    let before = touched(database);
    let ended = server.run(&["prune", "--json", "--config", "prune.toml"]);
    assert!(ended.status.success(), "{ended:?}");
    let touched = touched(database) - before;
    let removed: BTreeMap<String, i64> = serde_json::from_slice(&ended.stdout).unwrap();
    let rows: i64 = removed.values().sum();
    assert!(rows > 50_000, "{removed:?}");
    println!(
        "pages or rows for each of {rows} that were removed: {}",
        touched / rows
    );
    assert!(touched < rows * A_REMOVED_ROW, "{touched}: {removed:?}");
}

//! A customer's page reads a bounded part of the inbox, whatever the planner's statistics say.

use crate::plans::{USER, config, to_count, touched};
use crate::support::{Connection, Database, Kind, Start, counted};

/// Events of which the oldest quarter has no stored customer, and the next belongs to one frequent
/// customer.
///
/// The long ids give the index of customers one more level than the index of event ids. Without
/// statistics, PostgreSQL then prefers the latter if a query can use it.
const EVENTS: &str = "
    insert into webhook_inbox (source, scope, event_id, event_type, entity_type, entity_id, type_rank, payload_hash, fingerprint,
            received_at, processing_status, customer_id)
        select 'orders', '', concat('e-', n), '', '', '', 0, '', '', 4000000000000, 'processed',
            case when n <= 25000 then null when n <= 50000 then 'frequent'
                when n % 10000 = 7 then 'c-7' else concat(repeat('c', 200), n % 10000) end
        from NUMBERS order by n;
    insert into webhook_payloads (seq, headers, body) select seq, '{}', '{}' from webhook_inbox;";

/// Marks the events as seen by the node's watchers. They would read all of them in their next
/// round, and the database's counters cannot tell that from the reads of a page.
const WATCHED: &str = "
    insert into webhook_cursors (name, last_id) select 'webhook_inbox', max(seq) from webhook_inbox;
    insert into webhook_cursors (name, last_id) select 'webhook_addresses', max(seq) from webhook_inbox;
    insert into webhook_cursors (name, last_id) select 'webhook_fields', max(seq) from webhook_inbox;";

/// Asserts that no request touches more than `most` pages or rows, before and after `analyze`.
fn assert_bounded(database: &Database, start: Start, most: i64) {
    let config = config(database, "async")
        .replace("[source.map]", "[source.map]\ncustomer_id = '/customer'");
    let start = start.file(
        "sekali.toml",
        config + "\n[admin]\n listen = '127.0.0.1:0'\n",
    );
    start.succeeds(&["migrate"]);

    let token = start
        .command(&["token", "create", "eve", "--role", "viewer"])
        .output()
        .unwrap();
    let token = format!("Bearer {}", String::from_utf8(token.stdout).unwrap().trim());

    let numbers = database.pick(
        "generate_series(1, 100000) n",
        "(select seq as n from seq_1_to_100000) numbers",
    );
    database.sql(&(EVENTS.replace("NUMBERS", numbers) + WATCHED));
    let server = start.serve();

    for statistics in [
        "select 1",
        database.pick("analyze", "analyze table webhook_inbox, webhook_payloads"),
    ] {
        database.sql(statistics);
        for (path, events) in [
            ("customer?source=orders&id=c-7", 5),
            ("customer?source=orders&id=frequent", 50),
            ("customer?source=orders&id=nobody&before=20000", 0),
            ("customers?q=frequent", 10),
        ] {
            let before = touched(database);
            let request = format!("GET /api/v1/{path}");
            let reply = Connection::open(&server.admin_address()).ask(
                &request,
                &[("Authorization", &token)],
                "",
            );
            let cost = touched(database) - before;
            println!("{path}: {cost}");
            assert_eq!(
                reply.text().matches("\"event_id\"").count(),
                events,
                "{path}: {}",
                reply.text()
            );
            assert!(cost < most, "{path} after `{statistics}`: {cost}");
        }
    }
}

#[test]
#[ignore = "long: ./soak runs it"]
fn a_customer_s_page_touches_few_pages_of_postgres_in_a_full_inbox() {
    let (database, start) = to_count("async");
    assert_bounded(&database, start, 5_000);
}

#[test]
#[ignore = "long: ./soak runs it"]
fn a_customer_s_page_reads_few_rows_of_mariadb_in_a_full_inbox() {
    let database = Database::start(Kind::MARIADB, &[USER], &[]);
    database.sql(&counted::tables(Kind::MARIADB));
    assert_bounded(&database, Start::new(""), 20_000);
}

//! The statements of an event, by the name of their transaction.
//! Polls, heartbeats and other background work have other names, and are not counted.
//!
//! If a change has to raise a number, update bench/RESULTS.md with `bench/run counts` too.

use std::cell::Cell;
use std::time::{Duration, Instant};

use sekali_testkit::proxy::Proxy;
use sekali_testkit::wire::NamedTransaction;
use serde_json::json;

use crate::support::steps::APPLY;
use crate::support::{Kind, Server, Start, TestStore, eventually, hook, now_ms, on_each_server};

on_each_server! {
    an_upsert_takes_few_statements: flavors;
    an_order_with_items_takes_few_statements: flavors;
    a_message_takes_few_statements: flavors;
    waiting_events_share_their_statements: flavors;
}

const BATCH_LEN: usize = 200;

const ADMIT: &str = "admit deliveries";
const SETTLE: &str = "settle messages";
const READ_CLAIMED: &str = "read claimed rows";
const FIND_AWAITED: &str = "look for the rows that events wait for";
const NOTE_WAITING: &str = "note an event that waits for a row";
const READ_WAIT_START: &str = "read when an event started waiting";
const POSTPONE: &str = "record a failed attempt";

/// The most statements of a transaction on PostgreSQL, MariaDB and MySQL. The last number also
/// holds those that MariaDB gets within one block.
type Budget = (&'static str, [usize; 3]);

const ADMIT_ALONE: Budget = (ADMIT, [1, 1, 8]);
const ADMIT_BATCH: Budget = (ADMIT, [7, 10, 12]);

/// What a worker knows about tables and grants is cached for at least this long.
const CACHED_FOR: Duration = Duration::from_secs(10);
/// Pieces of the statements that fill those caches. They run in whichever transaction comes next.
const CACHE_READS: [&str; 7] = [
    "pg_attribute",
    "pg_class",
    "pg_constraint",
    "information_schema",
    "version() like",
    "webhook_row_owners",
    "where false",
];

/// With these limits, the speed of the machine does not size a batch.
const SOURCE: &str = r#"
[worker]
count = 1
apply_budget = "1h"
effect_timeout = "1h"
lease = "2h"

[[source]]
id = "orders"
scheme = "timestamped"
secrets = ["env:ORDERS_SECRET"]
batch = ["/*"]
map = { event_id = "/id", event_type = "/type", entity_id = "/code", version = "/version" }
"#;
const UPSERT: &str = r#"
[[source.effect]]
kind = "upsert"
when = ["order"]
table = "orders"
key = { code = "/code" }
version_column = "version"
"#;
const CUSTOMER_AND_ITEMS: &str = r#"
columns.customer_id = { from = "/customer", lookup = { table = "customers", by = "id" } }

[[source.effect]]
kind = "upsert"
when = ["order"]
# accept: unknown_parent
table = "items"
each = "/items"
parent.code = "/code"
key = { place = "item:index" }
columns = { quantity = "item:" }

[[source.effect]]
kind = "delete"
when = ["customer.deleted"]
table = "customers"
key = { id = "/code" }
"#;
const MESSAGE: &str = "[[source.effect]]\nkind = 'message'\nto = 'out'\n[[destination]]\nid = 'out'\nkind = 'file'\npath = 'out'\norder = 'none'";
const TABLES: &str = "create table if not exists customers (id integer primary key);
    create table if not exists orders (code integer primary key, version bigint, customer_id integer, foreign key (customer_id) references customers (id));
    create table if not exists items (code integer, place integer, quantity integer, primary key (code, place))";

fn an_upsert_takes_few_statements(kind: Kind) {
    let counted = Counted::start(kind, UPSERT);
    let alone = counted.apply(1);
    counted.assert_once_each(&alone, &[ADMIT_ALONE, (APPLY, [8, 8, 16])]);
    let batch = counted.apply(BATCH_LEN);
    counted.assert_once_each(&batch, &[ADMIT_BATCH, (APPLY, [8, 12, 16])]);
}

fn an_order_with_items_takes_few_statements(kind: Kind) {
    let counted = Counted::start(kind, &format!("{UPSERT}{CUSTOMER_AND_ITEMS}"));
    counted.store.run("insert into customers values (7)");
    let alone = counted.apply(1);
    counted.assert_once_each(&alone, &[ADMIT_ALONE, (APPLY, [11, 13, 24])]);
    let batch = counted.apply(BATCH_LEN);
    counted.assert_once_each(&batch, &[ADMIT_BATCH, (APPLY, [11, 18, 24])]);
    assert_eq!(counted.store.query("select count(*) from items"), "1000");
}

fn a_message_takes_few_statements(kind: Kind) {
    let counted = Counted::start(kind, MESSAGE);
    let alone = counted.apply(1);
    let settle_alone = (SETTLE, [1, 4, 8]);
    counted.assert_once_each(&alone, &[ADMIT_ALONE, (APPLY, [7, 12, 14]), settle_alone]);

    // Messages are settled while others are being sent, so that may take several transactions.
    let batch = counted.apply(BATCH_LEN);
    counted.assert_once_each(&batch, &[ADMIT_BATCH, (APPLY, [7, 14, 16])]);
    counted.assert_within(&batch, (SETTLE, [4, 4, 8]));
}

fn waiting_events_share_their_statements(kind: Kind) {
    let lookup = format!("{UPSERT}{CUSTOMER_AND_ITEMS}");
    let update = UPSERT.replace("upsert", "update") + "columns.customer_id = '/customer'";
    let foreign_key = format!("{UPSERT}columns.customer_id = '/customer'");
    // Partial events for one row take values from each other.
    let one_row = UPSERT.replace("/code", "/customer").replace(
        "version_column = \"version\"",
        "columns.version = { from = '/absent', missing = 'keep' }",
    ) + "columns.customer_id = { from = '/customer', lookup = { table = 'customers', by = 'id' } }";

    for (effects, own_budgets) in [
        (
            lookup,
            vec![(FIND_AWAITED, [9, 11, 11]), (POSTPONE, [7, 8, 9])],
        ),
        (
            update,
            vec![(FIND_AWAITED, [5, 5, 5]), (POSTPONE, [7, 9, 9])],
        ),
        (
            foreign_key,
            vec![(FIND_AWAITED, [9, 7, 7]), (POSTPONE, [7, 8, 9])],
        ),
        (
            one_row,
            vec![
                (FIND_AWAITED, [10, 11, 11]),
                (NOTE_WAITING, [5, 8, 8]),
                (POSTPONE, [7, 8, 10]),
            ],
        ),
    ] {
        let counted = Counted::start(kind, &effects);
        counted.send(BATCH_LEN);
        counted.wait_for_none("webhook_parcels");
        counted.retry_waiting(); // fills the caches

        // A foreign key may have been dropped, so a worker draws lots, and tries one crowd in 32.
        let is_postponed = |took: &Vec<NamedTransaction>| named(took, APPLY).next().is_none();
        let took = std::iter::repeat_with(|| counted.retry_waiting())
            .take(8)
            .find(is_postponed)
            .expect("waiting events are always tried");

        counted.assert_once_each(&took, &[(READ_CLAIMED, [1; 3]), (READ_WAIT_START, [1; 3])]);
        counted.assert_once_each(&took, &own_budgets);
        let waiting = "select count(*) from webhook_inbox where status_reason = 'waiting_for_row' and attempts = 0";
        assert_eq!(counted.store.query(waiting), BATCH_LEN.to_string());
    }
}

fn named<'t>(
    all: &'t [NamedTransaction],
    step: &'t str,
) -> impl Iterator<Item = &'t NamedTransaction> {
    all.iter()
        .filter(move |transaction| transaction.step == step)
}

/// A server whose statements are recorded.
struct Counted {
    server: Server,
    proxy: Proxy,
    store: TestStore,
    /// Its place in a [`Budget`].
    place: usize,
    started_at: Instant,
    last_version: Cell<usize>,
}

impl Counted {
    fn start(kind: Kind, effects: &str) -> Self {
        let store = TestStore::on(kind);
        let (proxy, url) = store.recorded();
        let settings = store.settings.replace(&store.url, &url);
        let start = Start::new(&format!("{SOURCE}{effects}")).store(&settings);
        let kinds = [Kind::Postgres, Kind::MARIADB, Kind::MYSQL];
        Self {
            started_at: Instant::now(),
            server: start
                .file("schema.sql", TABLES)
                .with_named_transactions()
                .serve(),
            proxy,
            store,
            place: kinds.iter().position(|other| *other == kind).unwrap(),
            last_version: Cell::new(0),
        }
    }

    /// Sends `len` events that update rows, and returns the transactions until all is done.
    fn apply(&self, len: usize) -> Vec<NamedTransaction> {
        let round = || {
            self.send(len);
            self.wait_for_none("webhook_inbox where processing_status <> 'processed'");
            self.wait_for_none("webhook_outbox where processing_status <> 'processed'");
        };
        // The first round creates the rows, and the second fills the caches that an update needs.
        round();
        round();
        self.record(round)
    }

    /// Makes all waiting events due at once, and returns the transactions until they wait again.
    fn retry_waiting(&self) -> Vec<NamedTransaction> {
        const NEVER_MS: i64 = 4_000_000_000_000;
        eventually("no event is due", || {
            self.store.run(&format!(
                "update webhook_inbox set next_attempt_at = {NEVER_MS} where processing_status <> 'processing'"
            ));
            self.count(&format!("webhook_inbox where next_attempt_at < {NEVER_MS} or processing_status = 'processing'")) == "0"
        });
        // After an hour of waiting, the next retry is a minute away.
        self.store
            .run("update webhook_attempts set started_at = started_at - 3600000");

        self.record(|| {
            let due_ms = now_ms();
            self.store.run(&format!(
                "update webhook_inbox set next_attempt_at = {due_ms}"
            ));
            if self.store.kind == Some(Kind::Postgres) {
                self.store.run("notify sekali_events");
            }
            self.wait_for_none(&format!(
                "webhook_inbox where next_attempt_at = {due_ms} or processing_status = 'processing'"
            ));
        })
    }

    /// Returns the transactions that began during `work`.
    /// None may have run for each event of a batch.
    fn record(&self, work: impl Fn()) -> Vec<NamedTransaction> {
        self.proxy.take_transcript();
        work();
        let mut took = self.proxy.named_transactions();

        let caches_may_expire = self.started_at.elapsed() >= CACHED_FOR;
        if caches_may_expire {
            let is_cache_read = |sql: &str| CACHE_READS.iter().any(|piece| sql.contains(piece));
            for transaction in &mut took {
                transaction.statements.retain(|sql| !is_cache_read(sql));
            }
        }
        for NamedTransaction { step, .. } in &took {
            assert!(named(&took, step).count() < BATCH_LEN, "{step}");
        }
        took
    }

    /// Asserts that each name has had one transaction, and so one commit, within its budget.
    #[track_caller]
    fn assert_once_each(&self, took: &[NamedTransaction], budgets: &[Budget]) {
        for budget @ (step, _) in budgets {
            assert_eq!(named(took, step).count(), 1, "{step}: {took:#?}");
            self.assert_within(took, *budget);
        }
    }

    #[track_caller]
    fn assert_within(&self, took: &[NamedTransaction], (step, most): Budget) {
        for NamedTransaction { statements, .. } in named(took, step) {
            let starts: Vec<_> = statements.iter().map(|sql| format!("{sql:.200}")).collect();
            assert!(
                (1..=most[self.place]).contains(&starts.len()),
                "{step} has {} statements: {starts:#?}",
                starts.len()
            );
        }
    }

    fn send(&self, len: usize) {
        self.last_version.update(|version| version + 1);
        let version = self.last_version.get();
        let event = |code| json!({"id": format!("{code}-{version}"), "type": "order", "code": code, "version": version, "customer": 7, "items": vec![version; 5]});
        let body = json!(Vec::from_iter((1000..1000 + len).map(event))).to_string();
        assert_eq!(hook("any", body).send(&self.server).says(), "202 accepted");
    }

    fn count(&self, rows: &str) -> String {
        self.store.query(&format!("select count(*) from {rows}"))
    }

    fn wait_for_none(&self, rows: &str) {
        eventually(rows, || self.count(rows) == "0");
    }
}

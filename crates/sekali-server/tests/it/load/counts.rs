//! The statements and commits of an event. If a change has to raise one, update bench/RESULTS.md with `bench/run counts` too.

use std::thread::sleep;
use std::time::{Duration, Instant};

use sekali_testkit::proxy::Proxy;
use sekali_testkit::wire::Transcript;
use serde_json::json;

use crate::support::{
    Kind, PATIENCE, Server, Start, TestStore, eventually, hook, now_ms, on_each_server,
};

on_each_server! {
    an_upsert_takes_few_statements;
    an_order_with_items_takes_few_statements;
    a_message_takes_few_statements;
    waiting_events_share_their_statements;
}

const BATCH_LEN: usize = 200;
const POLL: &str = "select (select min(coalesce(lease_until";

const SOURCE: &str = r#"
[worker]
count = 1
effect_timeout = "20s"
lease = "2m"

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

/// The most that a round may take.
#[derive(Clone, Copy)]
struct Budget {
    /// On PostgreSQL, MariaDB and MySQL. The last one also holds those that MariaDB gets within a block.
    statements: [usize; 3],
    commits: usize,
}

impl Budget {
    /// On a busy machine, a batch lasts long enough for polls and other timers. A statement for each event still exceeds this by far.
    fn with_timers(self) -> Self {
        budget(self.statements.map(|most| most + 30), self.commits + 2)
    }
}

const fn budget(statements: [usize; 3], commits: usize) -> Budget {
    Budget {
        statements,
        commits,
    }
}

fn an_upsert_takes_few_statements(kind: Kind) {
    Counted::start(kind, UPSERT)
        .assert_applied_within(budget([9, 9, 24], 2), budget([15, 22, 28], 2));
}

fn an_order_with_items_takes_few_statements(kind: Kind) {
    let counted = Counted::start(kind, &format!("{UPSERT}{CUSTOMER_AND_ITEMS}"));
    counted.store.run("insert into customers values (7)");
    counted.assert_applied_within(budget([12, 14, 32], 2), budget([18, 28, 36], 2));
    assert_eq!(counted.store.query("select count(*) from items"), "1000");
}

fn a_message_takes_few_statements(kind: Kind) {
    Counted::start(kind, MESSAGE)
        .assert_applied_within(budget([12, 17, 30], 3), budget([18, 28, 36], 3));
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
    for (effects, most) in [
        (lookup, budget([35, 33, 38], 3)),
        (update, budget([31, 28, 32], 3)),
        (foreign_key, budget([35, 29, 34], 3)),
        (one_row, budget([41, 41, 47], 4)),
    ] {
        let counted = Counted::start(kind, &effects);
        counted.send(BATCH_LEN, 0);
        counted.wait_for_none("webhook_parcels");
        // After an hour of waiting, retries are a minute apart.
        counted
            .store
            .run("update webhook_attempts set started_at = started_at - 3600000");
        let retried = || {
            let soon = now_ms() + 30_000;
            counted.wait_for_none(&format!(
                "webhook_inbox where next_attempt_at < {soon} or processing_status = 'processing'"
            ));
        };
        retried();
        counted.assert_within(most.with_timers(), |_| {
            counted.store.run(&format!(
                "update webhook_inbox set next_attempt_at = {}",
                now_ms()
            ));
            if kind == Kind::Postgres {
                counted.store.run("notify sekali_events");
            }
            retried();
        });
        let waiting = "select count(*) from webhook_inbox where status_reason = 'waiting_for_row' and attempts = 0";
        assert_eq!(counted.store.query(waiting), BATCH_LEN.to_string());
    }
}

/// A server whose statements are recorded.
struct Counted {
    server: Server,
    proxy: Proxy,
    store: TestStore,
    /// Its place in [`Budget::statements`].
    place: usize,
}

impl Counted {
    fn start(kind: Kind, effects: &str) -> Self {
        let store = TestStore::on(kind);
        let (proxy, url) = store.recorded();
        let settings = store.settings.replace(&store.url, &url);
        let start = Start::new(&format!("{SOURCE}{effects}")).store(&settings);
        let kinds = [Kind::Postgres, Kind::MARIADB, Kind::MYSQL];
        Self {
            server: start.file("schema.sql", TABLES).serve(),
            proxy,
            store,
            place: kinds.iter().position(|other| *other == kind).unwrap(),
        }
    }

    fn assert_applied_within(&self, alone: Budget, batch: Budget) {
        for (len, most) in [(1, alone), (BATCH_LEN, batch.with_timers())] {
            self.assert_within(most, |round| {
                self.send(len, len * 1000 + round);
                self.wait_for_none("webhook_inbox where processing_status <> 'processed'");
                self.wait_for_none("webhook_outbox where processing_status <> 'processed'");
            });
        }
    }

    /// Repeats a round until one is within the budget. Periodic work may fall into a round, but nothing makes one cheaper than it is.
    fn assert_within(&self, most: Budget, round: impl Fn(usize)) {
        let (began, mut cheapest) = (Instant::now(), None::<Transcript>);
        for number in (1..).take_while(|number| *number <= 10 || began.elapsed() < PATIENCE) {
            self.proxy.take_transcript();
            round(number);
            sleep(Duration::from_millis(100));
            let mut took = self.proxy.take_transcript();
            took.statements.retain(|sql| !sql.starts_with(POLL));
            if took.statements.len() <= most.statements[self.place] && took.commits <= most.commits
            {
                return assert!(took.commits > 0, "nothing was recorded");
            }
            cheapest = cheapest
                .into_iter()
                .chain([took])
                .min_by_key(|took| took.statements.len());
        }
        let Transcript {
            statements,
            commits,
            ..
        } = cheapest.unwrap();
        let starts: Vec<_> = statements.iter().map(|sql| format!("{sql:.200}")).collect();
        panic!(
            "{} statements, {commits} commits: {starts:#?}",
            starts.len()
        );
    }

    fn send(&self, len: usize, version: usize) {
        let event = |code| json!({"id": format!("{code}-{version}"), "type": "order", "code": code, "version": version, "customer": 7, "items": vec![version; 5]});
        let body = json!(Vec::from_iter((1000..1000 + len).map(event))).to_string();
        assert_eq!(hook("any", body).send(&self.server).says(), "202 accepted");
    }

    fn wait_for_none(&self, rows: &str) {
        eventually(rows, || {
            self.store.query(&format!("select count(*) from {rows}")) == "0"
        });
    }
}

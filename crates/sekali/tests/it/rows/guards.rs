//! A state's column may have a value that Sekali did not write.

use std::sync::Mutex;

use sekali_db::{Conn, Transaction};
use sekali_repair::corrections::Erase;
use sekali_repair::prune::{Cursor, Prune, Retention};
use serde_json::json;
use tokio::sync::oneshot;

use super::{Shop, app, assert_names};
use crate::support::store_name;

const TABLES: &str = "create table orders (code varchar(20) primary key, status varchar(20) not null, reference varchar(20));
create table copy (code varchar(20) primary key, status varchar(20) not null, reference varchar(20));
insert into orders values ('paid', 'paid', 'before'), ('shipped', 'Shipped', 'before'), ('open', 'UNPAID', 'before')";

const PAYMENT: &str = "kind = 'upsert', when = ['payment'], table = 'orders', key.code = '/order', \
columns = { status = '/status', reference = '/id' }, \
states = { state = '/status', attempt = '/id', order = ['UNPAID', 'EXPIRED', 'PAID', 'PARTIAL_REFUND', 'REFUND'], \
paid = ['PAID'], refunded = ['PARTIAL_REFUND', 'REFUND'], failed = ['EXPIRED'], keep = ['SHIPPED'] }";

impl Shop {
    async fn pay(&self, at: i64, order: &str, attempt: &str, status: &str) -> String {
        let body = json!({ "order": order, "status": status });
        self.send(at, "payment", attempt, body).await
    }

    async fn shows(&self, order: &str) -> String {
        let sql = format!("select status, reference from orders where code = '{order}'");
        self.rows(&sql).await
    }

    async fn set(&self, order: &str, status: &str) {
        let sql = format!("update orders set status = '{status}' where code = '{order}'");
        self.rig.script(&sql).await.unwrap();
    }
}

#[tokio::test]
async fn a_row_that_was_paid_elsewhere_takes_only_events_with_money() {
    let shop = Shop::open(TABLES, PAYMENT).await;
    shop.pay(1, "paid", "a", "UNPAID").await;
    let expired = shop.pay(2, "paid", "a", "EXPIRED").await;
    assert_eq!(shop.shows("paid").await, "paid before");
    let decisions = shop
        .rig
        .column("select decisions from webhook_attempts")
        .await;
    assert_names(
        &decisions,
        &["status shows a payment that no event has reported"],
    );
    shop.redrive(&expired).await;
    shop.rebuild("orders").await;
    assert_eq!(shop.shows("paid").await, "paid before");
    shop.pay(3, "paid", "b", "REFUND").await;
    assert_eq!(shop.shows("paid").await, "REFUND b");
}

#[tokio::test]
async fn the_guard_holds_for_a_row_that_is_marked_as_paid_between_two_events() {
    let shop = Shop::open(TABLES, PAYMENT).await;
    shop.pay(1, "open", "a", "UNPAID").await;
    shop.set("open", "PAID").await;
    shop.pay(2, "open", "a", "EXPIRED").await;
    assert_eq!(shop.shows("open").await, "PAID a");
    // It is no payment attempt, so it ends with the value.
    shop.set("open", "UNPAID").await;
    shop.pay(3, "open", "b", "EXPIRED").await;
    assert_eq!(shop.shows("open").await, "EXPIRED b");
}

#[tokio::test]
async fn an_attempt_that_was_seen_paid_can_still_be_voided() {
    for times in [[1, 2], [2, 1]] {
        let shop = Shop::open(TABLES, PAYMENT).await;
        for at in times {
            let status = if at == 1 { "PAID" } else { "EXPIRED" };
            shop.pay(at, "paid", "a", status).await;
            shop.pay(at, "shipped", "b", status).await;
        }
        assert_eq!(shop.shows("paid").await, "EXPIRED a", "{times:?}");
        assert_eq!(shop.shows("shipped").await, "EXPIRED b", "{times:?}");
    }
}

#[tokio::test]
async fn the_applications_value_stays_until_a_full_refund() {
    let other = "kind = 'update', when = ['order'], table = 'orders', key.code = '/id', columns = { status = '/status', reference = '/id' }";
    let shop = Shop::open(TABLES, &format!("{PAYMENT}\n{other}")).await;
    for (at, attempt, status) in [
        (1, "a", "EXPIRED"),
        (2, "b", "PAID"),
        (3, "b", "PARTIAL_REFUND"),
    ] {
        shop.pay(at, "shipped", attempt, status).await;
        shop.rebuild("orders").await;
        let reference = if at == 1 { "before" } else { attempt };
        assert_eq!(shop.shows("shipped").await, format!("Shipped {reference}"));
    }
    shop.send(4, "order", "shipped", json!({ "status": "NEW" }))
        .await;
    assert_eq!(shop.shows("shipped").await, "Shipped shipped");
    shop.pay(5, "shipped", "b", "REFUND").await;
    assert_eq!(shop.shows("shipped").await, "REFUND b");
    // The application has seen the refund, and has the last word.
    shop.set("shipped", "SHIPPED").await;
    shop.rebuild("orders").await;
    assert_eq!(shop.shows("shipped").await, "SHIPPED b");
}

#[tokio::test]
async fn a_rebuild_leaves_a_row_that_was_marked_as_paid_after_a_reversal() {
    for reversal in ["REFUND", "EXPIRED"] {
        let shop = Shop::open(TABLES, PAYMENT).await;
        shop.pay(1, "open", "a", "PAID").await;
        shop.pay(2, "open", "a", reversal).await;
        shop.set("open", "PAID").await;
        shop.pay(3, "open", "b", "EXPIRED").await;
        let rebuild = shop.rebuilding("orders", "orders").await;
        rebuild.pass(None, |_| {}).await.unwrap();
        assert_eq!(shop.shows("open").await, "PAID a", "{reversal}");
        assert_eq!(rebuild.report().guarded.examples, ["code = \"open\""]);
    }
}

#[tokio::test]
async fn each_column_that_has_a_part_of_the_state_is_guarded() {
    let tables = "create table orders (code varchar(20) primary key, status varchar(20), payment varchar(20), is_paid boolean);
        insert into orders values ('a', 'complete', null, null), ('b', null, 'PAID', null), ('c', null, null, true),
            ('d', 'SHIPPED', 'unpaid', false), ('e', 'open', 'unpaid', false)";
    let effect = "kind = 'update', table = 'orders', key.code = '/order', \
        columns = { status = '/status', payment = '/payment', is_paid = { jq = '.payment == \"paid\"' } }, \
        states = { state = '{/status}:{/payment}', attempt = '/id', order = ['open:*', 'complete:paid'], paid = ['complete:paid'], keep = ['SHIPPED'] }";
    let shop = Shop::open(tables, effect).await;
    for order in ["a", "b", "c", "d", "e"] {
        let body = json!({ "order": order, "status": "expired", "payment": "unpaid" });
        shop.send(1, "session", order, body).await;
    }
    let body = json!({ "order": "d", "status": "complete", "payment": "paid" });
    shop.send(2, "session", "another", body).await;
    for _ in 0..2 {
        assert_eq!(
            shop.rows("select status, payment from orders order by code")
                .await,
            "complete -, - PAID, - -, SHIPPED paid, expired unpaid"
        );
        shop.rebuild("orders").await;
    }
}

#[tokio::test]
async fn a_late_event_loses_after_the_states_column_was_renamed() {
    let shop = Shop::open(TABLES, PAYMENT).await;
    shop.pay(2, "open", "a", "PAID").await;
    shop.rig
        .script("alter table orders rename column status to state")
        .await
        .unwrap();
    let renamed = PAYMENT.replace("{ status = ", "{ state = ");
    let shop = shop.reconfigure(|| app(&renamed)).await;
    shop.pay(1, "open", "a", "UNPAID").await;
    shop.pay(3, "open", "b", "EXPIRED").await;
    let state = "select state from orders where code = 'open'";
    assert_eq!(shop.rows(state).await, "PAID");
    shop.pay(4, "open", "a", "REFUND").await;
    assert_eq!(shop.rows(state).await, "REFUND");
}

#[tokio::test]
async fn a_void_is_written_if_the_entity_takes_another_attempt_for_the_writer() {
    // The order is the entity, and its newest event is not the one that the row shows.
    let by_order = PAYMENT.replace("'/id'", "'/try'");
    let second_key = "\nkind = 'update', when = ['other'], table = 'orders', key.reference = '/id', columns.status = '/status'";
    for (effects, table) in [
        (by_order.clone(), "sales"),
        (by_order + second_key, "orders"),
    ] {
        let report = |attempt, status| json!({ "order": "o", "try": attempt, "status": status });
        let mut shop = Shop::open(TABLES, &effects).await;
        shop.send(5, "payment", "o", report("b", "EXPIRED")).await;
        shop.send(1, "payment", "o", report("a", "PAID")).await;
        if table == "sales" {
            shop.rig
                .script("alter table orders rename to sales")
                .await
                .unwrap();
            shop = shop
                .reconfigure(|| app(&effects.replace("orders", table)))
                .await;
            shop.rebuild(table).await;
        }
        shop.send(2, "payment", "o", report("a", "EXPIRED")).await;
        let sql = format!("select status, reference from {table} where code = 'o'");
        assert_eq!(shop.rows(&sql).await, "EXPIRED b", "{table}");
    }
}

#[tokio::test]
async fn a_rebuild_into_another_table_honours_the_guards() {
    let shop = Shop::open(TABLES, PAYMENT).await;
    shop.pay(1, "paid", "a", "EXPIRED").await;
    shop.pay(2, "shipped", "b", "PAID").await;
    shop.pay(3, "open", "c", "EXPIRED").await;
    let rebuild = shop.rebuilding("orders", "copy").await;
    rebuild.pass(None, |_| {}).await.unwrap();
    assert_eq!(
        shop.rows("select * from copy order by code").await,
        "open EXPIRED c, paid paid before, shipped Shipped b"
    );
}

#[tokio::test]
async fn each_event_of_a_batch_sees_the_writes_of_the_earlier_ones() {
    let ship = "kind = 'sql', when = ['parcel'], order = 'none', no_row = 'skip', statements = [\"update orders set status = 'SHIPPED' where reference = 'before'\"]";
    let effects = format!("{PAYMENT}\n{ship}");
    let mut shop = Shop::open(TABLES, &effects).await;
    shop.rig.workers = 0;
    let mut shop = shop.reconfigure(|| app(&effects)).await;
    let events = [
        ("paid", "a", "EXPIRED"),
        ("shipped", "b", "REFUND"),
        ("new", "c", "UNPAID"),
        ("shipped", "d", "PAID"),
        ("", "parcel", ""),
        ("open", "e", "PAID"),
    ];
    for (at, (order, entity, status)) in (1..).zip(events) {
        let kind = if entity == "parcel" {
            entity
        } else {
            "payment"
        };
        shop.admit(
            at,
            kind,
            entity,
            json!({ "order": order, "status": status }),
        )
        .await;
    }
    shop.rig.workers = 1;
    let shop = shop.reconfigure(|| app(&effects)).await;
    shop.rig.drain().await;
    assert_eq!(
        shop.rows("select * from orders order by code").await,
        "new UNPAID c, open SHIPPED e, paid SHIPPED before, shipped PAID d"
    );
    assert_eq!(shop.rig.batches.rolled_back(), [0; 0]);
}

/// Runs a statement, signals the test, and waits for its signal before it commits.
struct SlowClerk {
    sql: &'static str,
    signals: Mutex<Option<(oneshot::Sender<()>, oneshot::Receiver<()>)>>,
}

impl Transaction for SlowClerk {
    type Output = ();
    const STEP: &'static str = "mark an order as paid";

    async fn run(&self, conn: &mut Conn<'_>) -> sekali_db::error::Result<()> {
        conn.execute(self.sql, &[]).await.unwrap();
        let (written, commit) = self.signals.lock().unwrap().take().unwrap();
        written.send(()).unwrap();
        commit.await.unwrap();
        Ok(())
    }
}

impl Shop {
    /// Starts `work` while a transaction has run `sql`. Once the work waits for that transaction,
    /// this runs `meanwhile`, and commits the transaction.
    async fn beside_clerk(&self, sql: &'static str, work: impl Future, meanwhile: Option<&str>) {
        let (written, is_written) = oneshot::channel();
        let (commit, commits) = oneshot::channel();
        let store = self.rig.engine.store().clone();
        let signals = Mutex::new(Some((written, commits)));
        let clerk = tokio::spawn(async move { store.write(SlowClerk { sql, signals }).await });
        is_written.await.unwrap();
        tokio::join!(work, async {
            self.rig.blocked().await;
            if let Some(sql) = meanwhile {
                self.rig.script(sql).await.unwrap();
            }
            commit.send(()).unwrap();
        });
        clerk.await.unwrap().unwrap();
        self.retry().await;
    }
}

#[tokio::test]
async fn the_guard_waits_for_a_transaction_that_is_writing_the_row() {
    if store_name() == "sqlite" {
        return;
    }
    let shop = Shop::open(TABLES, PAYMENT).await;
    let cases = [
        (
            "update orders set status = 'PAID' where code = 'open'",
            "open",
            "EXPIRED",
            "PAID before",
        ),
        (
            "insert into orders values ('a', 'PAID', 'own')",
            "a",
            "EXPIRED",
            "PAID own",
        ),
        (
            "insert into orders values ('b', 'SHIPPED', 'own')",
            "b",
            "PAID",
            "SHIPPED b",
        ),
        (
            "insert into orders values ('c', 'UNPAID', 'own')",
            "c",
            "EXPIRED",
            "EXPIRED c",
        ),
    ];
    for (sql, order, status, expected) in cases {
        shop.beside_clerk(sql, shop.pay(1, order, order, status), None)
            .await;
        assert_eq!(shop.shows(order).await, expected, "{sql}");
    }
    shop.rig
        .script("delete from orders where code = 'c'")
        .await
        .unwrap();
    let rebuild = shop.rebuilding("orders", "orders").await;
    let sql = "insert into orders values ('c', 'PAID', 'own')";
    shop.beside_clerk(sql, rebuild.pass(None, |_| {}), None)
        .await;
    assert_eq!(shop.shows("c").await, "PAID own");
}

#[tokio::test]
async fn a_row_that_appears_after_its_guard_was_read_is_not_overwritten() {
    if store_name() == "sqlite" {
        return;
    }
    // The first effect waits for the clerk, between the guard's read and the write.
    let waits =
        "kind = 'update', table = 'orders', key.code = 'literal:open', columns.reference = '/id'";
    for kind in ["upsert", "update"] {
        let effects = format!("{waits}\n{}", PAYMENT.replace("upsert", kind));
        let shop = Shop::open(TABLES, &effects).await;
        shop.beside_clerk(
            "update orders set status = 'NEW' where code = 'open'",
            shop.pay(1, "a", "a", "EXPIRED"),
            Some("insert into orders values ('a', 'PAID', 'own')"),
        )
        .await;
        assert_eq!(shop.shows("a").await, "PAID own", "{kind}");
        assert_eq!(shop.state("e1").await, "processed", "{kind}");
    }
}

#[tokio::test]
async fn an_earlier_effect_may_create_the_guarded_row() {
    let creates = "kind = 'upsert', table = 'orders', key.code = '/order', columns.status = { from = 'literal:NEW', insert_only = true }";
    for kind in ["upsert", "update"] {
        let effects = format!("{creates}\n{}", PAYMENT.replace("upsert", kind));
        let shop = Shop::open(TABLES, &effects).await;
        shop.pay(1, "new", "a", "UNPAID").await;
        assert_eq!(shop.shows("new").await, "UNPAID a", "{kind}");
        assert_eq!(shop.rig.batches.rolled_back(), [0; 0]);
    }
}

/// Returns the effect with `keep_after_payment` in place of `keep`, and with a second paid state.
fn keeping_after_payment() -> String {
    PAYMENT
        .replace("keep = ['SHIPPED']", "keep_after_payment = true")
        .replace("'EXPIRED', 'PAID',", "'EXPIRED', 'PAID', 'SETTLED',")
        .replace(
            "'PARTIAL_REFUND', 'REFUND'], paid",
            "'PARTIAL_REFUND', 'REFUND', 'pack*'], paid",
        )
        .replace("paid = ['PAID']", "paid = ['SETTLED', 'PAID']")
}

#[tokio::test]
async fn any_value_that_the_shop_writes_after_a_payment_stays_until_the_money_goes_back() {
    for reversal in ["REFUND", "EXPIRED"] {
        let shop = Shop::open(TABLES, &keeping_after_payment()).await;
        shop.set("open", "in the cart").await;
        let capture = shop.pay(1, "open", "a", "PAID").await;
        assert_eq!(shop.shows("open").await, "PAID a");

        shop.set("open", "packed").await;
        shop.pay(2, "open", "a", "SETTLED").await;
        shop.pay(3, "open", "b", "EXPIRED").await;
        shop.pay(4, "open", "a", "PARTIAL_REFUND").await;
        shop.redrive(&capture).await;
        assert_eq!(shop.shows("open").await, "packed a");
        shop.rebuild("orders").await;
        assert_eq!(shop.shows("open").await, "packed a");

        shop.pay(5, "open", "a", reversal).await;
        assert_eq!(shop.shows("open").await, format!("{reversal} a"));

        // The order is open again, and its next payment counts like the first.
        shop.set("open", "in the cart").await;
        shop.rebuild("orders").await;
        assert_eq!(shop.shows("open").await, "in the cart a");
        shop.pay(6, "open", "c", "PAID").await;
        assert_eq!(shop.shows("open").await, "PAID c");
    }
}

#[tokio::test]
async fn a_translated_state_is_no_value_of_the_shop() {
    let effect = keeping_after_payment().replace(
        "status = '/status'",
        "status = { jq = '\"is \" + .status' }",
    );
    let shop = Shop::open(TABLES, &effect).await;
    shop.pay(1, "open", "a", "PAID").await;
    shop.pay(2, "open", "a", "SETTLED").await;
    assert_eq!(shop.shows("open").await, "is SETTLED a");
    shop.set("open", "packed").await;
    shop.pay(3, "open", "a", "SETTLED").await;
    assert_eq!(shop.shows("open").await, "packed a");
}

#[tokio::test]
async fn a_value_is_not_kept_until_a_payment_has_written_its_column() {
    let only_settled = "status = { jq = '.status | select(. == \"SETTLED\")', missing = 'keep' }";
    let effect = keeping_after_payment().replace("status = '/status'", only_settled);
    let shop = Shop::open(TABLES, &effect).await;
    shop.set("open", "in the cart").await;
    shop.pay(1, "open", "a", "PAID").await;
    shop.pay(2, "open", "a", "SETTLED").await;
    assert_eq!(shop.shows("open").await, "SETTLED a");
}

#[tokio::test]
async fn a_value_in_the_order_of_states_gives_way_to_a_second_payment() {
    let shop = Shop::open(TABLES, &keeping_after_payment()).await;
    shop.pay(1, "open", "a", "PAID").await;
    shop.set("open", "unpaid").await;
    shop.pay(3, "open", "b", "PAID").await;
    shop.pay(2, "open", "a", "REFUND").await;
    assert_eq!(shop.shows("open").await, "PAID b");
}

#[tokio::test]
async fn a_value_is_kept_after_a_payment_that_waited_for_its_order_on_any_node() {
    let effect = keeping_after_payment().replace("'upsert'", "'update'");
    let shop = Shop::open(TABLES, &effect).await;
    let _other = match store_name().as_str() {
        "sqlite" => None,
        _ => Some(shop.rig.second_node(app(&effect)).await),
    };
    let capture = shop.pay(1, "late", "a", "PAID").await;
    assert_eq!(shop.state(&capture).await, "received waiting_for_row");
    shop.rig
        .script("insert into orders values ('late', 'in the cart', 'before')")
        .await
        .unwrap();
    shop.retry().await;
    assert_eq!(shop.shows("late").await, "PAID a");

    shop.set("late", "packed").await;
    shop.pay(2, "late", "a", "SETTLED").await;
    assert_eq!(shop.shows("late").await, "packed a");
}

#[tokio::test]
async fn a_value_is_kept_after_a_payment_from_before_the_setting() {
    let effect = keeping_after_payment();
    let without = effect.replace("keep_after_payment = true", "keep_after_payment = false");
    let shop = Shop::open(TABLES, &without).await;
    shop.pay(1, "open", "a", "PAID").await;
    shop.set("open", "packed").await;

    let shop = shop.reconfigure(|| app(&effect)).await;
    shop.pay(2, "open", "a", "SETTLED").await;
    assert_eq!(shop.shows("open").await, "packed a");
}

#[tokio::test]
async fn a_value_is_kept_after_a_payment_whose_payload_is_pruned() {
    let shop = Shop::open(TABLES, &keeping_after_payment()).await;
    shop.pay(1, "open", "a", "PAID").await;
    shop.set("open", "packed").await;

    shop.rig.clock.advance(10_000);
    let prune = Prune {
        retention: Retention {
            payloads_ms: Some(5_000),
            audit_ms: None,
            keys_ms: None,
        },
        of_sources: Default::default(),
        batch_len: 100,
        from: Cursor::default(),
    };
    let (pruned, _) = shop.rig.engine.store().write(prune).await.unwrap();
    assert_eq!(pruned.payloads, 1);

    let settlement = shop.pay(2, "open", "a", "SETTLED").await;
    assert_eq!(shop.rig.event(&settlement).await.status, "processed");
    assert_eq!(shop.shows("open").await, "packed a");
    shop.pay(3, "open", "a", "REFUND").await;
    assert_eq!(shop.shows("open").await, "REFUND a");
}

#[tokio::test]
async fn a_value_is_kept_after_a_payment_that_was_erased() {
    let shop = Shop::open(TABLES, &keeping_after_payment()).await;
    let capture = shop.pay(1, "open", "a", "PAID").await;
    shop.set("open", "packed").await;
    let seq = shop.rig.event(&capture).await.seq;
    shop.rig.engine.store().write(Erase { seq }).await.unwrap();

    shop.pay(2, "open", "a", "SETTLED").await;
    assert_eq!(shop.shows("open").await, "packed a");
}

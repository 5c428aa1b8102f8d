//! Orders that are paid, expire or are refunded. Midtrans has no log.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha512};

use super::{History, Setup, Story, for_each_seed};
use crate::import::SECRET;
use crate::import::stripe::reply;
use crate::support::{TestStore, TlsServer, hook, now};

const TYPES: [&str; 2] = ["settlement", "refund"];
const ORDERS: usize = 30;

#[test]
#[ignore = "needs Python"]
fn without_a_log_in_python() {
    for_each_seed(play);
}

/// The present state of each transaction, by its order's id and by its own.
type Transactions = Arc<Mutex<BTreeMap<String, Value>>>;

fn serve(transactions: Transactions) -> u16 {
    let server = TlsServer::answering(TcpListener::bind("127.0.0.1:0").unwrap(), move |request| {
        let id = request.route.split('/').nth(2).unwrap();
        let found = transactions.lock().unwrap().get(id).cloned();
        reply(200, &found.unwrap_or(json!({ "status_code": "404" })))
    });
    server.port
}

/// Puts an order into a state, `age` seconds ago, and returns the notification.
fn change(transactions: &Transactions, order: &str, status: &str, age: i64) -> Value {
    let code = match status {
        "pending" => "201",
        "expire" => "202",
        _ => "200",
    };
    let in_jakarta = jiff::Timestamp::from_second(now() - age + 7 * 3600).unwrap();
    let time = in_jakarta.strftime("%Y-%m-%d %H:%M:%S").to_string();
    let mut all = transactions.lock().unwrap();
    let mut transaction = all.get(order).cloned().unwrap_or(json!({
        "order_id": order, "transaction_id": format!("tx-{order}"), "transaction_time": time, "gross_amount": "10000.00",
        "payment_type": "bank_transfer", "fraud_status": "accept",
    }));

    transaction["transaction_status"] = status.into();
    transaction["status_code"] = code.into();
    transaction["signature_key"] =
        hex::encode(Sha512::digest(format!("{order}{code}10000.00{SECRET}"))).into();
    match status {
        "settlement" => transaction["settlement_time"] = time.into(),
        "refund" => {
            transaction["refund_amount"] = "10000.00".into();
            transaction["refunds"] = json!([{ "refund_chargeback_id": 1, "created_at": time }]);
        }
        _ => {}
    }
    all.insert(order.to_owned(), transaction.clone());
    all.insert(format!("tx-{order}"), transaction.clone());
    transaction
}

fn play(story: Story, mut random: fastrand::Rng) {
    let (store, transactions) = (TestStore::sqlite(), Transactions::default());
    let setup = Setup {
        preset: "midtrans",
        flags: "--table orders",
        schema: "create table orders (order_id varchar(64) primary key, status varchar(20), created_at timestamp default current_timestamp);",
        api: format!("url = 'https://localhost:{}'", serve(transactions.clone())),
        types: &TYPES,
        id: "/order_id",
    };
    let mut history = History::start(&store, &setup);
    let address = history.shop.server.address().to_owned();
    let notify = |body: &Value| {
        assert_eq!(
            hook("", body.to_string())
                .to("shop")
                .send_to(&address)
                .unwrap()
                .status,
            200
        )
    };

    // The earlier handler has paid these. It has marked only some of them in the table.
    let earlier_orders = if story == Story::FirstRefundLost {
        0
    } else {
        4
    };
    for (number, row_status) in (0..earlier_orders).zip(["settlement", "pending"].iter().cycle()) {
        let order = format!("old-{number}");
        change(&transactions, &order, "settlement", 3600);
        store.run(&format!(
            "insert into orders (order_id, status) values ('{order}', '{row_status}')"
        ));
        history.expect("settlement", &order);
        history.pay_elsewhere("settlement", &order);
    }

    let mut loses_refund = story == Story::FirstRefundLost;
    let mut retries = Vec::new();
    for number in 0..ORDERS {
        let order = format!("order-{number:02}");
        store.run(&format!(
            "insert into orders (order_id, status) values ('{order}', 'pending')"
        ));
        let lives = [
            &["pending", "expire"][..],
            &["pending", "settlement"],
            &["pending", "settlement", "refund"],
        ];
        for &status in random.choice(lives).unwrap() {
            let notification = change(&transactions, &order, status, 0);
            if TYPES.contains(&status) {
                history.expect(status, &order);
            }
            match random.u8(..10) {
                _ if status == "refund" && std::mem::take(&mut loses_refund) => {}
                0 => {}
                1 => retries.push(notification),
                _ => notify(&notification),
            }
        }
    }

    // An order from before Sekali is refunded, and that notification is lost.
    if earlier_orders > 0 {
        change(&transactions, "old-0", "refund", -1);
        history.expect("refund", "old-0");
    }

    history.wait_for_schedule("import.finished");
    store.run("insert into orders (order_id, status) values ('queued', 'pending')");
    history.expect("settlement", "queued");
    History::import_during_backlog(&history.shop, || {
        notify(&change(&transactions, "queued", "settlement", 0));
        vec!["queued".to_owned()]
    });
    retries.iter().for_each(notify);

    // That import has only looked. The operator runs the one that `status` names.
    let status = history.assert_status_tells(&TYPES, false);
    if status.contains("--yes") {
        history.shop.succeeds(&history.shop.remedy("import"));
    }

    // What the API no longer shows, or the old handler may have booked, is booked by hand.
    let status = history.assert_status_tells(&TYPES, false);
    let missing = history.missing(&TYPES);
    let named = status
        .split_once("entities: ")
        .map(|(_, rest)| rest.lines().next().unwrap());
    for order in named.into_iter().flat_map(|ids| ids.split(", ")) {
        let mut lacking = missing
            .iter()
            .filter_map(|entry| entry.strip_suffix(&format!("|{order}")));
        let event_type = lacking
            .next()
            .unwrap_or_else(|| panic!("{order} lacks nothing:\n{status}"));
        history.pay_elsewhere(event_type, order);
    }
    if named.is_some() {
        history
            .shop
            .succeeds(&history.shop.remedy("sources dismiss"));
    }

    history.shop.succeeds("import shop --yes");
    assert_eq!(history.missing(&TYPES), [].into(), "{status}");
    history.assert_status_tells(&TYPES, false);
}

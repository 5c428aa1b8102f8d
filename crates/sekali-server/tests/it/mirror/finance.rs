//! Runs the queries of `docs/use/finance.md` on a mirror whose answers are worked out by hand.

use serde_json::{Value, json};

use super::account::Account;
use super::{Api, Mirrored, Provider, list};
use crate::docs::{manual, section};
use crate::support::{Kind, TestStore, now};

const DAY: i64 = 86_400;

/// Mirrors the account with its events, and runs the query of a section.
fn answer(api: Api, title: &str) -> String {
    let mut store = TestStore::on(Kind::Postgres);
    store.settings += "\nschema = 'sekali'";
    let shop = Mirrored::filled(&store, api, "mirror = true");
    let events = shop.api.account().log.clone();
    events.iter().for_each(|event| shop.deliver(event));

    let page = manual("use/finance");
    let query = |text: &str| {
        text.split("```")
            .nth(1)
            .unwrap()
            .trim_start_matches("sql")
            .to_owned()
    };
    store.query(&(query(&page) + &query(section(&page, title))))
}

fn item(id: &str, quantity: i64, price: Value) -> Value {
    json!({ "id": id, "quantity": quantity, "price": price })
}

fn price(amount: Option<i64>, count: i64, interval: &str) -> Value {
    let recurring =
        json!({ "interval": interval, "interval_count": count, "usage_type": "licensed" });
    json!({ "id": "price_flat", "currency": "eur", "unit_amount": amount, "recurring": recurring })
}

/// Adds a subscription. Its item's id is also its currency, and says where its discounts are.
fn subscribe(account: &mut Account, mut item: Value, status: &str, coupons: &[&str]) {
    let name = &item["id"].as_str().unwrap().to_owned();
    item["price"]["currency"] = json!(name);
    let mut subscription =
        json!({ "customer": format!("cus_{name}"), "status": status, "discounts": [] });
    for (number, coupon) in coupons.iter().enumerate() {
        let id = format!("di_{name}_{number}");
        let mut discount =
            json!({ "id": id, "source": { "coupon": coupon }, "customer": format!("cus_{name}") });
        if name == "k_customer" {
            account.add(
                "customer",
                "cus_k_customer",
                json!({ "discount": discount }),
            );
            continue;
        }
        discount["subscription"] = json!(name);
        discount["end"] = json!((name == "l_ended").then(|| now() - DAY));
        if name == "j_item" {
            discount["subscription_item"] = json!(name);
            item["discounts"] = json!([id]);
        } else {
            subscription["discounts"]
                .as_array_mut()
                .unwrap()
                .push(json!(id));
        }
        account.add("discount", &id, discount);
    }
    subscription["items"] = list([item]);
    account.add("subscription", name, subscription);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn monthly_recurring_revenue_on_postgres() {
    let api = Api::start(Provider::Stripe);
    let mut account = api.account();
    let tiers = json!([{ "up_to": 10, "unit_amount_decimal": "100", "flat_amount_decimal": "50" }, { "up_to": null, "unit_amount_decimal": "10" }]);
    let [volume, graduated] = ["volume", "graduated"].map(|mode| {
        account.add(
            "price",
            mode,
            json!({ "active": true, "tiers_mode": mode, "tiers": tiers }),
        );
        let mut price = price(None, 1, "month");
        price["id"] = json!(mode);
        price
    });
    account
        .add(
            "coupon",
            "HALF",
            json!({ "percent_off": 50, "duration": "forever" }),
        )
        .add(
            "coupon",
            "FREE",
            json!({ "percent_off": 100, "duration": "repeating" }),
        )
        .add(
            "coupon",
            "ONCE",
            json!({ "percent_off": 50, "duration": "once" }),
        )
        .add(
            "coupon",
            "MINUS",
            json!({ "amount_off": 1200, "duration": "forever" }),
        );

    // Each subscription has a currency of its own, so that the answer has a line for it.
    let monthly = || price(Some(1000), 1, "month");
    let mut expected = Vec::new();
    for (name, status, quantity, price, coupons, revenue) in [
        ("a_plain", "active", 3, monthly(), &[][..], "3000|0"),
        (
            "b_quarterly",
            "past_due",
            1,
            price(Some(900), 3, "month"),
            &[],
            "300|0",
        ),
        (
            "c_yearly",
            "active",
            1,
            price(Some(12_000), 1, "year"),
            &["MINUS"],
            "900|0",
        ),
        (
            "d_stacked",
            "active",
            1,
            monthly(),
            &["HALF", "HALF"],
            "250|0",
        ),
        ("e_free", "active", 1, monthly(), &["FREE"], "0|0"),
        ("f_once", "active", 1, monthly(), &["ONCE"], "1000|0"),
        ("g_deleted", "active", 1, monthly(), &["GONE"], "1000|1"),
        ("h_volume", "active", 12, volume, &[], "120|0"),
        ("i_graduated", "active", 12, graduated, &[], "1070|0"),
        ("j_item", "active", 1, monthly(), &["HALF"], "500|0"),
        ("k_customer", "active", 1, monthly(), &["HALF"], "500|0"),
        ("l_ended", "active", 1, monthly(), &["HALF"], "1000|0"),
        ("m_trial", "trialing", 1, monthly(), &[], ""),
        ("n_cancelled", "canceled", 1, monthly(), &[], ""),
    ] {
        subscribe(&mut account, item(name, quantity, price), status, coupons);
        expected.extend((!revenue.is_empty()).then(|| format!("{name}|{revenue}")));
    }

    // This discount was replaced, and no event has reported its deletion.
    let replaced = json!({ "source": { "coupon": "HALF" }, "subscription": "a_plain" });
    account.add("discount", "di_replaced", replaced).change(
        "customer.discount.created",
        "di_replaced",
        json!({}),
    );
    drop(account);
    assert_eq!(
        answer(api, "Monthly recurring revenue"),
        expected.join("\n")
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn churn_on_postgres() {
    let today = jiff::Timestamp::from_second(now())
        .unwrap()
        .to_zoned_datetime(jiff::tz::TimeZone::UTC);
    let last_month = today
        .first_of_month()
        .unwrap()
        .yesterday()
        .unwrap()
        .first_of_month()
        .unwrap();
    let day = |days: i64| last_month.timestamp().as_second() + days * DAY;

    let api = Api::start(Provider::Stripe);
    for (id, fields) in [
        (
            "stays",
            json!({ "status": "active", "start_date": day(-10) }),
        ),
        (
            "stays_too",
            json!({ "status": "active", "start_date": day(-10) }),
        ),
        (
            "ends_later",
            json!({ "status": "canceled", "start_date": day(-10), "ended_at": day(33) }),
        ),
        (
            "ends",
            json!({ "status": "canceled", "start_date": day(-10), "ended_at": day(10) }),
        ),
        (
            "new",
            json!({ "status": "canceled", "start_date": day(5), "ended_at": day(10) }),
        ),
        (
            "trial",
            json!({ "status": "canceled", "start_date": day(-10), "trial_end": day(10), "ended_at": day(10) }),
        ),
        (
            "unpaid",
            json!({ "status": "incomplete_expired", "start_date": day(-10) }),
        ),
    ] {
        api.account().add("subscription", id, fields);
    }
    assert_eq!(
        answer(api, "Churn"),
        format!("{}|4|1|25.0", last_month.date())
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn revenue_by_product_on_postgres() {
    let line = |product: &str, amount: i64, discount: i64| json!({ "id": product, "amount": amount, "discount_amounts": [{ "amount": discount }], "pricing": { "price_details": { "product": product } } });
    let bought = json!({ "id": "li_1", "amount_total": 550, "amount_tax": 50, "price": { "product": "prod_b" } });
    let api = Api::start(Provider::Stripe);
    api.account()
        .add("product", "prod_a", json!({ "name": "Plan" }))
        .add("product", "prod_b", json!({ "name": "Credits" }))
        // A fifth of the invoice is tax.
        .add("invoice", "in_1", json!({ "total": 5000, "lines": list([line("prod_a", 4000, 1000), line("prod_b", 1000, 0)]) }))
        .add("invoice_payment", "inpay_1", json!({ "invoice": "in_1", "status": "paid", "payment": { "payment_intent": "pi_1" } }))
        .add("checkout_session", "cs_1", json!({ "mode": "payment", "payment_intent": "pi_2", "amount_total": 550, "line_items": list([bought]) }));
    for (kind, id, intent, amount, fee) in [
        ("charge", "ch_1", "pi_1", 5000, 100),
        ("refund", "re_1", "pi_1", -500, 0),
        ("charge", "ch_2", "pi_2", 550, 11),
        ("dispute", "dp_2", "pi_2", -550, 110),
    ] {
        let movement = json!({ "source": id, "reporting_category": kind, "currency": "eur", "amount": amount, "fee": fee, "net": amount - fee, "created": now() });
        api.account()
            .add(kind, id, json!({ "payment_intent": intent }))
            .add("balance_transaction", &format!("txn_{id}"), movement);
    }
    assert_eq!(
        answer(api, "Revenue by product"),
        "Plan|eur|3000|300|60|2640\nCredits|eur|1500|600|130|770"
    );
}

//! One customer's burst does not keep other customers from the application.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::model::{Route, config_at};
use super::order::{AT, STRIPE, send_as_stripe};
use crate::support::{Application, Shop, TestStore, eventually, on_each_store};

on_each_store! {
    another_customer_passes_a_burst;
}

const BURST: usize = 100;

fn another_customer_passes_a_burst(store: &TestStore) {
    let holds_answers = Arc::new(AtomicBool::new(true));
    let seen = Arc::new(Mutex::new(Vec::new()));
    let (holds, customers) = (holds_answers.clone(), seen.clone());
    let application = Application::with_bodies(0, move |asked| {
        let head: Value = serde_json::from_str(asked["body"].lines().next().unwrap()).unwrap();
        let customer = head["customer"].as_str().unwrap().to_owned();
        customers.lock().unwrap().push(customer.clone());
        eventually("the answer may be sent", || {
            customer != "cus_busy" || !holds.load(SeqCst)
        });
        let answer = json!({ "sekali": 1, "key": head["key"], "result": "done" });
        (200, answer.to_string())
    });
    let config = config_at(application.port(), Route::Message, STRIPE) + "timeout = '60s'";
    let shop = Shop::serve(store, store.receiver(&config, ""));
    let pay = |number: usize, customer: &str| {
        let invoice =
            json!({ "id": format!("in_{number}"), "object": "invoice", "customer": customer });
        let event = json!({
            "id": format!("evt_{number}"), "type": "invoice.paid", "created": AT,
            "data": { "object": invoice },
        });
        send_as_stripe(&shop.server, &event);
    };
    let count = |customer: &str| {
        let seen = seen.lock().unwrap();
        seen.iter().filter(|other| *other == customer).count()
    };

    for number in 0..BURST {
        pay(number, "cus_busy");
    }
    pay(BURST, "cus_other");
    eventually("the other customer is served", || count("cus_other") == 1);
    assert_eq!(count("cus_busy"), 2);

    holds_answers.store(false, SeqCst);
    eventually("the burst is delivered", || count("cus_busy") == BURST);
}

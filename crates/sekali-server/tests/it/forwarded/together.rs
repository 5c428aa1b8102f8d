//! Concurrent forwards share their transactions, and each still has its own call, answer and fate.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};

use crate::support::{
    Application, ORDERS, TestStore, at_once, eventually, hook, on_each_store, order,
};

on_each_store! {
    a_call_that_hangs_and_an_effect_that_fails_affect_no_other_event: rule;
}

const EVENTS: usize = 24;
const HANGS: usize = 0;
const FAILS: usize = 1;

fn a_call_that_hangs_and_an_effect_that_fails_affect_no_other_event(store: &TestStore) {
    let (all_called, may_end) = (Barrier::new(EVENTS), Arc::new(AtomicBool::new(false)));
    let application = Application::with_bodies(0, {
        let may_end = may_end.clone();
        move |asked| {
            all_called.wait();
            if asked["body"].contains("hangs") {
                eventually("the others are answered", || may_end.load(Ordering::SeqCst));
            }
            (200, asked["body"].clone())
        }
    });
    let forward = format!(
        "mode = 'sync'\nforward = {{ url = 'http://127.0.0.1:{}/', secret = 'env:APP_SECRET', timeout = '60s' }}\n\
        answer = {{ deadline = '60s' }}\n[source.map]",
        application.port()
    );
    let tables = "create table if not exists orders (entity_id varchar(99) primary key, \
        status varchar(9) check (status <> 'refused'), version bigint, last_event_id text)";
    let server = store
        .receiver(&ORDERS.replace("[source.map]", &forward), tables)
        .env("APP_SECRET", "whsec_bm90LWEtcmVhbC1zZWNyZXQtZm9yLXRlc3Rz")
        .serve();
    let body = |number: usize| {
        let status = match number {
            HANGS => "hangs",
            FAILS => "refused",
            _ => "paid",
        };
        order(&format!("o-{number}"), 1, status)
    };
    let send = |number: usize| hook(&format!("e-{number}"), body(number)).send(&server);
    std::thread::scope(|scope| {
        let hanging = scope.spawn(|| send(HANGS));
        for (number, reply) in (1..).zip(at_once(EVENTS - 1, |index| send(index + 1))) {
            assert_eq!(
                reply.text() == body(number),
                number != FAILS,
                "{}",
                reply.text()
            );
        }
        may_end.store(true, Ordering::SeqCst);
        assert_eq!(hanging.join().unwrap().text(), body(HANGS));
    });
    assert_eq!(
        send(2).text(),
        body(2),
        "a duplicate gets the stored answer"
    );
    assert_eq!(application.asked().len(), EVENTS);
    let states = "select processing_status, count(*), max(attempts) from webhook_inbox group by processing_status order by 2";
    assert_eq!(
        store.query(states),
        format!("dead_letter|1|1\nprocessed|{}|1", EVENTS - 1)
    );
    assert_eq!(
        store.query("select count(*) from orders"),
        (EVENTS - 1).to_string()
    );
    assert!(
        server.metric("sekali_apply_batch_len_count") < (EVENTS - 1) as f64,
        "some share a commit"
    );
}

//! A balance ends right although Stripe loses, doubles and lags, a node is killed during a run, and
//! the key expires.

use std::sync::mpsc::channel;

use super::stand_in::{Attempt, NEXT_KEY, WRITE_KEY};
use super::{
    EVERY_SECOND, FAILED, MINUTE_MS, MISSING, READ_KEY, START, STRIPE, StandIn, report, set_key,
    with_secrets,
};
use crate::support::{
    Kind, PATIENCE, Server, TestStore, asked, assert_has, at_once, eventually, now_ms,
};

const SENDERS: usize = 8;
const SETTINGS: &str = "
reconcile.overlap = '1h'
reconcile.types = ['customer.*']

[[source.effect]]
kind = 'sql'
order = 'none'
no_row = 'skip'
# accept: counted_twice
statements = ['update balances set amount = amount + :amount, events = events + 1 where id = 1']
parameters.amount = { from = '/data/object/balance', type = 'integer' }

[worker]
lease = '5s'
";

fn deliver(event: &Attempt, node: &Server) {
    eventually("the delivery succeeds", || {
        STRIPE.send(event, node.address()).status < 300
    });
}

/// Loses 5 % of the events, and delivers 5 % to both nodes.
fn send_unreliably(api: &StandIn, nodes: &[Server; 2], events: &[Attempt]) {
    at_once(SENDERS, |sender| {
        for (index, event) in events.iter().enumerate().skip(sender).step_by(SENDERS) {
            api.account().record(event.clone());
            let copies = match index % 20 {
                0 => 0,
                1 => 2,
                _ => 1,
            };
            for copy in 0..copies {
                deliver(event, &nodes[(index + copy) % 2]);
            }
        }
    });
}

/// Kills a node while it waits for a page in the middle of the log, and returns its index.
fn kill_during_a_run(api: &StandIn, nodes: &mut [Server; 2]) -> usize {
    let (report_node, reported_node) = channel();
    let (release, released) = channel::<()>();
    api.intercept(move |request| {
        if request.parameter("starting_after").is_some() {
            let _ = report_node.send(usize::from(
                request.header("authorization").ends_with(WRITE_KEY),
            ));
            let _ = released.recv();
        }
        None
    });
    let index = reported_node.recv_timeout(PATIENCE).unwrap();
    nodes[index].kill9();
    drop(release);
    index
}

fn ends_right(kind: Kind) {
    let count = i64::try_from(asked("SEKALI_RECONCILE_EVENTS", 1000)).unwrap();
    let store = TestStore::on(kind);
    store.run("create table balances (id int primary key, amount bigint, events bigint)");
    store.run("insert into balances values (1, 0, 0)");
    let api = StandIn::start(&STRIPE);
    api.account().max_page_len = 100;
    api.account().lag_ms = 10 * MINUTE_MS;
    let config = api.source(&format!("{START}{EVERY_SECOND}{SETTINGS}"));
    // The keys tell the nodes apart.
    let mut nodes = [READ_KEY, WRITE_KEY].map(|key| {
        with_secrets(store.receiver(&config, ""))
            .file("api.key", key)
            .serve()
    });
    let first_ms = now_ms() - 20 * MINUTE_MS;
    let events: Vec<_> = (1..=count)
        .map(|number| STRIPE.event(number, first_ms + 20 * MINUTE_MS * number / count))
        .collect();
    let stored = |condition: &str| -> i64 {
        let sql = format!("select count(*) from webhook_inbox where {condition}");
        store.query(&sql).parse().unwrap()
    };

    send_unreliably(&api, &nodes, &events);
    eventually("some events are filled", || {
        stored("signature_valid = 0") > 0
    });
    let killed = kill_during_a_run(&api, &mut nodes);
    api.account().keys = vec![NEXT_KEY];
    api.account().lag_ms = 0;
    eventually("the other node takes over with an expired key", || {
        nodes[1 - killed].metric(FAILED) > 0.0
    });
    assert!(stored("source = 'shop'") < count, "the lag hid some events");

    nodes[killed].restart();
    for node in &nodes {
        set_key(node, NEXT_KEY);
    }
    eventually("all events are applied", || {
        stored("processing_status = 'processed'") == count
    });
    // Some of the lost webhooks arrive after all.
    for event in events.iter().step_by(100) {
        deliver(event, &nodes[killed]);
    }
    let last = report(&nodes[0], &[]);
    assert_eq!(last["listed"], count);
    assert_eq!(last["applied"], count);
    assert_eq!(
        store.query("select amount, events from balances"),
        format!("{}|{count}", count * (count + 1) / 2)
    );
    for node in &nodes {
        assert_has(&node.internal("/metrics").text(), &format!("{MISSING} 0"));
        assert_eq!(node.metric(FAILED), 0.0);
    }
    let reconciled = stored("signature_valid = 0");
    assert!(reconciled >= count / 20);
    println!("{kind:?}: {count} events, {reconciled} reconciled, none missing");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn on_postgres() {
    ends_right(Kind::Postgres);
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn on_mariadb() {
        ends_right(Kind::MARIADB);
    }

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn on_mysql() {
        ends_right(Kind::MYSQL);
    }
}

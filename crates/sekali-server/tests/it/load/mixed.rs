//! A busy source, a slow source, a failing source and an old snapshot run together.
//! None slows the others much.

use std::time::{Duration, Instant};

use crate::support::{Database, Kind, Pair, asked, at_once, counted, hook, on_each_server, order};

on_each_server! {
    a_mixed_load_leaves_each_source_its_pace: rule;
}

const QUICK_SENDERS: usize = 16;
/// How much more memory a node may have at the end than after a third of the time.
const MORE_MEMORY: usize = 32 << 20;

/// Adds a slow and a failing source. The failing one writes to a table that the test drops.
fn configure(config: &str) -> String {
    let (head, orders) = config.split_at(config.find("[[source]]").unwrap());
    let named = |id: &str| orders.replacen("\"orders\"", &format!("\"{id}\""), 1);
    let slow = named("slow").replace("scheme", "worker = { concurrency = 2 }\nscheme");
    let failing = named("failing");
    let parts: Vec<&str> = failing.split("[[source.effect]]").collect();
    let failing = format!("{}[[source.effect]]{}", parts[0], parts[2]);
    let failing = failing
        .replace("\"runs\"", "\"partners\"")
        .replace("cap = \"2s\"", "cap = \"1s\", max_attempts = 4");
    counted::with_short_claims(&format!("{head}{orders}{slow}{failing}"))
}

fn start(kind: Kind) -> Pair {
    const PARTNERS: &str =
        "create table partners (event_id varchar(100) primary key, entity_id varchar(100))";
    let partners = |database: &Database| {
        database.sql(PARTNERS);
        database.sql(database.pick("alter table partners owner to owners", ""));
    };
    let pair = Pair::configured(kind, partners, configure);
    pair.database
        .sql(&crate::support::break_writes(Some(kind), "partners"));
    pair
}

/// Sends at most one event per `every` until `end`, and returns their number.
fn send(pair: &Pair, (source, prefix): (&str, &str), every: Duration, end: Instant) -> usize {
    let mut sent = 0;
    while Instant::now() < end {
        let (id, next) = (format!("{prefix}-{sent}"), Instant::now() + every);
        let body = order(&format!("{prefix}-{}", sent % 500), sent as i64 + 1, "paid");
        let sending = hook(&id, body).to(source);
        assert_eq!(sending.send(&pair.nodes[sent % 2]).says(), "202 accepted");
        sent += 1;
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    sent
}

fn a_mixed_load_leaves_each_source_its_pace(kind: Kind) {
    let seconds = asked("SEKALI_MIXED_SECONDS", 9);
    let time = Duration::from_secs(seconds.try_into().unwrap());
    let pair = start(kind);
    let end = Instant::now() + time;
    let done = at_once(3 + QUICK_SENDERS, |sender| match sender {
        0 => {
            std::thread::sleep(time / 3);
            let memory = pair.nodes[0].peak_memory_bytes();
            let _snapshot = pair.database.snapshot();
            std::thread::sleep(time / 3);
            memory
        }
        1 => send(&pair, ("slow", "slow500"), Duration::from_millis(350), end),
        2 => send(
            &pair,
            ("failing", "broken"),
            Duration::from_millis(100),
            end,
        ),
        _ => send(
            &pair,
            ("orders", &format!("quick{sender}")),
            Duration::ZERO,
            end,
        ),
    });
    let [memory, slow, failing, ref quick @ ..] = done[..] else {
        unreachable!("there are more")
    };
    let quick: usize = quick.iter().sum();
    let waits = "select count(*) from webhook_inbox where source = 'slow' and processing_status = 'received'";
    let waiting = pair.database.count(waits);
    let in_vain = counted::rolled_back_writes(&pair.database);
    println!(
        "{kind:?}: {quick} quick, {slow} slow, {failing} failing; {waiting} slow ones wait; {in_vain} writes in vain"
    );
    assert!(in_vain <= quick as i64 / 20, "{in_vain} of {quick} in vain");
    let more = pair.nodes[0].peak_memory_bytes().saturating_sub(memory);
    assert!(more < MORE_MEMORY, "{more} bytes more than the {memory}");
    pair.wait_applied();
    let once = "select count(*) from runs where runs = 1";
    assert_eq!(pair.database.count(once), (quick + slow) as i64);
    let starved = "select count(*) from order_writes where entity_id like 'slow%' \
        and id > (select max(id) from order_writes where entity_id like 'quick%')";
    let starved = pair.database.count(starved);
    assert!(starved < slow as i64, "all slow ones came last");
    let stand = "select source, processing_status, attempts, count(*) from webhook_inbox \
        group by source, processing_status, attempts order by source";
    let stand = pair.database.lines(stand);
    assert_eq!(stand.len(), 3, "{stand:?}");
    assert!(stand[0].contains("dead_letter"), "{stand:?}");
}

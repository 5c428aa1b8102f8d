//! Graceful shutdown, and what can block a process: a second process, a slow effect or a client
//! that does not read.

mod mid_event;
mod mid_reload;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::support::{Connection, ORDERS, Reply, Server, Start, eventually, hook, order};

/// Makes the write of an order named `slow…` run until it is interrupted.
const SLOW: &str = "
create trigger if not exists order_slow after insert on orders when new.entity_id like 'slow%'
begin
    insert into order_writes select 'never', 'never' where (with recursive n(i) as
        (select 1 union all select i + 1 from n) select max(i) from n) = 0;
end;";

#[test]
fn a_stop_finishes_requests_in_flight_and_answers_new_ones_with_503() {
    let mut server = Server::start(ORDERS);
    let (address, stopped) = (server.address().to_owned(), AtomicBool::new(false));
    let mut accepted = Vec::new();
    std::thread::scope(|scope| {
        let senders: Vec<_> = (0..6)
            .map(|lane| {
                let (address, stopped) = (&address, &stopped);
                scope.spawn(move || send_until_ended(address, lane, stopped))
            })
            .collect();
        // Each sender may have one event that is stored and not answered yet.
        eventually("the senders are at work", || {
            server.count("select count(*) from webhook_inbox", &[]) > 56
        });
        let late = hook("late", order("late", 1, "paid"));
        let reply = stop_during(&server, &[late.head(), late.content()].concat());
        assert_eq!(reply.says(), "503 unavailable shutting_down");
        let status = server.wait_ended();
        stopped.store(true, Ordering::SeqCst);
        assert!(status.success(), "{status}");
        for sender in senders {
            accepted.extend(sender.join().unwrap());
        }
    });
    assert!(accepted.len() > 50, "only {} were accepted", accepted.len());
    for id in &accepted {
        assert_ne!(server.status(id), "", "{id} was accepted and is not there");
    }
    let held = "select count(*) from webhook_inbox where processing_status = 'processing' or lease_holder is not null";
    assert_eq!(server.count(held, &[]), 0, "leases were not released");
    assert!(!server.holds_chunks(), "chunks were not released");
    server.restart();
    server.wait_applied();
    let written = server.count("select count(*) from order_writes", &[]);
    assert_eq!(
        written as usize,
        server
            .column("select event_id from webhook_inbox", &[])
            .len()
    );
}

/// Stops the server while a request is arriving, and returns its answer.
/// A new connection might come too late.
fn stop_during(server: &Server, request: &[u8]) -> Reply {
    let (start, rest) = request.split_at(5);
    let mut connection = Connection::open(server.address());
    connection.write(start);
    // The server reads connections in the order in which they came.
    Connection::open(server.address()).get("/healthz");

    server.terminate();
    server.wait_for_log("server.stopping");
    connection.write(rest);
    connection.read().expect("an answer")
}

/// Sends until the process is gone, and returns what was accepted.
fn send_until_ended(address: &str, lane: usize, stopped: &AtomicBool) -> Vec<String> {
    let mut accepted = Vec::new();
    for number in 0.. {
        let id = format!("l{lane}-{number}");
        // Like most senders, connect for each request.
        // Some connections then arrive during the shutdown.
        let Ok(stream) = std::net::TcpStream::connect(address) else {
            break;
        };
        drop(stream);

        let reply = std::panic::catch_unwind(|| hook(&id, order(&id, 1, "paid")).send_to(address));
        match reply {
            Ok(Some(reply)) if reply.status == 202 => accepted.push(id),
            Ok(Some(reply)) => {
                assert_eq!(reply.says(), "503 unavailable shutting_down");
                assert!(
                    reply.header("retry-after").is_some(),
                    "a 503 says when to come again"
                );
            }
            _ => break,
        }
        if stopped.load(Ordering::SeqCst) {
            break;
        }
    }
    accepted
}

#[test]
fn readiness_ends_before_the_process_does() {
    let mut server = Server::start(ORDERS);
    assert_eq!(
        Connection::open(server.address()).get("/readyz").status,
        200
    );
    let began = Instant::now();
    let reply = stop_during(&server, b"GET /readyz HTTP/1.1\r\nHost: test\r\n\r\n");
    assert_eq!(reply.status, 503);
    assert!(server.wait_ended().success());
    let had_time_to_notice = began.elapsed() >= Duration::from_millis(500);
    assert!(had_time_to_notice, "a load balancer would miss the 503");
}

#[test]
fn a_second_process_on_the_same_database_is_refused() {
    let server = Server::start(ORDERS);
    let second = server.run(&["serve", "--config", "sekali.toml"]);
    assert_eq!(second.status.code(), Some(4));
    let said = String::from_utf8_lossy(&second.stderr).into_owned();
    assert!(said.contains("already served by another process"), "{said}");
    assert_eq!(
        hook("still", order("still", 1, "paid"))
            .send(&server)
            .status,
        202
    );
}

#[test]
fn a_slow_effect_does_not_slow_the_answers_of_others() {
    let other = ORDERS
        .replace("id = \"orders\"", "id = \"others\"")
        .replace("table = \"orders\"", "table = \"other_orders\"");
    let schema = format!(
        "{}\ncreate table if not exists other_orders (entity_id text primary key, status text, version bigint, last_event_id text);\n{SLOW}",
        super::support::SCHEMA
    );
    let server = Start::new(&format!(
        "{ORDERS}\n{other}\n[worker]\napply_budget = '20ms'"
    ))
    .file("schema.sql", schema)
    .serve();
    for id in ["slow-1", "slow-2", "slow-3", "slow-4"] {
        assert_eq!(hook(id, order(id, 1, "paid")).send(&server).status, 202);
    }
    // An effect is only preempted for a delivery that waits.
    // One that made deliveries wait would end as `effect_timeout`.
    let preempted = "select count(distinct inbox_seq) from webhook_attempts a join webhook_inbox i on i.seq = a.inbox_seq \
        where a.reason = 'preempted' and i.source = 'orders'";
    let mut sent = 0;
    eventually("every slow effect gave way to a delivery", || {
        sent += 1;
        let id = format!("quick-{sent}");
        let delivery = hook(&id, order(&id, 1, "paid")).to("others");
        assert_eq!(delivery.send(&server).status, 202);
        server.count(preempted, &[]) == 4
    });
}

#[test]
fn a_client_that_never_reads_loses_its_connection() {
    let few = "[server]\nmax_connections = 2\nheader_timeout = \"1s\"\n";
    let server = Server::start(&format!("{few}{ORDERS}"));
    let deaf: Vec<_> = (0..2)
        .map(|_| {
            let mut connection = Connection::open(server.address());
            connection.set_patience(Duration::from_millis(500));
            let asks = "GET /hooks/nowhere HTTP/1.1\r\nHost: test\r\n\r\n".repeat(20_000);
            // Write until the unread answers block the connection.
            while connection.write(asks.as_bytes()) {}
            connection
        })
        .collect();
    let reply = hook("e-1", order("o-1", 1, "paid")).send(&server);
    assert_eq!(reply.says(), "202 accepted");
    drop(deaf);
}

//! The payments example. Each payment is applied once, before the gateway is answered.

use hmac::{Hmac, KeyInit as _, Mac as _};

use super::support::{Connection, Reply, Server, Start, at_once, eventually};

pub(crate) const SECRET: &str = "gateway-secret-not-for-production";
pub(crate) const EXAMPLE: &str = include_str!("../../../../examples/payments/sekali.toml");
pub(crate) const SCHEMA: &str = include_str!("../../../../examples/payments/schema.sql");
const SHOP: &str = "
    insert into inventory values ('book', 10) on conflict do nothing;
    insert into orders (id, sku) values ('o-1', 'book'), ('o-2', 'book') on conflict do nothing;";

fn start(config: &str) -> Server {
    let start = Start::new(config).file("schema.sql", format!("{SCHEMA}{SHOP}"));
    start.env("GATEWAY_WEBHOOK_SECRET", SECRET).serve()
}

/// Returns the example without its late payments, so that `PAID` and `EXPIRED` exclude each other.
fn with_final_expiry() -> String {
    EXAMPLE.replace(
        "transitions.EXPIRED",
        "# accept: transition_race\n# transitions.EXPIRED",
    )
}

pub(crate) fn payment(event: &str, order: &str, status: &str) -> String {
    format!(r#"{{"event_id":"{event}","order_id":"{order}","status":"{status}"}}"#)
}

/// Writes a signed request.
fn request(source: &str, body: &str) -> Vec<u8> {
    let mut mac = Hmac::<sha2::Sha256>::new_from_slice(SECRET.as_bytes()).unwrap();
    mac.update(body.as_bytes());
    let signature = hex::encode(mac.finalize().into_bytes());
    let len = body.len();
    let head =
        format!("POST /hooks/{source} HTTP/1.1\r\nHost: shop\r\nX-Signature: {signature}\r\n");
    format!("{head}Content-Length: {len}\r\n\r\n{body}").into_bytes()
}

pub(crate) fn send(server: &Server, body: &str) -> Reply {
    send_to(server, "gateway", body)
}

pub(crate) fn send_to(server: &Server, source: &str, body: &str) -> Reply {
    let mut connection = Connection::open(server.address());
    connection.write(&request(source, body));
    connection.read().unwrap()
}

fn shop(server: &Server) -> [String; 2] {
    let orders = "select status from orders order by id";
    let stock = "select cast(stock as text) from inventory";
    [orders, stock].map(|sql| server.column(sql, &[]).join(" "))
}

#[test]
fn a_payment_is_applied_before_it_is_answered_and_once() {
    let server = start(EXAMPLE);
    let paid = payment("e1", "o-1", "SUCCESS");
    let first = send(&server, &paid);
    assert_eq!(first.says(), "200 processed");
    assert_eq!(shop(&server), ["PAID PENDING", "9"]);
    // Retries get the same answer, byte for byte.
    for _ in 0..3 {
        let again = send(&server, &paid);
        assert_eq!((again.status, again.text()), (first.status, first.text()));
        assert_eq!(again.header("content-type"), first.header("content-type"));
    }
    // Another event with the same news, and one that comes too late.
    for (event, status, says) in [
        ("e2", "SUCCESS", "200 ignored_transition state_reached"),
        ("e3", "EXPIRED", "200 ignored_transition state_closed"),
        ("e4", "REFUNDED", "200 processed"),
    ] {
        assert_eq!(send(&server, &payment(event, "o-1", status)).says(), says);
    }
    assert_eq!(shop(&server), ["REFUNDED PENDING", "10"]);
    let outcomes = server.column(
        "select outcome || ' ' || http_status from webhook_deliveries order by id",
        &[],
    );
    assert_eq!(
        outcomes,
        [
            "processed 200",
            "duplicate 200",
            "duplicate 200",
            "duplicate 200",
            "ignored_transition 200",
            "ignored_transition 200",
            "processed 200"
        ]
    );
}

#[test]
fn concurrent_duplicates_of_a_payment_have_one_effect() {
    let server = start(EXAMPLE);
    let paid = payment("twin", "o-1", "SUCCESS");
    let says = at_once(16, |_| send(&server, &paid).says());
    for says in &says {
        let is_right = ["200 processed", "429 in_progress"].contains(&says.as_str());
        assert!(is_right, "{says}");
    }
    assert!(says.contains(&"200 processed".to_owned()));
    assert_eq!(shop(&server), ["PAID PENDING", "9"]);
}

#[test]
fn a_first_try_that_fails_does_not_poison_its_key() {
    let server = start(EXAMPLE);
    server.break_table("inventory");
    let paid = payment("e", "o-1", "SUCCESS");
    let reply = send(&server, &paid);
    assert_eq!(reply.says(), "503 failed effect_failed");
    assert!(reply.header("retry-after").is_some());
    server.mend_table("inventory");
    assert_eq!(send(&server, &paid).says(), "200 processed");
    assert_eq!(shop(&server), ["PAID PENDING", "9"]);

    // Without a resend, a worker finishes the event and stores the answer for later duplicates.
    server.break_table("inventory");
    let other = payment("f", "o-2", "SUCCESS");
    assert_eq!(send(&server, &other).says(), "503 failed effect_failed");
    server.mend_table("inventory");
    server.wait_applied();
    assert_eq!(send(&server, &other).says(), "200 processed");
    assert_eq!(shop(&server), ["PAID PAID", "8"]);
}

#[test]
fn a_payment_whose_process_died_is_taken_up_by_the_next_delivery() {
    let mut server = start(EXAMPLE);
    let paid = payment("e", "o-1", "SUCCESS");
    server.edit(
        "create trigger slow before update on inventory begin select max(x) from (with recursive c(x) as \
            (select 1 union all select x + 1 from c limit 1000000000) select x from c); end",
    );
    let mut connection = Connection::open(server.address());
    connection.write(&request("gateway", &paid));
    eventually("a request holds the payment", || {
        server.column("select processing_status from webhook_inbox", &[]) == ["processing"]
    });
    server.kill9();
    assert!(connection.read().is_none());
    server.edit("drop trigger slow");
    server.restart();
    // A worker may already be applying it.
    eventually("the payment is applied", || {
        let says = send(&server, &paid).says();
        assert!(
            ["200 processed", "429 in_progress"].contains(&says.as_str()),
            "{says}"
        );
        says == "200 processed"
    });
    assert_eq!(shop(&server), ["PAID PENDING", "9"]);
    assert!(server.count("select attempts from webhook_inbox", &[]) > 1);
}

#[test]
fn a_backward_transition_is_ignored_and_reported() {
    let server = start(EXAMPLE);
    assert_eq!(
        send(&server, &payment("e1", "o-1", "SUCCESS")).says(),
        "200 processed"
    );
    for (event, status) in [("e2", "EXPIRED"), ("e3", "FAILED")] {
        let says = send(&server, &payment(event, "o-1", status)).says();
        assert_eq!(says, "200 ignored_transition state_closed");
    }
    assert_eq!(shop(&server), ["PAID PENDING", "9"]);
    let listed = server.run(&["events", "list", "--status", "ignored_transition"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    assert!(listed.contains("e2") && listed.contains("e3"), "{listed}");
}

#[test]
fn a_payment_after_the_expiry_counts_once_even_if_the_book_has_sold_out() {
    let server = start(EXAMPLE);
    server.edit("update inventory set stock = 1");
    let says = |event, order, status| send(&server, &payment(event, order, status)).says();
    assert_eq!(says("e1", "o-1", "EXPIRED"), "200 processed");
    assert_eq!(says("e2", "o-2", "SUCCESS"), "200 processed");
    assert_eq!(shop(&server), ["EXPIRED PAID", "0"]);

    assert_eq!(says("e3", "o-1", "SUCCESS"), "200 processed");
    let again = says("e4", "o-1", "SUCCESS");
    assert_eq!(again, "200 ignored_transition state_reached");
    assert_eq!(shop(&server), ["PAID PAID", "-1"]);

    assert_eq!(says("e5", "o-1", "REFUNDED"), "200 processed");
    assert_eq!(shop(&server), ["REFUNDED PAID", "0"]);
}

#[test]
fn the_example_passes_the_strictest_check() {
    let printed = Start::new(EXAMPLE)
        .file("schema.sql", SCHEMA)
        .env("GATEWAY_WEBHOOK_SECRET", SECRET)
        .succeeds(&["check", "--strict=all"]);
    assert!(!printed.contains("accepted"), "{printed}");
}

#[test]
fn one_of_two_concurrent_final_states_wins() {
    const ROUNDS: usize = 50;
    let server = start(&with_final_expiry());
    server.edit("update inventory set stock = 100");
    for round in 0..ROUNDS {
        let order = format!("r-{round}");
        server.edit(&format!(
            "insert into orders (id, sku) values ('{order}', 'book')"
        ));
        let ends = [("SUCCESS", "PAID"), ("EXPIRED", "EXPIRED")];
        let says = at_once(2, |side| {
            let (status, _) = ends[side];
            send(
                &server,
                &payment(&format!("{order}-{status}"), &order, status),
            )
            .says()
        });
        let won: Vec<&str> = says
            .iter()
            .zip(ends)
            .filter(|(says, _)| *says == "200 processed")
            .map(|(_, (_, state))| state)
            .collect();
        let lost = says
            .iter()
            .filter(|says| *says == "200 ignored_transition state_closed");
        assert_eq!((won.len(), lost.count()), (1, 1), "{says:?}");
        let stands = server.column("select status from orders where id = ?", &[&order]);
        assert_eq!(stands, won);
    }
    let paid =
        "select 100 - stock - (select count(*) from orders where status = 'PAID') from inventory";
    assert_eq!(server.count(paid, &[]), 0, "a book for each that was paid");
}

#[test]
fn a_replay_makes_no_forbidden_transition() {
    let server = start(&with_final_expiry());
    send(&server, &payment("e1", "o-1", "EXPIRED"));
    send(&server, &payment("e2", "o-1", "SUCCESS"));
    assert_eq!(shop(&server), ["EXPIRED PENDING", "10"]);
    let replayed = server.run(&["events", "replay", "e2", "--force", "--yes"]);
    assert!(replayed.status.success(), "{replayed:?}");
    let attempts = "select count(*) from webhook_attempts a join webhook_inbox i on i.seq = a.inbox_seq \
        where i.event_id = 'e2' and a.status = 'ignored_transition'";
    eventually("it was tried again", || server.count(attempts, &[]) == 2);
    assert_eq!(shop(&server), ["EXPIRED PENDING", "10"]);
}

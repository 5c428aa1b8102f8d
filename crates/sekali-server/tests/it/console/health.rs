//! The console, `sekali status`, metrics and alerts agree on what is wrong.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use sekali_db::{Database, Store, StoreSettings};
use sekali_status::watch::traffic::{HOUR_MS, MINUTE_MS, Series, Traffic, TrafficRecorder};
use serde_json::{Value, json};

use super::{Console, orders, some_events};
use crate::alerts::{ALERTS, types};
use crate::support::{
    Application, ORDERS, Server, TestStore, assert_has, eventually, hook, on_each_store, order,
};

fn send(server: &Server, id: &str) {
    assert_eq!(hook(id, order(id, 1, "paid")).send(server).status, 202);
}

fn viewer(console: &Console) -> String {
    console.log_in(&console.token("eve", "reader"))
}

/// Returns the problems that `sekali status` lists, and checks that its exit code agrees.
fn problems(server: &Server) -> Vec<Value> {
    let output = server.run(&["status", "--json"]);
    let verdict: Value = serde_json::from_slice(&output.stdout).unwrap();
    let problems = verdict["problems"].as_array().unwrap().clone();
    assert_eq!(verdict["ok"], problems.is_empty());
    assert_eq!(output.status.code(), Some(i32::from(!problems.is_empty())));
    problems
}

fn kinds(server: &Server) -> Vec<Value> {
    problems(server)
        .iter()
        .map(|problem| problem["kind"].clone())
        .collect()
}

fn was_sent(server: &Server, alert: &str) -> bool {
    types(server).iter().any(|sent| sent == alert)
}

fn wait_for_alert(server: &Server, alert: &str) {
    eventually(alert, || was_sent(server, alert));
}

fn between<'p>(page: &'p str, start: &str, end: &str) -> &'p str {
    assert_has(page, start);
    page.split_once(start).unwrap().1.split_once(end).unwrap().0
}

fn links(html: &str) -> Vec<String> {
    html.split("href=\"")
        .skip(1)
        .map(|rest| between(rest, "", "\"").replace("&amp;", "&"))
        .collect()
}

#[test]
fn every_page_and_the_status_command_give_the_same_verdict() {
    const DEAD: &str = "source orders has 1 dead letter";
    let console = Console::start(&orders());
    let (server, cookie) = (&console.server, viewer(&console));
    let overview = console.page("/", &cookie).text();
    for part in ["All is well", "<strong>orders</strong>", "no events yet"] {
        assert_has(&overview, part);
    }
    assert_has(&server.start.succeeds(&["status"]), "All is well");
    assert!(problems(server).is_empty());

    some_events(server);
    assert_has(
        &server.start.fails(&["status"]),
        &format!("2 problems\n- {DEAD} [event_dead_letter]\n"),
    );
    let first = problems(server).remove(0);
    assert_eq!(
        json!([
            first["kind"],
            first["subject"],
            first["count"],
            first["text"]
        ]),
        json!(["event_dead_letter", "orders", 1, DEAD])
    );
    let causes = ["/failures?source=orders#failed", "/variants"];
    let pages = links(between(&overview, "<nav aria-label=\"Pages\"", "</nav>"));
    for path in pages
        .iter()
        .map(String::as_str)
        .chain(causes)
        .chain(["/search?q=fine"])
    {
        let reply = console.page(path, &cookie);
        assert_eq!(reply.status, 200, "{path}");
        let page = reply.text();
        let verdict = between(&page, "id=\"verdict\"", "</div>");
        assert_has(verdict, "2 problems");
        assert_has(verdict, DEAD);
        assert_eq!(links(verdict), causes, "{path}");
    }
}

#[test]
fn an_outage_outlasts_its_messages_and_ends_with_an_answer() {
    const RESOLVED: &str = "destination_unavailable.resolved";
    let answer = Arc::new(AtomicU16::new(503));
    let shared = answer.clone();
    let application = Application::answering(0, move |_| shared.load(Ordering::SeqCst));
    let config = format!(
        "{ORDERS}[[source.effect]]\nkind = \"message\"\nto = \"analytics\"\n[[destination]]\nid = \"analytics\"\nkind = \"http\"\n \
         url = \"http://127.0.0.1:{}/\"\nsecret = \"env:APP_SECRET\"\nretry = {{ base = \"10ms\", cap = \"10ms\", max_attempts = 1 }}\n{}",
        application.port(),
        ALERTS.replace("[alerts]", "[alerts]\nagain = \"1s\"")
    );
    let console = Console::start_with(
        &config,
        &[(
            "APP_SECRET",
            "whsec_bm90LWEtcmVhbC1zZWNyZXQtb2YtdGhpcy10ZXN0",
        )],
    );
    let server = &console.server;
    send(server, "e-1");
    wait_for_alert(server, "message_dead_letter.raised");
    assert_eq!(
        kinds(server),
        ["message_dead_letter"],
        "too short for an outage"
    );

    server.edit("update webhook_outbox_attempts set started_at = started_at - 61000");
    assert_eq!(
        kinds(server),
        ["destination_unavailable", "message_dead_letter"]
    );
    assert_has(
        &console.page("/events", &viewer(&console)).text(),
        "href=\"/destinations/analytics?status=received#messages\">analytics unreachable for 1 min: it or its proxy answers 503<",
    );
    wait_for_alert(server, "destination_unavailable.raised");
    send(server, "e-2");
    wait_for_alert(server, "message_dead_letter.continued");
    assert!(
        !was_sent(server, RESOLVED),
        "no message waits, but it is still down"
    );

    answer.store(204, Ordering::SeqCst);
    send(server, "e-3");
    wait_for_alert(server, RESOLVED);
    assert_eq!(kinds(server), ["message_dead_letter"]);
}

#[test]
fn a_silent_source_is_a_problem_until_its_next_event() {
    const METRIC: &str = "sekali_problem{kind=\"source_silent\",subject=\"orders\"}";
    const SILENT: &str = "orders silent for 3 h, although an event usually arrives every 2 min";
    let console = Console::start(&format!("{ORDERS}{ALERTS}"));
    let server = &console.server;
    for number in 0..25 {
        send(server, &format!("e-{number}"));
    }
    server.edit("update webhook_deliveries set received_at = received_at - 3 * 3600000 - (25 - id) * 120000");
    assert_has(&server.start.fails(&["status"]), SILENT);
    let overview = console.page("/", &viewer(&console)).text();
    assert_has(&overview, SILENT);
    assert_has(&overview, ">silent<");
    server.wait_for_metric(METRIC, 1.0);
    wait_for_alert(server, "source_silent.raised");

    send(server, "back");
    assert!(problems(server).is_empty());
    server.wait_for_metric(METRIC, 0.0);
    wait_for_alert(server, "source_silent.resolved");
}

async fn assert_exact_sums(database: &TestStore) {
    let without_effects = ORDERS.split("[[source.effect]]").next().unwrap();
    // Without `[admin]` and `[alerts]`, the server runs no recorder of its own.
    let server = database.receiver(without_effects, "").serve();
    let mut settings = StoreSettings::beside(Database::parse(&database.url).unwrap());
    settings.allow_unsafe_durability = true;
    let store = Store::open(settings).await.unwrap();
    let send_twice = |ids: &[&str]| {
        for id in ids {
            send(&server, id);
            hook(id, order(id, 1, "paid")).send(&server);
        }
    };
    let assert_counts = async |summed: i64| {
        let traffic = Traffic::read(&store).await.unwrap();
        for (series, code) in [(Series::New, "new"), (Series::Duplicate, "duplicate")] {
            for span in [MINUTE_MS, HOUR_MS] {
                let total: i64 = traffic
                    .buckets(series, "orders", span)
                    .map(|bucket| bucket.count)
                    .sum();
                let stored = database.query(&format!("select coalesce(sum(count), 0) from webhook_traffic where series = '{code}' and span_ms = {span}"));
                assert_eq!(
                    (total, stored),
                    (6, summed.to_string()),
                    "{code} on {:?}",
                    database.kind
                );
            }
        }
    };
    let [mut first, mut second, mut restarted] = <[TrafficRecorder; 3]>::default();
    send_twice(&["a", "b", "c"]);
    first.record(&store).await.unwrap();
    second.record(&store).await.unwrap();
    send_twice(&["d", "e"]);
    // Like a restarted node, it knows nothing of the others.
    // It starts now so that the test waits only once.
    restarted.record(&store).await.unwrap();
    send_twice(&["f"]);
    assert_counts(0).await;

    tokio::time::sleep(TrafficRecorder::SETTLE_TIME).await;
    tokio::try_join!(first.record(&store), second.record(&store)).unwrap();
    assert_counts(3).await;
    restarted.record(&store).await.unwrap();
    assert_counts(5).await;
    TrafficRecorder::default().record(&store).await.unwrap();
    assert_counts(5).await;
}

on_each_store! {
    racing_and_restarted_recorders_count_each_delivery_once;
}

fn racing_and_restarted_recorders_count_each_delivery_once(database: &TestStore) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(assert_exact_sums(database));
}

#[test]
fn a_bar_links_to_its_events() {
    let console = Console::start(ORDERS);
    let (server, cookie) = (&console.server, viewer(&console));
    let ids = ["e-earlier", "e-later"];
    send(server, ids[0]);
    for table in ["webhook_inbox", "webhook_deliveries"] {
        server.edit(&format!(
            "update {table} set received_at = received_at - 3 * 3600000"
        ));
    }
    send(server, ids[1]);
    for path in ["/", "/?source=orders&period=week"] {
        let listed: Vec<_> = links(between(
            &console.page(path, &cookie).text(),
            "<figure",
            "</figure>",
        ))
        .iter()
        .map(|bar| console.page(bar, &cookie).text())
        .map(|page| ids.map(|id| page.contains(id)))
        .collect();
        assert_eq!(listed, [[true, false], [false, true]], "{path}");
    }
}

#[test]
fn filters_survive_an_error() {
    let console = Console::start(ORDERS);
    let reply = console.page(
        "/events?source=orders&entity=o-1&since=soon",
        &viewer(&console),
    );
    assert_eq!(reply.status, 400);
    for part in [
        "value=\"orders\" selected",
        "value=\"o-1\"",
        "value=\"soon\"",
        "role=\"alert\"",
        "All is well",
    ] {
        assert_has(&reply.text(), part);
    }
}

#[test]
fn a_login_returns_to_the_requested_page_but_never_to_another_site() {
    const WANTED: &str = "/events?source=orders&entity=a%26b";
    let console = Console::start(ORDERS);
    let form = format!("token={}", console.token("eve", "reader"));
    let submit = |page: &str, form: &str| {
        console.ask(
            &format!("POST {}", between(page, "action=\"", "\"")),
            &[],
            form,
        )
    };
    let redirect = console.page(WANTED, "");
    let login = console.page(redirect.header("location").unwrap(), "");
    let refused = submit(&login.text(), "token=mistyped");
    assert_eq!(refused.status, 401);
    assert_eq!(
        submit(&refused.text(), &form).header("location"),
        Some(WANTED)
    );
    // Another port of this machine is another origin.
    let other = console.server.address();
    for start in ["http://", "//", "/%5C", "/%09/", "/a%0D%0A", ""] {
        let reply = console.ask(&format!("POST /login?next={start}{other}"), &[], &form);
        assert_eq!(reply.header("location"), Some("/"), "{start}");
    }
}

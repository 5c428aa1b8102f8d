//! Destinations as they are run in production: with logins, TLS, replicas and alarms.

use std::net::TcpListener;
use std::time::Duration;

use sekali_testkit::free_port;
use sekali_testkit::nats::Nats;
use sekali_testkit::rabbitmq::RabbitMq;
use sekali_testkit::redis::Redis;

use super::{count, http, receiver, send, start, stored, take, wait_sent};
use crate::support::{Application, TlsFiles, TlsServer, assert_has, eventually, hook, order};

const TEST: &[&str] = &["destinations", "test", "there"];

/// Checks that a destination is reached with the authority's certificate, and not without.
fn needs_ca(destination: &str, tls: &TlsFiles) {
    assert_has(&receiver(destination).fails(TEST), "UnknownIssuer");
    receiver(&format!("{destination}\nca_file = '{}'", tls.ca)).succeeds(TEST);
}

fn rabbitmq(url: &str) -> String {
    format!("kind = 'rabbitmq'\n url = '{url}'\nexchange = 'amq.topic'\n")
}

pub(super) fn an_alarm_makes_no_duplicates(broker: &RabbitMq) {
    let server = start(&(rabbitmq(&broker.url()) + "timeout = '500ms'"));
    send(&server, 0..1);
    wait_sent(&server, 1);
    broker.eval("vm_memory_monitor:set_vm_memory_high_watermark(0.0).");
    send(&server, 1..2);
    eventually("three attempts name the alarm", || {
        server.log().matches("memory or disk alarm").count() >= 3
    });
    broker.eval("vm_memory_monitor:set_vm_memory_high_watermark(0.4).");
    wait_sent(&server, 2);
    let taken = tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(take(&broker.url()));
    assert_eq!(taken.len(), 2, "{taken:?}");
}

pub(super) fn rabbitmq_takes_encoded_logins_over_tls(broker: &RabbitMq) {
    let (tls, port) = (TlsFiles::new(), free_port());
    broker.eval(&format!(
        r#"ok = rabbit_auth_backend_internal:change_password(<<"guest">>, <<"fake%41">>, <<"test">>),
        application:ensure_all_started(ssl),
        Files = [{{certfile, "{}"}}, {{keyfile, "{}"}}],
        ok = rabbit_networking:start_ssl_listener({{"127.0.0.1", {port}}}, Files, 1)."#,
        tls.certificate, tls.key
    ));
    let encoded = format!("amqps://gu%65st:fake%2541@localhost:{port}/%2F?flag");
    needs_ca(&rabbitmq(&encoded), &tls);
    let literal = broker.url().replace(":guest@", ":fake%41@");
    receiver(&rabbitmq(&literal)).succeeds(TEST);
}

#[test]
#[ignore = "needs NATS"]
fn nats_takes_a_token_over_tls() {
    let tls = TlsFiles::new();
    let open = Nats::start();
    stored(open.url());
    let (folder, _) = open.kill();
    let streams = folder.path().join("streams").display().to_string();
    let nats = Nats::start_with(&[
        "-sd",
        &streams,
        "--auth",
        "fake/token",
        "--tls",
        "--tlscert",
        &tls.certificate,
        "--tlskey",
        &tls.key,
    ]);
    let destination = format!(
        "kind = 'nats'\n url = 'tls://fake%2Ftoken@localhost:{}'\nca_file = '{}'",
        nats.port(),
        tls.ca
    );
    let server = start(&destination);
    send(&server, 0..3);
    wait_sent(&server, 3);
    assert!(!server.log().contains("fake"));
}

#[test]
#[ignore = "needs Redis"]
fn redis_is_reached_over_tls_and_its_replica_is_waited_for() {
    let (tls, port) = (TlsFiles::new(), free_port().to_string());
    let primary = Redis::start(&[
        "--tls-port",
        &port,
        "--tls-cert-file",
        &tls.certificate,
        "--tls-key-file",
        &tls.key,
        "--tls-auth-clients",
        "no",
        "--repl-diskless-sync-delay",
        "0",
    ]);
    let destination = format!("kind = 'redis'\n url = 'rediss://localhost:{port}'");
    needs_ca(&destination, &tls);
    let server = start(&format!(
        "{destination}\nca_file = '{}'\nreplicas = 1\ntimeout = '1s'",
        tls.ca
    ));
    send(&server, 0..1);
    eventually("the replica is missed", || {
        server.log().contains("only 0 of 1 replicas")
    });
    assert_eq!(count(&server, "processed"), 0);
    let replica = Redis::start(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    wait_sent(&server, 1);
    assert_has(&replica.run(&["xrange", "unknown", "-", "+"]), "e-0");
}

#[test]
#[ignore = "needs Redis"]
fn the_node_of_a_redis_cluster_that_has_the_stream_is_named() {
    let buses = [(); 2].map(|()| free_port().to_string());
    let [owner, other] = buses
        .each_ref()
        .map(|bus| Redis::start(&["--cluster-enabled", "yes", "--cluster-port", bus]));
    let port = owner.port().to_string();
    owner.run(&["cluster", "addslotsrange", "0", "16383"]);
    other.run(&["cluster", "meet", "127.0.0.1", &port, &buses[0]]);
    eventually("the cluster is up", || {
        other.run(&["cluster", "info"]).contains("cluster_state:ok")
    });
    let said = receiver(&format!("kind = 'redis'\n url = '{}'", other.url())).fails(TEST);
    assert_has(&said, "does not follow redirects");
    assert_has(&said, &port);
}

#[test]
fn an_application_may_have_a_private_authority() {
    let tls = TlsFiles::new();
    let plain = http(TlsServer::start(TcpListener::bind("127.0.0.1:0").unwrap(), "").port);
    let secure = plain.replace("http://127.0.0.1", "https://localhost");
    needs_ca(&secure, &tls);
    for (destination, file, problem) in [
        (&plain, &*tls.ca, "does not use TLS"),
        (&secure, &tls.key, "no certificate"),
        (&secure, "missing.pem", "there is no file"),
    ] {
        let start = receiver(&format!("{destination}\nca_file = '{file}'"));
        assert_has(&start.fails(&["check"]), problem);
    }
}

#[test]
fn header_values_are_percent_encoded_by_default() {
    for (setting, sent) in [
        ("header_encoding = 'utf8'", "Müller 5%"),
        ("", "M%C3%BCller%205%25"),
    ] {
        let application = Application::start(Duration::ZERO);
        let server = start(&format!("{}\n{setting}", http(application.port())));
        hook("e", order("Müller 5%", 1, "paid")).send(&server);
        wait_sent(&server, 1);
        assert_eq!(application.asked()[0]["x-sekali-entity-id"], sent);
    }
}

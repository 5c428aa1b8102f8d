//! `listen`: an application on the developer's machine gets the events of a server.

use std::io::{BufRead as _, BufReader};
use std::time::Duration;

use hmac::{Hmac, KeyInit as _, Mac as _};
use sekali_testkit::free_port;
use sha2::Sha256;

use super::beside;
use crate::support::{Application, ORDERS, Server, Start, eventually, hook, order};

const SECRET: &str = "not-a-real-secret-of-a-developer";
const APPLICATION_SECRET: &str = "not-a-real-secret-of-an-application";

const OPEN: &str = "select count(*) from webhook_outbox where processing_status <> 'processed'";

fn start() -> Server {
    let config = format!(
        "{ORDERS}\n[[source.effect]]\nkind = \"message\"\nto = \"dev\"\n\n[[destination]]\nid = \"dev\"\nkind = \"pull\"\n\
         secret = \"env:DEV_SECRET\"\n"
    );
    Start::new(&config)
        .env("DEV_SECRET", SECRET)
        .env("APPLICATION_SECRET", APPLICATION_SECRET)
        .serve()
}

fn send(server: &Server, id: &str, status: &str) -> String {
    let body = order(id, 1, status);
    let reply = hook(id, body.clone()).send(server);
    assert_eq!(reply.says(), "202 accepted");
    body
}

#[test]
fn an_application_gets_and_verifies_events_from_before_it_listened() {
    let server = start();
    let application = Application::start(Duration::ZERO);
    let from = format!("http://{}/pull/dev", server.internal_address());
    let to = format!("http://127.0.0.1:{}/webhook", application.port());
    let first = send(&server, "first", "paid");
    send(&server, "other", "new");
    let github = [
        "--sign-as",
        "github",
        "--sign-with",
        "env:APPLICATION_SECRET",
    ];
    let listen = [
        "listen",
        &from,
        "--secret",
        "env:DEV_SECRET",
        "--to",
        &to,
        "--where",
        ".status == \"paid\"",
    ];
    let mut listener = server.spawn(&[&listen[..], &github].concat());
    let mut lines = BufReader::new(listener.0.stdout.take().unwrap()).lines();
    let mut line = || lines.next().unwrap().unwrap();
    assert!(line().starts_with("unknown  first  204 in "));
    // A listener that is killed while it holds an event keeps the lease for two minutes.
    eventually("the other one is passed over", || {
        server.count(OPEN, &[]) == 0
    });
    drop(listener);
    let second = send(&server, "second", "paid");
    let _listener = server.spawn(&[&listen[..], &github].concat());
    eventually("it catches up", || application.asked().len() == 2);
    for (request, body) in application.asked().iter().zip([first, second]) {
        assert_eq!(request["body"], body, "byte by byte");
        let mut mac = Hmac::<Sha256>::new_from_slice(APPLICATION_SECRET.as_bytes()).unwrap();
        mac.update(body.as_bytes());
        let signature = hex::encode(mac.finalize().into_bytes());
        assert_eq!(
            request["x-hub-signature-256"],
            format!("sha256={signature}")
        );
    }
    eventually("nothing is left", || server.count(OPEN, &[]) == 0);
}

#[test]
fn an_application_that_is_not_there_yet_is_waited_for() {
    let server = start();
    let (from, port) = (
        format!("http://{}/pull/dev", server.internal_address()),
        free_port(),
    );
    let to = format!("http://127.0.0.1:{port}/webhook");
    let listen =
        |secret: &str| ["listen", &from, "--secret", secret, "--to", &to].map(str::to_owned);
    let wrong = listen("env:APPLICATION_SECRET");
    let wrong: Vec<&str> = wrong.iter().map(String::as_str).collect();
    beside(&server, &wrong).assert(1, "unauthorized");
    send(&server, "e", "paid");
    let right = listen("env:DEV_SECRET");
    let right: Vec<&str> = right.iter().map(String::as_str).collect();
    let mut listener = server.spawn(&right);
    let mut said = BufReader::new(listener.0.stderr.take().unwrap())
        .lines()
        .map_while(Result::ok);
    assert!(said.any(|line| line.contains("waiting for the application")));
    let application = Application::at(port, Duration::ZERO);
    eventually("it gets the event", || application.asked().len() == 1);
}

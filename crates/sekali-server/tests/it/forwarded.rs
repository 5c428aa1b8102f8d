//! Forwarding events to an application, and storing its answers.

use std::collections::HashMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use sekali_testkit::{free_port, program};

use crate::payments::{SECRET, send, send_to};
use crate::support::{Server, Start, at_once, eventually};

const CACHING: &str = include_str!("../../../../examples/response-caching/sekali.toml");

mod keys;
mod refusals;
mod together;

/// The example application, on PHP's built-in web server.
pub(crate) struct Application {
    process: std::process::Child,
    folder: tempfile::TempDir,
    pub(crate) port: u16,
}

impl Application {
    pub(crate) fn start() -> Self {
        Self::on(free_port())
    }

    fn on(port: u16) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let program = program("php", "php-cli", &[]);
        let mut command = std::process::Command::new(program);
        let root = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../examples/response-caching"
        );
        command.args(["-S", &format!("127.0.0.1:{port}"), "-t", root]);
        command.env("APPLICATION_SECRET", APPLICATION_SECRET);
        command.env("LEDGER", folder.path().join("ledger"));
        command
            .stdout(std::process::Stdio::null())
            .stderr(std::process::Stdio::null());

        let process = command.spawn().unwrap();
        let application = Self {
            process,
            folder,
            port,
        };
        eventually("the application listens", || {
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        application
    }

    /// Lists the events that credited something.
    pub(crate) fn ledger(&self) -> Vec<String> {
        std::fs::read_to_string(self.folder.path().join("ledger"))
            .unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect()
    }

    fn end(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.end();
    }
}

pub(crate) const APPLICATION_SECRET: &str = "whsec_bm90LWEtcmVhbC1zZWNyZXQtZm9yLXRlc3Rz";

/// Starts a receiver that forwards to `port`, with extra source settings.
fn start_before(port: u16, settings: &str) -> Server {
    start_with(port, settings, str::to_owned)
}

/// The same with further changes to the configuration.
fn start_with(port: u16, settings: &str, edit: impl Fn(&str) -> String) -> Server {
    // The test replaces the store's URL but keeps the application's.
    let config = CACHING.replace("\nurl = \"http", "\n url = \"http");
    let config = config.replace(":8000", &format!(":{port}"));
    let config = config.replace("mode = \"sync\"", &format!("mode = \"sync\"\n{settings}"));
    let start = Start::new(&edit(&config)).env("GATEWAY_WEBHOOK_SECRET", SECRET);
    start.env("APPLICATION_SECRET", APPLICATION_SECRET).serve()
}

/// Delays retries so long that only a resend triggers one.
const PATIENT: &str = "retry = { base = \"1h\", cap = \"1h\" }";

pub(crate) fn event(id: &str) -> String {
    format!(r#"{{"id":"{id}","event":"payment.succeeded"}}"#)
}

#[test]
#[ignore = "needs PHP"]
fn the_application_in_php_answers_each_event_once() {
    let mut application = Application::start();
    let server = start_before(application.port, "");
    let event = r#"{"id":"evt_1","event":"payment.succeeded","amount":150000}"#;
    let first = send(&server, event);
    let expected = r#"{"status":"success","message":"Event payment.succeeded processed"}"#;
    assert_eq!((first.status, first.text().as_str()), (200, expected));
    // A duplicate gets the same answer and credits nothing, even while the application is down.
    assert_eq!(send(&server, event).text(), expected);
    application.end();
    let again = send(&server, event);
    assert_eq!((again.status, again.text().as_str()), (200, expected));
    assert_eq!(again.header("content-type"), first.header("content-type"));
    assert_eq!(application.ledger(), [keys::scoped("", "evt_1")]);

    // An event that the application did not answer is kept, and can be retried.
    let other = event.replace("evt_1", "evt_2");
    assert_eq!(send(&server, &other).says(), "503 failed forward_failed");
    let application = Application::on(application.port);
    eventually("the event is answered", || {
        send(&server, &other).text() == expected
    });
    assert_eq!(application.ledger(), [keys::scoped("", "evt_2")]);
}

/// Starts an application that sends these answers in order. Its thread returns the requests.
fn scripted(answers: Vec<String>) -> (u16, std::thread::JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let run = move || {
        let answer = |answer: String| {
            let (mut stream, _) = listener.accept().unwrap();
            let mut asked = vec![0; 64 << 10];
            let len = stream.read(&mut asked).unwrap();
            // The receiver may hang up early.
            let _ = stream.write_all(answer.as_bytes());
            String::from_utf8_lossy(&asked[..len]).to_lowercase()
        };
        answers.into_iter().map(answer).collect()
    };
    (port, std::thread::spawn(run))
}

fn answer(status: &str, body: &str) -> String {
    let len = body.len();
    format!("HTTP/1.1 {status}\r\nSet-Cookie: a=b\r\nContent-Length: {len}\r\n\r\n{body}")
}

#[test]
fn only_final_answers_of_an_application_are_kept() {
    let long = "x".repeat(65 << 10);
    let (port, application) = scripted(vec![
        answer("404 Not Found", "not deployed yet"),
        answer("302 Found", ""),
        answer("422 Unprocessable Content", "no such order"),
        answer("200 OK", &long),
        answer("200 OK", &"x".repeat(8 << 20)),
        // A truncated answer.
        answer("200 OK", "done").replace("Length: 4", "Length: 9"),
    ]);
    let server = start_with(port, PATIENT, |config| {
        config.replace("# final = [422]", "final = [422]")
    });
    let event = &event("evt_1");
    for _ in 0..2 {
        assert_eq!(send(&server, event).says(), "503 failed forward_failed");
    }
    for _ in 0..3 {
        let reply = send(&server, event);
        assert_eq!(
            (reply.status, reply.text().as_str()),
            (422, "no such order")
        );
        assert!(reply.header("set-cookie").is_none());
    }
    // Only the status is kept of an oversized or truncated answer.
    for id in ["evt_2", "evt_2", "evt_3", "evt_3", "evt_4", "evt_4"] {
        let reply = send(&server, &event.replace("evt_1", id));
        assert_eq!((reply.status, reply.body.len()), (200, 0), "{id}");
    }
    let asked = application.join().unwrap();
    let attempts: Vec<bool> = (1..=3)
        .map(|number| asked[number - 1].contains(&format!("x-sekali-attempt: {number}\r\n")))
        .collect();
    assert_eq!(attempts, [true; 3]);
    let key = keys::scoped("", "evt_1");
    assert!(
        asked[..3]
            .iter()
            .all(|asked| asked.contains(&format!("idempotency-key: {key}\r\n")))
    );
}

#[test]
fn the_lease_is_renewed_while_the_application_works() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    let server = start_with(port, PATIENT, |config| {
        config
            .replace("lease = \"5m\"", "lease = \"3s\"")
            .replace("timeout = \"10s\"", "timeout = \"10m\"")
    });

    std::thread::scope(|scope| {
        scope.spawn(|| send(&server, &event("e")));

        // Another worker's lease would end later too, but it would have another token.
        let lease = "select lease_holder || ' ' || lease_until from webhook_inbox where lease_holder is not null";
        let mut ends = HashMap::new();
        server.steps.until_stored("a lease is extended", || {
            server.column(lease, &[]).iter().any(|lease| {
                let (token, end) = lease.split_once(' ').unwrap();
                let former_end = ends.insert(token.to_owned(), end.to_owned());
                former_end.is_some_and(|former_end| former_end.as_str() < end)
            })
        });
        drop(silent);
    });
}

#[test]
fn retry_after_is_honoured() {
    let busy = answer("503 Service Unavailable", "").replace("Set-Cookie: a=b", "Retry-After: 120");
    let (port, application) = scripted(vec![busy]);
    let server = start_before(port, "retry = { base = \"1s\", cap = \"1s\" }");
    assert_eq!(
        send(&server, &event("e")).says(),
        "503 failed forward_failed"
    );
    application.join().unwrap();
    let wait = "select next_attempt_at - received_at from webhook_inbox";
    let wait = server.count(wait, &[]);
    assert!((120_000..140_000).contains(&wait), "{wait} ms");
}

#[test]
fn a_retry_after_date_counts_without_a_date_header() {
    let later = "Retry-After: Fri, 01 Jan 2100 00:00:00 GMT";
    let (port, _) = scripted(vec![
        answer("503 Busy", "").replace("Set-Cookie: a=b", later),
    ]);
    let server = start_before(port, "");
    send(&server, &event("e"));
    let wait = server.count(
        "select next_attempt_at - received_at from webhook_inbox",
        &[],
    );
    assert!(wait >= 3_600_000, "{wait} ms");
}

#[test]
fn redirects_are_not_followed() {
    let elsewhere = TcpListener::bind("127.0.0.1:0").unwrap();
    elsewhere.set_nonblocking(true).unwrap();
    let place = format!("Location: http://{}/", elsewhere.local_addr().unwrap());
    let redirects = [
        "301 Moved",
        "302 Found",
        "303 See Other",
        "307 Temporary",
        "308 Permanent",
    ];
    let answers = redirects.map(|status| answer(status, "").replace("Set-Cookie: a=b", &place));
    let (port, application) = scripted(answers.to_vec());
    let server = start_before(port, PATIENT);
    for status in redirects {
        let id = status.replace(' ', "-");
        assert_eq!(
            send(&server, &event(&id)).says(),
            "503 failed forward_failed",
            "{id}"
        );
    }
    assert_eq!(application.join().unwrap().len(), redirects.len());
    assert_eq!(
        elsewhere.accept().unwrap_err().kind(),
        ErrorKind::WouldBlock
    );
}

/// Starts an application whose answer never ends.
fn endless(head: &'static str, piece: Vec<u8>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 64 << 10]);
            let mut written = stream.write_all(head.as_bytes());
            while written.is_ok() {
                written = stream.write_all(&piece);
            }
        }
    });
    port
}

#[test]
fn an_endless_answer_takes_bounded_memory() {
    let mut chunk = b"10000\r\n".to_vec();
    chunk.resize(7 + (64 << 10), b'x');
    chunk.extend(b"\r\n");
    for (head, piece) in [
        (
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
            chunk,
        ),
        (
            "HTTP/1.1 200 OK\r\nContent-Length: 1073741824\r\n\r\n",
            vec![0; 64 << 10],
        ),
    ] {
        let server = start_before(endless(head, piece), PATIENT);
        for _ in 0..3 {
            let reply = send(&server, &event("e"));
            assert_eq!((reply.status, reply.body.len()), (200, 0), "{head}");
        }
        let peak = server.peak_memory_bytes();
        assert!(peak < 200 << 20, "{peak} bytes for {head}");
    }
}

#[test]
fn an_invalid_answer_is_retried() {
    let junk = "\u{0}\u{1}\u{2}no answer at all\r\n\r\n".to_owned();
    let (port, application) = scripted(vec![junk, String::new(), answer("200 OK", "done")]);
    let server = start_before(port, PATIENT);
    for _ in 0..2 {
        assert_eq!(
            send(&server, &event("e")).says(),
            "503 failed forward_failed"
        );
    }
    assert_eq!(send(&server, &event("e")).text(), "done");
    application.join().unwrap();
}

/// Starts an application that counts requests and fails each after `takes_ms`.
fn broken(takes_ms: &'static AtomicU64, asked: &'static AtomicUsize) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                asked.fetch_add(1, Ordering::Relaxed);
                let _ = stream.read(&mut [0; 64 << 10]);
                std::thread::sleep(Duration::from_millis(takes_ms.load(Ordering::Relaxed)));
                let _ = stream.write_all(answer("500 Internal Server Error", "").as_bytes());
            });
        }
    });
    port
}

#[test]
fn an_application_that_hangs_holds_up_no_other_source() {
    const EVENTS: usize = 120;
    static TAKES_MS: AtomicU64 = AtomicU64::new(0);
    static ASKED: AtomicUsize = AtomicUsize::new(0);
    let port = broken(&TAKES_MS, &ASKED);
    let again = "retry = { base = \"1s\", cap = \"1s\", max_attempts = 100 }";
    let server = start_with(port, again, |config| {
        let config = config.replace(
            "[store]",
            "[worker]\ncount = 1\neffect_timeout = '1s'\n[store]",
        );
        let (_, gateway) = config.split_at(config.find("[[source]]").unwrap());
        let other = &gateway[..gateway.find("[source.forward]").unwrap()];
        let other = other.replace("\"gateway\"", "\"other\"");
        let other = other
            .replace("mode = \"sync\"", "")
            .replace("lease = \"5m\"", "");
        format!("{config}\n{other}")
    });
    at_once(8, |sender| {
        for number in (sender..EVENTS).step_by(8) {
            let said = send(&server, &event(&format!("e{number}"))).says();
            assert_eq!(said, "503 failed forward_failed");
        }
    });
    // The worker learns that an answer takes no time.
    eventually("all are tried again", || {
        ASKED.load(Ordering::Relaxed) > 4 * EVENTS
    });
    // Then it turns slow, with all of them due at once.
    let lock = server.lock();
    let all_due = "update webhook_inbox set next_attempt_at = received_at \
        where processing_status = 'failed'";
    lock.execute_batch(all_due).unwrap();
    TAKES_MS.store(1000, Ordering::Relaxed);
    let before = ASKED.load(Ordering::Relaxed);
    lock.execute_batch("commit").unwrap();
    eventually("the application hangs", || {
        ASKED.load(Ordering::Relaxed) > before
    });
    let said = send_to(&server, "other", &event("quick")).says();
    assert_eq!(said, "202 accepted");
    let is_open =
        "select count(*) from webhook_inbox where event_id = 'quick' and processed_at is null";
    eventually("the other one is done", || server.count(is_open, &[]) == 0);
    let asked = ASKED.load(Ordering::Relaxed) - before;
    assert!(
        asked < EVENTS / 2,
        "the application was asked {asked} times meanwhile"
    );
}

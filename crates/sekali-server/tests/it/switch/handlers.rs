//! Moves each example handler by the guide's steps, behind nginx, while a provider sends and
//! retries.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use ring::hmac;
use sekali_testkit::{free_port, program, run, signal};

use super::{Example, Kind, Language, TestStore, guide_block, read_sql};
use crate::support::{Connection, Group, Start, eventually};

const GATEWAY_SECRET: &str = "fake-gateway-secret";
const APP_SECRET: &str = "fake-application-secret-for-tests";
const SENDERS: usize = 3;

#[test]
#[ignore = "needs the programs of the guide"]
fn express_is_moved() {
    let database = TestStore::on(Kind::Postgres);
    is_moved(Language::Node, &database, ["--table", "processed_webhooks"]);
}

#[test]
#[ignore = "needs PHP and MariaDB"]
fn php_is_moved_on_mariadb() {
    let database = TestStore::on(Kind::MARIADB);
    is_moved(
        Language::Php,
        &database,
        ["--table", "webhook_idempotency_keys"],
    );
}

#[test]
#[ignore = "needs the programs of the guide"]
fn python_is_moved() {
    is_moved(
        Language::Python,
        &TestStore::sqlite(),
        ["--query", guide_block("djstripe_event")],
    );
}

fn is_moved(language: Language, database: &TestStore, rows: [&str; 2]) {
    let example = Example::new(language, database);
    database.run(&read_sql(&format!(
        "{}/before.sql",
        super::folder_of(language)
    )));
    let [public, receiver, old, new] = [(); 4].map(|()| format!("127.0.0.1:{}", free_port()));
    let config = guide_block("[source.forward]").replace("127.0.0.1:8001", &new);
    let listen = format!("listen = '{receiver}'\ninternal_listen = '127.0.0.1:0'");
    let start = Start::new("")
        .file("sekali.toml", format!("{config}\n[server]\n{listen}\n"))
        .env("GATEWAY_WEBHOOK_SECRET", GATEWAY_SECRET)
        .env("SEKALI_APP_SECRET", APP_SECRET);
    let import = [
        "import-keys",
        "gateway",
        "--from",
        &database.url,
        rows[0],
        rows[1],
    ];

    start.succeeds(&["migrate"]);
    let old_handler = start_handler(&example, "before", &old);
    let folder = example.copy.path();
    write_proxy_config(
        folder,
        &public,
        &format!("location / {{ proxy_pass http://{old}; }}"),
    );
    let mut proxy = listening(
        Command::new(program("nginx", "nginx", &[Path::new("/usr/sbin")]))
            .args(["-e", "error.log", "-c", "nginx.conf", "-p"])
            .arg(folder),
        &public,
    );
    let provider = Provider {
        address: &public,
        acknowledged: AtomicUsize::new(0),
        refused_senders: AtomicUsize::new(0),
        events: AtomicUsize::new(usize::MAX),
    };
    let _running = std::thread::scope(|scope| {
        for _ in 0..SENDERS {
            scope.spawn(|| provider.send_all());
        }
        provider.wait_for_progress();
        start.succeeds(&import);
        provider.wait_for_progress();

        let location = guide_block("proxy_pass").replace("127.0.0.1:8686", &receiver);
        write_proxy_config(folder, &public, &location);
        signal(proxy.process().id(), "HUP");
        eventually("direct traffic has stopped", || {
            provider.refused_senders.load(SeqCst) == SENDERS
        });
        drop(old_handler);
        let new_handler = start_handler(&example, "after", &new);
        start.succeeds(&import);
        provider
            .events
            .store(provider.acknowledged.load(SeqCst) + 5, SeqCst);
        (new_handler, start.serve())
    });

    let events = provider.events.load(SeqCst);
    let applied = || database.query("select count(*), count(distinct event_id) from ledger");
    assert_eq!(applied(), format!("{events}|{events}"));
    for number in 0..events {
        assert_eq!(provider.send(number), Some(200), "a late retry");
    }
    assert_eq!(applied(), format!("{events}|{events}"));
    let direct = Connection::open(&new).ask("POST /webhook", &[], r#"{"id":"direct"}"#);
    assert_eq!(direct.status, 401);
}

/// Senders that all send the same events, each until it is acknowledged.
struct Provider<'a> {
    address: &'a str,
    acknowledged: AtomicUsize,
    refused_senders: AtomicUsize,
    events: AtomicUsize,
}

impl Provider<'_> {
    fn send_all(&self) {
        let mut next = 0;
        let mut was_refused = false;
        eventually("all events are acknowledged", || {
            match self.send(next) {
                Some(200) => {
                    next += 1;
                    self.acknowledged.fetch_max(next, SeqCst);
                }
                Some(502) if !was_refused => {
                    was_refused = true;
                    self.refused_senders.fetch_add(1, SeqCst);
                }
                _ => {}
            }
            // Retries the previous event, as if its answer was lost.
            self.send(next.saturating_sub(1));
            std::thread::sleep(Duration::from_millis(30));
            next >= self.events.load(SeqCst)
        });
    }

    fn send(&self, number: usize) -> Option<u16> {
        let body = format!(
            r#"{{"id":"evt_{number}","type":"payment","order_id":"o-1","status":"FAILED"}}"#
        );
        let signature = hex::encode(sign(GATEWAY_SECRET, &body));
        let request = format!(
            "POST /webhook HTTP/1.0\r\nContent-Type: application/json\r\nX-Signature: {signature}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut connection = Connection::open(self.address);
        connection.write(request.as_bytes());
        connection.read().map(|reply| reply.status)
    }

    fn wait_for_progress(&self) {
        let target = self.acknowledged.load(SeqCst) + 3;
        eventually("events are acknowledged", || {
            self.acknowledged.load(SeqCst) >= target
        });
    }
}

fn sign(secret: &str, text: &str) -> hmac::Tag {
    hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()),
        text.as_bytes(),
    )
}

fn start_handler(example: &Example<'_>, name: &str, address: &str) -> Group {
    let interpreter = || {
        let mut command = example.interpreter();
        command
            .env("PORT", address.split_once(':').unwrap().1)
            .env("GATEWAY_WEBHOOK_SECRET", GATEWAY_SECRET)
            .env("SEKALI_APP_SECRET", APP_SECRET);
        command
    };

    let mut command = interpreter();
    let script = example.language.script(name);
    if example.language == Language::Php {
        if name == "after" {
            run(interpreter().args(["../vendor/bin/sekali-app", "migrate", &script]));
        }
        command
            .args(["-S", address])
            .env("PHP_CLI_SERVER_WORKERS", "3");
    }
    listening(command.arg(script), address)
}

fn listening(command: &mut Command, address: &str) -> Group {
    let group = Group::start(command.stdout(Stdio::null()).stderr(Stdio::null()));
    eventually(&format!("{command:?} listens"), || {
        Connection::try_open(address).is_ok()
    });
    group
}

fn write_proxy_config(folder: &Path, address: &str, location: &str) {
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|module| format!("{module}_temp_path temp;"))
        .concat();
    let config = format!(
        "daemon off; pid nginx.pid; events {{}} http {{ access_log off; {paths} server {{ listen {address}; {location} }} }}"
    );
    std::fs::write(folder.join("nginx.conf"), config).unwrap();
}

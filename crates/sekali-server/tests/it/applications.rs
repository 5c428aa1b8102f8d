//! Each application in `examples/handing-on` credits a payment once, despite duplicates and
//! crashes.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use sekali_testkit::{free_port, program};
use tempfile::TempDir;

use crate::payments::{SECRET, send};
use crate::support::{Connection, Server, Start, at_once, eventually};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/handing-on");
const ACCOUNTS_SECRET: &str = "whsec_bm90LWEtcmVhbC1zZWNyZXQtZm9yLXRlc3Rz";
const PAYMENTS: usize = 40;

/// One of the applications, with its ledger.
struct Application {
    command: Box<dyn Fn() -> Command>,
    process: Child,
    address: String,
    _folder: TempDir,
}

impl Application {
    fn start(port: u16, language: &'static str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let address = format!("127.0.0.1:{port}");
        let ledger = folder.path().join("ledger");
        let listen = address.clone();

        let command = move || {
            let file = |name: &str| Path::new(EXAMPLE).join(name);
            let mut command = match language {
                "node" => Command::new(program("node", "nodejs", &[])),
                "php" => Command::new(program("php", "php-cli", &[])),
                _ => Command::new(program("python3", "python3", &[])),
            };
            match language {
                "node" => command.arg(file("app.mjs")),
                "php" => command.args(["-S", &listen]).arg(file("app.php")),
                _ => command.arg(file("app.py")),
            };
            command
                .env("ACCOUNTS_SECRET", ACCOUNTS_SECRET)
                .env("ACCOUNTS_FILE", &ledger)
                .env("PORT", port.to_string())
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            command
        };

        let process = command().spawn().unwrap();
        let application = Self {
            command: Box::new(command),
            process,
            address,
            _folder: folder,
        };
        application.wait();
        application
    }

    fn wait(&self) {
        eventually("the application listens", || {
            TcpStream::connect(&self.address).is_ok()
        });
    }

    fn crash(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        self.process = (self.command)().spawn().unwrap();
        self.wait();
    }

    /// Returns the sum of all accounts.
    fn balance(&self) -> f64 {
        let mut connection = Connection::open(&self.address);
        connection.write(b"GET / HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n");
        let text = connection.rest();
        text.lines().last().unwrap().trim().parse().unwrap()
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn start(port: u16) -> Server {
    let config = std::fs::read_to_string(format!("{EXAMPLE}/sekali.toml")).unwrap();
    // The test replaces the store's URL but keeps the application's.
    let config = config
        .replace("\nurl = \"http", "\n url = \"http")
        .replace(":8001", &format!(":{port}"));
    let retry = "retry = { base = \"100ms\", cap = \"200ms\", max_attempts = 100 }\n";
    Start::new(&(config + retry))
        .env("GATEWAY_WEBHOOK_SECRET", SECRET)
        .env("ACCOUNTS_SECRET", ACCOUNTS_SECRET)
        .serve()
}

fn credits_once(language: &'static str) {
    let port = free_port();
    let (mut application, mut server) = (Application::start(port, language), start(port));
    for round in 0..3 {
        // Each payment comes under two event ids, and each event comes twice.
        at_once(4, |sender| {
            let twin = sender % 2;
            for number in 0..PAYMENTS {
                let body = format!(
                    r#"{{"id":"evt_{round}_{number}_{twin}","payment_id":"p_{round}_{number}","event":"payment.succeeded","customer":"c{}","amount":5}}"#,
                    number % 7
                );
                assert!(send(&server, &body).status < 300);
            }
        });
        // Messages that were in flight are sent again.
        match round {
            0 => application.crash(),
            1 => {
                server.kill9();
                server.restart();
            }
            _ => {}
        }
    }
    let sent = "select count(*) from webhook_outbox where processing_status = 'processed'";
    eventually("all payments are handed on", || {
        server.count(sent, &[]) == 2 * 3 * PAYMENTS as i64
    });
    assert_eq!(application.balance(), 3.0 * PAYMENTS as f64 * 5.0);
    let forged = "POST /events HTTP/1.1\r\nHost: test\r\nContent-Length: 2\r\n\r\n{}";
    let mut connection = Connection::open(&application.address);
    connection.write(forged.as_bytes());
    assert_eq!(connection.read().unwrap().status, 401);
}

#[test]
#[ignore = "needs Node"]
fn the_application_in_node_credits_each_payment_once() {
    credits_once("node");
}

#[test]
#[ignore = "needs Python"]
fn the_application_in_python_credits_each_payment_once() {
    credits_once("python");
}

#[test]
#[ignore = "needs PHP"]
fn the_application_in_php_credits_each_payment_once() {
    credits_once("php");
}

//! A server under steady load, and the five places that report its problems.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use sekali_testkit::free_port;
use serde_json::Value;

use crate::support::{
    Connection, ORDERS_SECRET, PATIENCE, Server, Start, assert_has, eventually, hook, order,
    with_patient_limits, within, without_coverage,
};

pub(super) const SOURCE: &str = "
[[source]]
id = 'orders'
scheme = 'timestamped'
secrets = ['file:secret']
[source.map]
event_id = 'header:X-Webhook-Id'
entity_id = '/entity_id'
version = '/source_version'
[[source.effect]]
kind = 'upsert'
table = 'orders'
key = { id = '/entity_id' }
columns = { status = '/status' }
";

pub(super) struct Watched {
    pub(super) load: Load,
    pub(super) server: Server,
    /// A variable that commands have, and the server lacks.
    pub(super) shell_env: Option<(&'static str, &'static str)>,
    cookie: String,
}

impl Watched {
    /// Starts a healthy server. `more` follows its source.
    pub(super) fn start(url: &str, more: &str) -> Self {
        Self::start_with(url, &format!("{SOURCE}{more}"), Start::with_short_timings)
    }

    pub(super) fn start_with(url: &str, sources: &str, prepare: impl Fn(Start) -> Start) -> Self {
        let config = format!(
            "admin.listen = '127.0.0.1:0'\n\
             store = {{ url = '{url}', setup = 'schema.sql', allow_unsafe_durability = true }}\n\
             alerts.effect = [{{ kind = 'message', to = 'ops' }}]\n\
             [server]\nlisten = '127.0.0.1:{}'\ninternal_listen = '127.0.0.1:0'\n\
             [[destination]]\nid = 'ops'\nkind = 'file'\npath = 'alerts.jsonl'\n{sources}",
            free_port()
        );
        let server = prepare(Start::new("").with_real_timeouts())
            .file("sekali.toml", with_patient_limits(config))
            .file(
                "schema.sql",
                "create table if not exists orders (id varchar(40) primary key, \
                 status varchar(20))",
            )
            .file("secret", ORDERS_SECRET)
            .env(
                "APP_SECRET",
                "whsec_bm90LWEtcmVhbC1zZWNyZXQtb2YtdGhpcy10ZXN0",
            )
            .serve();

        let token = server.run(&["token", "create", "eve"]).stdout;
        let form = format!("token={}", String::from_utf8(token).unwrap().trim());
        let login = Connection::open(&server.admin_address()).ask("POST /login", &[], &form);
        let (cookie, _) = login.header("set-cookie").unwrap().split_once(';').unwrap();

        let watched = Self {
            load: Load::start(server.address()),
            cookie: cookie.to_owned(),
            shell_env: None,
            server,
        };
        eventually("events arrive", || {
            watched.load.shared.acknowledged.load(Ordering::SeqCst) > 3
        });
        assert_eq!(
            without_coverage(&watched.server.start.succeeds(&["status"])),
            "All is well\n"
        );
        watched
    }

    /// Runs a command. Returns whether it succeeded, and what it printed.
    pub(super) fn run(&self, arguments: &[&str]) -> (bool, String) {
        let output = self
            .server
            .start
            .command(arguments)
            .envs(self.shell_env)
            .output()
            .unwrap();
        (
            output.status.success(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    }

    fn overview(&self) -> String {
        Connection::open(&self.server.admin_address())
            .ask("GET /", &[("Cookie", &self.cookie)], "")
            .text()
    }

    fn gauges(&self) -> String {
        let metrics = self.server.internal("/metrics").text();
        metrics
            .lines()
            .filter(|line| line.starts_with("sekali_problem{") && line.ends_with(" 1"))
            .collect()
    }

    pub(super) fn alerts(&self) -> String {
        std::fs::read_to_string(self.server.folder().join("alerts.jsonl")).unwrap_or_default()
    }

    /// Waits until all five name a problem and its cause.
    pub(super) fn expect(&self, kind: &str, subject: &str, cause: &str) {
        self.expect_from_commands(kind, cause);
        assert_has(&self.run(&["doctor"]).1, cause);
        self.expect_from_server(kind, subject, cause);
        self.expect_alert(kind, cause);
    }

    pub(super) fn expect_from_commands(&self, kind: &str, cause: &str) {
        let took = until(&format!("status says {kind}"), || {
            let (is_well, said) = self.run(&["status", "--json"]);
            let verdict: Value = serde_json::Deserializer::from_str(&said)
                .into_iter()
                .next()
                .and_then(Result::ok)
                .expect(&said);

            let is_expected = |problem: &Value| {
                problem["kind"] == kind
                    && problem["detail"].is_string()
                    && problem.to_string().contains(cause)
            };
            let names_it = !is_well
                && verdict["problems"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .any(is_expected);
            if names_it { Ok(()) } else { Err(said) }
        });
        println!("{kind}: status after {took:.1?}");
    }

    pub(super) fn expect_from_server(&self, kind: &str, subject: &str, cause: &str) {
        until("the console names it", || {
            has(self.overview(), |page| {
                page.contains(cause) && !page.contains("All is well")
            })
        });
        until("the gauge is set", || {
            has(self.gauges(), |gauges| {
                gauges.contains(&format!("kind=\"{kind}\",subject=\"{subject}\""))
            })
        });
    }

    pub(super) fn expect_alert(&self, kind: &str, cause: &str) {
        let took = until(&format!("the alert {kind} is sent"), || {
            has(self.alerts(), |alerts| {
                alerts
                    .lines()
                    .any(|alert| alert.contains(kind) && alert.contains(cause))
            })
        });
        println!("{kind}: alert {took:.1?} later");
    }

    pub(super) fn expect_recovery(&self, kind: &str) {
        until("status is well", || {
            has(self.run(&["status"]).1, |said| {
                said.starts_with("All is well")
            })
        });
        until("the console is well", || {
            has(self.overview(), |page| page.contains("All is well"))
        });
        until("no gauge is set", || has(self.gauges(), str::is_empty));
        self.expect_alert(&format!("{kind}.resolved"), "resolved: ");
    }

    /// Ends the load, and checks that every acknowledged event has its row.
    pub(super) fn finish(&mut self, query: impl Fn(&str) -> String) {
        let acknowledged = self.load.stop().to_string();
        until("all events are applied", || {
            has(
                query("select count(*) from orders where id like 'load-%'"),
                |rows| rows == acknowledged,
            )
        });
    }
}

pub(super) fn has(text: String, is_right: impl Fn(&str) -> bool) -> Result<(), String> {
    if is_right(&text) { Ok(()) } else { Err(text) }
}

/// Waits for a check to pass, and shows its last error if it does not.
pub(super) fn until(what: &str, check: impl Fn() -> Result<(), String>) -> Duration {
    let began = std::time::Instant::now();
    within(PATIENCE * 2, what, || {
        let Err(seen) = check() else { return true };
        assert!(began.elapsed() < PATIENCE, "not true: {what}\n{seen}");
        // A check may start a process.
        std::thread::sleep(Duration::from_millis(400));
        false
    })
}

/// A sender of ten events a second, which repeats each until it is acknowledged.
pub(super) struct Load {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    secret: Mutex<String>,
    acknowledged: AtomicI64,
    refusals: AtomicI64,
    is_stopping: AtomicBool,
}

impl Load {
    fn start(address: &str) -> Self {
        let shared = Arc::new(Shared {
            secret: Mutex::new(ORDERS_SECRET.to_owned()),
            ..Shared::default()
        });

        let own = shared.clone();
        let address = address.to_owned();
        let send = move || {
            // The last owner is gone if the test has failed.
            while Arc::strong_count(&own) > 1 {
                let id = format!("load-{}", own.acknowledged.load(Ordering::SeqCst));
                let delivery = hook(&id, order(&id, 1, "paid")).secret(&own.secret.lock().unwrap());
                let reply = Connection::try_open(&address)
                    .ok()
                    .and_then(|mut connection| delivery.send_on(&mut connection));

                match reply.map(|reply| reply.status) {
                    Some(200 | 202) => {
                        own.acknowledged.fetch_add(1, Ordering::SeqCst);
                        if own.is_stopping.load(Ordering::SeqCst) {
                            return;
                        }
                    }
                    Some(503) => _ = own.refusals.fetch_add(1, Ordering::SeqCst),
                    _ => {}
                }
                std::thread::sleep(Duration::from_millis(100));
            }
        };
        Self {
            shared,
            thread: Some(std::thread::spawn(send)),
        }
    }

    pub(super) fn set_secret(&self, secret: &str) {
        secret.clone_into(&mut self.shared.secret.lock().unwrap());
    }

    pub(super) fn refusals(&self) -> i64 {
        self.shared.refusals.load(Ordering::SeqCst)
    }

    pub(super) fn wait_for_refusals(&self) {
        eventually("deliveries get 503", || self.refusals() >= 2);
    }

    fn stop(&mut self) -> i64 {
        self.shared.is_stopping.store(true, Ordering::SeqCst);
        let thread = self.thread.take().unwrap();
        eventually("the last event is acknowledged", || thread.is_finished());
        self.shared.acknowledged.load(Ordering::SeqCst)
    }
}

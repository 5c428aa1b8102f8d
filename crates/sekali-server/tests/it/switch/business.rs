//! Plays the guides that take a running Django application live.
//! Payments arrive before, during and after the switch.
//!
//! The test is the provider and the reverse proxy.
//! It also does what a guide asks for in prose, such as a deploy.

use std::fs::{self, File};
use std::process::Command;

use sekali_testkit::postgres::{Postgres, query};
use sekali_testkit::run;
use serde_json::{Value, json};

use crate::docs::manual;
use crate::fetch::Api;
use crate::fetch::midtrans::{signed, transaction, with};
use crate::guide::{DJANGO, Page, with_python};
use crate::support::{CA, Connection, Group, ORDERS_SECRET, assert_has, eventually, now};

mod stripe;

const SETTINGS: &str = r#"
import os
from urllib.parse import urlsplit

url = urlsplit(os.environ["DATABASE_URL"])
DATABASES["default"] = {
    "ENGINE": "django.db.backends.postgresql",
    "NAME": url.path[1:], "USER": url.username, "PASSWORD": url.password, "HOST": url.hostname, "PORT": url.port,
}
ALLOWED_HOSTS = ["*"]
EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"
"#;

/// A Django project with its database, which receives its webhooks in a view of its own.
struct Business {
    page: Page,
    database: String,
    _server: Postgres,
}

impl Business {
    fn new(secrets: &[(&'static str, &str)]) -> Self {
        let server = Postgres::start(&[]);
        let database = server.database();
        let mut page = with_python("127.0.0.1:8000");
        page.env.push(("DATABASE_URL", database.clone()));
        let app_secret = ("SEKALI_APP_SECRET", "fake-secret-of-the-django-application");
        for (name, value) in secrets.iter().chain([&app_secret]) {
            page.env.push((name, (*value).to_owned()));
        }
        page.write("ca.pem", CA);
        Self {
            page,
            database,
            _server: server,
        }
    }

    fn command(&self, program: impl AsRef<std::ffi::OsStr>, line: &str) -> Command {
        let mut command = Command::new(program);
        command
            .args(line.split(' '))
            .current_dir(self.page.folder.path())
            .envs([crate::support::LOOPBACK_ONLY])
            .envs(self.page.env.iter().map(|(name, value)| (name, value)));
        command
    }

    fn python(&self, line: &str) -> Command {
        self.command(DJANGO.join("python"), line)
    }

    /// Creates the project around the models that the guide has written, and its tables.
    fn create(&self, app: &str, old_view: &str) {
        run(&mut self.python("-m django startproject mysite ."));
        self.page.write(&format!("{app}/__init__.py"), "");
        self.page.write(&format!("{app}/views.py"), old_view);
        let settings = format!("{SETTINGS}INSTALLED_APPS += ['{app}']\n");
        self.page.append("mysite/settings.py", &settings);
        let route = format!("from {app} import views\nurlpatterns += [path('old', views.view)]\n");
        self.page.append("mysite/urls.py", &route);
        run(&mut self.python(&format!("manage.py makemigrations {app}")));
        run(&mut self.python("manage.py migrate"));
    }

    /// Starts the application.
    fn deploy(&self) -> Group {
        self.deploy_with(&[])
    }

    /// Starts the application with further variables.
    fn deploy_with(&self, variables: &[(&str, &str)]) -> Group {
        let address = self.application();
        let path = self.page.folder.path().join("django.log");
        let log = File::options()
            .create(true)
            .append(true)
            .open(path)
            .unwrap();
        let mut server = self.python(&format!("manage.py runserver --noreload {address}"));
        server.envs(variables.iter().copied());
        let server = Group::start(server.stdout(log.try_clone().unwrap()).stderr(log));
        eventually("Django listens", || Connection::try_open(address).is_ok());
        server
    }

    fn application(&self) -> &str {
        &self.page.places[1].1
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.page.folder.path().join(name)).unwrap()
    }

    fn edit_config(&self, edit: impl FnOnce(String) -> String) {
        let config = edit(self.read("sekali.toml"));
        fs::write(self.page.folder.path().join("sekali.toml"), config).unwrap();
    }

    /// Deletes the questions of `init`, and so accepts its proposals.
    /// The guide must have named each of them.
    fn accept_proposals(&self, expected: &[&str]) {
        self.edit_config(|config| {
            let (questions, rest): (Vec<_>, Vec<_>) = config
                .split_inclusive('\n')
                .partition(|line| line.starts_with("# sekali-guess:"));
            assert_eq!(questions.len(), expected.len(), "{config}");
            for (question, about) in questions.iter().zip(expected) {
                assert_has(question, about);
            }
            rest.concat()
        });
    }

    fn sql(&self, sql: &str) -> String {
        query(&self.database, sql).trim().to_owned()
    }

    fn send_to_old_view(&self, body: &Value) {
        let connection = Connection::open(self.application());
        let reply = connection.ask("POST /old", &[], &body.to_string());
        assert_eq!(reply.status, 200, "{}", reply.text());
    }

    fn send_to_sekali(&self, source: &str, header: (&str, &str), body: &Value) {
        let connection = Connection::open(&self.page.places[0].1);
        let request = format!("POST /hooks/{source}");
        let reply = connection.ask(&request, &[header], &body.to_string());
        assert!(reply.status < 300, "{}", reply.text());
    }

    /// Waits until no event has any work left, and this many have reached their handler.
    fn wait_for_handlers(&self, count: usize) {
        let mut unfinished = self.sekali("events list --json --result waiting,retrying,failed");
        eventually("the handlers have run", || {
            let receipts = self.sql("select count(*) from sekali_receipts");
            receipts.parse::<usize>().unwrap() >= count && run(&mut unfinished).trim() == "[]"
        });
    }

    fn sekali(&self, line: &str) -> Command {
        self.command(env!("CARGO_BIN_EXE_sekali"), line)
    }

    fn status(&self) -> String {
        String::from_utf8(self.sekali("status").output().unwrap().stdout).unwrap()
    }

    fn assert_all_is_well(&self) {
        let status = self.status();
        assert_has(&status, "All is well");
        assert_has(&status, "are checked");
    }
}

/// Returns the shell command that makes the source call a stand-in instead of its provider.
pub(crate) fn redirect_to(url: &str) -> String {
    format!("sed -i \"/^.source.api.$/a url = '{url}'\\nca_file = 'ca.pem'\" sekali.toml")
}

/// The old view has missed the payment of `order-3`.
/// The others that wait are paid around the switch.
const MIDTRANS_ROWS: &str = "
insert into shop_product values (1, 100);
insert into shop_order (product_id, total, order_id, transaction_status, paid_at, created_at) values
    (1, 10000, 'order-1', 'settlement', '2025-03-04', '2025-03-04'),
    (1, 10000, 'order-2', 'expire', null, '2025-03-04'),
    (1, 10000, 'order-3', 'pending', null, '2025-03-04'),
    (1, 10000, 'before', null, null, now()),
    (1, 10000, 'gap', null, null, now()),
    (1, 10000, 'after', null, null, now())";

#[test]
#[ignore = "needs the programs of the guide"]
fn the_guide_takes_a_midtrans_shop_live() {
    const INIT: &str = "sekali init --preset midtrans";
    const TABLE: &str = " --table shop_order\n";
    let guide = manual("use/switch-midtrans");
    assert!(
        guide.contains(INIT) && guide.contains(TABLE),
        "the page would call the real Midtrans"
    );
    let api = Api::start();
    let publish = |transaction: Value| {
        let answer = signed(transaction);
        for id in ["order_id", "transaction_id"] {
            let path = format!("/v2/{}/status", answer[id].as_str().unwrap());
            api.set(&path, answer.clone());
        }
        answer
    };
    publish(transaction("order-1", "settlement", "200"));
    publish(transaction("order-2", "expire", "407"));
    publish(transaction("order-3", "settlement", "200"));
    let pay = |order, fee: u32| {
        let in_jakarta = jiff::Timestamp::from_second(now() + 7 * 3600).unwrap();
        let time = in_jakarta.strftime("%F %T").to_string();
        let mut settlement = transaction(order, "settlement", "200");
        if fee > 0 {
            settlement["gross_amount"] = json!(format!("{}.00", 10_000 + fee));
            let amounts = json!({ "original_amount": "10000" });
            settlement["metadata"] = json!({ "extra_info": { "gross_amount_info": amounts } });
        }
        publish(with(settlement, "transaction_time", &time))
    };

    let mut business = Business::new(&[
        ("MIDTRANS_SERVER_KEY", ORDERS_SECRET),
        ("MIDTRANS_WEBHOOK_SECRET", ORDERS_SECRET),
    ]);
    // Only a file can name the stand-in, so the first command gets no key, and maps the columns by
    // their names.
    let redirect = redirect_to(&format!("https://localhost:{}", api.port));
    business.page.places.extend([
        (INIT, format!("env -u MIDTRANS_SERVER_KEY {INIT}")),
        (TABLE, format!("{TABLE}{redirect}\n")),
    ]);

    let json = ("Content-Type", "application/json");
    let mut application = None;
    let mut to_retry = Vec::new();
    let mut is_live = false;
    business.page.play_with(&guide, |block| {
        if block.starts_with("# shop/models.py") {
            business.create("shop", include_str!("business/midtrans_view.py"));
            business.sql(MIDTRANS_ROWS);
        } else if block.starts_with(INIT) {
            business.accept_proposals(&["events only update", "order.total", "order.paid_at"]);
        } else if block.starts_with("python manage.py migrate") {
            application = Some(business.deploy());
            // The old view lowers the stock, but Midtrans does not get its answer.
            to_retry.push(pay("before", 0));
            business.send_to_old_view(&to_retry[0]);
        } else if block.contains("return 503") {
            // This notification never arrives.
            pay("gap", 0);
        } else if block.contains("proxy_pass") {
            business.wait_for_handlers(1);
            // This buyer pays Midtrans' fee too.
            to_retry.push(pay("after", 71));
            for notification in to_retry.iter().chain(&to_retry) {
                business.send_to_sekali("midtrans", json, notification);
            }
            business.wait_for_handlers(3);
        } else if block.ends_with("no differences\n") {
            business.assert_all_is_well();
            is_live = true;
        }
    });
    assert!(is_live && application.is_some());

    let paid =
        "select string_agg(order_id, ' ' order by id) from shop_order where paid_at is not null";
    assert_eq!(business.sql(paid), "order-1 before gap after");
    assert_eq!(business.sql("select stock from shop_product"), "97");
}

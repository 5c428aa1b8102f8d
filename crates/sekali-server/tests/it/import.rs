//! `sekali import`, against stand-ins for the providers' APIs and from files.

use std::ops::Deref;

use serde_json::{Value, json};

use crate::support::{CA, Shop, Start, TestStore, assert_has};

mod app;
mod files;
mod first;
mod histories;
mod init;
mod live;
mod log;
mod lost;
mod providers;
mod right_rows;
mod rows;
mod schedule;
mod shared_rows;
mod stripe;
mod together;
mod traps;
mod units;

pub(crate) use stripe::{KEY, SECRET, Stripe, reply, send};

const SCHEMA: &str = "
create table if not exists customers (id varchar(64) primary key, email varchar(100), name varchar(100) not null, plan varchar(20));
create table if not exists subscriptions (id varchar(64) primary key, customer varchar(64) not null, status varchar(20) not null,
    foreign key (customer) references customers (id) on delete cascade);
create table if not exists invoices (id varchar(64) primary key, status varchar(20) not null, total decimal(12, 2), last_event varchar(100));
create table if not exists invoice_lines (invoice varchar(64) not null, id varchar(64) primary key, amount integer);
create table if not exists ledger (event_id varchar(100) not null);
";

const CUSTOMERS: &str = "
[[source.effect]]
kind = 'upsert'
when = ['customer.created', 'customer.updated']
# accept: several_subscriptions
table = 'customers'
key.id = '/data/object/id'
columns = { email = { from = '/data/object/email', missing = 'null' }, name = '/data/object/name' }

[[source.effect]]
kind = 'delete'
when = ['customer.deleted']
# accept: several_subscriptions
table = 'customers'
key.id = '/data/object/id'
";

const SUBSCRIPTIONS: &str = "
[[source.effect]]
kind = 'upsert'
when = ['customer.subscription.*']
table = 'subscriptions'
key.id = '/data/object/id'
columns.status = '/data/object/status'
columns.customer = { from = '/data/object/customer', lookup = { table = 'customers', by = 'id' } }
";

const INVOICES: &str = "
[[source.effect]]
kind = 'upsert'
when = ['invoice.*']
# accept: missing_states, unknown_path, wrong_units
table = 'invoices'
key.id = '/data/object/id'
columns = { status = '/data/object/status', total = { from = '/data/object/total', minor_units = '/data/object/currency' }, last_event = 'event:id' }

[[source.effect]]
kind = 'upsert'
when = ['invoice.*']
# accept: unknown_parent
table = 'invoice_lines'
each = '/data/object/lines/data'
incomplete_if = '.data.object.lines.has_more'
parent.invoice = '/data/object/id'
key.id = 'item:/id'
columns.amount = 'item:/amount'
";

const LEDGER: &str = "
[[source.effect]]
kind = 'sql'
name = 'ledger'
order = 'none'
statements = ['insert into ledger (event_id) values (:id)']
parameters.id = 'event:id'
";

/// A stand-in for Stripe and its receiver.
struct StripeShop<'s> {
    stripe: Stripe,
    shop: Shop<'s>,
}

fn prepare(store: &TestStore, config: &str, schema: &str) -> Start {
    store
        .receiver(config, schema)
        .env("SECRET", SECRET)
        .file("ca.pem", CA)
        .file("api.key", KEY)
}

/// Runs a command that must succeed, and returns what it prints.
#[track_caller]
fn run(start: &Start, command: &str) -> String {
    start.succeeds(&Vec::from_iter(command.split_whitespace()))
}

#[track_caller]
fn fail(start: &Start, command: &str) -> String {
    let printed = start.fails(&Vec::from_iter(command.split_whitespace()));
    assert!(!printed.contains("no differences"), "{printed}");
    printed
}

impl<'s> Deref for StripeShop<'s> {
    type Target = Shop<'s>;

    fn deref(&self) -> &Shop<'s> {
        &self.shop
    }
}

impl<'s> StripeShop<'s> {
    /// Each of the `customers` has a subscription and an invoice.
    /// `parts` continue the source's table.
    fn start(store: &'s TestStore, customers: usize, parts: &[&str]) -> Self {
        let stripe = Stripe::with_customers(customers);
        let start = prepare(store, &stripe.source(&parts.concat()), SCHEMA);
        let shop = Shop::serve(store, start);
        Self { stripe, shop }
    }

    /// Imports, and expects some texts. Only one of those may say "no differences".
    #[track_caller]
    fn import(&self, flags: &str, parts: &[&str]) {
        let printed = self.succeeds(&format!("import shop {flags}"));
        parts.iter().for_each(|part| assert_has(&printed, part));
        assert_eq!(
            printed.contains("no differences"),
            parts.contains(&"no differences"),
            "{printed}"
        );
    }

    #[track_caller]
    fn refusal(&self, flags: &str) -> String {
        self.fails(&format!("import shop {flags}"))
    }

    #[track_caller]
    fn assert_nothing_to_write(&self) {
        let before = self.count("webhook_inbox");
        self.import("--yes", &["no differences"]);
        assert_eq!(self.count("webhook_inbox"), before);
        assert_eq!(self.count("webhook_import_marks"), 0);
    }

    fn deliver(&self, event: &Value) {
        assert!(stripe::send(event, self.server.address()));
        self.store.wait_applied();
    }

    /// Changes an object a minute ago, and delivers its webhook.
    fn announce(&self, event_type: &str, id: &str, fields: Value) {
        self.deliver(&self.stripe.change(event_type, id, &fields, 60));
    }

    /// Changes an object without a webhook.
    fn change(&self, id: &str, field: &str, value: &str) {
        self.stripe.account().object(id)[field] = json!(value);
    }

    /// Makes the key lack the right to read a kind of object.
    fn forbid(&self, kinds: &'static str) {
        self.stripe.intercept(move |request| {
            if request.route.ends_with(kinds) {
                Some(stripe::reply(403, &json!({})))
            } else {
                None
            }
        });
    }

    fn status(&self) -> String {
        String::from_utf8(self.server.run(&["status", "--json"]).stdout).unwrap()
    }
}

//! Effects on the tables that applications have: one case for each rule.
//! [`super::worlds`] combines them.

use std::sync::atomic::{AtomicI64, Ordering};

use sekali_sources::{Source, Sources};
use serde_json::{Value, json};

use crate::support::{Options, Rig, sources};

mod guards;
mod lists;
mod order;
mod rebuild;
mod renames;
mod statements;
mod values;

/// Returns the source `app`.
/// `effects` has one inline table on each line, without its braces.
fn app(effects: &str) -> Vec<Source> {
    sources(&config("", effects))
}

fn config(settings: &str, effects: &str) -> String {
    let effects: Vec<String> = effects
        .trim()
        .lines()
        .map(|line| format!("{{ {line} }}"))
        .collect();
    format!(
        "[[source]]\nid = 'app'\nunsigned = true\n{settings}\neffect = [{}]\n\
         map = {{ event_id = '/e', event_type = '/type', entity_id = '/id', occurred_at = '/at', \
         time_unit = 'seconds' }}",
        effects.join(",\n")
    )
}

/// An engine with the source `app`.
struct Shop {
    rig: Rig,
    sources: Sources,
    /// The number in the id of the last event.
    sent: AtomicI64,
}

impl Shop {
    async fn open(setup: &'static str, effects: &str) -> Self {
        Self::with(setup, || app(effects)).await
    }

    async fn with(setup: &'static str, sources: impl Fn() -> Vec<Source>) -> Self {
        let rig = Rig::with(
            sources(),
            Options {
                setup,
                ..Options::default()
            },
        )
        .await;
        Self {
            rig,
            sources: Sources::new(sources()).unwrap(),
            sent: AtomicI64::new(0),
        }
    }

    /// Sends an event that happened at a second, and waits until it is settled or waits.
    /// Returns its id.
    async fn send(&self, at: i64, kind: &str, entity: &str, body: Value) -> String {
        let id = self.admit(at, kind, entity, body).await;
        self.rig.rest().await;
        id
    }

    async fn admit(&self, at: i64, kind: &str, entity: &str, mut body: Value) -> String {
        let id = format!("e{}", self.sent.fetch_add(1, Ordering::Relaxed) + 1);
        body["e"] = json!(id);
        body["type"] = json!(kind);
        body["id"] = json!(entity);
        body["at"] = json!(1_790_000_000 + at);
        self.rig.accept("app", body.to_string()).await;
        id
    }

    /// Starts again with other sources.
    async fn reconfigure(self, sources: impl Fn() -> Vec<Source>) -> Self {
        Self {
            rig: self.rig.restart(sources(), &[]).await.unwrap(),
            sources: Sources::new(sources()).unwrap(),
            sent: self.sent,
        }
    }

    /// Lets the waiting events try again.
    async fn retry(&self) {
        self.rig.advance(60_000);
        self.rig.rest().await;
    }

    async fn redrive(&self, id: &str) {
        let seqs = vec![self.rig.event(id).await.seq];
        self.rig.redrive(seqs, true).await;
        self.retry().await;
    }

    /// Returns an event's status and reason.
    async fn state(&self, id: &str) -> String {
        let (status, reason) = self.rig.status_and_reason(id).await;
        format!("{status} {reason}").trim_end().to_owned()
    }

    /// Returns why an event is a dead letter.
    async fn refusal(&self, id: &str) -> String {
        assert_eq!(self.rig.event(id).await.status, "dead_letter");
        self.rig
            .column(&format!(
                "select error_message from webhook_inbox where event_id = '{id}'"
            ))
            .await
    }

    /// Returns the rows of a query, with a comma between them.
    async fn rows(&self, sql: &str) -> String {
        let rows = self.rig.query(sql).await;
        rows.iter()
            .map(|row| row.join(" "))
            .collect::<Vec<_>>()
            .join(", ")
    }
}

#[track_caller]
fn assert_names(text: &str, parts: &[&str]) {
    assert!(
        parts.iter().all(|part| text.contains(part)),
        "{parts:?} in {text}"
    );
}

/// Customers, and invoices that refer to their provider's ids.
const INVOICING: &str = "
kind = 'upsert', when = ['customer'], table = 'customers', key.id = '/id'
kind = 'delete', when = ['customer.deleted'], table = 'customers', key.id = '/id'
kind = 'upsert', when = ['invoice'], table = 'invoices', key.id = '/id', columns = { customer = '/customer', total = { from = '/total', missing = 'keep' } }";

const CASCADING: &str = "create table customers (id varchar(20) primary key);
create table invoices (id varchar(20) primary key, customer varchar(20), total bigint,
    foreign key (customer) references customers (id) on delete cascade)";

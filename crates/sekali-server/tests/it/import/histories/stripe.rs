//! Charges that are paid and refunded, and invoices that are paid, with full and with thin events.

use serde_json::{Value, json};

use super::{History, Setup, Story, for_each_seed, next_second};
use crate::import::Stripe;
use crate::import::stripe::{send, thin};
use crate::support::{TestStore, eventually, now};

const TYPES: [&str; 3] = ["charge.succeeded", "charge.refunded", MOVED_LATER];
const MOVED_LATER: &str = "invoice.paid";
const STEPS: usize = 60;

#[test]
#[ignore = "needs Python"]
fn with_full_events_in_python() {
    for_each_seed(|story, random| play(story, random, false));
}

#[test]
#[ignore = "needs Python"]
fn with_thin_events_in_python() {
    for_each_seed(|story, random| play(story, random, true));
}

struct Business<'s> {
    history: History<'s>,
    stripe: Stripe,
    is_thin: bool,
    /// The charges that can be refunded.
    paid: Vec<String>,
    /// The entry of each event, by the id of its webhook.
    entries: Vec<(String, String)>,
}

impl Business<'_> {
    /// Makes an event of a type, `age` seconds ago. Returns its webhook, and the id of its object.
    fn happen(&mut self, event_type: &str, age: i64) -> (Value, String) {
        let kind = event_type.split('.').next().unwrap();
        let (id, fields) = if event_type == "charge.refunded" {
            (
                self.paid.remove(0),
                json!({ "refunded": true, "amount_refunded": 900 }),
            )
        } else {
            let id = format!("{kind}_{}", self.entries.len());
            let status = if kind == "charge" {
                "succeeded"
            } else {
                "paid"
            };
            let object = json!({
                "object": kind, "id": id, "created": now() - age, "status": status,
                "amount": 900, "amount_refunded": 0
            });
            self.stripe.account().add(object);
            if kind == "charge" {
                self.paid.push(id.clone());
            }
            (id, json!({}))
        };

        let event = self.stripe.change(event_type, &id, &fields, age);
        let webhook = if self.is_thin { thin(&event) } else { event };
        self.history.expect(event_type, &id);
        self.entries.push((
            webhook["id"].as_str().unwrap().to_owned(),
            format!("{event_type}|{id}"),
        ));
        (webhook, id)
    }

    fn deliver(&self, webhook: &Value) {
        assert!(send(webhook, self.history.shop.server.address()));
    }

    /// Plays what comes before the history, up to the first webhook.
    fn begin(&mut self, story: Story) {
        let has_earlier_handler = story == Story::EarlierHandler;
        let (first, _) = self.happen(TYPES[0], if has_earlier_handler { 600 } else { 0 });
        if has_earlier_handler {
            for event_type in TYPES.iter().chain(&TYPES) {
                let (_, id) = self.happen(event_type, 300);
                self.history.pay_elsewhere(event_type, &id);
            }
        }
        self.deliver(&first);

        // The daily import begins at once. If the history overtook it, the machine's speed would
        // decide which objects appear after it has read the log, and so become `payment_unhandled`.
        eventually("the first daily import has ended", || {
            self.history.shop.server.log().contains("import.finished")
        });
    }

    fn import_during_backlog(&mut self) {
        let queued = [TYPES[0], MOVED_LATER, TYPES[0]].map(|event_type| self.happen(event_type, 0));
        History::import_during_backlog(&self.history.shop, || {
            queued.iter().for_each(|(webhook, _)| self.deliver(webhook));
            queued.iter().map(|(_, id)| id.clone()).collect()
        });
    }

    /// Checks that a command in `status` lists each entry that the ledger lacks.
    fn assert_missing_are_named(&self) {
        let shop = &self.history.shop;
        let status = shop.prints("status");
        let commands = status
            .split('`')
            .filter_map(|part| part.strip_prefix("sekali reconcile"));
        let listed: String = commands
            .map(|flags| shop.succeeds(&format!("reconcile {}", flags.replace("--fill", ""))))
            .collect();

        let missing = self.history.missing(&TYPES);
        for (event_id, entry) in self
            .entries
            .iter()
            .filter(|(_, entry)| missing.contains(entry))
        {
            assert!(
                listed.contains(event_id),
                "nothing names {entry}:\n{status}\n{listed}"
            );
        }
    }
}

fn play(story: Story, mut random: fastrand::Rng, is_thin: bool) {
    let (store, stripe) = (TestStore::sqlite(), Stripe::with_customers(0));
    stripe.account().page_len = 25;
    let fetch = if is_thin { "fetch = true" } else { "" };
    let setup = Setup {
        preset: "stripe",
        flags: "--table charges --environment live",
        schema: "create table charges (id varchar(64) primary key, status varchar(20), amount_refunded integer);",
        api: format!("url = '{}'\n{fetch}", stripe.url()),
        types: &TYPES,
        id: "/data/object/id",
    };
    let history = History::start(&store, &setup);
    let mut business = Business {
        history,
        stripe,
        is_thin,
        paid: Vec::new(),
        entries: Vec::new(),
    };

    business.begin(story);

    let mut moved_at = None;
    let mut has_lost_refund = false;
    let mut retries = Vec::new();
    for step in 0..STEPS {
        let is_old_endpoint_on = story == Story::OneTypeAtATime && step < STEPS / 2;
        if step == STEPS / 2 {
            moved_at = jiff::Timestamp::from_second(next_second()).ok();
        }
        let event_type = match random.choice(TYPES).unwrap() {
            "charge.refunded" if business.paid.is_empty() => TYPES[0],
            event_type => event_type,
        };
        let (webhook, id) = business.happen(event_type, 0);

        if is_old_endpoint_on && event_type == MOVED_LATER {
            business.history.pay_elsewhere(event_type, &id);
        } else if story == Story::FirstRefundLost && event_type == TYPES[1] && !has_lost_refund {
            has_lost_refund = true;
            next_second();
        } else {
            match random.u8(..10) {
                0 => {}
                1 => retries.push(webhook),
                _ => business.deliver(&webhook),
            }
        }
    }

    business.import_during_backlog();
    business.history.wait_for_schedule("reconcile.finished");
    business.assert_missing_are_named();

    // Repaired rows and late webhooks change nothing about that.
    let shop = &business.history.shop;
    shop.succeeds("import shop --yes");
    retries.iter().for_each(|webhook| business.deliver(webhook));
    business.history.wait_for_schedule("reconcile.finished");
    business.assert_missing_are_named();

    // The operator follows the advice, and knows until when the old endpoint was on.
    let status = business
        .history
        .assert_status_tells(&TYPES, story == Story::OneTypeAtATime);
    assert!(
        story != Story::FirstRefundLost || status.contains("--type charge.refunded"),
        "{status}"
    );
    for command in status
        .split('`')
        .filter_map(|part| part.strip_prefix("sekali "))
    {
        if story == Story::OneTypeAtATime && command.contains(MOVED_LATER) {
            shop.succeeds(&format!(
                "reconcile shop --fill --type {MOVED_LATER} --since {}",
                moved_at.unwrap()
            ));
        } else if command.starts_with("reconcile") {
            shop.succeeds(command);
        }
    }
    if story == Story::OneTypeAtATime {
        shop.succeeds("sources dismiss shop type_not_received");
    }
    assert_eq!(
        business.history.missing(&TYPES),
        [].into(),
        "{status}\n{}",
        shop.prints("reconcile shop")
    );
    business.history.assert_status_tells(&TYPES, false);
}

//! Seeded histories, after which every row has to be right without a command.
//!
//! Webhooks are lost, late and doubled, and many share a second. The API fails, and objects are
//! deleted while their lists are read. A table is emptied, and a node is killed. On a database
//! server there are two nodes. `SEKALI_SEEDS` sets the number of histories.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};

use super::account::Account;
use super::api::error;
use super::objects::lines;
use super::{Api, CHECK_OF_LOG, DAILY_IMPORT, Event, Mirrored, Provider, list, prepare};
use crate::support::{Kind, TestStore, asked};

const STEPS: usize = 240;

/// A kind that a history changes.
struct Changing {
    name: &'static str,
    /// What its event types begin with. It is empty if the kind has no events.
    events: &'static str,
    is_deletable: bool,
}

fn kinds(provider: Provider) -> Vec<Changing> {
    let all: &[_] = match provider {
        Provider::Stripe => &[
            ("customer", "customer", true),
            ("product", "product", true),
            ("price", "price", false),
            ("subscription", "customer.subscription", false),
            ("invoice", "invoice", true),
            ("payout", "payout", false),
            ("balance_transaction", "", false),
        ],
        Provider::Paddle => &[
            ("customer", "customer", false),
            ("subscription", "subscription", false),
            ("transaction", "transaction", false),
            ("adjustment", "adjustment", false),
        ],
        Provider::Clerk => &[
            ("user", "user", true),
            ("organization", "organization", true),
            ("organization_membership", "organizationMembership", true),
        ],
    };
    all.iter()
        .map(|&(name, events, is_deletable)| Changing {
            name,
            events,
            is_deletable,
        })
        .collect()
}

impl Changing {
    /// Returns new values for some fields. There are few, so that states come back.
    fn fields(&self, provider: Provider, id: &str, rng: &mut Rng) -> Value {
        let mut fields = json!({ "name": rng.choice([json!("a"), json!("b"), Value::Null]) });
        let len = rng.usize(8..14);
        match (provider, self.name) {
            (Provider::Stripe, "invoice") => fields["lines"] = lines(id, len),
            (Provider::Stripe, "subscription") => {
                fields["items"] =
                    list((0..len).map(|number| json!({ "id": format!("si_{id}_{number}") })));
            }
            (Provider::Stripe, "price") => {
                fields["active"] = json!(true);
                fields["tiers"] = json!([{ "up_to": len }]);
            }
            _ => {}
        }
        fields
    }

    /// Adds an object and returns its id, unless it needs owners that do not exist.
    fn add(&self, account: &mut Account, rng: &mut Rng) -> Option<String> {
        let id = format!("{}_{}", self.name, account.objects.len());
        let mut fields = self.fields(account.provider, &id, rng);
        if self.name == "organization_membership" {
            fields["organization"] = json!({ "id": rng.choice(account.ids("organization"))? });
            fields["public_user_data"] = json!({ "user_id": rng.choice(account.ids("user"))? });
        }
        account.add(self.name, &id, fields);
        Some(id)
    }

    /// Creates, changes or deletes an object. Returns the event of that, if it has one.
    fn step(&self, account: &mut Account, rng: &mut Rng) -> Option<Event> {
        let event_type = |action| format!("{}.{action}", self.events);
        let ids = account.ids(self.name);
        // Most changes are about the newest objects, so that their events tie.
        let id = rng.choice(&ids[ids.len().saturating_sub(3)..]);
        let event = match (id, rng.u8(..10)) {
            (None, _) | (_, 0..3) => {
                let id = self.add(account, rng)?;
                account.change(&event_type("created"), &id, json!({}))
            }
            (Some(id), 3) if self.is_deletable => account.delete(&event_type("deleted"), id),
            (Some(id), _) => account.change(
                &event_type("updated"),
                id,
                self.fields(account.provider, id, rng),
            ),
        };
        if self.events.is_empty() {
            account.log.pop();
            return None;
        }
        Some(event)
    }
}

/// Makes some requests fail, and deletes objects between two pages. Their webhooks are lost.
fn trouble(api: &Api, provider: Provider, mut rng: Rng) {
    api.intercept(move |account, request| {
        let is_later_page = ["starting_after", "offset"]
            .iter()
            .any(|name| request.parameter(name).is_some());
        let is_listed = |kind: &Changing| request.route.ends_with(&format!("/{}s", kind.name));
        if let Some(kind) = kinds(provider).into_iter().find(is_listed)
            && kind.is_deletable
            && is_later_page
            && rng.u8(..8) == 0
            && let Some(id) = rng.choice(account.ids(kind.name))
        {
            account.delete(&format!("{}.deleted", kind.events), &id);
        }
        (rng.u8(..40) == 0).then(|| error(rng.choice([429, 500, 503]).unwrap(), "trouble"))
    });
}

fn play(store: &TestStore, provider: Provider, mut rng: Rng) {
    let kinds = kinds(provider);
    let api = Api::start(provider);
    for kind in &kinds {
        for _ in 0..16 {
            kind.add(&mut api.account(), &mut rng);
        }
    }
    trouble(&api, provider, rng.fork());

    let names = Vec::from_iter(kinds.iter().map(|kind| kind.name));
    let log = if provider == Provider::Clerk {
        ""
    } else {
        CHECK_OF_LOG
    };
    let keys = format!("mirror = {names:?}\n{DAILY_IMPORT}{log}");
    let mut shop = Mirrored::serve(store, api, &keys);
    let second_node = store.kind.map(|_| prepare(store, &shop.api, &keys).serve());

    let [killed_at, emptied_at] = [(); 2].map(|()| rng.usize(..STEPS));
    let mut late = Vec::new();
    for step in 0..STEPS {
        if step == killed_at {
            shop.shop.server.restart();
        }
        if step == emptied_at {
            store.run(&format!(
                "delete from {}_{}s",
                provider.name(),
                rng.choice(&names).unwrap()
            ));
        }

        let event = rng
            .choice(&kinds)
            .unwrap()
            .step(&mut shop.api.account(), &mut rng);
        let mut now = Vec::new();
        match rng.u8(..100) {
            0..10 => {}
            10..25 => late.extend(event),
            25..33 => now.extend(event.into_iter().flat_map(|event| [event.clone(), event])),
            _ => now.extend(event),
        }
        if !late.is_empty() && rng.u8(..10) == 0 {
            now.push(late.swap_remove(rng.usize(..late.len())));
        }
        for event in now {
            let node = second_node
                .as_ref()
                .filter(|_| rng.bool())
                .unwrap_or(&shop.server);
            assert!(event.send(node.address()));
        }
        // The history has to span several seconds, so that imports and reads run during it.
        std::thread::sleep(Duration::from_millis(rng.u64(..50)));
    }

    shop.api.recover();
    for event in late {
        assert!(event.send(shop.server.address()));
    }
    // A calm day ends the leases that the killed node held on its reads.
    store.wait_applied();
    store.run("update webhook_mirror_rows set due_at = 0 where due_at is not null");
    shop.wait_until_exact();
    shop.wait_until_well();
    assert_eq!(shop.wrong_rows(), [""; 0]);
}

fn for_each_seed(provider: Provider, kind: Option<Kind>) {
    for seed in 0..asked("SEKALI_SEEDS", 1) as u64 {
        println!("{provider:?}, seed {seed}");
        let store = kind.map_or_else(TestStore::sqlite, TestStore::on);
        play(&store, provider, Rng::with_seed(seed));
    }
}

#[test]
fn stripe() {
    for_each_seed(Provider::Stripe, None);
}

#[test]
fn paddle() {
    for_each_seed(Provider::Paddle, None);
}

#[test]
fn clerk() {
    for_each_seed(Provider::Clerk, None);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn stripe_on_postgres() {
    for_each_seed(Provider::Stripe, Some(Kind::Postgres));
}

#[test]
#[ignore = "needs MariaDB"]
fn clerk_on_mariadb() {
    for_each_seed(Provider::Clerk, Some(Kind::MARIADB));
}

#[test]
#[ignore = "needs MySQL"]
fn paddle_on_mysql() {
    for_each_seed(Provider::Paddle, Some(Kind::MYSQL));
}

//! Seeded histories of a subscription business, with the application that `init --app` writes for
//! Stripe.
//!
//! Subscriptions overlap, customers return or are deleted, and webhooks are lost, old, late or
//! doubled. Two nodes and the application are killed on the way. No command is run after the start,
//! and every account must end as Stripe's stand-in says.

use fastrand::Rng;
use serde_json::{Value, json};

use super::{Framework, Project, STRIPE};
use crate::import::{KEY, SECRET, Stripe, send};
use crate::support::{CA, Server, eventually, now};

const CUSTOMERS: usize = 12;
const STEPS: usize = 80;
const PRICES: [(&str, &str); 2] = [("price_Pro", "pro"), ("price_Basic", "basic")];

/// Records each time that the first customer loses her plan. She pays throughout.
const WATCH: &str = "create table downgrades (plan text);
    create function watch() returns trigger language plpgsql as $$ begin insert into downgrades values (new.plan); return new; end $$;
    create trigger watch after update on customers for each row when (new.id = 'cus_0' and new.plan <> 'pro') execute function watch()";

#[derive(Default)]
struct Customer {
    subscriptions: Vec<String>,
    packs: usize,
    is_deleted: bool,
}

/// The truth, which the stand-in serves.
struct Business {
    stripe: Stripe,
    customers: Vec<Customer>,
    random: Rng,
    /// The number of objects so far.
    objects: i64,
}

fn items(price: &str) -> Value {
    json!({ "data": [{ "price": { "id": price, "product": "prod_1" }, "quantity": 1 }] })
}

impl Business {
    fn add(&mut self, prefix: &str, mut object: Value) -> String {
        self.objects += 1;
        let id = format!("{prefix}_{}", self.objects);
        object["id"] = json!(id);
        object["created"] = json!(now() - 100_000 + self.objects);
        self.stripe.account().add(object);
        id
    }

    fn subscribe(&mut self, number: usize, price: &str, age: i64) -> Value {
        let subscription = json!({ "object": "subscription", "customer": format!("cus_{number}"), "status": "active", "items": items(price) });
        let id = self.add("sub", subscription);
        self.customers[number].subscriptions.push(id.clone());
        self.stripe
            .change("customer.subscription.created", &id, &json!({}), age)
    }

    fn cancel(&self, id: &str, age: i64) -> Value {
        self.stripe.change(
            "customer.subscription.deleted",
            id,
            &json!({ "status": "canceled" }),
            age,
        )
    }

    fn buy_pack(&mut self, number: usize) -> Value {
        let session = json!({
            "object": "checkout.session", "customer": format!("cus_{number}"), "mode": "payment", "status": "complete", "payment_status": "paid",
        });
        let id = self.add("cs", session);
        self.customers[number].packs += 1;
        self.stripe
            .change("checkout.session.completed", &id, &json!({}), 0)
    }

    fn living(&self, number: usize) -> Vec<String> {
        let is_living = |id: &&String| self.stripe.account().object(id)["status"] != "canceled";
        self.customers[number]
            .subscriptions
            .iter()
            .filter(is_living)
            .cloned()
            .collect()
    }

    /// Lets any customer but the first do something, and returns the events of that.
    fn step(&mut self, age: i64) -> Vec<Value> {
        let number = self.random.usize(1..CUSTOMERS);
        if self.customers[number].is_deleted {
            return Vec::new();
        }
        let (price, _) = PRICES[self.random.usize(..2)];
        let living = self.living(number);
        let Some(id) = self.random.choice(&living) else {
            return vec![self.subscribe(number, price, age)];
        };

        let status = ["active", "past_due", "unpaid"][self.random.usize(..3)];
        let update = |fields| {
            vec![
                self.stripe
                    .change("customer.subscription.updated", id, &fields, age),
            ]
        };
        match self.random.u8(..20) {
            0..3 => update(json!({ "items": items(price) })),
            3..6 => update(json!({ "status": status })),
            6..10 => vec![self.cancel(id, age)],
            10..13 => vec![self.subscribe(number, price, age), self.cancel(id, age)],
            // Not even the log has this change, so only an import can find it.
            13..15 => {
                self.stripe.account().object(id)["status"] = json!(status);
                Vec::new()
            }
            15 => {
                self.customers[number].is_deleted = true;
                let mut events = Vec::from_iter(living.iter().map(|id| self.cancel(id, age)));
                events.push(self.stripe.change(
                    "customer.deleted",
                    &format!("cus_{number}"),
                    &json!({ "deleted": true }),
                    age,
                ));
                events
            }
            _ if age > 0 => Vec::new(),
            _ => vec![self.buy_pack(number)],
        }
    }

    /// Returns each account as it should be.
    fn accounts(&self) -> String {
        let account = |(number, customer): (usize, &Customer)| {
            let pays = |id: &&String, price: &str| {
                let subscription = self.stripe.account().object(id).clone();
                let is_in_force =
                    subscription["status"] == "active" || subscription["status"] == "past_due";
                is_in_force && subscription["items"] == items(price)
            };
            let best = PRICES.iter().find_map(|(price, plan)| {
                let id = customer.subscriptions.iter().rfind(|id| pays(id, price))?;
                Some(format!("{plan}|{id}"))
            });
            format!(
                "cus_{number}|{}|{}",
                best.unwrap_or("free|".to_owned()),
                customer.packs * 100
            )
        };
        Vec::from_iter(self.customers.iter().enumerate().map(account)).join("\n")
    }
}

/// Starts a node whose schedules run every few seconds.
fn start_node(project: &Project, stripe: &Stripe) -> Server {
    let edit = |config: String| {
        stripe
            .redirect(&config)
            .replace("every = \"15m\"", "every = '2s'\nmargin = '0s'")
            .replace("every = \"1d\"", "every = '3s'")
            + "\n[worker]\nlease = '3s'\n"
    };
    let start = project.receiver(edit).env("STRIPE_WEBHOOK_SECRET", SECRET);
    start.file("ca.pem", CA).file("api.key", KEY).serve()
}

fn every_account_ends_as_stripe_says(framework: Framework, seed: u64) {
    let project = Project::create(
        framework,
        "stripe",
        STRIPE.schema,
        &["--api-key", "file:api.key"],
    );
    let sql = |sql: &str| project.database.query(&project.spelled(sql));
    let mut business = Business {
        stripe: Stripe::with_customers(0),
        customers: Vec::from_iter((0..CUSTOMERS).map(|_| Customer::default())),
        random: Rng::with_seed(seed),
        objects: 0,
    };

    // The time before the switch. Stripe may still retry its webhooks, and the old handler has left
    // most accounts wrong.
    for number in 0..CUSTOMERS {
        let id = format!("cus_{number}");
        business
            .stripe
            .account()
            .add(json!({ "object": "customer", "id": id, "created": 1, "email": null }));
        let plan = if number == 0 { "pro" } else { "free" };
        sql(&format!(
            "insert into customers (id, email, plan, credits) values ('{id}', 'buyer@example.com', '{plan}', 0)"
        ));
    }
    sql(WATCH);
    business.subscribe(0, "price_Basic", 9000);
    business.subscribe(0, "price_Pro", 8000);
    let mut late = Vec::from_iter((0..30).flat_map(|step| business.step(7200 - step)));
    late.retain(|_| business.random.bool());

    let mut application = project.start_application();
    let mut nodes = [(); 2].map(|()| start_node(&project, &business.stripe));
    let first = [business.cancel("sub_1", 0), business.buy_pack(0)];
    assert!(first.iter().all(|event| send(event, nodes[0].address())));

    for step in 0..STEPS {
        let mut due = Vec::new();
        for event in business.step(0) {
            match business.random.u8(..10) {
                0..2 => {}
                2..4 => late.push(event),
                4..6 => {
                    late.push(event.clone());
                    due.push(event);
                }
                _ => due.push(event),
            }
        }
        if !late.is_empty() && business.random.bool() {
            due.push(late.swap_remove(business.random.usize(..late.len())));
        }
        for event in due {
            assert!(send(&event, nodes[business.random.usize(..2)].address()));
        }

        if step % 25 == 24 {
            let node = &mut nodes[business.random.usize(..2)];
            node.kill9();
            node.restart();
        } else if step == STEPS / 2 {
            drop(application);
            application = project.start_application();
        }
    }
    assert!(late.iter().all(|event| send(event, nodes[0].address())));

    let expected = business.accounts();
    let accounts =
        || sql("select id, plan, subscription_id, credits from customers order by length(id), id");
    let is_busy = || {
        let unfinished = "where processing_status in ('received', 'processing', 'failed')";
        sql(&format!(
            "select (select count(*) from webhook_inbox {unfinished}) + (select count(*) from webhook_outbox {unfinished})"
        )) != "0"
    };
    println!("seed {seed} expects\n{expected}");
    eventually("every account is right", || {
        !is_busy() && accounts() == expected
    });
    assert_eq!(sql("select count(*) from downgrades"), "0");
    assert_eq!(
        sql("select count(*) from webhook_outbox where processing_status = 'dead_letter'"),
        "0"
    );
    drop(application);
}

#[test]
#[ignore = "needs Python"]
fn with_django() {
    every_account_ends_as_stripe_says(Framework::Django, 1);
}

#[test]
#[ignore = "needs Node"]
fn with_drizzle() {
    every_account_ends_as_stripe_says(Framework::Drizzle, 2);
}

#[test]
#[ignore = "needs PHP"]
fn with_pdo() {
    every_account_ends_as_stripe_says(Framework::Php, 3);
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn with_every_framework() {
        use Framework::{Django, Drizzle, Express, Fastapi, Laravel, Nextjs, Php};
        let frameworks = [Django, Fastapi, Express, Nextjs, Drizzle, Laravel, Php];
        for (seed, framework) in (10..31).zip(frameworks.into_iter().cycle()) {
            every_account_ends_as_stripe_says(framework, seed);
        }
    }
}

//! Seeded histories of a subscription business, with the application that `init --app` writes for
//! Stripe.
//!
//! Subscriptions overlap and renew, packs are paid late, refunded or disputed, and customers are
//! deleted. Webhooks are lost, old, late or doubled, and the API fails. Two nodes and the
//! application are killed on the way, and `sekali refresh` races the webhooks. Every account must
//! end as Stripe's stand-in says.

use std::collections::HashSet;

use fastrand::Rng;
use serde_json::{Value, json};

use super::{Framework, Project, STRIPE};
use crate::import::{KEY, SECRET, Stripe, reply, send};
use crate::support::{CA, Kind, Server, TestStore, eventually, now};

const CUSTOMERS: usize = 8;
const STEPS: usize = 80;
/// Each price's plan and credits, as the templates have them.
const PRICES: [(&str, &str, i64); 2] = [("price_Pro", "pro", 500), ("price_Basic", "basic", 0)];
const PACK: i64 = 100;
/// The amount of every charge. A refund is a third of it, so that shares have to be rounded.
const CENTS: i64 = 900;

/// Records each time that the first customer loses her plan. She pays throughout.
const WATCH: &str = "create table downgrades (plan text);
    create function watch() returns trigger language plpgsql as $$ begin insert into downgrades values (new.plan); return new; end $$;
    create trigger watch after update on customers for each row when (new.id = 'cus_0' and new.plan <> 'pro') execute function watch()";

#[derive(Default)]
struct Customer {
    subscriptions: Vec<String>,
    purchases: Vec<Purchase>,
    is_deleted: bool,
}

#[derive(Clone)]
struct Purchase {
    /// The id of its Checkout Session or invoice.
    id: String,
    charge: String,
    credits: i64,
    refunded: i64,
    payment: Payment,
}

#[derive(Clone, PartialEq)]
enum Payment {
    /// A bank debit that has not arrived.
    Pending,
    Paid,
    /// With the id of the open dispute.
    Disputed(String),
    Lost,
}

impl Customer {
    fn credits(&self) -> i64 {
        let paid = self
            .purchases
            .iter()
            .filter(|purchase| purchase.payment == Payment::Paid);
        paid.map(|purchase| purchase.credits * (CENTS - purchase.refunded) / CENTS)
            .sum()
    }
}

/// The truth, which the stand-in serves.
struct Business {
    stripe: Stripe,
    customers: Vec<Customer>,
    random: Rng,
    /// The number of objects so far.
    objects: i64,
    /// How many seconds ago the next step happens.
    age: i64,
}

fn list(item: &Value) -> Value {
    json!({ "object": "list", "data": [item], "has_more": false })
}

fn items(price: &str, quantity: i64) -> Value {
    list(&json!({ "id": "item", "price": { "id": price }, "quantity": quantity }))
}

impl Business {
    fn add(&mut self, prefix: &str, mut object: Value) -> String {
        self.objects += 1;
        let id = format!("{prefix}_{}", self.objects);
        object["id"] = json!(id);
        object["created"] = json!(now() - self.age);
        self.stripe.account().add(object);
        id
    }

    fn change(&self, event_type: &str, id: &str, fields: &Value) -> Value {
        self.stripe.change(event_type, id, fields, self.age)
    }

    fn subscribe(&mut self, number: usize, price: &str) -> Value {
        let subscription = json!({ "object": "subscription", "customer": format!("cus_{number}"), "status": "active", "items": items(price, 1) });
        let id = self.add("sub", subscription);
        self.customers[number].subscriptions.push(id.clone());
        self.change("customer.subscription.created", &id, &json!({}))
    }

    fn cancel(&self, id: &str) -> Value {
        self.change(
            "customer.subscription.deleted",
            id,
            &json!({ "status": "canceled" }),
        )
    }

    /// Adds a session or an invoice with its charge. Returns its id.
    fn sell(
        &mut self,
        number: usize,
        prefix: &str,
        mut sale: Value,
        credits: i64,
        payment: Payment,
    ) -> String {
        let customer = format!("cus_{number}");
        let intent = format!("pi_{}", self.objects);
        let status = if payment == Payment::Paid {
            "succeeded"
        } else {
            "pending"
        };
        let charge = self.add("ch", json!({
            "object": "charge", "customer": customer, "payment_intent": intent, "status": status,
            "amount": CENTS, "amount_refunded": 0, "disputed": false,
        }));

        sale["customer"] = json!(customer);
        sale["payment_intent"] = json!(intent);
        sale["payments"] = list(
            &json!({ "id": "inpay", "status": "paid", "payment": { "payment_intent": intent } }),
        );
        let id = self.add(prefix, sale);
        let purchase = Purchase {
            id: id.clone(),
            charge,
            credits,
            refunded: 0,
            payment,
        };
        self.customers[number].purchases.push(purchase);
        id
    }

    fn buy_packs(&mut self, number: usize, payment: Payment) -> Value {
        let quantity = self.random.i64(1..4);
        let status = if payment == Payment::Paid {
            "paid"
        } else {
            "unpaid"
        };
        let session = json!({
            "object": "checkout.session", "mode": "payment", "status": "complete",
            "payment_status": status, "line_items": items("price_Pack", quantity),
        });
        let id = self.sell(number, "cs", session, quantity * PACK, payment);
        self.change("checkout.session.completed", &id, &json!({}))
    }

    fn renew(&mut self, number: usize, subscription: &str, price: &str, credits: i64) -> Value {
        let line = json!({ "id": "il", "amount": CENTS, "quantity": 1, "pricing": { "price_details": { "price": price } } });
        let invoice = json!({
            "object": "invoice", "status": "paid", "lines": list(&line),
            "parent": { "subscription_details": { "subscription": subscription } },
        });
        let id = self.sell(number, "in", invoice, credits, Payment::Paid);
        self.change("invoice.paid", &id, &json!({}))
    }

    /// Lets a debit arrive, refunds a part of a purchase, or opens or closes a dispute about it.
    fn move_money(&mut self, purchase: &mut Purchase) -> Vec<Value> {
        let Purchase { id, charge, .. } = purchase.clone();
        match purchase.payment.clone() {
            Payment::Pending => {
                purchase.payment = Payment::Paid;
                vec![
                    self.change(
                        "charge.succeeded",
                        &charge,
                        &json!({ "status": "succeeded" }),
                    ),
                    self.change(
                        "checkout.session.async_payment_succeeded",
                        &id,
                        &json!({ "payment_status": "paid" }),
                    ),
                ]
            }
            Payment::Paid if purchase.refunded < CENTS && self.random.bool() => {
                purchase.refunded += CENTS / 3;
                vec![self.change(
                    "charge.refunded",
                    &charge,
                    &json!({ "amount_refunded": purchase.refunded }),
                )]
            }
            Payment::Paid => {
                let dispute = json!({ "object": "dispute", "charge": charge, "amount": CENTS, "status": "needs_response" });
                let dispute = self.add("dp", dispute);
                self.stripe.account().object(&charge)["disputed"] = json!(true);
                purchase.payment = Payment::Disputed(dispute.clone());
                vec![self.change("charge.dispute.created", &dispute, &json!({}))]
            }
            Payment::Disputed(dispute) => {
                let is_won = self.random.bool();
                purchase.payment = if is_won { Payment::Paid } else { Payment::Lost };
                let status = if is_won { "won" } else { "lost" };
                vec![self.change(
                    "charge.dispute.closed",
                    &dispute,
                    &json!({ "status": status }),
                )]
            }
            Payment::Lost => Vec::new(),
        }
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
    fn step(&mut self) -> Vec<Value> {
        let number = self.random.usize(1..CUSTOMERS);
        if self.customers[number].is_deleted {
            return Vec::new();
        }
        let (price, _, credits) = PRICES[self.random.usize(..2)];
        let living = self.living(number);
        let Some(id) = self.random.choice(&living) else {
            return vec![self.subscribe(number, price)];
        };

        let status = ["active", "past_due", "unpaid"][self.random.usize(..3)];
        let choice = self.random.u8(..40);
        let update = |fields| vec![self.change("customer.subscription.updated", id, &fields)];
        let purchases = self.customers[number].purchases.len();
        // A debit that is pending at the start time is the old handler's to grant.
        let is_switched = self.age == 0;
        match choice {
            0..2 => update(json!({ "items": items(price, 1) })),
            2..5 => update(json!({ "status": status })),
            5..7 => vec![self.cancel(id)],
            7..10 => vec![self.subscribe(number, price), self.cancel(id)],
            10 if is_switched => {
                self.customers[number].is_deleted = true;
                let mut events = Vec::from_iter(living.iter().map(|id| self.cancel(id)));
                events.push(self.change(
                    "customer.deleted",
                    &format!("cus_{number}"),
                    &json!({ "deleted": true }),
                ));
                events
            }
            11..15 => vec![self.renew(number, id, price, credits)],
            15..19 if is_switched => vec![self.buy_packs(number, Payment::Pending)],
            23.. if purchases > 0 => {
                let index = self.random.usize(..purchases);
                let mut purchase = self.customers[number].purchases[index].clone();
                let events = self.move_money(&mut purchase);
                self.customers[number].purchases[index] = purchase;
                events
            }
            _ => vec![self.buy_packs(number, Payment::Paid)],
        }
    }

    /// Returns each account as it should be.
    fn accounts(&self) -> String {
        let account = |(number, customer): (usize, &Customer)| {
            let pays = |id: &String, price: &str| {
                let subscription = self.stripe.account().object(id).clone();
                let is_in_force =
                    subscription["status"] == "active" || subscription["status"] == "past_due";
                is_in_force && subscription["items"] == items(price, 1)
            };
            let best = PRICES
                .iter()
                .find(|(price, ..)| customer.subscriptions.iter().any(|id| pays(id, price)));
            let plan = best.map_or("free", |(_, plan, _)| plan);
            format!("cus_{number}|{plan}|{}", customer.credits())
        };
        Vec::from_iter(self.customers.iter().enumerate().map(account)).join("\n")
    }
}

/// Starts a node that reads Stripe's log every few seconds.
fn start_node(project: &Project, store: &TestStore, stripe: &Stripe) -> Server {
    let config = project
        .config()
        .replace(
            "preset = \"stripe\"\n",
            "preset = \"stripe\"\npath = 'shop'\n",
        )
        .replace(
            "[source.api]\n",
            "[source.api]\nca_file = 'ca.pem'\nread.lag = '0s'\nread.interval = '1ms'\n",
        )
        .replace("every = \"15m\"", "every = '2s'\nmargin = '0s'")
        + "\n[worker]\nlease = '3s'\n";
    store
        .receiver(&config, "")
        .file("ca.pem", CA)
        .env("SEKALI_APP_SECRET", &project.secret)
        .env("STRIPE_WEBHOOK_SECRET", SECRET)
        .env("STRIPE_API_KEY", KEY)
        .env("STRIPE_API_URL", &stripe.url())
        .serve()
}

fn every_account_ends_as_stripe_says(framework: Framework, seed: u64) {
    let project = Project::create(framework, "stripe", STRIPE.schema);
    let sql = |sql: &str| project.database.query(&project.spelled(sql));
    let mut business = Business {
        stripe: Stripe::with_customers(0),
        customers: Vec::from_iter((0..CUSTOMERS).map(|_| Customer::default())),
        random: Rng::with_seed(seed),
        objects: 0,
        age: 7200,
    };

    // The time before the switch. Stripe may still retry its webhooks. The old handler has kept the
    // credits right, and has left most plans wrong.
    let start_time = now() - 3600;
    business.subscribe(0, "price_Basic");
    business.subscribe(0, "price_Pro");
    let mut late = Vec::from_iter((0..30).flat_map(|_| business.step()));
    late.retain(|_| business.random.bool());
    for (number, customer) in business.customers.iter().enumerate() {
        let id = format!("cus_{number}");
        business
            .stripe
            .account()
            .add(json!({ "object": "customer", "id": id, "created": 1 }));
        let plan = if number == 0 { "pro" } else { "free" };
        sql(&format!(
            "insert into customers (id, email, plan, credits) \
             values ('{id}', 'buyer@example.com', '{plan}', {})",
            customer.credits()
        ));
    }
    sql(WATCH);
    business.age = 0;

    let store = TestStore::on(Kind::Postgres);
    let mut application = project.start_application(start_time);
    let mut nodes = [(); 2].map(|()| start_node(&project, &store, &business.stripe));
    nodes[0]
        .start
        .succeeds(&["refresh", "stripe", "--all", "--yes"]);
    assert!(send(&business.cancel("sub_1"), nodes[0].address()));

    // The API fails a few times, at whichever requests come then.
    let mut requests = 0;
    business.stripe.intercept(move |_| {
        requests += 1;
        [20, 21, 45, 70]
            .contains(&requests)
            .then(|| reply(500, &json!({})))
    });

    // The log fills in only the types of which a webhook has arrived.
    let mut arrived = HashSet::new();
    for step in 0..STEPS {
        let mut due = Vec::new();
        for event in business.step() {
            let is_first = arrived.insert(event["type"].to_string());
            match business.random.u8(..10) {
                _ if is_first => due.push(event),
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
            application = project.start_application(start_time);
        } else if step % 10 == 5 {
            // It may meet the failing API, which must do no harm.
            let customer = format!("cus_{}", business.random.usize(..CUSTOMERS));
            nodes[0].run(&["refresh", "stripe", &customer, "--yes"]);
        }
    }
    assert!(late.iter().all(|event| send(event, nodes[0].address())));

    let expected = business.accounts();
    let accounts = || sql("select id, plan, credits from customers order by id");
    let count = |table: &str, statuses: &str| {
        store.query(&format!(
            "select count(*) from {table} where processing_status in ({statuses})"
        ))
    };
    let is_idle = |table| count(table, "'received', 'processing', 'failed'") == "0";
    println!("seed {seed} expects\n{expected}");
    eventually("every account is right", || {
        is_idle("webhook_inbox") && is_idle("webhook_outbox") && accounts() == expected
    });
    assert_eq!(sql("select count(*) from downgrades"), "0");
    assert_eq!(count("webhook_outbox", "'dead_letter'"), "0");
    drop(application);
}

#[test]
#[ignore = "needs Python"]
fn with_django() {
    every_account_ends_as_stripe_says(Framework::Django, 1);
}

#[test]
#[ignore = "needs Node"]
fn with_express() {
    every_account_ends_as_stripe_says(Framework::Express, 2);
}

#[test]
#[ignore = "needs PHP"]
fn with_pdo() {
    every_account_ends_as_stripe_says(Framework::Php, 3);
}

#[test]
#[ignore = "needs Rails"]
fn with_rails() {
    every_account_ends_as_stripe_says(Framework::Rails, 4);
}

#[test]
#[ignore = "needs Go"]
fn with_go() {
    every_account_ends_as_stripe_says(Framework::Go, 5);
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "long: ./soak runs it"]
    fn with_every_framework() {
        use Framework::{
            Django, Drizzle, Express, Fastapi, Go, Laravel, Nextjs, Php, Prisma, Rails,
        };
        let frameworks = [
            Django, Fastapi, Express, Prisma, Nextjs, Drizzle, Laravel, Php, Rails, Go,
        ];
        for (seed, framework) in (10..30).zip(frameworks.into_iter().cycle()) {
            every_account_ends_as_stripe_says(framework, seed);
        }
    }
}

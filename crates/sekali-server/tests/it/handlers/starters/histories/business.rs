//! The truth of a history: what the customers do at Stripe, and what their accounts should be.

use fastrand::Rng;
use serde_json::{Value, json};

use crate::import::Stripe;
use crate::support::now;

/// How many seconds ago the function's start time is. The steps before it are twice as old.
pub(super) const START_AGE: i64 = 3600;
pub(super) const CUSTOMERS: usize = 8;
/// Each price's plan and credits, as the templates have them.
const PRICES: [(&str, &str, i64); 2] = [("price_Pro", "pro", 500), ("price_Basic", "basic", 0)];
const PACK: i64 = 100;
/// The amount of every charge. A refund is a third of it, so that shares have to be rounded.
const CENTS: i64 = 900;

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
    /// Whether it was created before the start time.
    is_old: bool,
    /// Whether the ledger is known to have it.
    is_entered: bool,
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
pub(super) struct Business {
    pub(super) stripe: Stripe,
    customers: Vec<Customer>,
    pub(super) random: Rng,
    /// The number of objects so far.
    objects: i64,
    /// How many seconds ago the next step happens.
    age: i64,
    /// The credits that the old handler has yet to grant, because its webhooks are late too.
    /// Each entry has the customer's number.
    pub(super) owed: Vec<(usize, i64)>,
}

fn list(item: &Value) -> Value {
    json!({ "object": "list", "data": [item], "has_more": false })
}

fn items(price: &str, quantity: i64) -> Value {
    list(&json!({ "id": "item", "price": { "id": price }, "quantity": quantity }))
}

impl Business {
    /// Plays the time before the switch, and returns its events.
    ///
    /// Each customer ends it with a paid pack and a pending bank debit.
    pub(super) fn before_the_switch(seed: u64) -> (Self, Vec<Value>) {
        let mut business = Self {
            stripe: Stripe::with_customers(0),
            customers: Vec::from_iter((0..CUSTOMERS).map(|_| Customer::default())),
            random: Rng::with_seed(seed),
            objects: 0,
            age: 2 * START_AGE,
            owed: Vec::new(),
        };
        business.subscribe(0, "price_Basic");
        business.subscribe(0, "price_Pro");
        let mut events = Vec::from_iter((0..40).flat_map(|_| business.step().1));

        for number in 0..CUSTOMERS {
            let customer =
                json!({ "object": "customer", "id": format!("cus_{number}"), "created": 1 });
            business.stripe.account().add(customer);
            events.push(business.buy_packs(number, Payment::Pending));
            let before = business.customers[number].credits();
            events.push(business.buy_packs(number, Payment::Paid));
            if business.random.bool() {
                business
                    .owed
                    .push((number, business.customers[number].credits() - before));
            }
        }
        business.age = 0;
        (business, events)
    }

    /// Lets the remaining bank debits of the old handler arrive.
    pub(super) fn pay_old_debits(&mut self) -> Vec<Value> {
        let mut events = Vec::new();
        for number in 0..CUSTOMERS {
            for (index, purchase) in self.customers[number].purchases.clone().iter().enumerate() {
                if purchase.is_old && purchase.payment == Payment::Pending {
                    events.extend(self.move_money_of(number, index));
                }
            }
        }
        events
    }

    /// Notes that the ledger has every paid purchase, and returns how many those are.
    pub(super) fn enter_purchases(&mut self) -> usize {
        let all = self
            .customers
            .iter_mut()
            .flat_map(|customer| &mut customer.purchases);
        let mut count = 0;
        for purchase in all.filter(|purchase| purchase.payment != Payment::Pending) {
            purchase.is_entered = true;
            count += 1;
        }
        count
    }

    fn move_money_of(&mut self, number: usize, index: usize) -> Vec<Value> {
        let mut purchase = self.customers[number].purchases[index].clone();
        let is_left_to_old_handler = self.age == 0 && purchase.is_old && !purchase.is_entered;
        if is_left_to_old_handler {
            // The function enters an old purchase at its present worth, so it would never take back
            // a refund that precedes its first state. A real refund comes days after the debit.
            if purchase.payment != Payment::Pending {
                return Vec::new();
            }
            self.owed.push((number, purchase.credits));
        }
        let events = self.move_money(&mut purchase);
        self.customers[number].purchases[index] = purchase;
        events
    }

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

    pub(super) fn cancel(&self, id: &str) -> Value {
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
            is_old: self.age > 0,
            is_entered: false,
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

    /// Lets any customer but the first do something, and returns its number and the events.
    pub(super) fn step(&mut self) -> (usize, Vec<Value>) {
        let number = self.random.usize(1..CUSTOMERS);
        (number, self.act(number))
    }

    fn act(&mut self, number: usize) -> Vec<Value> {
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
            15..19 => vec![self.buy_packs(number, Payment::Pending)],
            23.. if purchases > 0 => {
                let index = self.random.usize(..purchases);
                self.move_money_of(number, index)
            }
            _ => vec![self.buy_packs(number, Payment::Paid)],
        }
    }

    /// Returns an account's credits, without those that the old handler still owes.
    pub(super) fn credits(&self, number: usize) -> i64 {
        let owed = self.owed.iter().filter(|(owner, _)| *owner == number);
        self.customers[number].credits() - owed.map(|(_, credits)| credits).sum::<i64>()
    }

    /// Returns an account as it should be.
    pub(super) fn account(&self, number: usize) -> String {
        let pays = |id: &String, price: &str| {
            let subscription = self.stripe.account().object(id).clone();
            let is_in_force =
                subscription["status"] == "active" || subscription["status"] == "past_due";
            is_in_force && subscription["items"] == items(price, 1)
        };
        let subscriptions = &self.customers[number].subscriptions;
        let best = PRICES
            .iter()
            .find(|(price, ..)| subscriptions.iter().any(|id| pays(id, price)));
        let plan = best.map_or("free", |(_, plan, _)| plan);
        format!("cus_{number}|{plan}|{}", self.credits(number))
    }
}

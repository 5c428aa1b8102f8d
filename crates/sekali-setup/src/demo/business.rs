//! A simulated subscription business, as Stripe sees it. Each change returns the events that Stripe
//! would send for it, and the business remembers the truth that Sekali's tables must end with.

use std::collections::BTreeMap;

use sekali_model::clock::Clock;
use serde_json::{Value, json};

use super::requests::{DemoEvent, DemoSource};
use super::research::text;

pub(super) const API_VERSION: &str = "2025-09-30.clover";
/// What `add_credits` in the demo's config file adds for a paid invoice.
pub(super) const CREDITS_PER_INVOICE: i64 = 100;

/// The customers of the story. The first has a late webhook and the lost one.
pub(super) const SHOPS: [&str; 12] = [
    "bakery", "florist", "brewery", "gym", "garage", "bookshop", "dentist", "cinema", "tailor",
    "pharmacy", "hostel", "vineyard",
];

/// The business and its customers.
#[derive(Default)]
pub(super) struct Business {
    customers: Vec<Customer>,
    event_count: u64,
}

/// A customer with a subscription.
#[derive(Clone)]
struct Customer {
    name: String,
    status: SubscriptionStatus,
    plan: Plan,
    paid_invoices: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SubscriptionStatus {
    Incomplete,
    Active,
    PastDue,
    Canceled,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Plan {
    Basic,
    Pro,
}

/// What a database has about one customer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CustomerRows {
    pub(super) email: Option<String>,
    /// The status and the price of the subscription.
    pub(super) subscription: Option<(String, String)>,
    pub(super) paid_invoices: i64,
    pub(super) credits: i64,
}

/// The rows of each customer, by id.
pub(super) type Customers = BTreeMap<String, CustomerRows>;

/// The events of the demo's story, by the fate of their webhooks.
pub(super) struct Story {
    pub(super) on_time: Vec<DemoEvent>,
    /// These arrive after a newer event of their subscription, as if their first try had failed.
    pub(super) late: Vec<DemoEvent>,
    /// A paid invoice, whose webhook is never sent.
    pub(super) lost: DemoEvent,
}

impl Story {
    /// Lists all events, in the order of their creation.
    pub(super) fn all_events(&self) -> Vec<&DemoEvent> {
        let mut all = Vec::from_iter(self.on_time.iter().chain(&self.late).chain([&self.lost]));
        all.sort_by_key(|event| &event.id);
        all
    }
}

/// The events of the story's first half.
#[derive(Default)]
pub(super) struct SignUps {
    on_time: Vec<DemoEvent>,
    late: Vec<DemoEvent>,
}

impl Business {
    /// Lets everybody sign up.
    pub(super) fn begin_story(&mut self, rng: &mut fastrand::Rng) -> SignUps {
        // A customer's index decides what happens later. The first two keep their parts.
        let mut shops = SHOPS;
        rng.shuffle(&mut shops[2..]);

        let mut sign_ups = SignUps::default();
        for (index, name) in shops.into_iter().enumerate() {
            let mut events = self.sign_up(name);
            // These four later upgrade, cancel or fail to pay. Their activation arrives after that.
            if matches!(index, 0 | 2 | 4 | 6) {
                sign_ups.late.extend(events.pop());
            }
            sign_ups.on_time.extend(events);
        }
        sign_ups
    }

    /// Lets three customers upgrade, two cancel, one fail to pay, and the others renew.
    pub(super) fn end_story(&mut self, SignUps { mut on_time, late }: SignUps) -> Story {
        for index in 0..SHOPS.len() {
            on_time.extend(match index {
                0 | 2 | 3 => self.upgrade(index),
                4 | 5 => vec![self.cancel(index)],
                6 => self.fail_to_pay(index),
                _ => vec![self.pay(index)],
            });
        }
        Story {
            on_time,
            late,
            lost: self.pay(0),
        }
    }

    #[cfg(test)]
    pub(super) fn whole_story(&mut self, rng: &mut fastrand::Rng) -> Story {
        let sign_ups = self.begin_story(rng);
        self.end_story(sign_ups)
    }

    /// Lets a random customer do something, or a new one sign up.
    pub(super) fn carry_on(&mut self, rng: &mut fastrand::Rng) -> Vec<DemoEvent> {
        // The first two customers are left alone, since the demo tells users to look at them.
        let index = rng.usize(2..self.customers.len());
        let Customer { status, plan, .. } = self.customers[index];
        match rng.u8(..10) {
            _ if status != SubscriptionStatus::Active => self.sign_up_another(),
            0 => self.sign_up_another(),
            1 => vec![self.cancel(index)],
            2 | 3 if plan == Plan::Basic => self.upgrade(index),
            _ => vec![self.pay(index)],
        }
    }

    /// Returns the rows that a correct database has now.
    pub(super) fn rows(&self) -> Customers {
        let rows = self.customers.iter().map(|customer| {
            let subscription = (
                customer.status.code().to_owned(),
                customer.plan.price_id().to_owned(),
            );
            let rows = CustomerRows {
                email: Some(email(&customer.name)),
                subscription: Some(subscription),
                paid_invoices: customer.paid_invoices,
                credits: customer.paid_invoices * CREDITS_PER_INVOICE,
            };
            (customer.id(), rows)
        });
        rows.collect()
    }

    /// Lets the customer with this index pay an invoice.
    pub(super) fn pay(&mut self, index: usize) -> DemoEvent {
        let invoice = self.customers[index].next_invoice(true);
        self.customers[index].paid_invoices += 1;
        self.event("invoice.paid", json!({ "object": invoice }))
    }

    fn sign_up_another(&mut self) -> Vec<DemoEvent> {
        self.sign_up(&format!("shop{}", self.customers.len() + 1))
    }

    fn sign_up(&mut self, name: &str) -> Vec<DemoEvent> {
        let customer = Customer {
            name: name.to_owned(),
            status: SubscriptionStatus::Incomplete,
            plan: Plan::Basic,
            paid_invoices: 0,
        };
        let index = self.customers.len();
        self.customers.push(customer.clone());

        let subscription = json!({ "object": customer.subscription() });
        vec![
            self.event("customer.created", json!({ "object": customer.object() })),
            self.event("customer.subscription.created", subscription),
            self.pay(index),
            self.change(index, "status", |customer| {
                customer.status = SubscriptionStatus::Active;
            }),
        ]
    }

    fn upgrade(&mut self, index: usize) -> Vec<DemoEvent> {
        vec![
            self.change(index, "items", |customer| customer.plan = Plan::Pro),
            self.pay(index),
        ]
    }

    fn fail_to_pay(&mut self, index: usize) -> Vec<DemoEvent> {
        let invoice = self.customers[index].next_invoice(false);
        vec![
            self.event("invoice.payment_failed", json!({ "object": invoice })),
            self.change(index, "status", |customer| {
                customer.status = SubscriptionStatus::PastDue;
            }),
        ]
    }

    fn cancel(&mut self, index: usize) -> DemoEvent {
        self.customers[index].status = SubscriptionStatus::Canceled;
        let data = json!({ "object": self.customers[index].subscription() });
        self.event("customer.subscription.deleted", data)
    }

    /// Changes one field of a subscription.
    fn change(&mut self, index: usize, field: &str, edit: impl Fn(&mut Customer)) -> DemoEvent {
        let before = self.customers[index].subscription();
        edit(&mut self.customers[index]);
        let data = json!({
            "object": self.customers[index].subscription(),
            "previous_attributes": { field: before[field] },
        });
        self.event("customer.subscription.updated", data)
    }

    fn event(&mut self, event_type: &str, data: Value) -> DemoEvent {
        self.event_count += 1;
        let id = format!("evt_demo_{:04}", self.event_count);
        let object = &data["object"];
        let customer_id = text(object.get("customer").unwrap_or(&object["id"]));

        let body = json!({
            "id": id,
            "object": "event",
            "type": event_type,
            "api_version": API_VERSION,
            "created": Clock::System.now_ms() / 1000,
            "livemode": true,
            "data": data,
        });
        DemoEvent {
            source: DemoSource::Stripe,
            id,
            subject: customer_id,
            body: body.to_string(),
        }
    }
}

/// Returns the email address of a customer.
pub(super) fn email(name: &str) -> String {
    format!("{name}@example.com")
}

impl Customer {
    fn id(&self) -> String {
        format!("cus_{}", self.name)
    }

    fn subscription_id(&self) -> String {
        format!("sub_{}", self.name)
    }

    fn object(&self) -> Value {
        json!({
            "id": self.id(),
            "object": "customer",
            "email": email(&self.name),
            "name": format!("The {}", self.name),
            "currency": "usd",
        })
    }

    fn subscription(&self) -> Value {
        let price = json!({
            "id": self.plan.price_id(),
            "product": "prod_demo",
            "unit_amount": self.plan.cents(),
        });
        let item = json!({ "id": format!("si_{}", self.name), "quantity": 1, "price": price });
        json!({
            "id": self.subscription_id(),
            "object": "subscription",
            "customer": self.id(),
            "status": self.status.code(),
            "cancel_at_period_end": false,
            "items": { "object": "list", "has_more": false, "data": [item] },
        })
    }

    fn next_invoice(&self, is_paid: bool) -> Value {
        let cents = self.plan.cents();
        json!({
            "id": format!("in_{}_{}", self.name, self.paid_invoices + 1),
            "object": "invoice",
            "customer": self.id(),
            "customer_email": email(&self.name),
            "parent": { "subscription_details": { "subscription": self.subscription_id() } },
            "status": if is_paid { "paid" } else { "open" },
            "currency": "usd",
            "total": cents,
            "amount_due": cents,
            "amount_paid": if is_paid { cents } else { 0 },
        })
    }
}

impl SubscriptionStatus {
    fn code(self) -> &'static str {
        match self {
            Self::Incomplete => "incomplete",
            Self::Active => "active",
            Self::PastDue => "past_due",
            Self::Canceled => "canceled",
        }
    }
}

impl Plan {
    fn price_id(self) -> &'static str {
        match self {
            Self::Basic => "price_basic",
            Self::Pro => "price_pro",
        }
    }

    fn cents(self) -> i64 {
        match self {
            Self::Basic => 1900,
            Self::Pro => 4900,
        }
    }
}

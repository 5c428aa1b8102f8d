//! Makes up what happens in a shop, in its true order.
//!
//! It leaves out what the guarantees do not promise. So a row that others look up, or that holds a
//! balance, is never created again once it is deleted.

use std::collections::BTreeMap;

use fastrand::Rng;
use serde_json::{Value, json};

use super::oracle::Tables;

const STEPS: i64 = 42;
/// The quantity of an item that no event has written.
pub(super) const OLD_QUANTITY: i64 = 999;

/// An event as its provider sends it.
pub(super) struct Event {
    pub(super) source: &'static str,
    pub(super) body: Value,
}

impl Event {
    pub(super) fn id(&self) -> &str {
        self.body["id"].as_str().unwrap()
    }

    /// Returns its type, without the mark of an event that fails at first.
    pub(super) fn kind(&self) -> &str {
        self.body["type"]
            .as_str()
            .unwrap()
            .trim_end_matches(".gated")
    }
}

struct HistoryGenerator<'t> {
    seed: u64,
    rng: Rng,
    now: &'t mut Tables,
    /// The rows that are deleted for good.
    gone: Vec<String>,
}

/// A type, an entity, and the event's other fields.
type Happening = Option<(&'static str, String, Value)>;

/// Returns the statements that create a shop's rows from before Sekali, and its events.
/// It applies both to `tables`.
pub(super) fn generate(seed: u64, tables: &mut Tables) -> (Vec<String>, Vec<Event>) {
    let mut shop = HistoryGenerator {
        seed,
        rng: Rng::with_seed(seed),
        now: tables,
        gone: Vec::new(),
    };
    let inserts = shop.rows_from_before();

    let mut events = Vec::new();
    let mut versions = BTreeMap::<String, i64>::new();
    for step in 0..STEPS {
        let Some((kind, entity, mut body)) = shop.happening() else {
            continue;
        };

        let version = versions.entry(entity.clone()).or_default();
        *version += 1;
        let gate = if shop.rng.u8(..10) == 0 { ".gated" } else { "" };
        body["id"] = format!("e{seed}-{step}").into();
        body["type"] = format!("{kind}{gate}").into();
        body["family"] = kind.split('.').next().into();
        body["entity"] = entity.into();
        body["version"] = (*version).into();
        body["at"] = (1_790_000_000 + step).into();

        let event = Event {
            source: if kind == "plan.set" {
                "billing"
            } else {
                "shop"
            },
            body,
        };
        shop.now.apply(event.kind(), &event.body);
        events.push(event);
    }
    (inserts, events)
}

impl HistoryGenerator<'_> {
    fn rows_from_before(&mut self) -> Vec<String> {
        let mut inserts = Vec::new();
        for number in 0..2 {
            let [customer, order, parcel, bill] =
                ["c", "o", "x", "i"].map(|kind| format!("{kind}{}-{number}", self.seed));
            if self.rng.bool() {
                inserts.push(format!(
                    "insert into customers (code, name, credits) \
                     values ('{customer}', 'before', 0)"
                ));
                self.now
                    .customers
                    .insert(customer, json!({ "name": "before", "credits": 0 }));
            }

            if self.rng.bool() {
                inserts.push(format!(
                    "insert into bills (bill_code, standing, attempt) \
                     values ('{bill}', 'paid', 'before')"
                ));
                self.now
                    .bills
                    .insert(bill, json!({ "state": "paid", "attempt": "before" }));
            }

            if self.rng.bool() {
                continue;
            }
            inserts.push(format!(
                "insert into orders (code, remark) values ('{order}', 'before')"
            ));

            let of_order = format!("from orders where code = '{order}'");
            // No event ever has the second item.
            for sku in ["a", "z"] {
                inserts.push(format!(
                    "insert into items (order_n, sku, quantity) \
                     select n, '{sku}', {OLD_QUANTITY} {of_order}"
                ));
                self.now.lines.insert(
                    format!("{order} {sku}"),
                    json!({ "quantity": OLD_QUANTITY }),
                );
            }

            inserts.push(format!(
                "insert into parcels (order_n, code) select n, '{parcel}' {of_order}"
            ));
            self.now.parcels.insert(parcel, json!({ "order": order }));
            self.now.orders.insert(order, json!({ "remark": "before" }));
        }
        inserts
    }

    /// Names one of two things of a kind. The one that ends in 0 is never created twice.
    fn pick(&mut self, kind: &str) -> String {
        format!("{kind}{}-{}", self.seed, self.rng.u8(..2))
    }

    fn first(&self, kind: &str) -> String {
        format!("{kind}{}-0", self.seed)
    }

    fn happening(&mut self) -> Happening {
        match self.rng.u8(..41) {
            0..6 => self.customer(),
            6..8 => self.delete("c", "customer.deleted"),
            8..11 => self.plan(),
            11..13 => self.purchase(),
            13..21 => self.order(),
            21..23 => self.delete("o", "order.deleted"),
            23..25 => self.line(),
            25..29 => self.note(),
            29..32 => self.payment(),
            32..35 => self.single_child(),
            _ => self.attempt(),
        }
    }

    /// Sets a field to a new value or to null, or leaves it out.
    fn maybe(&mut self, body: &mut Value, name: &str) {
        match self.rng.u8(..6) {
            0 => body[name] = Value::Null,
            1..4 => body[name] = format!("{name} {}", self.rng.u16(..)).into(),
            _ => {}
        }
    }

    fn customer(&mut self) -> Happening {
        let code = self.pick("c");
        let mut body = json!({});
        self.maybe(&mut body, "name");

        let email = format!("m{}-{}", self.seed, self.rng.u8(..3));
        let is_free = self
            .now
            .customers
            .values()
            .all(|row| row["email"] != *email);
        if self.rng.bool() && is_free {
            body["email"] = email.into();
        }

        if self.gone.contains(&code) {
            return None;
        }
        Some(("customer.set", code, body))
    }

    fn delete(&mut self, kind: &str, event: &'static str) -> Happening {
        let code = self.pick(kind);
        let exists = self.now.customers.contains_key(&code) || self.now.orders.contains_key(&code);
        if !exists {
            return None;
        }
        if code == self.first(kind) {
            self.gone.push(code.clone());
        }
        Some((event, code, json!({})))
    }

    fn plan(&mut self) -> Happening {
        let customer = self.pick("c");
        let body = json!({ "customer": customer, "plan": format!("plan {}", self.rng.u16(..)) });
        if !self.now.customers.contains_key(&customer) {
            return None;
        }
        Some(("plan.set", self.pick("s"), body))
    }

    fn purchase(&mut self) -> Happening {
        let customer = self.first("c");
        let body = json!({ "customer": customer, "amount": self.rng.u8(1..) });
        if !self.now.customers.contains_key(&customer) {
            return None;
        }
        Some(("purchase.paid", self.pick("b"), body))
    }

    fn order(&mut self) -> Happening {
        let code = self.pick("o");
        let mut body = json!({});
        self.maybe(&mut body, "remark");
        match self.rng.u8(..4) {
            0 => body["customer"] = Value::Null,
            1 | 2 if self.now.customers.contains_key(&self.first("c")) => {
                body["customer"] = self.first("c").into()
            }
            _ => {}
        }

        if self.rng.u8(..4) > 0 {
            let mut lines = Vec::new();
            for sku in ["a", "b", "c"] {
                if self.rng.bool() {
                    lines.push(json!({ "sku": sku, "quantity": self.rng.u8(1..) }));
                }
            }
            body["lines"] = json!({ "data": lines, "has_more": self.rng.u8(..6) == 0 });
        }

        if self.rng.bool() {
            body["parcels"] = self.parcels(&code).into();
        }

        if self.gone.contains(&code) {
            return None;
        }
        Some(("order.set", code, body))
    }

    /// Lists some of the parcels that no other order has.
    fn parcels(&mut self, order: &str) -> Vec<Value> {
        let mut parcels = Vec::new();
        for number in 0..2 {
            let code = format!("x{}-{number}", self.seed);
            let is_free = self
                .now
                .parcels
                .get(&code)
                .is_none_or(|row| row["order"] == order);
            if is_free && self.rng.bool() {
                parcels.push(json!({ "code": code, "weight": self.rng.u8(1..) }));
            }
        }
        parcels
    }

    fn line(&mut self) -> Happening {
        let order = self.pick("o");
        let sku = ["a", "b", "c"][self.rng.usize(..3)];
        let body = json!({ "order": order, "sku": sku, "quantity": self.rng.u8(1..) });
        if !self.now.lines.contains_key(&format!("{order} {sku}")) {
            return None;
        }
        Some(("line.changed", self.pick("l"), body))
    }

    /// Adds an item or a parcel to the first order, without its list.
    fn single_child(&mut self) -> Happening {
        let order = self.first("o");
        if !self.now.orders.contains_key(&order) {
            return None;
        }

        if self.rng.bool() {
            let sku = self.rng.choice(["a", "d"]);
            let body = json!({ "order": order, "sku": sku, "quantity": self.rng.u8(1..) });
            return Some(("line.added", self.pick("l"), body));
        }
        let body = json!({ "order": order, "weight": self.rng.u8(1..) });
        Some(("parcel.set", self.pick("x"), body))
    }

    /// A note belongs to the first order. Once that is deleted, it moves to an order that stays.
    fn note(&mut self) -> Happening {
        let first = self.first("o");
        let order = if self.gone.contains(&first) {
            self.first("k")
        } else {
            first
        };
        if !self.now.orders.contains_key(&order) {
            return Some(("order.set", order, json!({})));
        }
        let mut body = json!({ "order": order });
        self.maybe(&mut body, "words");
        self.maybe(&mut body, "author");
        Some(("note.set", self.pick("n"), body))
    }

    /// Only the first attempt of a bill ever gets money. It may then be refunded or voided.
    fn attempt(&mut self) -> Happening {
        let bill = self.pick("i");
        let number = self.rng.u8(..3).saturating_sub(1);
        let code = format!("{bill}-{number}");
        let state = self
            .now
            .attempts
            .get(&code)
            .and_then(|row| row["state"].as_str());

        let next: &[&str] = match (state, number) {
            (None, 0) => &["OPEN", "PAID"],
            (None, _) => &["OPEN", "EXPIRED"],
            (Some("OPEN"), 0) => &["PAID", "PAID", "EXPIRED"],
            (Some("OPEN"), _) => &["EXPIRED"],
            (Some("PAID"), _) => &["PAID", "REFUND", "EXPIRED"],
            (Some(_), _) => return None,
        };

        let body = json!({ "bill": bill, "attempt": code, "state": self.rng.choice(next) });
        let entity = if bill == self.first("i") { bill } else { code };
        Some(("attempt.set", entity, body))
    }

    fn payment(&mut self) -> Happening {
        let code = self.pick("p");
        let Some(row) = self.now.payments.get(&code) else {
            return Some(("payment.opened", code, json!({ "amount": 1 })));
        };
        let state = match row["state"].as_str() {
            None => "paid",
            Some(state) if self.rng.bool() => state,
            Some(_) => "refunded",
        };
        Some((
            "payment.set",
            code,
            json!({ "state": state, "amount": self.rng.u8(1..) }),
        ))
    }
}

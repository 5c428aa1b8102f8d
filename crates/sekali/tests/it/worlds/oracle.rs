//! Applies events one by one, in their true order, to maps. It knows nothing of the engine.

use std::collections::BTreeMap;

use serde_json::{Value, json};

type Rows = BTreeMap<String, Value>;

/// The user's tables. A row names its parent by that row's code.
#[derive(Default)]
pub(super) struct Tables {
    pub(super) customers: Rows,
    pub(super) orders: Rows,
    pub(super) lines: Rows,
    pub(super) parcels: Rows,
    /// It has the notes that a cascade removed, too, because they come back whole.
    notes: Rows,
    pub(super) payments: Rows,
    pub(super) bills: Rows,
    /// The last event of each attempt to pay a bill.
    pub(super) attempts: Rows,
}

/// Copies the fields that an event has.
fn copy(row: &mut Value, event: &Value, names: &[&str]) {
    for name in names {
        if let Some(value) = event.get(name) {
            row[name] = value.clone();
        }
    }
}

impl Tables {
    pub(super) fn apply(&mut self, kind: &str, event: &Value) {
        let text = |name: &str| event[name].as_str().unwrap().to_owned();
        let code = text("entity");
        match kind {
            "customer.set" => {
                let row = self
                    .customers
                    .entry(code)
                    .or_insert(json!({ "credits": 0 }));
                copy(row, event, &["name", "email"]);
            }
            "customer.deleted" => {
                self.customers.remove(&code);
                for order in self.orders.values_mut() {
                    if order["customer"] == *code {
                        order["customer"] = Value::Null;
                    }
                }
            }
            "plan.set" => {
                let row = self.customers.get_mut(&text("customer")).unwrap();
                copy(row, event, &["plan"]);
            }
            "purchase.paid" => {
                let credits = &mut self.customers.get_mut(&text("customer")).unwrap()["credits"];
                *credits = (credits.as_i64().unwrap() + event["amount"].as_i64().unwrap()).into();
            }

            "order.set" => self.set_order(&code, event),
            "order.deleted" => {
                self.orders.remove(&code);
                self.parcels.retain(|_, parcel| parcel["order"] != *code);
                self.drop_lines(&code);
            }
            "line.changed" => {
                let key = format!("{} {}", text("order"), text("sku"));
                copy(self.lines.get_mut(&key).unwrap(), event, &["quantity"]);
            }
            "line.added" => {
                let key = format!("{} {}", text("order"), text("sku"));
                self.lines.insert(key, event.clone());
            }
            "parcel.set" => {
                let row = self.parcels.entry(code).or_default();
                copy(row, event, &["order", "weight"]);
            }
            "note.set" => {
                let row = self.notes.entry(code).or_default();
                copy(row, event, &["order", "words", "author"]);
            }

            "payment.opened" | "payment.set" => {
                let row = self.payments.entry(code).or_default();
                copy(row, event, &["state", "amount"]);
                row["shipped"] = i64::from(kind == "payment.set").into();
            }
            "attempt.set" => self.attempt(text("attempt"), event),
            other => panic!("{other}"),
        }
    }

    fn set_order(&mut self, code: &str, event: &Value) {
        let row = self.orders.entry(code.to_owned()).or_default();
        copy(row, event, &["remark", "customer"]);

        if let Some(parcels) = event["parcels"].as_array() {
            self.parcels.retain(|_, parcel| parcel["order"] != *code);
            for parcel in parcels {
                let row = json!({ "order": code, "weight": parcel["weight"] });
                self.parcels
                    .insert(parcel["code"].as_str().unwrap().to_owned(), row);
            }
        }

        let has_all_lines = event["lines"]["has_more"] == false;
        if has_all_lines {
            self.drop_lines(code);
        }
        for line in event["lines"]["data"].as_array().into_iter().flatten() {
            let key = format!("{code} {}", line["sku"].as_str().unwrap());
            self.lines.insert(key, line.clone());
        }
    }

    /// A bill shows its best attempt.
    /// If it was paid before Sekali, it stays as it is until an event reports money.
    fn attempt(&mut self, code: String, event: &Value) {
        self.attempts.insert(code, event.clone());
        let bill = self
            .bills
            .entry(event["bill"].as_str().unwrap().to_owned())
            .or_default();
        if bill["attempt"] == "before" && event["state"] != "PAID" {
            return;
        }

        let merit = |attempt: &Value| {
            ["EXPIRED", "OPEN", "REFUND", "PAID"]
                .iter()
                .position(|state| attempt["state"] == *state)
        };
        let best = self
            .attempts
            .values()
            .filter(|attempt| attempt["bill"] == event["bill"])
            .max_by_key(|attempt| (merit(attempt), attempt["at"].as_i64()))
            .unwrap();
        *bill = json!({ "state": best["state"], "attempt": best["attempt"] });
    }

    fn drop_lines(&mut self, order: &str) {
        self.lines
            .retain(|key, _| !key.starts_with(&format!("{order} ")));
    }

    /// Lists all rows as text, with null as `-`.
    pub(super) fn rows(&self) -> Vec<String> {
        let mut notes = self.notes.clone();
        notes.retain(|_, note| self.orders.contains_key(note["order"].as_str().unwrap()));
        let tables: [(&str, &Rows, &[&str]); 7] = [
            (
                "customers",
                &self.customers,
                &["name", "email", "plan", "credits"],
            ),
            ("orders", &self.orders, &["customer", "remark"]),
            ("items", &self.lines, &["quantity"]),
            ("parcels", &self.parcels, &["order", "weight"]),
            ("notes", &notes, &["order", "words", "author"]),
            ("payments", &self.payments, &["state", "amount", "shipped"]),
            ("bills", &self.bills, &["state", "attempt"]),
        ];

        let mut all = Vec::new();
        for (table, rows, names) in tables {
            for (key, row) in rows {
                let values = names.iter().map(|name| match &row[name] {
                    Value::Null => "-".to_owned(),
                    Value::String(text) => text.clone(),
                    other => other.to_string(),
                });
                all.push(format!(
                    "{table} {key} {}",
                    values.collect::<Vec<_>>().join(" ")
                ));
            }
        }
        all
    }
}

//! Reads the amount, currency and state of a stored event for display, from the fields that its
//! preset describes.

use std::collections::BTreeMap;

use bytes::Bytes;
use sekali_db::shift_decimal;
use sekali_model::headers;
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_model::pattern::matches_pattern;
use sekali_model::private::HIDDEN;
use sekali_verify::{PayloadObject, Payloads, Preset};

use super::Source;
use crate::effect::{Filter, value::money};
use crate::mapping::FieldReader;

/// What an event says about money and its object's state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Payment {
    /// What was paid, in the currency's main unit, such as `19.90`. If nothing is paid yet, what is
    /// asked for. A refund has none.
    pub amount: Option<String>,
    /// What went back, if anything did.
    pub refunded: Option<String>,
    /// The currency, in upper case.
    pub currency: Option<String>,
    /// The state, in the provider's words.
    pub state: Option<String>,
}

/// Reads the payments of one source's events.
pub struct PaymentReader<'s> {
    source: &'s Source,
    payloads: Payloads,
    /// The filters that compute states, by their texts.
    filters: BTreeMap<String, Filter>,
}

impl<'s> PaymentReader<'s> {
    /// Loads the description of the source's payloads. Without a preset, no event has a payment.
    pub fn new(source: &'s Source) -> Self {
        let payloads = source.preset.map(Preset::payloads).unwrap_or_default();
        let states = payloads.objects.values().flat_map(|object| &object.states);
        let filters = states
            .flat_map(|states| &states.state)
            .filter(|place| place.starts_with('.'))
            .filter_map(|text| Some((text.clone(), Filter::parse(text).ok()?)))
            .collect();
        Self {
            source,
            payloads,
            filters,
        }
    }

    /// Reads an event whose body has its private values hidden already.
    pub fn read(&self, event_type: &str, entity_id: &str, headers: &str, body: &Bytes) -> Payment {
        self.source
            .mapping
            .look(&headers::read(headers), body, |lookup| {
                let carried = self.payloads.objects.values().filter(|object| {
                    let mut types = object.types();
                    types.any(|pattern| matches_pattern(pattern, event_type))
                });
                // An event may carry several objects, such as a refund and its payment.
                // Prefer the one whose id is the event's entity.
                let object = carried
                    .filter_map(|object| Some((object, field(&lookup, object, &object.id)?)))
                    .min_by_key(|(_, id)| id != entity_id);
                let object = object.map(|(object, _)| object);

                let state = object.and_then(|object| self.state(&lookup, object, body));
                let money = object
                    .into_iter()
                    .chain(self.objects_with_own_place())
                    .find_map(|object| self.money(&lookup, object, state.as_deref()));
                Payment {
                    state,
                    ..money.unwrap_or_default()
                }
            })
    }

    /// Lists the objects whose path no other object has. They can be recognized in any type of
    /// event, such as the payment in Razorpay's `subscription.charged`.
    fn objects_with_own_place(&self) -> impl Iterator<Item = &PayloadObject> {
        let all = || self.payloads.objects.values();
        all().filter(move |object| all().filter(|other| other.at == object.at).count() == 1)
    }

    fn money(
        &self,
        lookup: &FieldReader<'_>,
        object: &PayloadObject,
        state: Option<&str>,
    ) -> Option<Payment> {
        let shown = &object.shown;
        let currency = match &shown.currency {
            Some(currency) => field(lookup, object, currency),
            None => {
                let place = self
                    .payloads
                    .currencies
                    .get(last_step(shown.amount.as_ref()?))?;
                value(lookup, place)
            }
        };
        let read = |path: &Option<String>| {
            let path = path.as_deref()?;
            let amount = field(lookup, object, path)?;
            Some(self.in_main_unit(amount, last_step(path), currency.as_deref()))
        };

        // An invoice is paid with nothing if the customer's balance covers it.
        let is_paid = state.is_some_and(|state| {
            let mut paid = object.states.iter().flat_map(|states| &states.paid);
            state.eq_ignore_ascii_case("paid") || paid.any(|paid| paid == state)
        });
        let paid = read(&shown.paid).filter(|paid| is_paid || !is_zero(paid));
        let amount = paid.or_else(|| read(&shown.amount))?;
        Some(Payment {
            amount: (shown.amount != shown.refunded).then_some(amount),
            refunded: read(&shown.refunded).filter(|refunded| !is_zero(refunded)),
            currency: currency.map(|code| code.to_uppercase()),
            state: None,
        })
    }

    /// Converts the amount of a field with this name.
    fn in_main_unit(&self, amount: String, name: &str, currency: Option<&str>) -> String {
        if amount == HIDDEN || self.payloads.minor_units.iter().all(|minor| minor != name) {
            return amount;
        }
        currency
            .and_then(|code| money::exponent(code, &self.payloads.currency_exponents))
            .and_then(|places| shift_decimal(&amount, places))
            .unwrap_or_else(|| format!("{amount} minor units"))
    }

    /// Returns the state by which effects order the object, or else its plain status.
    fn state(
        &self,
        lookup: &FieldReader<'_>,
        object: &PayloadObject,
        body: &[u8],
    ) -> Option<String> {
        let compute = |text: &str, filter: &Filter| {
            // The placeholder of a hidden value is a text, which jq treats as true and as greater
            // than any number. So the state is hidden too.
            let reads_hidden = object.fields().any(|(name, _)| {
                name.split('/').all(|step| text.contains(step))
                    && field(lookup, object, name).is_some_and(|value| value == HIDDEN)
            });
            if reads_hidden {
                return Some(HIDDEN.to_owned());
            }
            let output = filter.write_in_process(body).ok()?;
            serde_json::from_slice(&output).ok()
        };

        let mut places = object.states.iter().flat_map(|states| &states.state);
        let ordered = places.find_map(|place| match self.filters.get(place) {
            Some(filter) => compute(place, filter),
            None => value(lookup, place),
        });
        ordered.or_else(|| {
            let names = object.shown.state.as_deref().into_iter();
            names
                .chain(["status", "attributes/status"])
                .find_map(|name| field(lookup, object, name))
        })
    }
}

fn last_step(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn is_zero(amount: &str) -> bool {
    amount.starts_with('0') && !amount.contains(|digit| ('1'..='9').contains(&digit))
}

fn field(lookup: &FieldReader<'_>, object: &PayloadObject, name: &str) -> Option<String> {
    value(lookup, &format!("{}{name}", object.at))
}

fn value(lookup: &FieldReader<'_>, place: &str) -> Option<String> {
    lookup.text(&[place.parse().ok()?], MAX_KEY_BYTES).ok()?
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns an event's customer, amount, currency and state.
    fn shown(preset: &str, event_type: &str, body: &Value) -> String {
        let config =
            format!("id = 'shop'\npreset = '{preset}'\nrevision = 4\nsecrets = ['env:SECRET']");
        let source = Source::without_secrets(toml::from_str(&config).unwrap()).unwrap();
        let headers = json!({ "x-shopify-topic": event_type }).to_string();
        let body = Bytes::from(body.to_string());
        let payment = PaymentReader::new(&source).read(event_type, "1", &headers, &body);
        let customer = source.mapping.stored_customer_id(&headers, &body);
        let refunded = payment.refunded.map(|amount| format!("-{amount}"));
        let parts = [
            customer,
            payment.amount,
            refunded,
            payment.currency,
            payment.state,
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(" ")
    }

    #[test]
    fn the_amount_is_what_was_paid_beside_what_went_back() {
        for (event_type, mut object, expected) in [
            (
                "invoice.paid",
                json!({ "status": "paid", "total": 2000, "amount_paid": 500 }),
                "5.00 USD paid",
            ),
            (
                "invoice.paid",
                json!({ "status": "paid", "total": 2000, "amount_paid": 0 }),
                "0.00 USD paid",
            ),
            (
                "invoice.payment_failed",
                json!({ "status": "open", "total": 2000, "amount_paid": 0 }),
                "20.00 USD open",
            ),
            (
                "charge.refunded",
                json!({ "amount": 5000, "amount_refunded": 500 }),
                "50.00 -5.00 USD partly_refunded",
            ),
            (
                "charge.captured",
                json!({ "status": "succeeded", "amount": 5000, "amount_captured": 3000, "amount_refunded": 0 }),
                "30.00 USD succeeded",
            ),
            (
                "refund.created",
                json!({ "status": "pending", "amount": 500 }),
                "-5.00 USD pending",
            ),
        ] {
            (object["id"], object["currency"]) = ("1".into(), "usd".into());
            let body = json!({ "data": { "object": object } });
            assert_eq!(shown("stripe", event_type, &body), expected);
        }
    }

    #[test]
    fn presets_name_the_customer_and_the_payment() {
        let refused = json!({
            "pspReference": "1", "success": "false", "amount": { "value": 1990, "currency": "EUR" },
            "additionalData": { "shopperReference": "ann" },
        });
        let charged = json!({ "payload": {
            "subscription": { "entity": { "id": "1", "status": "active", "customer_id": "ann" } },
            "payment": { "entity": { "id": "2", "status": "captured", "amount": 5000, "currency": "INR" } },
        } });
        let order = json!({ "id": 1, "customer": { "id": 7 }, "total_price": "5.00", "currency": "USD", "financial_status": "paid" });
        let joined = json!({ "customer_id": "gid://shopify/Customer/7" });
        let credited = json!({ "content": { "credit_note": { "id": "1", "customer_id": "ann" } } });
        let anonymous = json!({ "event": { "app_user_id": "$RCAnonymousID:1", "original_app_user_id": "ann" } });
        for (preset, event_type, body, expected) in [
            ("adyen", "AUTHORISATION", &refused, "ann 19.90 EUR refused"),
            ("adyen", "REFUND", &refused, "ann -19.90 EUR failed"),
            (
                "razorpay",
                "subscription.charged",
                &charged,
                "ann 50.00 INR active",
            ),
            ("shopify", "orders/paid", &order, "7 5.00 USD paid"),
            ("shopify", "customers/update", &json!({ "id": 7 }), "7"),
            ("shopify", "customer.joined_segment", &joined, "7"),
            ("chargebee", "credit_note_created", &credited, "ann"),
            ("revenuecat", "RENEWAL", &anonymous, "ann"),
        ] {
            assert_eq!(
                shown(preset, event_type, body),
                expected,
                "{preset} {event_type}"
            );
        }
    }
}

//! A stand-in for Stripe's objects and its two logs.

use std::collections::{BTreeMap, HashMap};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};

use serde_json::{Value, json};

use crate::support::{Reply, TlsRequest, TlsServer, hook, now, sign};

pub(crate) const KEY: &str = "rk_fake_key_for_reading";
pub(crate) const SECRET: &str = "whsec_fake_secret_for_imports";
pub(super) const VERSION: &str = "2025-03-31.basil";
pub(super) const LONG_AGO: i64 = 1_600_000_000;

/// How many lines an invoice shows.
const LINES_SHOWN: usize = 2;

type Interceptor = Box<dyn FnMut(&TlsRequest) -> Option<Reply> + Send>;

#[derive(Clone, Default)]
pub(crate) struct Account {
    /// Objects and events by their kind, oldest first.
    pub(super) lists: BTreeMap<String, Vec<Value>>,
    places: HashMap<String, (String, usize)>,
    pub(super) page_len: usize,
    pub(crate) endpoint: Value,
}

#[derive(Clone)]
pub(crate) struct Stripe {
    port: u16,
    account: Arc<Mutex<Account>>,
    interceptor: Arc<Mutex<Interceptor>>,
}

pub(crate) fn reply(status: u16, body: &Value) -> Reply {
    let date = jiff::fmt::rfc2822::DateTimePrinter::new()
        .timestamp_to_rfc9110_string(&jiff::Timestamp::from_second(now()).unwrap())
        .unwrap();
    Reply {
        status,
        headers: vec![("date".into(), date)],
        body: body.to_string().into_bytes(),
    }
}

/// Sends a webhook, and returns whether it was taken.
pub(crate) fn send(event: &Value, address: &str) -> bool {
    let body = event.to_string();
    let time = now().to_string();
    let signature = format!("t={time},v1={}", sign(SECRET, &time, body.as_bytes()));
    hook("", body)
        .to("shop")
        .header("Stripe-Signature", signature)
        .send_to(address)
        .is_some_and(|reply| reply.status < 300)
}

/// Returns the thin twin of an event, as its webhook has it.
pub(super) fn thin(event: &Value) -> Value {
    let object = &event["data"]["object"];
    let [event_id, event_type, kind, id] = [
        &event["id"],
        &event["type"],
        &object["object"],
        &object["id"],
    ]
    .map(|text| text.as_str().unwrap());
    let created = jiff::Timestamp::from_second(event["created"].as_i64().unwrap()).unwrap();
    json!({
        "id": format!("thin_{event_id}"), "object": "v2.core.event", "type": format!("v1.{event_type}"), "livemode": true,
        "created": created.to_string(), "related_object": { "id": id, "type": kind, "url": format!("/v1/{kind}s/{id}") },
    })
}

impl Stripe {
    pub(crate) fn with_customers(count: usize) -> Self {
        let mut account = Account {
            page_len: 100,
            endpoint: json!({
                "id": "we_1", "url": "https://example.com/hooks/shop",
                "status": "enabled", "enabled_events": ["*"]
            }),
            ..Account::default()
        };
        (1..=count).for_each(|number| account.add_customer(number, LONG_AGO));

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stripe = Self {
            port: listener.local_addr().unwrap().port(),
            account: Arc::new(account.into()),
            interceptor: Arc::new(Mutex::new(Box::new(|_| None))),
        };
        let own = stripe.clone();
        TlsServer::answering(listener, move |request| {
            let intercepted = own.interceptor.lock().unwrap()(request);
            intercepted.unwrap_or_else(|| own.account().answer(request))
        });
        stripe
    }

    pub(crate) fn url(&self) -> String {
        format!("https://localhost:{}", self.port)
    }

    pub(super) fn source(&self, more: &str) -> String {
        format!(
            "[[source]]\nid = 'shop'\npreset = 'stripe'\nsecrets = ['env:SECRET']\n\
             api = {{ key = 'file:api.key', url = '{}', ca_file = 'ca.pem', read = {{ lag = '0s', \
             interval = '1ms' }} }}\n{more}",
            self.url()
        )
    }

    pub(crate) fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap()
    }

    pub(crate) fn intercept(
        &self,
        interceptor: impl FnMut(&TlsRequest) -> Option<Reply> + Send + 'static,
    ) {
        *self.interceptor.lock().unwrap() = Box::new(interceptor);
    }

    /// Keeps showing all objects as they are now, as an API does that lags behind its events.
    /// This takes the place of an interceptor.
    pub(crate) fn freeze(&self) {
        let mut frozen = self.account().clone();
        self.intercept(move |request| {
            let is_about_events = request.route.contains("/events");
            (!is_about_events).then(|| frozen.answer(request))
        });
    }

    /// Changes an object, and returns the event of that change, which is `age` seconds old.
    pub(crate) fn change(&self, event_type: &str, id: &str, fields: &Value, age: i64) -> Value {
        let mut account = self.account();
        let object = account.object(id);
        let mut previous = json!({});
        for (name, value) in fields.as_object().unwrap() {
            previous[name] = std::mem::replace(&mut object[name], value.clone());
        }

        let mut event = json!({
            "object": "event", "type": event_type, "created": now() - age, "livemode": true, "api_version": VERSION, "account": object["account"],
            "data": { "object": shown(object), "previous_attributes": previous },
        });
        event["id"] = json!(format!("evt_{:07}", account.places.len()));
        account.add(event.clone());
        event
    }
}

fn shown(object: &Value) -> Value {
    if object["deleted"] == true {
        return json!({ "id": object["id"], "object": object["object"], "deleted": true });
    }
    let mut object = object.clone();
    if let Some(lines) = object["lines"].as_array() {
        object["lines"] = page(lines.iter(), LINES_SHOWN);
    }
    object
}

fn page<'v>(mut items: impl Iterator<Item = &'v Value>, len: usize) -> Value {
    let data = Vec::from_iter(items.by_ref().take(len).map(shown));
    json!({ "object": "list", "data": data, "has_more": items.next().is_some() })
}

impl Account {
    pub(crate) fn add(&mut self, mut object: Value) {
        object["livemode"] = json!(true);
        let [kind, id] = ["object", "id"].map(|name| object[name].as_str().unwrap().to_owned());
        let list = self.lists.entry(kind.clone()).or_default();
        self.places.insert(id, (kind, list.len()));
        list.push(object);
    }

    /// Every third customer has cancelled, and every second one has paid.
    pub(super) fn add_customer(&mut self, number: usize, created: i64) {
        let [customer, subscription, invoice, line] =
            ["cus", "sub", "in", "il"].map(|prefix| format!("{prefix}_{number}"));
        self.add(json!({
            "object": "customer", "id": customer, "created": created,
            "name": format!("Name {number}"), "email": format!("{number}@example.com")
        }));

        let status = if number.is_multiple_of(3) {
            "canceled"
        } else {
            "active"
        };
        self.add(json!({
            "object": "subscription", "id": subscription, "created": created,
            "customer": customer, "status": status
        }));

        let status = if number.is_multiple_of(2) && created == LONG_AGO {
            "paid"
        } else {
            "open"
        };
        self.add(json!({
            "object": "invoice", "id": invoice, "created": created, "customer": customer,
            "status": status, "total": 1990, "currency": "eur",
            "lines": [{ "id": line, "amount": 1990 }],
        }));
    }

    pub(crate) fn object(&mut self, id: &str) -> &mut Value {
        let (kind, index) = &self.places[id];
        &mut self.lists.get_mut(kind).unwrap()[*index]
    }

    fn answer_about_thin_events(&mut self, path: &str, request: &TlsRequest) -> Reply {
        let time = |name| {
            let at: jiff::Timestamp = request.parameter(name)?.parse().unwrap();
            Some(at.as_second())
        };

        let events = self.lists.entry("event".to_owned()).or_default();
        let body = match path {
            _ if request.header("stripe-version").is_empty() => return reply(400, &json!({})),
            "event_destinations" => json!({ "next_page_url": null, "data": [{
                "webhook_endpoint": { "url": "https://example.com/hooks/shop" },
                "status": "enabled", "enabled_events": ["*"], "event_payload": "thin",
            }] }),
            "events" => {
                let end = request
                    .parameter("page")
                    .map_or(events.len(), |end| end.parse().unwrap());
                let start = end.saturating_sub(self.page_len);
                let window =
                    time("created[gte]").unwrap_or(0)..=time("created[lte]").unwrap_or(i64::MAX);
                let listed = events[start..end]
                    .iter()
                    .rev()
                    .filter(|event| window.contains(&event["created"].as_i64().unwrap()));
                let next = if start > 0 {
                    Some(format!("/v2/core/events?page={start}"))
                } else {
                    None
                };
                json!({ "data": Vec::from_iter(listed.map(thin)), "next_page_url": next })
            }
            _ => {
                let twin = path.strip_prefix("events/thin_").unwrap();
                let mut event = thin(self.object(twin));
                event["snapshot_event"] = twin.into();
                event
            }
        };
        reply(200, &body)
    }

    fn answer(&mut self, request: &TlsRequest) -> Reply {
        if request.header("authorization") != format!("Bearer {KEY}") {
            return reply(401, &json!({ "error": {} }));
        }
        if let Some(path) = request.route.strip_prefix("GET /v2/core/") {
            return self.answer_about_thin_events(path, request);
        }

        let is_own = |object: &Value| {
            object["account"].as_str().unwrap_or_default() == request.header("stripe-account")
        };
        let route = request.route.replace("/checkout/", "/checkout.");
        let path = Vec::from_iter(route.strip_prefix("GET /v1/").unwrap().split('/'));
        let after = request.parameter("starting_after");
        let len = self.page_len;

        let body = match path[..] {
            ["webhook_endpoints"] => json!({ "has_more": false, "data": [self.endpoint] }),
            [kinds] => {
                let all = self
                    .lists
                    .entry(kinds.trim_end_matches('s').to_owned())
                    .or_default();
                let end = after.map_or(all.len(), |id| self.places[id].1);
                let is_listed = |object: &&Value| {
                    let matches_active = request
                        .parameter("active")
                        .is_none_or(|active| object["active"] == (active == "true"));
                    let is_hidden = kinds == "subscriptions"
                        && object["status"] == "canceled"
                        && request.parameter("status") != Some("all");
                    let matches_owner = ["customer", "charge"]
                        .iter()
                        .all(|name| request.parameter(name).is_none_or(|id| object[name] == id));
                    is_own(object)
                        && object["deleted"] != true
                        && matches_active
                        && matches_owner
                        && !is_hidden
                };
                page(all[..end].iter().rev().filter(is_listed), len)
            }
            ["customers", id, "payment_methods"] => page(
                self.lists["payment_method"]
                    .iter()
                    .filter(|method| method["customer"] == id),
                len,
            ),
            ["invoices", id, "lines"] => {
                let lines = self.object(id)["lines"].as_array().unwrap();
                let start = lines
                    .iter()
                    .position(|line| line["id"].as_str() == after)
                    .map_or(0, |index| index + 1);
                page(lines[start..].iter(), len)
            }
            [_, id] if self.places.contains_key(id) && is_own(self.object(id)) => {
                shown(self.object(id))
            }
            _ => return reply(404, &json!({ "error": { "code": "resource_missing" } })),
        };
        reply(200, &body)
    }
}

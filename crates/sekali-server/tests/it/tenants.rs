//! A source with `secrets_query`: each tenant has a secret of its own, which is read from the
//! application's table.

use crate::support::{Hook, Server, Shop, Start, TestStore, hook};

mod isolation;
mod lookups;
mod reports;
mod settings;
mod tools;

const QUERY: &str = "select id, secret from shops where active = 1 \
    union all select id, next_secret from shops where active = 1";

/// The id is only in a header, so the replay guard is on.
const SOURCE: &str = r#"
[[source]]
id = "shops"
scheme = "timestamped"
secrets_query = "QUERY"
map = { scope = "tail:0", event_id = "header:X-Webhook-Id", entity_id = "/order", version = "/version" }
# settings

[[source.effect]]
kind = "upsert"
table = "payments"
key = { shop_id = "event:scope", order_id = "/order" }
columns = { paid_by = "/by" }
"#;

pub(crate) const TABLES: &str = "
create table shops (id varchar(100) primary key, secret varchar(100), next_secret varchar(100), active integer not null default 1);
create table payments (shop_id varchar(100) not null, order_id varchar(100) not null, paid_by varchar(100), primary key (shop_id, order_id));
";

/// Every secret of these tests starts with this, so that a leak of any of them is easy to find.
const SECRET_PREFIX: &str = "fake-secret-of-";

fn secret_of(shop: &str) -> String {
    format!("{SECRET_PREFIX}{shop}")
}

/// Returns the config file, with further settings of the source.
pub(crate) fn config(settings: &str) -> String {
    SOURCE
        .replace("QUERY", QUERY)
        .replace("# settings", settings)
}

pub(crate) fn sign_up(shops: &[&str]) -> String {
    let rows = Vec::from_iter(
        shops
            .iter()
            .map(|shop| format!("('{shop}', '{}')", secret_of(shop))),
    );
    format!("insert into shops (id, secret) values {}", rows.join(", "))
}

/// Creates the tables with these shops, and prepares a receiver.
fn receiver(store: &TestStore, shops: &[&str], settings: &str) -> Start {
    store.run(TABLES);
    if !shops.is_empty() {
        store.run(&sign_up(shops));
    }
    store.receiver(&config(settings), "")
}

fn platform<'s>(store: &'s TestStore, shops: &[&str], settings: &str) -> Shop<'s> {
    Shop::serve(store, receiver(store, shops, settings))
}

/// Creates a payment for one of `shop`'s orders, which `signer` has signed.
/// The body says who that is.
pub(crate) fn payment(shop: &str, signer: &str, order: &str) -> Hook {
    let body = serde_json::json!({ "order": order, "by": signer, "version": 1 });
    hook(order, body.to_string())
        .to(&format!("shops/{shop}"))
        .secret(&secret_of(signer))
}

/// Sends a shop's own payment, and returns what the answer says.
pub(crate) fn pay(server: &Server, shop: &str, order: &str) -> String {
    payment(shop, shop, order).send(server).says()
}

const ACCEPTED: &str = "202 accepted";
const WRONG: &str = "401 rejected_signature signature_wrong";

#[track_caller]
fn assert_no_secret(text: &str) {
    assert!(!text.contains(SECRET_PREFIX), "{text}");
}

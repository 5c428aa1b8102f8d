//! Payments in an axum application, with the application's own database:
//!
//! ```sh
//! export GATEWAY_WEBHOOK_SECRET=a-long-random-text
//! cargo run -p sekali --features axum --example payments -- postgres://postgres@localhost/shop
//! ```
//!
//! The gateway sends to `POST /hooks/gateway`. One transaction updates the order and the stock and
//! marks the event as processed, once per payment. A duplicate gets the stored answer.

use std::error::Error;

use axum::Router;
use sekali::db::Setup;
use sekali::event::StoredAnswer;
use sekali::handler::{Event, Handled, Handler, Tx};
use sekali::receive::{Receiver, ReceiverOptions};
use sekali::{
    Database, Engine, EngineOptions, Source, SourceSettings, Sources, Store, StoreSettings,
};
use serde::Deserialize;
use serde_json::json;

const TABLES: &str = "
    create table if not exists orders (id varchar(64) primary key, status varchar(32) not null);
    create table if not exists inventory (order_id varchar(64) primary key, stock bigint not null);";

/// The gateway's payload.
#[derive(Deserialize)]
pub(crate) struct Payment {
    order_id: String,
    status: String,
}

/// Ships what is paid.
pub(crate) struct Shop;

impl Handler for Shop {
    type Payload = Payment;

    async fn handle(&self, event: Event<Payment>, tx: &mut Tx<'_>) -> Handled {
        let Payment { order_id, status } = event.payload;
        if status != "SUCCESS" {
            return Ok(StoredAnswer::json(&json!({ "message": "Nothing to do" })));
        }
        let paid = "update orders set status = 'PAID' where id = $1 and status <> 'PAID'";
        let paid = tx
            .postgres(sqlx::query(paid).bind(order_id.clone()))
            .await?;
        if paid.changed > 0 {
            let shipped = "update inventory set stock = stock - 1 where order_id = $1";
            tx.postgres(sqlx::query(shipped).bind(order_id)).await?;
        }
        Ok(StoredAnswer::json(
            &json!({ "message": "Webhook processed successfully" }),
        ))
    }
}

/// Starts the engine and returns it with the application's routes.
pub(crate) async fn start(
    database: Database,
    secret: String,
) -> Result<(Engine, Router), Box<dyn Error>> {
    let config: SourceSettings = serde_json::from_value(json!({
        "id": "gateway",
        "mode": "sync",
        "scheme": "body-hmac",
        "secrets": ["env:GATEWAY_WEBHOOK_SECRET"],
        "map": { "event_id": "/event_id" },
    }))?;
    let resolve = |_: &str| Ok(secret.clone().into_bytes());
    let source = Source::new(config, &resolve)?.handled_by(&[], Shop);
    let store = Store::open(StoreSettings::serving(database)).await?;
    let sql = TABLES.to_owned();
    store.write(Setup { sql }).await?;
    let engine = Engine::start(store, EngineOptions::new(Sources::new(vec![source])?)).await?;
    let webhooks = Receiver::new(&engine, ReceiverOptions::default())?;
    Ok((engine, Router::new().merge(webhooks.router())))
}

#[tokio::main]
#[expect(clippy::disallowed_methods, reason = "an example has no configuration")]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args()
        .nth(1)
        .ok_or("pass the database URL as the first argument")?;
    let secret = std::env::var("GATEWAY_WEBHOOK_SECRET")?;
    let (_engine, app) = start(Database::parse(&url)?, secret).await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:8686").await?;
    axum::serve(listener, app).await?;
    Ok(())
}

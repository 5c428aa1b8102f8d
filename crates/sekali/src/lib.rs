//! The engine of Sekali: every webhook, applied once.
//!
//! A verified delivery is identified, and stored in a durable inbox by a group commit.
//! Its events are applied once and in order, in the transaction that marks them as done.
//!
//! ```
//! # use sekali::{Database, Engine, EngineOptions, Source, SourceSettings, Sources, Store, StoreSettings};
//! # use sekali::{event::StoredAnswer, handler::{Event, Handled, Handler, Tx}};
//! # use serde_json::json;
//! #[derive(serde::Deserialize)]
//! struct Payment { order_id: String }
//!
//! struct Pay;
//!
//! impl Handler for Pay {
//!     type Payload = Payment;
//!
//!     async fn handle(&self, event: Event<Payment>, tx: &mut Tx<'_>) -> Handled {
//!         let paid = "update orders set status = 'PAID' where id = ?";
//!         tx.execute(paid, &[event.payload.order_id.as_str().into()]).await?;
//!         Ok(StoredAnswer::json(&json!({ "paid": event.payload.order_id })))
//!     }
//! }
//!
//! # fn secret(_: &str) -> Result<Vec<u8>, String> { Ok(b"fake-0f3a9c51d7e24b68a1c5e97d3b20".to_vec()) }
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! # std::env::set_current_dir(&dir)?;
//! let gateway: SourceSettings = serde_json::from_value(json!({
//!     "id": "gateway", "mode": "sync", "scheme": "body-hmac", "secrets": ["env:SECRET"], "map": { "event_id": "/id" },
//! }))?;
//! let sources = Sources::new(vec![Source::new(gateway, &secret)?.handled_by(&[], Pay)])?;
//! let store = Store::open(StoreSettings::serving(Database::parse("sqlite:shop.db")?)).await?;
//! let engine = Engine::start(store, EngineOptions::new(sources)).await?;
//! # #[cfg(feature = "axum")]
//! let app: axum::Router = sekali::receive::Receiver::new(&engine, Default::default())?.router();
//! # Ok(())
//! # }
//! ```
//!
//! # Embed Sekali in an application
//!
//! With this crate, Sekali runs inside your own program instead of as a separate server. The
//! feature `axum` adds a router that you mount in your application. It has the same limits,
//! signature checks and HTTP answers as `sekali serve`.
//!
//! ```toml
//! [dependencies]
//! axum = "0.8"
//! sekali = { path = "…/sekali/crates/sekali", features = ["axum"] }
//! serde = { version = "1", features = ["derive"] }
//! serde_json = "1"
//! tokio = { version = "1", features = ["full"] }
//! ```
//!
//! Your program creates its sources, opens the store, starts the engine and mounts the router, as
//! above. `crates/sekali/examples/payments.rs` is a complete program, and says how to run it.
//!
//! - If your application already has a sqlx pool, open the store on the same database with
//!   `StoreSettings::serving(Database::from(&pool))`. The config file's `store.schema` is
//!   `StoreSettings::postgres_schema`.
//! - [`SourceSettings`] accepts every key of a `[[source]]` table. If you upgrade a database that
//!   an earlier version wrote, each source needs `"edition": 2` for the first start.
//! - If your sources use jq filters, call `effect::FilterSandbox::default().enable()` at the very
//!   start of `main`. Without that call, a filter's time and memory are not limited.
//!
//! # Handlers
//!
//! A [`Handler`](handler::Handler) gets the event, whose payload is parsed into your own type, and
//! an open transaction. Its writes, its answer and the event's new status are committed together.
//!
//! - Besides `tx.execute`, you can run sqlx queries with `tx.postgres(query)` and
//!   `tx.mysql(query)`. `tx.sqlite()` returns the rusqlite connection.
//! - Return every database error, for example with `?`, and never ignore one. Sekali decides from
//!   the kind of the error whether to retry the event.
//! - To fail the event yourself, return a [`HandlerError`](handler::HandlerError). `retry` uses the
//!   source's backoff, `retry_after` uses a delay that you choose, and `dead` makes the event a
//!   dead letter.
//! - A handler must finish within the time limit `effect_timeout`.
//! - Sekali runs a handler again if its transaction conflicts with another one. So a handler must
//!   not do anything that cannot be rolled back, such as sending an email.
//! - On SQLite, a handler should await nothing but the calls on its transaction.
//!
//! # Idempotency for ordinary routes
//!
//! With the feature `axum`, `Receiver::idempotent` returns a middleware layer for your own API
//! routes, which need not be webhooks. Its documentation has an example. If a client repeats a
//! request with the same `Idempotency-Key` header, your route does not run again.
//!
//! | request | result |
//! | --- | --- |
//! | the first request with a key | Your route runs, and the layer stores the response. |
//! | a repeat of that request | The client gets the stored response. |
//! | a repeat while the first request is still running | The client gets 409. |
//! | the same key with a different body | The client gets 409. |
//! | a repeat after your route has answered with a 5xx | Your route runs again. |
//! | no key, or a safe method such as `GET` | Your route runs, and nothing is stored. |
//!
//! A key is valid for one URL and one client, so two clients can use the same key. Authenticate the
//! client in an outer layer.
//!
//! Unlike a handler, a route does not run in Sekali's transaction. If the process crashes after
//! your route has done its work, but before the response is stored, the client's next request runs
//! the route again.
//!
//! # Stability
//!
//! What this page, its modules' pages and the example show follows semantic versioning, and so does
//! the front page of `sekali-verify`. Use that crate alone if you only want to verify signatures.
//!
//! The types come from inner crates, such as `sekali-engine`. Those crates, and the fields and
//! methods that no such page shows, may change in any release.

pub mod db;
pub mod event;
pub mod handler;
#[cfg(feature = "axum")]
pub mod receive;

pub use sekali_db::error::{Error, Result};
pub use sekali_db::{Database, Store, StoreSettings};
pub use sekali_engine::engine::{Engine, EngineOptions};
pub use sekali_model::limits::Limits;
pub use sekali_sources::outbox::Destination;
pub use sekali_sources::{Source, SourceDefinition, Sources};

/// The settings of one source: every key of a `[[source]]` table, and `edition`.
pub type SourceSettings = SourceDefinition;

/// The limits on jq filters.
pub mod effect {
    pub use sekali_sources::FilterSandbox;
}

//! The engine of Sekali: every webhook, applied once.
//!
//! A verified delivery is identified, admitted into a durable inbox by a group commit, and applied once and in order, in
//! the same transaction as its mark in the inbox. The modules stand in the order of that path.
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
//! # async fn start(secret: fn(&str) -> Result<Vec<u8>, String>) -> Result<(), Box<dyn std::error::Error>> {
//! let gateway: SourceSettings = serde_json::from_value(json!({
//!     "id": "gateway", "mode": "sync", "scheme": "body-hmac", "secrets": ["env:SECRET"], "map": { "event_id": "/id" },
//! }))?;
//! let sources = Sources::new(vec![Source::new(gateway, &secret)?.handled_by(&[], Pay)])?;
//! let store = Store::open(StoreSettings::serving(Database::parse("sqlite:shop.db")?)).await?;
//! let engine = Engine::start(store, EngineOptions::new(sources)).await?;
//! # #[cfg(feature = "axum")]
//! let app: axum::Router = sekali::receiver::Receiver::new(&engine, Default::default())?.router();
//! # Ok(())
//! # }
//! ```

pub mod admission;
mod answers;
mod claims;
pub mod clock;
pub mod db;
pub mod effect;
pub mod engine;
pub mod error;
pub mod event;
mod fingerprint;
pub mod forward;
pub mod handler;
pub mod headers;
pub mod identify;
pub mod limits;
#[cfg(feature = "redis-lock")]
pub mod lock;
pub mod machine;
mod mapping;
pub mod observer;
pub mod order;
pub mod outbox;
mod pattern;
mod poller;
mod predecessor;
pub mod private;
pub mod reason;
#[cfg(feature = "axum")]
pub mod receiver;
mod relay;
pub mod retry;
pub mod source;
pub mod store;
mod supervisor;
mod under_way;
mod wake;
mod warning;
mod worker;

pub use clock::Clock;
pub use db::{Database, Schema, Store, StoreOptions, StoreSettings};
pub use engine::{Engine, EngineOptions};
pub use error::{Error, Result, chain};
pub use limits::Limits;
pub use observer::Observer;
pub use outbox::Destination;
pub use reason::{Outcome, Reason, Status};
pub use relay::{Ask, Lent, Pull};
pub use source::{Source, SourceConfig, SourceSettings, Sources};
pub use supervisor::Supervisor;
pub use warning::{Warning, WarningCode};
pub use worker::{Applier, ColumnChange, Held, Rebuild, Rebuilt, changes, null_columns};

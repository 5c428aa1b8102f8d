//! The engine of Sekali: every webhook, applied once.
//!
//! A verified delivery is identified, and stored in a durable inbox by a group commit. Its events are applied once and
//! in order, in the transaction that marks them as done.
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

mod admit;
mod apply;
mod compat;
pub mod db;
mod deliver;
pub mod engine;
mod model;
mod queue;
#[cfg(feature = "axum")]
pub mod receive;
#[cfg(feature = "axum")]
#[doc(hidden)]
pub mod reconcile;
mod sources;
#[doc(hidden)]
pub mod store;

pub use admit::{admission, identify};
#[cfg(feature = "axum")]
#[doc(no_inline)]
pub use compat::receiver;
pub use model::{clock, error, event, limits, machine, observer, order, private, reason, retry};
#[cfg(feature = "redis-lock")]
pub use queue::lock;
pub use sources::{effect, forward, handler, outbox, source};

// Only the server needs these.
#[doc(hidden)]
pub use apply::{
    ColumnChange, CurrentEntity, CurrentRow, CurrentValue, RowLookup, changes, current_entity,
    null_columns, watch_fields,
};
#[doc(hidden)]
pub use model::headers;

pub use apply::{Applier, Held, Rebuild, Rebuilt, ReplayPreview};
pub use clock::Clock;
pub use db::{Database, Schema, Store, StoreOptions, StoreSettings};
pub use deliver::{Ask, Lent, Pull};
pub use engine::{Engine, EngineOptions};
pub use error::{Error, Result, chain};
pub use limits::Limits;
pub use model::supervisor::Supervisor;
pub use model::warning::{Warning, WarningCode};
pub use observer::Observer;
pub use outbox::Destination;
pub use reason::{Outcome, Reason, Status};
pub use source::{Source, SourceConfig, SourceSettings, Sources};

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
//! This crate is the stable interface.
//! It re-exports from inner crates such as `sekali-engine`, which are outside of semver.

// Every item is named, so that nothing becomes public by accident. Former names stay as aliases.
// Traits and enums are re-exported instead, because an alias can neither be implemented nor have
// its variants imported.

pub mod admission;
pub mod clock;
pub mod db;
pub mod effect;
pub mod engine;
pub mod error;
pub mod event;
pub mod forward;
pub mod handler;
#[doc(hidden)]
pub mod headers;
pub mod identify;
pub mod limits;
#[cfg(feature = "redis-lock")]
pub mod lock;
pub mod machine;
pub mod observer;
pub mod order;
pub mod outbox;
pub mod private;
pub mod reason;
#[cfg(feature = "axum")]
pub mod receive;
#[cfg(feature = "axum")]
#[doc(hidden)]
pub mod reconcile;
pub mod retry;
pub mod source;
#[doc(hidden)]
pub mod store;

#[cfg(feature = "axum")]
#[doc(no_inline)]
pub use receive as receiver;

pub use clock::Clock;
pub use db::{Database, Schema, Store, StoreOptions, StoreSettings};
pub use engine::{Engine, EngineOptions};
pub use error::{Error, Result, chain};
pub use limits::Limits;
pub use observer::Observer;
pub use outbox::Destination;
pub use reason::{Outcome, Reason, Status};
pub use sekali_engine::apply::Applier;
pub use sekali_engine::compat::Held;
pub use sekali_engine::deliver::{Pull, PullOptions as Ask, PulledMessage as Lent};
pub use sekali_model::supervisor::Supervisor;
pub use sekali_model::warning::{Warning, WarningCode};
pub use sekali_repair::rebuild::{Rebuild, Rebuilt};
pub use sekali_status::reports::ReplayPreview;
#[doc(hidden)]
pub use sekali_status::reports::{
    ColumnChange, CurrentEntity, CurrentRow, CurrentValue, RowLookup, changes, current_entity,
    null_columns,
};
#[doc(hidden)]
pub use sekali_status::watch::fields::watch_fields;
pub use source::{Source, SourceConfig, SourceDefinition, SourceSettings, Sources};

//! Handlers are effects written in Rust.
//!
//! A handler gets the event and the open transaction. Its writes, its answer and the event's status
//! commit together. So it takes effect once, however often the event is delivered or the handler is
//! called.
//!
//! ```
//! use sekali::event::StoredAnswer;
//! use sekali::handler::{Event, Handled, Handler, Tx};
//!
//! #[derive(serde::Deserialize)]
//! struct Payment {
//!     order_id: String,
//! }
//!
//! /// Marks orders as paid.
//! struct Pay;
//!
//! impl Handler for Pay {
//!     type Payload = Payment;
//!
//!     async fn handle(&self, event: Event<Payment>, tx: &mut Tx<'_>) -> Handled {
//!         let paid = "update orders set status = 'PAID' where id = ? and status <> 'PAID'";
//!         tx.execute(paid, &[event.payload.order_id.as_str().into()]).await?;
//!         Ok(StoredAnswer::json(&serde_json::json!({ "paid": event.payload.order_id })))
//!     }
//! }
//! ```
//!
//! You can also run sqlx and rusqlite queries in the transaction ([`Tx::postgres`], [`Tx::mysql`],
//! [`Tx::sqlite`]). A handler must return every database error, since the transaction is unusable
//! after one. On SQLite it should await nothing but the transaction, because it blocks all other
//! writers.

pub use sekali_sources::handler::{Event, Handled, Handler, HandlerError, Tx};

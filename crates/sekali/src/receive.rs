//! Webhooks over HTTP: a router to mount in an axum application.
//!
//! This module takes a delivery from its first byte to its answer. It enforces size, time and rate
//! limits, finds the sender's address behind proxies, answers handshakes and fetches verification
//! keys. Sekali's server uses it, and so can your application:
//!
//! ```no_run
//! # async fn start(engine: sekali::Engine) -> Result<(), Box<dyn std::error::Error>> {
//! use sekali::receive::{Receiver, ReceiverOptions};
//!
//! let webhooks = Receiver::new(&engine, ReceiverOptions::default())?;
//! // POST /hooks/{source}, for every source of the engine.
//! let app = axum::Router::new().merge(webhooks.router());
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:8686").await?;
//! axum::serve(listener, app).await?;
//! # Ok(())
//! # }
//! ```

pub use sekali_http::applications::Applications;
pub use sekali_http::receive::{
    Idempotent, KeyOptions, Once, PublicUrl, Receiver, ReceiverOptions,
};

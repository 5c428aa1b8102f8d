//! A stand-in for an application with one handler.
//! It uses no database, so that only Sekali's work is counted.

use axum::Router;
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::error::Result;

/// Starts the application, and returns its port.
pub(super) async fn start() -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(axum::serve(listener, Router::new().fallback(answer)).into_future());
    Ok(port)
}

async fn answer(body: Bytes) -> String {
    let head = body.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let head: Value = serde_json::from_slice(head).unwrap_or_default();
    json!({"sekali": 1, "key": head["key"], "result": "done", "ran": ["keep_document"]}).to_string()
}

//! Tests that choose their own database or server, and so ignore `SEKALI_TEST_STORE`.

mod axum;
mod lock;
mod network;
mod schema;
mod upgrade;

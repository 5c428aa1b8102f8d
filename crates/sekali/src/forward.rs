//! Forwards an event to an application over HTTP.
//! The application's response becomes the answer to the delivery.

pub use sekali_sources::forward::{
    Call, Calling, Forward, ForwardConfig, ForwardFormat, ForwardSettings, Forwarder,
    HeaderEncoding, IdempotencyKey,
};

//! Retry delays: capped exponential backoff with full jitter. Pure.

pub use sekali_model::retry::Retry;

//! The limits on stored values, and the bounds on the engine's queues, batches and times.

pub use sekali_model::limits::{
    Limits, MAX_DETAIL_BYTES, MAX_HOLD_MS, MAX_KEY_BYTES, MAX_MESSAGE_BYTES, MAX_TEXT_BYTES,
    MAX_URL_BYTES, MAX_VARIANTS,
};

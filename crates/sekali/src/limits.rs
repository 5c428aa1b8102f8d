//! Every limit of the engine, with its default and its reason.

pub use sekali_model::limits::{
    Limits, MAX_DETAIL_BYTES, MAX_HOLD_MS, MAX_KEY_BYTES, MAX_MESSAGE_BYTES, MAX_TEXT_BYTES,
    MAX_URL_BYTES, MAX_VARIANTS,
};

//! Stores the allow-listed headers of a delivery as a JSON object.
//! Credentials are stored only as digests.

pub use sekali_model::headers::{KeptHeaders, is_credential};

//! An injectable clock. No other module reads the system time.

pub use sekali_model::clock::{Clock, millis};

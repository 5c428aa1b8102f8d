//! The answer that a handler stores with its event.

pub use sekali_model::event::StoredAnswer;

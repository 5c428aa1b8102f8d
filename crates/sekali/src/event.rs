//! Events and deliveries, before and after they are stored. No I/O.

pub use sekali_engine::compat::{Delivery, Entry, NewEvent};
pub use sekali_model::event::{
    AnswerText, Answered, Answers, EntityKey, Fingerprint, Hash, Provenance, Receipt, Rejected,
    RequestLease, Sender, StoredAnswer,
};
pub use sekali_model::facts::EventOrigin;

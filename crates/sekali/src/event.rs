//! Events and deliveries, before and after they are stored. No I/O.

pub use sekali_model::event::{
    AnswerText, Answered, Answers, Delivery, EntityKey, Entry, EventOrigin, Fingerprint, Hash,
    NewEvent, Provenance, Receipt, Rejected, RequestLease, Sender, StoredAnswer,
};

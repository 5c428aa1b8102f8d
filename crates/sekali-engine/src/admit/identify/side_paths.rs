//! The events that are not read from an ordinary webhook: notices, a provider's objects, and dead
//! letters that are read again.

pub(super) mod notices;
pub(super) mod objects;
pub(super) mod reread;

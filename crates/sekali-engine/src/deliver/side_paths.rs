//! The messages that the relay does not send, because a worker pulls them.

pub(super) mod pull;

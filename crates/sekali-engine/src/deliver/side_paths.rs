//! The messages that the relay does not send, because an external worker pulls them.

pub(super) mod pull;

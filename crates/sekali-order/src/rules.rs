//! The rules of order. Each is about two events, or one row, and needs no snapshot.

pub(crate) mod compare;
pub(crate) mod guard;
pub(crate) mod handler_states;
pub(crate) mod payment_case;
pub(crate) mod row;
pub(crate) mod sort_key;
pub(crate) mod states;
pub(crate) mod tick;

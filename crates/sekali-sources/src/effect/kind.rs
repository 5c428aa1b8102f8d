//! The kinds of effect.

pub(crate) mod list;
pub(crate) mod message;
pub(crate) mod row;
pub(crate) mod statements;
pub(crate) mod transition;

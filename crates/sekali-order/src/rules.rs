//! The rules of order. Each rule is about two events or about one row, and needs no snapshot.
//!
//! | module             | answers                                                                 |
//! | ------------------ | ----------------------------------------------------------------------- |
//! | [`compare`]        | Which of two events of one entity is newer?                             |
//! | [`tick`]           | In which order did events with the same timestamp happen?               |
//! | [`row`]            | Which columns may an event write, and may it create or delete the row?  |
//! | [`states`]         | Which payment attempt does a row show?                                  |
//! | [`guard`]          | Which of the application's values must not be overwritten?              |
//! | [`payment_case`]   | What does one event do to a row with payment states?                    |
//! | [`sort_key`]       | Which key lets a handler's library put events in order?                 |
//! | [`handler_states`] | Which key does an event get if the handlers follow payment states?      |

pub(crate) mod compare;
pub(crate) mod guard;
pub(crate) mod handler_states;
pub(crate) mod payment_case;
pub(crate) mod row;
pub(crate) mod sort_key;
pub(crate) mod states;
pub(crate) mod tick;

//! Finds the private values in a body and redacts them from messages.

pub use sekali_model::private::{HIDDEN, Private, at_each};

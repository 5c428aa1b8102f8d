//! State machines: the transitions that an entity may take from each state. No I/O.

pub use sekali_model::machine::{Machine, Race, Step};

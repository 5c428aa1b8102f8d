//! Reads the events of a verified delivery from its headers and body.

pub use sekali_engine::admit::identify::{
    Arrival, Refusal, identify, identify_late, parse_time, restore,
};

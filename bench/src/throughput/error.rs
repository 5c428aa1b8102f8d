//! The benchmark's result type. Any error ends the run.

pub(crate) type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

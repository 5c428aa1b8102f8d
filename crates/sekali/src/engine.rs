//! The engine: store, admission and workers, started in order and stopped in reverse.

pub use sekali_engine::engine::{AlertEmitter, Engine, EngineOptions, check_retired};

/// The former name of [`AlertEmitter`].
#[deprecated(note = "use `AlertEmitter`")]
pub type Teller = AlertEmitter;

//! The engine's hooks for metrics, logs and traces.

pub use sekali_model::observer::{DeliveryAttempt, Observer, Received, Settled, Silent};

/// The former name of [`DeliveryAttempt`].
#[deprecated(note = "use `DeliveryAttempt`")]
pub type HandedOn<'a> = DeliveryAttempt<'a>;

//! The names that public items had in 0.1.0, so that old programs still compile.
//!
//! Traits and enums are re-exported, because a type alias can neither be implemented nor have its
//! variants imported. Rust ignores `#[deprecated]` on a re-export, so those give no warning.

pub use crate::{RequestField as Spot, ValueSource as Place, Verify as Prove};

/// The former name of [`crate::Verifier`].
#[deprecated(note = "use `Verifier`")]
pub type Prover = crate::Verifier;
/// The former name of [`crate::EntityNaming`].
#[deprecated(note = "use `EntityNaming`")]
pub type Things = crate::EntityNaming;
// These are re-exported too, because a type alias would lack their constructors.
pub use crate::{CannotVerify as CannotProve, ValueSources as Places};

impl crate::Scheme {
    /// The former name of [`Self::signature_field`].
    #[deprecated(note = "use `signature_field`")]
    pub fn signature_spot(&self) -> &crate::RequestField {
        self.signature_field()
    }
}

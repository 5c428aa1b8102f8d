//! The settings types and method names of earlier releases, which this crate no longer uses.
//!
//! Only the crate that defines a type can give it methods. So these methods, and the types that
//! they take or return, cannot live in the facade crate `sekali`. They only convert and delegate.

mod effect;
mod predecessor;
mod source;

pub use effect::{
    ColumnConfig, ColumnSettings, EffectConfig, EffectKind, EffectSettings, ParameterConfig,
};
pub use source::{SourceConfig, SourceSettings};

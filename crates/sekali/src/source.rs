//! A source is one configured sender.

pub use sekali_model::answers::{Answers, default_status};
pub use sekali_model::edition::Edition;
pub use sekali_model::fingerprint::FingerprintRule;
pub use sekali_sources::compat::{SourceConfig, SourceSettings};
pub use sekali_sources::{
    Addresses, ApiSettings, Mode, Network, Ordering, RateLimit, ReconcileSettings, Resolve,
    RetryConfig, SchemeRef, SecretRef, Source, SourceDefinition, Sources, Work,
};
pub use sekali_verify::{Span, Unusable};

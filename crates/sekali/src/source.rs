//! A source is one configured sender.

pub use sekali_model::edition::Edition;
pub use sekali_sources::compat::{SourceConfig, SourceSettings};
pub use sekali_sources::source::{
    Addresses, Answers, ApiSettings, FingerprintRule, Mode, Network, Ordering, RateLimit,
    ReconcileSettings, Resolve, RetryConfig, SchemeRef, SecretRef, Source, SourceDefinition,
    Sources, Span, Unusable, Work, default_status,
};

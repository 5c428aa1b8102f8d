//! Effects: what applying an event does to the user's tables, declared in the configuration.

pub use sekali_sources::compat::{
    ColumnConfig, ColumnSettings, EffectConfig, EffectKind, EffectSettings, ParameterConfig,
};
pub use sekali_sources::effect::{
    Effect, EffectDefinition, EventField, FieldRef, FieldRefs, Filter, FilterSandbox, Missing,
    ParameterKind, check_name, matches_pattern,
};

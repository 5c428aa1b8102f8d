//! Effects: what applying an event does to the user's tables, declared in the configuration.

pub use sekali_db::ParameterKind;
pub use sekali_model::pattern::matches_pattern;
pub use sekali_sources::compat::{
    ColumnConfig, ColumnSettings, EffectConfig, EffectKind, EffectSettings, ParameterConfig,
};
pub use sekali_sources::{
    Effect, EffectDefinition, EventField, FieldRef, FieldRefs, Filter, FilterSandbox, check_name,
};
pub use sekali_verify::Missing;

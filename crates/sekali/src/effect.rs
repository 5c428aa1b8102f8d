//! Effects: what applying an event does to the user's tables, declared in the configuration.

pub use sekali_engine::sources::effect::{
    ColumnConfig, ColumnSettings, Effect, EffectConfig, EffectKind, EffectSettings, EventField,
    FieldRef, FieldRefs, Filter, FilterSandbox, Missing, ParameterConfig, ParameterKind,
    check_name, matches_pattern,
};

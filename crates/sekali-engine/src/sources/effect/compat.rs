//! Types of earlier releases.

use std::collections::BTreeMap;

use sekali_model::order::EffectOrder;
use sekali_verify::Span;

use super::{ColumnConfig, Effect, EffectKind, EffectSettings, FieldRefs, ParameterConfig};
use crate::sources::predecessor::predecessor;

predecessor! {
    EffectConfig of EffectSettings, without [] {
        kind: EffectKind,
        name: Option<String>,
        #[serde(default)] when: Vec<String>,
        condition: Option<String>,
        table: Option<String>,
        #[serde(default)] key: BTreeMap<String, ColumnConfig>,
        version_column: Option<String>,
        #[serde(default)] statements: Vec<String>,
        #[serde(default)] parameters: BTreeMap<String, ParameterConfig>,
        #[serde(default)] only_if_changed: bool,
        to: Option<String>,
        transform: Option<String>,
        topic: Option<String>,
        state: Option<FieldRefs>,
        #[serde(default)] values: BTreeMap<String, String>,
        initial: Option<String>,
        #[serde(default)] transitions: BTreeMap<String, Vec<String>>,
        wait: Option<Span>,
        #[serde(default)] on: BTreeMap<String, Vec<String>>,
        column: Option<String>,
        order: Option<EffectOrder>,
        timeout: Option<Span>,
        #[serde(default)] columns: BTreeMap<String, ColumnConfig> =>
            columns.into_iter().map(|(name, column)| (name, column.into())).collect(),
    }
}

impl Effect {
    /// Like [`Effect::new`], but takes the older [`EffectConfig`].
    pub fn build(config: &EffectConfig) -> Result<Self, String> {
        Self::new(&config.clone().into())
    }
}

//! An effect as written in the config file.
//!
//! [`EffectDefinition`] accepts the keys of all kinds. Serde's own tagged enums would buffer the
//! table until they find `kind`, and an error would then lose its line number. Each kind takes its
//! keys out of a copy of the definition. Any key that is left over does not apply to that kind, and
//! is an error.

use std::collections::BTreeMap;

use sekali_model::order::EffectOrder;
use sekali_verify::Span;
use serde::Deserialize;

use super::follow::FollowDefinition;
use super::kind::EffectKindName;
use super::kind::row::NoRow;
use super::states::StatesDefinition;
use super::value::column::{ColumnDefinition, ParameterDefinition, ValueDefinition};

/// Declares [`EffectDefinition`] with the keys that only some kinds have.
/// It also generates `leftover`, so that cannot miss a key.
macro_rules! effect_definition {
    ($($key:ident: $type:ty,)*) => {
        /// One `[[source.effect]]`. The settings of each kind document the keys that it takes.
        #[derive(Clone, Debug, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(deny_unknown_fields)]
        #[non_exhaustive]
        pub struct EffectDefinition {
            pub(crate) kind: EffectKindName,
            /// The name in decisions and logs.
            /// By default it is derived from the action and its target.
            pub(crate) name: Option<String>,
            /// The event types that the effect applies to (all by default). `*` matches any text.
            #[serde(default)]
            pub when: Vec<String>,
            /// A jq filter on the payload. The effect runs only if it is true.
            pub(crate) condition: Option<String>,
            /// Whether the effect runs for stale events.
            /// By default, upserts, updates and deletes do not, and all other kinds do.
            pub(crate) order: Option<EffectOrder>,
            /// The statement timeout. Defaults to `worker.effect_timeout`.
            pub(crate) timeout: Option<Span>,
            $(#[serde(default)] pub(crate) $key: $type,)*
        }

        impl EffectDefinition {

            /// Returns the first key that no kind has taken.
            /// An empty list or table, or `false`, counts as absent.
            fn leftover(&self) -> Option<&'static str> {
                [$((stringify!($key), self.$key != <$type>::default())),*]
                    .into_iter()
                    .find_map(|(key, is_set)| is_set.then_some(key))
            }
        }
    };
}

effect_definition! {
    table: Option<String>,
    key: BTreeMap<String, ValueDefinition>,
    columns: BTreeMap<String, ColumnDefinition>,
    version_column: Option<String>,
    each: Option<ValueDefinition>,
    incomplete_if: Option<String>,
    delete_unknown: bool,
    parent: BTreeMap<String, ValueDefinition>,
    no_row: Option<NoRow>,
    states: Option<StatesDefinition>,
    statements: Vec<String>,
    parameters: BTreeMap<String, ParameterDefinition>,
    only_if_changed: bool,
    accept_fetched: bool,
    to: Option<String>,
    transform: Option<String>,
    topic: Option<String>,
    follow_states: Option<FollowDefinition>,
    state: Option<ValueDefinition>,
    values: BTreeMap<String, String>,
    initial: Option<String>,
    transitions: BTreeMap<String, Vec<String>>,
    wait: Option<Span>,
    on: BTreeMap<String, Vec<String>>,
    column: Option<String>,
}

impl EffectDefinition {
    /// Returns the value of `table`.
    pub fn table(&self) -> Option<&str> {
        self.table.as_deref()
    }

    /// Returns the value of `to`.
    pub fn destination(&self) -> Option<&str> {
        self.to.as_deref()
    }

    /// Returns the columns that the effect maps, besides the key.
    pub fn columns(&self) -> &BTreeMap<String, ColumnDefinition> {
        &self.columns
    }

    /// Lists the tables that the lookups in `key`, `parent` and `columns` search.
    pub fn looked_up(&self) -> impl Iterator<Item = &str> {
        let columns = self.columns.values().map(|column| &column.value);
        let values = self.key.values().chain(self.parent.values()).chain(columns);
        values.filter_map(|value| Some(&*value.lookup.as_ref()?.table))
    }

    /// Lets a kind take its settings, and then validates what is left.
    pub(super) fn take_all<S>(
        &mut self,
        take: impl FnOnce(&mut Self) -> Result<S, String>,
    ) -> Result<S, String> {
        let settings = take(self)?;

        if let Some(key) = self.leftover() {
            let kind = self.kind.name();
            return Err(format!("{key} does not apply to kind = \"{kind}\""));
        }
        if self.timeout.is_some_and(|timeout| timeout.0.is_zero()) {
            return Err("timeout must be greater than 0".into());
        }
        Ok(settings)
    }

    /// Derives a name from the effect's action and target, such as `upsert orders`.
    /// Attempt rows store it.
    pub(super) fn default_name(&self) -> String {
        let kind = self.kind.name();
        if let Some(target) = self
            .table
            .as_ref()
            .or(self.to.as_ref())
            .filter(|_| self.statements.is_empty())
        {
            return format!("{kind} {target}");
        }

        let keywords = ["into", "from", "or", "ignore", "only"];
        let mut words = self
            .statements
            .iter()
            .flat_map(|text| text.split_whitespace())
            .filter(|word| !keywords.contains(&word.to_ascii_lowercase().as_str()));
        match words.next().zip(words.next()) {
            Some((verb, table)) => format!("{} {table}", verb.to_ascii_lowercase()),
            None => kind.to_owned(),
        }
    }
}

//! An effect as written in the config file, and the settings of its kind.
//!
//! [`EffectDefinition`] accepts the keys of all kinds. Serde's own tagged enums would buffer the table until they find
//! `kind`, and an error would then lose its line number. Each kind takes its keys out of a copy of the definition. Any key that
//! is left over does not apply to that kind, and is an error.

use std::collections::BTreeMap;
use std::mem::take;

use sekali_db::WriteKind;
use sekali_model::order::EffectOrder;
use sekali_verify::Span;
use serde::Deserialize;

use super::value::column::{ColumnDefinition, ParameterDefinition, ValueDefinition};

use super::follow::FollowDefinition;
use super::kind::list::ListSettings;
use super::kind::message::MessageSettings;
use super::kind::row::{NoRow, RowSettings};
use super::kind::statements::SqlSettings;
use super::kind::transition::TransitionSettings;
use super::states::StatesDefinition;

/// The value of `kind`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EffectKindName {
    Upsert,
    Update,
    Delete,
    Sql,
    Transition,
    Message,
}

impl EffectKindName {
    fn name(self) -> &'static str {
        match self {
            Self::Upsert => "upsert",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Sql => "sql",
            Self::Transition => "transition",
            Self::Message => "message",
        }
    }
}

/// The settings of an effect that depend on its kind.
pub(super) enum ActionSettings {
    Row(RowSettings),
    List(ListSettings),
    Sql(SqlSettings),
    Transition(TransitionSettings),
    Message(MessageSettings),
}

/// Declares [`EffectDefinition`] with the keys that only some kinds have. It also generates `leftover`, so that cannot miss a key.
macro_rules! effect_definition {
    ($($key:ident: $type:ty,)*) => {
        /// One `[[source.effect]]`. The settings of each kind document the keys that it takes.
        #[derive(Clone, Debug, Deserialize)]
        #[serde(deny_unknown_fields)]
        #[non_exhaustive]
        pub struct EffectDefinition {
            pub(crate) kind: EffectKindName,
            /// The name in decisions and logs. By default it is derived from the action and its target.
            pub(crate) name: Option<String>,
            /// The event types that the effect applies to (all by default). `*` matches any text.
            #[serde(default)]
            pub when: Vec<String>,
            /// A jq filter on the payload. The effect runs only if it is true.
            pub(crate) condition: Option<String>,
            /// Whether the effect runs for stale events. By default, upserts, updates and deletes do not, and all other kinds do.
            pub(crate) order: Option<EffectOrder>,
            /// The statement timeout. Defaults to `worker.effect_timeout`.
            pub(crate) timeout: Option<Span>,
            $(#[serde(default)] pub(crate) $key: $type,)*
        }

        impl EffectDefinition {
            /// Returns the first key that no kind has taken. An empty list or table, or `false`, counts as absent.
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
    #[doc(hidden)]
    pub fn table(&self) -> Option<&str> {
        self.table.as_deref()
    }

    /// Returns the value of `to`.
    #[doc(hidden)]
    pub fn destination(&self) -> Option<&str> {
        self.to.as_deref()
    }

    /// Returns the columns that the effect maps, besides the key.
    #[doc(hidden)]
    pub fn columns(&self) -> &BTreeMap<String, ColumnDefinition> {
        &self.columns
    }

    /// Lists the tables that the lookups in `key`, `parent` and `columns` search.
    #[doc(hidden)]
    pub fn looked_up(&self) -> impl Iterator<Item = &str> {
        let columns = self.columns.values().map(|column| &column.value);
        let values = self.key.values().chain(self.parent.values()).chain(columns);
        values.filter_map(|value| Some(&*value.lookup.as_ref()?.table))
    }

    /// Returns the settings of the effect's kind. Fails if a key is set that belongs to another kind.
    pub(super) fn action(&self) -> Result<ActionSettings, String> {
        let mut keys = self.clone();
        let action = match self.kind {
            EffectKindName::Upsert => {
                let row = RowSettings {
                    columns: take(&mut keys.columns),
                    parent: take(&mut keys.parent),
                    states: keys.states.take(),
                    ..keys.take_row(WriteKind::Upsert)
                };
                match keys.each.take() {
                    Some(_) if row.states.is_some() => {
                        return Err(
                            "states applies to one row, and cannot be used with each".into()
                        );
                    }
                    Some(each) => ActionSettings::List(ListSettings {
                        each,
                        incomplete_if: keys.incomplete_if.take(),
                        delete_unknown: take(&mut keys.delete_unknown),
                        row,
                    }),
                    None if keys.incomplete_if.is_some() => {
                        return Err("incomplete_if applies only with each".into());
                    }
                    None if keys.delete_unknown => {
                        return Err("delete_unknown applies only with each".into());
                    }
                    None if row.parent.is_empty() => ActionSettings::Row(row),
                    None => return Err(
                        "parent applies only with each; for one row, write its column in columns"
                            .into(),
                    ),
                }
            }
            EffectKindName::Update => ActionSettings::Row(RowSettings {
                columns: take(&mut keys.columns),
                no_row: keys.no_row.take(),
                states: keys.states.take(),
                ..keys.take_row(WriteKind::Update)
            }),
            EffectKindName::Delete => ActionSettings::Row(keys.take_row(WriteKind::Delete)),
            EffectKindName::Sql => ActionSettings::Sql(SqlSettings {
                statements: take(&mut keys.statements),
                parameters: take(&mut keys.parameters),
                only_if_changed: take(&mut keys.only_if_changed),
                no_row: keys.no_row.take(),
                table: keys.table.take(),
                key: take(&mut keys.key),
            }),
            EffectKindName::Transition => ActionSettings::Transition(TransitionSettings {
                state: keys.state.take(),
                values: take(&mut keys.values),
                initial: keys.initial.take(),
                transitions: take(&mut keys.transitions),
                wait: keys.wait.take(),
                on: take(&mut keys.on),
                parameters: take(&mut keys.parameters),
                table: keys.table.take(),
                key: take(&mut keys.key),
                column: keys.column.take(),
            }),
            EffectKindName::Message => ActionSettings::Message(MessageSettings {
                to: keys.to.take(),
                transform: keys.transform.take(),
                topic: keys.topic.take(),
                follow_states: keys.follow_states.take(),
            }),
        };

        // `accept_fetched` is read from the definition itself. For the kinds that allow it, mark it as taken.
        if matches!(self.kind, EffectKindName::Sql | EffectKindName::Message) {
            keys.accept_fetched = false;
        }
        match keys.leftover() {
            None => Ok(action),
            Some(key) => Err(format!(
                "{key} does not apply to kind = \"{}\"",
                self.kind.name()
            )),
        }
    }

    fn take_row(&mut self, kind: WriteKind) -> RowSettings {
        RowSettings {
            kind,
            parent: BTreeMap::new(),
            columns: BTreeMap::new(),
            no_row: None,
            states: None,
            table: self.table.take(),
            key: take(&mut self.key),
            version_column: self.version_column.take(),
        }
    }

    /// Derives a name from the effect's action and target, such as `upsert orders`. Attempt rows store it.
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

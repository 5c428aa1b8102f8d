//! A *mirror* is Sekali's own copy of a provider's objects, with a table for each kind.
//! This module says what a source's `mirror` key means. It does no I/O.
//!
//! | module        | job                                                          |
//! | ------------- | ------------------------------------------------------------ |
//! | `description` | reads a provider's kinds, which are data                     |
//! | `observation` | reads the state of an object from an event or from the API   |
//! | `order`       | decides whether that state is newer than the row             |
//! | `column`      | gives each column its value                                  |
//! | `json`        | makes odd JSON storable                                      |
//!
//! `sekali_engine::store::mirror` writes the tables, and `sekali_provider::mirror` reads the API.
//!
//! # How to add a kind or a column
//!
//! Add it to the provider's file here, and generate `docs/reference/mirror.md` again. The server
//! creates it and fills it. For another provider, first describe its API in `objects/`, and then
//! add a file here and to the list in `description`.

use std::sync::Arc;
use std::time::Duration;

use sekali_db::is_same_table;
use sekali_verify::api::Call;
use serde::Deserialize;
use serde_json::Value;

use crate::objects::{ListFormat, ObjectApi};

mod column;
mod description;
mod json;
mod observation;
mod order;

pub use column::{ColumnKind, MirrorColumn, MirrorTable, PartOf};
pub use description::{KindDescription, Person, ProviderRules, mirrored_presets};
pub use json::{is_same_fraction, is_same_json};
pub use observation::Observation;
pub use order::{Evidence, Interval, ObjectVersion, Verdict};

/// Begins the name of a kind whose objects belong to connected accounts.
const CONNECTED: &str = "connected_";
/// In a list of kinds, this stands for all that `mirror = true` has.
const ALL: &str = "*";
/// PostgreSQL cuts off a longer name of a table or index.
pub const MAX_NAME_LEN: usize = 63;

/// The value of a source's `mirror`.
#[derive(Clone, Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged, expecting = "true, false, or a list of kinds of objects")]
#[non_exhaustive]
pub enum MirrorSetting {
    /// Whether the source has a mirror of all kinds.
    All(bool),
    /// The kinds that it has.
    Kinds(Vec<String>),
}

/// The mirror of one source.
#[derive(Debug)]
pub struct Mirror {
    /// The source's id.
    pub source: Arc<str>,
    /// What its kinds have in common.
    pub rules: Arc<ProviderRules>,
    /// Its kinds. Each comes after those through which it is listed.
    pub kinds: Vec<Arc<MirrorKind>>,
    /// The kinds that the setting leaves out. Their tables may be left from an earlier setting.
    pub other_kinds: Vec<Arc<MirrorKind>>,
    /// How far an answer of the API may lag behind the provider's real state.
    pub lag: Duration,
    /// Where an event has its object and its API version, and where an object says it is deleted.
    object_at: String,
    version_at: Option<String>,
    deleted_at: Option<String>,
}

/// One kind of a mirror, for either the key's own account or all connected accounts.
#[derive(Debug)]
pub struct MirrorKind {
    /// Its name in the setting, such as `customer` or `connected_customer`.
    pub name: String,
    /// What the preset says about it.
    pub description: KindDescription,
    /// Whether its objects belong to connected accounts.
    pub is_connected: bool,
    /// Whether imports list it. If not, only events fill it.
    pub is_listed: bool,
    /// The table of its objects.
    pub table: Option<MirrorTable>,
    /// The tables of their parts.
    pub parts: Vec<MirrorTable>,
    /// How its lists continue.
    pub pages: ListFormat,
    rules: Arc<ProviderRules>,
}

/// Returns what the names of a source's tables begin with.
pub fn table_prefix(source: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric();
    source
        .replace(|letter| !is_plain(letter), "_")
        .to_lowercase()
        + "_"
}

impl Mirror {
    /// Creates the mirror that a list of names describes. An error says what is wrong with it.
    pub fn new(
        source: &str,
        preset: Option<&str>,
        api: &ObjectApi,
        names: &[String],
    ) -> Result<Self, String> {
        let rules = preset.and_then(|preset| ProviderRules::of(preset, api));
        let (Some(rules), Some(pages), Some(envelope)) = (rules, &api.pages, &api.envelope) else {
            let presets = Vec::from_iter(mirrored_presets()).join(", ");
            return Err(format!(
                "Sekali can mirror only the presets {presets}; for this source, map a table instead"
            ));
        };
        let rules = Arc::new(rules?);
        let named = named_kinds(&rules, names)?;

        let mut mirror = Self {
            source: source.into(),
            rules: rules.clone(),
            kinds: Vec::new(),
            other_kinds: Vec::new(),
            lag: api.lag(),
            object_at: envelope.at.to_string(),
            version_at: api.api_version.as_ref().map(ToString::to_string),
            deleted_at: api.deleted.as_ref().map(ToString::to_string),
        };
        for &prefix in prefixes(&rules) {
            let is_named = |name: &str| named.contains(&format!("{prefix}{name}"));
            for description in &rules.kinds {
                let name = &description.name;
                let is_needed = |other: &KindDescription| {
                    is_named(&other.name) && description.is_needed_to_list(other)
                };
                let is_wanted =
                    is_named(ALL) || is_named(name) || rules.kinds.iter().any(is_needed);

                let own_pages = api.object(name).and_then(|object| object.pages.as_ref());
                let kind = MirrorKind {
                    // Such a list takes a request for each parent.
                    is_listed: description.parent.is_none() || is_named(name),
                    ..MirrorKind::new(
                        source,
                        prefix,
                        description,
                        &rules,
                        own_pages.unwrap_or(pages),
                    )
                };
                if is_wanted {
                    mirror.kinds.push(kind.into());
                } else {
                    mirror.other_kinds.push(kind.into());
                }
            }
        }

        if let Some(table) = mirror
            .tables()
            .find(|table| table.name.len() > MAX_NAME_LEN)
        {
            let name = &table.name;
            return Err(format!(
                "the table name {name} is too long; give the source a shorter id"
            ));
        }
        Ok(mirror)
    }

    /// Lists its tables.
    pub fn tables(&self) -> impl Iterator<Item = &MirrorTable> {
        self.kinds.iter().flat_map(|kind| kind.tables())
    }

    /// Returns whether one of its tables has this name.
    pub fn has_table(&self, name: &str) -> bool {
        self.tables().any(|table| is_same_table(&table.name, name))
    }

    /// Finds one of its kinds.
    pub fn kind(&self, name: &str) -> Option<&Arc<MirrorKind>> {
        self.kinds.iter().find(|kind| kind.name == name)
    }

    /// Finds the kind that a user means, who may name its table or one of its parts.
    pub fn kind_called(&self, written: &str) -> Option<&Arc<MirrorKind>> {
        self.kind(
            named_kinds(&self.rules, &[written.to_owned()])
                .ok()?
                .first()?,
        )
    }

    /// Finds the kind with this description that belongs to the same accounts as `kind`.
    pub fn relative(&self, kind: &MirrorKind, name: &str) -> Option<&Arc<MirrorKind>> {
        let mut kinds = self.kinds.iter();
        kinds
            .find(|other| other.description.name == name && other.is_connected == kind.is_connected)
    }

    /// Lists the kinds whose objects contain those of `kind`.
    pub fn containers<'m>(
        &'m self,
        kind: &'m MirrorKind,
    ) -> impl Iterator<Item = &'m Arc<MirrorKind>> {
        self.kinds.iter().filter(|other| {
            other.is_connected == kind.is_connected && other.description.contains(&kind.description)
        })
    }

    /// Lists the kinds whose objects are deleted with those of another kind, each with the column
    /// that names the other object.
    pub fn dependents(&self, owner: &str) -> Vec<(&Arc<MirrorKind>, &str)> {
        let mut found = Vec::new();
        for kind in &self.kinds {
            for (column, name) in &kind.description.goes_with {
                if self
                    .relative(kind, name)
                    .is_some_and(|other| other.name == owner)
                {
                    found.push((kind, &**column));
                }
            }
        }
        found
    }

    /// Returns how long after an event its object is read.
    ///
    /// An earlier answer might lack the event's change. The two seconds allow for the rounding of
    /// the answer's date, and let the events of one change share a read.
    pub fn read_delay(&self) -> Duration {
        self.lag + Duration::from(self.rules.resolution) + Duration::from_secs(2)
    }

    /// Returns whether events of this type write its tables.
    pub fn takes(&self, event_type: &str) -> bool {
        self.kinds.iter().any(|kind| kind.takes(event_type))
    }

    /// Lists the event types that the provider's endpoint has to send.
    pub fn needed_types(&self) -> impl Iterator<Item = &String> {
        let all = self.kinds.iter().flat_map(|kind| kind.event_types());
        all.filter(|name| !self.rules.blocking_types.contains(name))
    }

    /// Returns the precision of events' times, in nanoseconds.
    pub fn resolution_ns(&self) -> i64 {
        let nanos = Duration::from(self.rules.resolution).as_nanos();
        i64::try_from(nanos).unwrap_or(i64::MAX).max(1)
    }

    /// Returns a request that also asks for all that the API adds only on request.
    /// `path` leads to the objects in its answer, as `data.` does in a list.
    pub fn expanded(
        &self,
        kind: &MirrorKind,
        call: &Call,
        path: &str,
        api_version: Option<&str>,
    ) -> Call {
        let KindDescription {
            on_request,
            contains,
            ..
        } = &kind.description;
        let members = on_request.iter().filter(|member| member.is_in(api_version));
        let places = contains
            .iter()
            .filter(|place| self.relative(kind, &place.kind).is_some());
        let names = members
            .map(|member| &member.name)
            .chain(places.flat_map(|place| &place.expand));

        let mut call = call.clone();
        for (index, name) in names.enumerate() {
            call.query
                .insert(format!("expand[{index}]"), format!("{path}{name}"));
        }
        call
    }
}

impl MirrorKind {
    fn new(
        source: &str,
        prefix: &str,
        description: &KindDescription,
        rules: &Arc<ProviderRules>,
        pages: &ListFormat,
    ) -> Self {
        let is_connected = prefix == CONNECTED;
        let table = |name: &str, columns: &[MirrorColumn]| MirrorTable {
            name: format!("{}{prefix}{name}s", table_prefix(source)),
            is_connected,
            part: None,
            columns: columns.to_vec(),
            generated_columns: 0,
        };

        let own = MirrorTable {
            generated_columns: if is_connected {
                0
            } else {
                description.generated_columns
            },
            ..table(&description.name, &description.columns)
        };
        let own = Some(own).filter(|table| !table.columns.is_empty());
        let owner = match (&own, &description.parent) {
            (None, Some(parent)) => parent,
            _ => &description.name,
        };
        let parts = description.parts.iter().map(|part| MirrorTable {
            part: Some(PartOf {
                column: owner.clone(),
                at: part.at.clone(),
            }),
            ..table(&part.name, &part.columns)
        });

        Self {
            name: format!("{prefix}{}", description.name),
            description: description.clone(),
            is_connected,
            is_listed: true,
            parts: parts.collect(),
            table: own,
            pages: pages.clone(),
            rules: rules.clone(),
        }
    }

    /// Lists its tables, that of its objects first.
    pub fn tables(&self) -> impl Iterator<Item = &MirrorTable> {
        self.table.iter().chain(&self.parts)
    }

    /// Describes what an import fills. If that changes, the kind is imported again.
    pub fn layout(&self) -> String {
        let widths = self.tables().map(|table| table.columns.len().to_string());
        let how = if self.is_listed {
            "listed"
        } else {
            "from events"
        };
        format!("{} columns, {how}", Vec::from_iter(widths).join(" + "))
    }

    /// Returns the member that has an object's id. An object without a table has its parent's.
    pub fn id_member(&self) -> &str {
        match (&self.table, &self.description.parent) {
            (None, Some(parent)) => parent,
            _ => "id",
        }
    }

    /// Returns whether the API can be asked for one of its objects.
    pub fn is_readable(&self) -> bool {
        self.description.one.is_some() || self.table.is_none()
    }

    /// Returns the name of the kind with this description that belongs to the same accounts.
    pub fn name_of_relative(&self, description: &str) -> String {
        let prefix = if self.is_connected { CONNECTED } else { "" };
        format!("{prefix}{description}")
    }

    /// Returns whether its objects are the provider's customers.
    pub fn is_person(&self) -> bool {
        self.description.name == self.rules.person.kind
    }

    /// Returns the value that an object gives a column.
    pub fn value(&self, column: &str, object: &Value) -> Option<String> {
        let Some(table) = &self.table else {
            return column::scalar(object.get(column)?);
        };
        table
            .columns
            .iter()
            .find(|own| own.name == column)?
            .value(object)
    }

    /// Returns the id of the customer to whom an object belongs.
    pub fn customer_of(&self, id: &str, object: &Value) -> Option<String> {
        if self.is_person() {
            return Some(id.to_owned());
        }
        self.value(&self.rules.person.column, object)
    }

    /// Lists the parts that an object gives a table, each with its id.
    pub fn parts_of<'v>(part: &PartOf, object: &'v Value) -> Vec<(String, &'v Value)> {
        let elements = object.pointer(&part.at).and_then(Value::as_array);
        let with_id = |element: &'v Value| Some((column::key(element["id"].as_str()?), element));
        let mut parts = Vec::from_iter(elements.into_iter().flatten().filter_map(with_id));
        // A list that changes while it is paged can repeat an element.
        parts.sort_by(|(one, _), (other, _)| one.cmp(other));
        parts.dedup_by(|(one, _), (other, _)| one == other);
        parts
    }

    /// Converts the value of a time column to UTC, as in `2026-01-02 03:04:05.000000`.
    pub fn utc_time(&self, written: &str) -> Option<String> {
        self.rules.times.to_utc(written)
    }

    /// Converts the value of a time column for a database without a type for times.
    pub fn time_as_text(&self, written: &str) -> Option<String> {
        self.rules.times.to_text(written)
    }

    /// Returns whether it has the objects of this connected account, or of `""`.
    pub fn is_of_account(&self, account: &str) -> bool {
        self.is_connected != account.is_empty()
    }

    fn event_types(&self) -> impl Iterator<Item = &String> {
        self.description
            .types
            .iter()
            .chain(&self.description.deleted_type)
    }

    fn takes(&self, event_type: &str) -> bool {
        self.event_types().any(|own| own == event_type)
    }
}

impl KindDescription {
    fn contains(&self, other: &Self) -> bool {
        self.contains.iter().any(|place| place.kind == other.name)
    }

    fn is_needed_to_list(&self, other: &Self) -> bool {
        other.parent.as_ref() == Some(&self.name) || self.contains(other)
    }
}

fn prefixes(rules: &ProviderRules) -> &'static [&'static str] {
    if rules.account.is_some() {
        &["", CONNECTED]
    } else {
        &[""]
    }
}

/// Returns the names of the kinds that a list means, with [`ALL`] as it is.
///
/// A name may be in the plural. That of a part, such as `invoice_line`, means the whole object.
fn named_kinds(rules: &ProviderRules, written: &[String]) -> Result<Vec<String>, String> {
    let find = |written: &String| {
        let spelled = written.trim().to_lowercase().replace(['-', '.', ' '], "_");
        prefixes(rules).iter().find_map(|prefix| {
            let name = spelled.strip_prefix(prefix)?.trim_suffix('s');
            if name == ALL {
                return Some(format!("{prefix}{ALL}"));
            }
            let is_meant = |kind: &&KindDescription| {
                kind.name == name || kind.parts.iter().any(|part| part.name == name)
            };
            Some(format!(
                "{prefix}{}",
                rules.kinds.iter().find(is_meant)?.name
            ))
        })
    };

    let known = || Vec::from_iter(rules.kinds.iter().map(|kind| &*kind.name)).join(", ");
    if written.is_empty() {
        return Err(format!("write true, or a list of these kinds: {}", known()));
    }
    let unknown = |name| format!("there is no kind {name}; the kinds are {}", known());
    written
        .iter()
        .map(|name| find(name).ok_or_else(|| unknown(name)))
        .collect()
}

impl MirrorSetting {
    /// Returns the names of the kinds, or `None` if the source has no mirror.
    pub fn names(&self) -> Option<Vec<String>> {
        match self {
            Self::All(false) => None,
            Self::All(true) => Some(vec![ALL.to_owned()]),
            Self::Kinds(names) => Some(names.clone()),
        }
    }
}

#[cfg(test)]
mod tests;

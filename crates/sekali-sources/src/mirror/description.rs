//! Describes a provider's mirror: its kinds of objects, their events and their columns.
//!
//! This is only data. A kind takes its requests from the object of the same name in
//! [`ObjectApi`], so that each request is described once and `api.read` can replace it.

use std::collections::BTreeMap;

use sekali_verify::api::Call;
use sekali_verify::{Pointer, Span};
use serde::Deserialize;

use super::column::{MirrorColumn, TimeFormat};
use crate::objects::ObjectApi;

static FILES: &[(&str, &str)] = &[
    ("clerk", include_str!("clerk.toml")),
    ("paddle", include_str!("paddle.toml")),
    ("stripe", include_str!("stripe.toml")),
];

/// The values that fields must have, by their pointers. A missing field counts as empty.
pub(super) type Conditions = BTreeMap<String, Vec<String>>;

/// What all kinds of a provider's mirror have in common.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProviderRules {
    /// How precise the time of an event is.
    pub resolution: Span,
    /// How objects write their times.
    pub(super) times: TimeFormat,
    /// The entity type of all events, if it is not the name of their kind.
    entity_type: Option<String>,
    /// Where an event has the former values of the fields that it changed.
    pub(super) previous: Option<Pointer>,
    /// The field that is true for a live object, and false for a test object.
    pub(super) live: Option<Pointer>,
    /// Where an event names its connected account.
    pub(super) account: Option<Pointer>,
    /// The request that lists the connected accounts.
    pub accounts: Option<Call>,
    /// The API version in which objects are read until the first webhook shows the endpoint's.
    pub api_version: Option<String>,
    /// The name of a member that is never stored, at any depth.
    pub(super) secret_member: Option<String>,
    /// The objects that describe a person.
    pub person: Person,
    /// The event types for which the provider delays its own work until they are acknowledged.
    #[serde(default)]
    pub blocking_types: Vec<String>,
    /// The error codes which say that the account has not turned a kind on.
    #[serde(default)]
    pub turned_off_codes: Vec<String>,
    #[serde(rename = "kind")]
    pub(super) kinds: Vec<KindDescription>,
}

/// The kind whose objects are the provider's customers.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Person {
    /// The kind's name. Its column `email` is the address that a search finds.
    pub kind: String,
    /// The column by which other kinds refer to it.
    pub column: String,
}

/// One kind of object.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KindDescription {
    /// Its name, in the singular.
    pub name: String,
    /// The entity type of its events. The default is its name.
    pub entity_type: String,
    /// The event types that carry such an object.
    pub types: Vec<String>,
    /// The event type that deletes it.
    pub deleted_type: Option<String>,
    /// Whether an update can replace an object with one that has a new id.
    /// The event then has the old id among its former values, and deletes that id's row.
    pub is_replaceable: bool,
    /// The requests that list such objects.
    pub list: Vec<Call>,
    /// Set if it is listed once for each object of another kind. Names that kind.
    pub parent: Option<String>,
    /// Whether the lists have every object. Only then does a 404, or a second list without an
    /// object, prove its deletion.
    pub lists_all: bool,
    /// The request for one object.
    pub one: Option<Call>,
    /// The lists inside an object that may be cut short, each with the request for all of it.
    pub inner: BTreeMap<String, Call>,
    /// The members that only the API has, if it is asked for them.
    pub(super) on_request: Vec<OnRequest>,
    /// The places where it has objects of other kinds.
    pub(super) contains: Vec<Contained>,
    /// The fields that change without an event.
    pub(super) volatile: Vec<Pointer>,
    /// The state that an object never leaves.
    #[serde(rename = "final")]
    pub(super) final_state: Conditions,
    /// The objects with which it is deleted. Maps a column to the kind that the column names.
    pub goes_with: BTreeMap<String, String>,
    /// The objects with which it is erased, although it outlives their deletion.
    pub erased_with: BTreeMap<String, String>,
    /// The columns beside `id` and `data`. Add new ones at the end.
    ///
    /// A kind without columns has no table. Its objects only hold their parent's parts.
    pub(super) columns: Vec<MirrorColumn>,
    /// How many of the columns the table had that `init --mirror` of 0.1.5 wrote the SQL for.
    pub(super) generated_columns: usize,
    /// The lists inside an object whose elements have a table.
    #[serde(rename = "part")]
    pub(super) parts: Vec<PartDescription>,
}

/// A member that the API adds if `expand` names it.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OnRequest {
    pub(super) name: String,
    /// The objects that can have it.
    #[serde(default)]
    pub(super) when: Conditions,
    /// The first API version that has it. Earlier ones refuse the request.
    pub(super) since: Option<String>,
}

/// A place where an object has objects of another kind.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Contained {
    pub(super) kind: String,
    /// `*` stands for each element of an array.
    pub(super) at: Pointer,
    /// Set if the place has only ids, unless `expand` has this value. The row keeps the ids.
    pub(super) expand: Option<String>,
}

/// A list inside an object whose elements have a table.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PartDescription {
    pub(super) name: String,
    pub(super) at: String,
    pub(super) columns: Vec<MirrorColumn>,
}

/// Lists the presets that have a mirror.
pub fn mirrored_presets() -> impl Iterator<Item = &'static str> {
    FILES.iter().map(|(name, _)| *name)
}

impl ProviderRules {
    /// Reads a preset's description, or returns `None` if the preset has no mirror.
    pub(super) fn of(preset: &str, api: &ObjectApi) -> Option<Result<Self, String>> {
        let (_, text) = FILES.iter().find(|(name, _)| *name == preset)?;
        let read = toml::from_str::<Self>(text).map_err(|error| error.to_string());
        Some(read.map(|rules| rules.with_requests(api)))
    }

    fn with_requests(mut self, api: &ObjectApi) -> Self {
        for kind in &mut self.kinds {
            if kind.entity_type.is_empty() {
                kind.entity_type = self.entity_type.as_ref().unwrap_or(&kind.name).clone();
            }
            if let Some(object) = api.object(&kind.name) {
                kind.list = object.list.clone();
                kind.parent = object.parent.clone();
                kind.one = object.one.clone();
                kind.inner.extend(object.inner.clone());
                kind.volatile.extend(object.volatile.clone());
            }
        }
        self
    }
}

impl OnRequest {
    /// Returns whether an API version has the member. Versions begin with their date.
    pub(super) fn is_in(&self, api_version: Option<&str>) -> bool {
        self.since.as_deref() <= api_version
    }
}

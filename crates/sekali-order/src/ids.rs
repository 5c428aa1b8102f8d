//! The identities of rows, lists and events.
//! Rows and lists are identified without a query, even if their keys have lookups.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use sekali_model::event::EntityKey;
use sha2::{Digest as _, Sha256};

/// The columns of a key. Rows can be compared only if their keys have the same shape.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyShape {
    /// The table, as [`table_identity`] names it.
    pub table: String,
    /// The columns in alphabetical order, each with its lookup:
    /// `customer_id>customers.stripe_id,sku`.
    pub columns: String,
}

impl KeyShape {
    /// Returns the digest under which the owner of the rows with this key is stored.
    pub fn digest(&self) -> String {
        digest([Some(&*self.columns)])
    }

    /// Returns the index of a column in the key.
    /// `signature` is the column's name with its lookup, as in [`Self::columns`].
    pub fn index_of(&self, signature: &str) -> Option<usize> {
        self.columns
            .split(',')
            .position(|column| column == signature)
    }
}

/// The values of a row's key. Each is normalized for its column's type, so that equal values have
/// equal text.
pub type KeyValues = Arc<[Option<String>]>;

/// A row of a user's table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowId {
    /// The row's table and key columns.
    pub shape: Arc<KeyShape>,
    /// The values of those columns. A column with a lookup has the value that is searched for, and
    /// not the result.
    pub values: KeyValues,
}

impl Hash for RowId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.values.hash(state);
    }
}

impl RowId {
    /// Returns this id with its values in lower case, to compare rows as a case-insensitive table
    /// does.
    pub fn in_lower_case(&self) -> Self {
        let values = self
            .values
            .iter()
            .map(|value| value.as_deref().map(str::to_lowercase));
        Self {
            shape: self.shape.clone(),
            values: values.collect(),
        }
    }

    /// Returns the key under which the row's origins are stored.
    /// It is a digest, because a key may be long or hold personal data.
    pub fn digest(&self) -> String {
        let values = self.values.iter().map(Option::as_deref);
        digest([Some(&*self.shape.columns)].into_iter().chain(values))
    }
}

/// A list: the rows that an effect with `each` keeps for one parent, such as the items of one
/// order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListId {
    /// The identity of the rows' table.
    pub table: Arc<str>,
    /// The name of the list.
    pub name: Arc<str>,
    /// A digest of the name and the parent.
    pub digest: Arc<str>,
}

impl ListId {
    /// Identifies a list by the [digest](parent_digest) of each of its parent's columns.
    pub(crate) fn new<'d>(
        table: &str,
        name: &'d str,
        parent: impl IntoIterator<Item = &'d str>,
    ) -> Self {
        let parent = parent.into_iter().map(Some);
        Self {
            table: table.into(),
            name: name.into(),
            digest: digest([None, Some(name)].into_iter().chain(parent)).into(),
        }
    }
}

/// A stored event, named by its id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EventRef {
    /// An entity with the event's source and tenant. An event id is unique only within those.
    pub entity: EntityKey,
    /// The event's id.
    pub event_id: String,
}

impl EventRef {
    /// Names the event with this id in an entity's source and tenant.
    pub fn new(entity: &EntityKey, event_id: &str) -> Self {
        Self {
            entity: entity.clone(),
            event_id: event_id.to_owned(),
        }
    }
}

/// Hashes a sequence of values. Each value is preceded by its length, so `["ab", "c"]` and
/// `["a", "bc"]` get different digests.
pub fn digest<'v>(values: impl IntoIterator<Item = Option<&'v str>>) -> String {
    let mut digest = Sha256::new();
    for value in values {
        let len = value.map_or(u64::MAX, |text| text.len() as u64);
        digest.update(len.to_be_bytes());
        digest.update(value.unwrap_or_default());
    }
    hex::encode(&digest.finalize()[..16])
}

/// Returns the digest of a row's value in a column that names its parent.
/// The stored order keeps this in place of the value.
pub fn parent_digest(signature: &str, value: Option<&str>) -> String {
    digest([Some(signature), value])[..16].to_owned()
}

/// Normalizes a table's name, so that `Orders`, `orders` and `public.orders` all have the same
/// order.
pub fn table_identity(name: &str) -> String {
    let plain = name.strip_prefix("public.").or(name.strip_prefix("main."));
    plain.unwrap_or(name).to_ascii_lowercase()
}

//! Tells which entity or list owns a row.
//!
//! Most tables mirror one kind of entity, and are keyed by its id. Their rows need no stored order of their own, because the
//! entity's order is theirs. The first event that writes a table shows whether it is such a table. The answer is stored and
//! never changes, so every node finds the same owner for a row, whatever its configuration is.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_model::event::EntityKey;
use sekali_model::limits::MAX_KEY_BYTES;
use serde::{Deserialize, Serialize};

use super::entries::RowWithList;
use crate::ids::{KeyShape, KeyValues, ListId, RowId, parent_digest};
use crate::schema::TableRules;

/// What keeps the origins of a table's rows, if the rows do not.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum Owner {
    /// The entity that a row's key names.
    Entity(EntityOwner),
    /// The list whose parent is part of a row's key.
    List(ListOwner),
}

/// The owners of the tables that were asked about.
#[derive(Clone)]
pub struct TableOwners {
    /// Whether the role may store the order of rows. If not, no table has an owner.
    pub is_stored: bool,
    /// The owner of the rows with each key.
    pub by_key: BTreeMap<Arc<KeyShape>, Option<Arc<Owner>>>,
}

impl TableOwners {
    fn get(&self, shape: &KeyShape) -> Option<&Owner> {
        self.by_key.get(shape)?.as_deref()
    }

    /// Returns the rule by which entities own the rows with a key, if they do.
    pub(crate) fn entities(&self, shape: &KeyShape) -> Option<&EntityOwner> {
        match self.get(shape)? {
            Owner::Entity(owner) => Some(owner),
            Owner::List(_) => None,
        }
    }

    /// Returns rows with their homes.
    pub fn with_lists<'r>(
        &self,
        rows: impl IntoIterator<Item = &'r RowId>,
    ) -> Vec<RowWithList<'r>> {
        let mut homed: Vec<RowWithList<'r>> = Vec::new();
        for id in rows {
            let home = match (self.get(&id.shape), homed.last()) {
                (Some(Owner::List(owner)), Some((last, home)))
                    if owner.have_one_parent(id, last) =>
                {
                    home.clone()
                }
                (Some(Owner::List(owner)), _) => owner.of_row(id).map(Arc::new),
                _ => None,
            };
            homed.push((id, home));
        }
        homed
    }
}

/// How a table's key names the list that is a row's [home](super::entries).
#[derive(Serialize, Deserialize)]
pub struct ListOwner {
    /// The name of the list.
    list: String,
    /// For each of the list's parent columns, its index in the key.
    parent: Vec<usize>,
}

impl ListOwner {
    /// Finds a list of the table whose key has this shape and includes its parent.
    pub(crate) fn infer(table: &TableRules, shape: &KeyShape) -> Option<Self> {
        let mut lists = table
            .lists
            .iter()
            .filter(|list| list.key_with(&shape.columns).is_some());
        lists.find_map(|list| {
            let parent = list
                .parent
                .iter()
                .map(|(_, signature)| shape.index_of(signature));
            Some(Self {
                list: list.name.clone(),
                parent: parent.collect::<Option<_>>()?,
            })
        })
    }

    /// Returns whether two rows have the same home.
    fn have_one_parent(&self, one: &RowId, other: &RowId) -> bool {
        one.shape == other.shape
            && self
                .parent
                .iter()
                .all(|index| one.values.get(*index) == other.values.get(*index))
    }

    /// Returns the home of a row.
    fn of_row(&self, id: &RowId) -> Option<ListId> {
        let digest = |index: &usize| {
            let signature = id.shape.columns.split(',').nth(*index)?;
            Some(parent_digest(signature, id.values.get(*index)?.as_deref()))
        };
        let digests: Vec<String> = self.parent.iter().map(digest).collect::<Option<_>>()?;
        Some(ListId::new(
            &id.shape.table,
            &self.list,
            digests.iter().map(String::as_str),
        ))
    }
}

/// How a table's key names the entity that owns a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntityOwner {
    /// What each key column holds.
    columns: Vec<KeyColumn>,
    /// The entity's id, tenant, type and source, as far as no column holds them.
    fixed: [String; 4],
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum KeyColumn {
    /// The part of the entity's key with this index in [`parts`].
    Part(usize),
    Constant(String),
}

/// Lists an entity's id, tenant, type and source.
fn parts(entity: &EntityKey) -> [&str; 4] {
    [
        &entity.entity_id,
        &entity.scope,
        &entity.entity_type,
        &entity.source,
    ]
}

impl EntityOwner {
    /// Finds the rule under which `entity` owns the row with this key, if there is one. `is_constant` has an entry for each
    /// key column.
    pub fn infer(entity: &EntityKey, key: &KeyValues, is_constant: &[bool]) -> Option<Self> {
        let parts = parts(entity);
        let mut columns = Vec::new();
        for (value, is_constant) in key.iter().zip(is_constant) {
            let value = value.as_deref()?;
            let is_free = |part: usize| !columns.contains(&KeyColumn::Part(part));
            columns.push(if *is_constant {
                KeyColumn::Constant(value.to_owned())
            } else {
                KeyColumn::Part((0..4).find(|part| parts[*part] == value && is_free(*part))?)
            });
        }
        let is_in_key = |part: usize| columns.contains(&KeyColumn::Part(part));
        let fixed =
            [0, 1, 2, 3].map(|part| if is_in_key(part) { "" } else { parts[part] }.to_owned());
        is_in_key(0).then_some(Self { columns, fixed })
    }

    /// Returns the entity that owns a row. It need not exist.
    pub fn of_row(&self, key: &KeyValues) -> Option<EntityKey> {
        let [entity_id, scope, entity_type, source] = self.parts_of_row(key)?;
        Some(EntityKey {
            source: source.into(),
            scope: scope.into(),
            entity_type: entity_type.into(),
            entity_id: entity_id.into(),
        })
    }

    /// Returns the [`parts`] of that entity.
    fn parts_of_row<'k>(&'k self, key: &'k KeyValues) -> Option<[&'k str; 4]> {
        let mut parts = self.fixed.each_ref().map(String::as_str);
        for (column, value) in self.columns.iter().zip(key.iter()) {
            let value = value.as_deref()?;
            match column {
                KeyColumn::Part(part) if is_storable(value) => *parts.get_mut(*part)? = value,
                KeyColumn::Constant(constant) if constant == value => {}
                _ => return None,
            }
        }
        (!parts[0].is_empty()).then_some(parts)
    }

    /// Returns the key of the row that an entity owns, if it is of the owners' kind.
    pub fn row_of(&self, entity: &EntityKey) -> Option<KeyValues> {
        let value = |column: &KeyColumn| match column {
            KeyColumn::Part(part) => parts(entity).get(*part).map(|part| (*part).to_owned()),
            KeyColumn::Constant(constant) => Some(constant.clone()),
        };
        let key: KeyValues = self.columns.iter().map(value).collect();
        // See `EntityKey::parts` for why `==` is slow for empty parts.
        let is_owner = self
            .parts_of_row(&key)?
            .into_iter()
            .zip(parts(entity))
            .all(|(one, other)| one.bytes().eq(other.bytes()));
        is_owner.then_some(key)
    }
}

/// Returns whether a value can be part of an entity's key.
fn is_storable(value: &str) -> bool {
    value.len() <= MAX_KEY_BYTES && !value.contains(char::is_control)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entity(scope: &str, entity_type: &str, id: &str) -> EntityKey {
        EntityKey {
            source: "shop".into(),
            scope: scope.into(),
            entity_type: entity_type.into(),
            entity_id: id.into(),
        }
    }

    fn key(values: &[&str]) -> KeyValues {
        values
            .iter()
            .map(|value| Some((*value).to_owned()))
            .collect()
    }

    #[test]
    fn a_row_belongs_to_the_entity_that_its_key_names() {
        let first = entity("a", "order", "7");
        let by_id = EntityOwner::infer(&first, &key(&["7"]), &[false]).unwrap();
        assert_eq!(by_id.of_row(&key(&["8"])), Some(entity("a", "order", "8")));
        assert_eq!(by_id.row_of(&entity("a", "payment", "8")), None);
        assert_eq!(by_id.row_of(&entity("b", "order", "8")), None);

        let with_tenant =
            EntityOwner::infer(&first, &key(&["7", "x", "a"]), &[false, true, false]).unwrap();
        assert_eq!(
            with_tenant.row_of(&entity("b", "order", "8")),
            Some(key(&["8", "x", "b"]))
        );
        assert_eq!(with_tenant.of_row(&key(&["8", "y", "b"])), None);
    }

    #[test]
    fn other_keys_have_no_owner() {
        let first = entity("", "order", "7");
        assert_eq!(EntityOwner::infer(&first, &key(&["cus_1"]), &[false]), None);
        assert_eq!(
            EntityOwner::infer(&first, &key(&["7", "1"]), &[false; 2]),
            None
        );
        assert_eq!(EntityOwner::infer(&first, &key(&["7"]), &[true]), None);
    }
}

//! Finds the entity or list that owns a row, from the row's key alone.
//!
//! Most tables mirror one kind of entity, and are keyed by its id. Their rows need no stored order
//! of their own, because the entity's order is also the row's. The first event that writes a table
//! shows whether it is such a table. The answer is stored in `webhook_row_owners` and never
//! changes, so every node finds the same owner for a row, whatever its configuration is.
//!
//! # Example
//!
//! | the first write                                            | the table's rows are owned by                           |
//! | ---------------------------------------------------------- | ------------------------------------------------------- |
//! | the order `7` writes the row with `id = 7`                 | orders: the row with `id = 8` belongs to the order `8`  |
//! | its list writes the row with `order_id = 7` and `sku = x`  | lists: each row belongs to the list of its `order_id`   |
//! | the order `7` writes the row with `customer_id = cus_1`    | nothing: each row gets an entry of its own              |

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_model::event::EntityKey;
use sekali_model::limits::MAX_KEY_BYTES;
use serde::{Deserialize, Serialize};

use super::entries::RowWithList;
use crate::ids::{KeyShape, KeyValues, ListId, RowId, parent_digest};
use crate::schema::TableRules;

/// What stores the origins of a table's rows, in place of an entry for each row.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum Owner {
    /// The entity that a row's key names.
    Entity(EntityOwner),
    /// The list whose parent is part of a row's key.
    List(ListOwner),
}

/// The owners of the tables that have been loaded so far.
#[derive(Clone, Default)]
pub struct TableOwners {
    /// The owner of the rows with each key. `None` if those rows have no owner.
    pub by_key: BTreeMap<Arc<KeyShape>, Option<Arc<Owner>>>,
}

impl TableOwners {
    fn get(&self, shape: &KeyShape) -> Option<&Owner> {
        self.by_key.get(shape)?.as_deref()
    }

    /// Returns the rule by which entities own the rows with a key, if entities own them.
    pub(crate) fn entities(&self, shape: &KeyShape) -> Option<&EntityOwner> {
        match self.get(shape)? {
            Owner::Entity(owner) => Some(owner),
            Owner::List(_) => None,
        }
    }

    /// Pairs each row with its parent's list, if a list owns the rows with its key.
    pub fn with_lists<'r>(
        &self,
        rows: impl IntoIterator<Item = &'r RowId>,
    ) -> Vec<RowWithList<'r>> {
        let mut paired: Vec<RowWithList<'r>> = Vec::new();
        for id in rows {
            let Some(Owner::List(owner)) = self.get(&id.shape) else {
                paired.push((id, None));
                continue;
            };

            // The rows of one list usually come one after another.
            // Reusing the previous row's list saves computing its digests again.
            let parent_list = match paired.last() {
                Some((previous, list)) if owner.have_same_parent(id, previous) => list.clone(),
                _ => owner.list_of_row(id).map(Arc::new),
            };
            paired.push((id, parent_list));
        }
        paired
    }
}

/// How a table's key names the parent's list, whose [entry](super::entries) locks a row and may
/// store its origins.
#[derive(Serialize, Deserialize)]
pub struct ListOwner {
    /// The name of the list.
    list: String,
    /// For each column that names the list's parent, its index in the key.
    parent: Vec<usize>,
}

impl ListOwner {
    /// Finds a list of the table whose rows have this key, if the key includes all columns that
    /// name the list's parent.
    pub(crate) fn infer(table: &TableRules, shape: &KeyShape) -> Option<Self> {
        for list in &table.lists {
            if list.key_with(&shape.columns).is_none() {
                continue;
            }

            let parent_indexes: Option<Vec<usize>> = list
                .parent
                .iter()
                .map(|(_, signature)| shape.index_of(signature))
                .collect();
            if let Some(parent) = parent_indexes {
                return Some(Self {
                    list: list.name.clone(),
                    parent,
                });
            }
        }
        None
    }

    /// Returns whether the keys of two rows name the same parent.
    fn have_same_parent(&self, one: &RowId, other: &RowId) -> bool {
        let has_same_value = |index: &usize| one.values.get(*index) == other.values.get(*index);
        one.shape == other.shape && self.parent.iter().all(has_same_value)
    }

    /// Returns the list that a row's key names.
    fn list_of_row(&self, id: &RowId) -> Option<ListId> {
        let mut digests = Vec::new();
        for &index in &self.parent {
            let signature = id.shape.columns.split(',').nth(index)?;
            let value = id.values.get(index)?;
            digests.push(parent_digest(signature, value.as_deref()));
        }

        let digests = digests.iter().map(String::as_str);
        Some(ListId::new(&id.shape.table, &self.list, digests))
    }
}

/// How a table's key names the entity that owns a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntityOwner {
    /// What each key column holds.
    columns: Vec<KeyColumn>,
    /// The [`parts`] that all owners have in common, because no key column holds them.
    /// A part that a column holds is empty here.
    fixed: [String; 4],
}

/// What one column of a table's key holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum KeyColumn {
    /// The part of the entity's key with this index in [`parts`].
    Part(usize),
    /// A literal from the configuration.
    Constant(String),
}

/// The index of the entity's id in [`parts`].
const ID_PART: usize = 0;

/// Lists an entity's id, tenant, type and source.
/// Stored owners refer to these by index, so their order must not change.
fn parts(entity: &EntityKey) -> [&str; 4] {
    [
        &entity.entity_id,
        &entity.scope,
        &entity.entity_type,
        &entity.source,
    ]
}

impl EntityOwner {
    /// Finds the rule under which `entity` owns the row with this key, if there is one.
    /// `is_constant` has an entry for each key column.
    ///
    /// Each column must be a literal or a part of the entity's key, and one of them must be the
    /// entity's id.
    ///
    /// Example: the order `7` of the tenant `a` writes the row with the key `(7, a)`. So the row
    /// `(8, b)` belongs to the order `8` of the tenant `b`. If the key is only `7`, the tenant is
    /// fixed: orders of other tenants own no row, and the rows that they write are shared.
    pub fn infer(entity: &EntityKey, key: &KeyValues, is_constant: &[bool]) -> Option<Self> {
        let parts = parts(entity);
        let mut is_in_key = [false; 4];

        let mut columns = Vec::new();
        for (value, is_constant) in key.iter().zip(is_constant) {
            let value = value.as_deref()?;
            if *is_constant {
                columns.push(KeyColumn::Constant(value.to_owned()));
                continue;
            }

            let part = (0..parts.len()).find(|&part| parts[part] == value && !is_in_key[part])?;
            is_in_key[part] = true;
            columns.push(KeyColumn::Part(part));
        }
        if !is_in_key[ID_PART] {
            return None;
        }

        let fixed = std::array::from_fn(|part| {
            if is_in_key[part] {
                String::new()
            } else {
                parts[part].to_owned()
            }
        });
        Some(Self { columns, fixed })
    }

    /// Returns the entity that owns a row. That entity need not have had any event.
    pub fn of_row(&self, key: &KeyValues) -> Option<EntityKey> {
        let [entity_id, scope, entity_type, source] = self.parts_of_row(key)?;
        Some(EntityKey {
            source: source.into(),
            scope: scope.into(),
            entity_type: entity_type.into(),
            entity_id: entity_id.into(),
        })
    }

    /// Returns the [`parts`] of the entity that owns a row.
    /// Returns `None` if no entity can have this key.
    fn parts_of_row<'k>(&'k self, key: &'k KeyValues) -> Option<[&'k str; 4]> {
        let mut parts = self.fixed.each_ref().map(String::as_str);
        for (column, value) in self.columns.iter().zip(key.iter()) {
            let value = value.as_deref()?;
            match column {
                KeyColumn::Part(part) if is_storable(value) => *parts.get_mut(*part)? = value,
                KeyColumn::Constant(constant) if constant == value => {}
                KeyColumn::Part(_) | KeyColumn::Constant(_) => return None,
            }
        }

        if parts[ID_PART].is_empty() {
            None
        } else {
            Some(parts)
        }
    }

    /// Returns the key of the row that an entity owns.
    /// Returns `None` if the entity is not of the kind that owns the table's rows.
    pub fn row_of(&self, entity: &EntityKey) -> Option<KeyValues> {
        let entity_parts = parts(entity);
        let value_of = |column: &KeyColumn| match column {
            KeyColumn::Part(part) => entity_parts.get(*part).map(|part| (*part).to_owned()),
            KeyColumn::Constant(constant) => Some(constant.clone()),
        };
        let key: KeyValues = self.columns.iter().map(value_of).collect();

        // The key must lead back to this entity.
        // It does not if a fixed part differs, as for the payment `8` in a table of orders.
        //
        // The parts are compared byte by byte.
        // See `EntityKey::parts` for why `==` is slow for empty parts.
        let owner_parts = self.parts_of_row(&key)?;
        let is_owner = owner_parts
            .into_iter()
            .zip(entity_parts)
            .all(|(one, other)| one.bytes().eq(other.bytes()));
        if is_owner { Some(key) } else { None }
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

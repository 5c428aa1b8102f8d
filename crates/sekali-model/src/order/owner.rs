//! Tells which entity owns a row. Pure.
//!
//! Most tables mirror one kind of entity, and are keyed by its id. Their rows need no stored order of their own, because the
//! entity's order is theirs. The first event that writes a table shows whether it is such a table. The answer is stored and
//! never changes, so every node finds the same owner for a row, whatever its configuration is.

use serde::{Deserialize, Serialize};

use super::shared::KeyValues;
use crate::event::EntityKey;

/// How a table's key names the entity that owns a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableOwner {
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

impl TableOwner {
    /// Finds the rule under which `entity` owns the row with this key, if there is one. `is_constant` has an entry for each
    /// key column.
    pub fn infer(entity: &EntityKey, key: &KeyValues, is_constant: &[bool]) -> Option<Self> {
        let (parts, mut columns) = (parts(entity), Vec::new());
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
        let mut parts = self.fixed.clone();
        for (column, value) in self.columns.iter().zip(key.iter()) {
            let value = value.as_deref()?;
            match column {
                KeyColumn::Part(part) if is_storable(value) => {
                    *parts.get_mut(*part)? = value.into()
                }
                KeyColumn::Constant(constant) if constant == value => {}
                _ => return None,
            }
        }
        let [entity_id, scope, entity_type, source] = parts;
        (!entity_id.is_empty()).then(|| EntityKey {
            source: source.into(),
            scope,
            entity_type,
            entity_id,
        })
    }

    /// Returns the key of the row that an entity owns, if it is of the owners' kind.
    pub fn row_of(&self, entity: &EntityKey) -> Option<KeyValues> {
        let value = |column: &KeyColumn| match column {
            KeyColumn::Part(part) => parts(entity).get(*part).map(|part| (*part).to_owned()),
            KeyColumn::Constant(constant) => Some(constant.clone()),
        };
        let key: KeyValues = self.columns.iter().map(value).collect();
        (self.of_row(&key).as_ref() == Some(entity)).then_some(key)
    }
}

/// Returns whether a value can be part of an entity's key.
fn is_storable(value: &str) -> bool {
    value.len() <= crate::limits::MAX_KEY_BYTES && !value.contains(char::is_control)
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
        let by_id = TableOwner::infer(&first, &key(&["7"]), &[false]).unwrap();
        assert_eq!(by_id.of_row(&key(&["8"])), Some(entity("a", "order", "8")));
        assert_eq!(by_id.row_of(&entity("a", "payment", "8")), None);
        assert_eq!(by_id.row_of(&entity("b", "order", "8")), None);

        let with_tenant =
            TableOwner::infer(&first, &key(&["7", "x", "a"]), &[false, true, false]).unwrap();
        assert_eq!(
            with_tenant.row_of(&entity("b", "order", "8")),
            Some(key(&["8", "x", "b"]))
        );
        assert_eq!(with_tenant.of_row(&key(&["8", "y", "b"])), None);
    }

    #[test]
    fn other_keys_have_no_owner() {
        let first = entity("", "order", "7");
        assert_eq!(TableOwner::infer(&first, &key(&["cus_1"]), &[false]), None);
        assert_eq!(
            TableOwner::infer(&first, &key(&["7", "1"]), &[false; 2]),
            None
        );
        assert_eq!(TableOwner::infer(&first, &key(&["7"]), &[true]), None);
    }
}

//! Keys and lookups, by which an effect identifies a row.
//!
//! A row's identity is its table and the values that the event has for the key.
//! So it is known before any lookup has run.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::DbError;
use sekali_db::{Cell, Conn, RowFinder, SchemaCheckTarget, TableWriter};
use sekali_model::error::Failure;
use sekali_order::{EffectKey, KeyShape, KeyValues, RowId, table_identity};
use sekali_verify::ValueSource;

use super::value::{ValueReader, read_all};
use super::{EventField, FieldRef, ValueDefinition, ValuePath, check_name};

/// A validated lookup.
#[derive(Debug)]
pub struct ColumnLookup {
    /// Finds the row and reads the value.
    pub finder: RowFinder,
    /// The shape of the key by which it finds the row.
    pub shape: Arc<KeyShape>,
}

impl ColumnLookup {
    /// Validates a value's lookup, if it has one.
    pub(crate) fn of(value: &ValueDefinition) -> Result<Option<Arc<Self>>, String> {
        let Some(lookup) = &value.lookup else {
            return Ok(None);
        };
        for name in [&lookup.table, &lookup.by, &lookup.take] {
            check_name(name).map_err(|problem| format!("lookup: {problem}"))?;
        }
        let by = vec![(lookup.by.clone(), value.from.to_string())];
        Ok(Some(Arc::new(Self {
            finder: RowFinder::new(lookup.table.clone(), by, Some(lookup.take.clone())),
            shape: Arc::new(KeyShape {
                table: table_identity(&lookup.table),
                columns: lookup.by.to_ascii_lowercase(),
            }),
        })))
    }

    /// Returns the table that the lookup searches.
    pub fn table(&self) -> &str {
        self.finder.key().table()
    }

    /// Returns the column that is compared with the value.
    pub fn by(&self) -> &str {
        &self.finder.key().columns().keys[0]
    }

    /// Returns the identity of the row that the lookup would find for a value.
    pub async fn identify(
        &self,
        conn: &mut Conn<'_>,
        value: &Cell,
        time_offset: Option<&str>,
    ) -> Result<RowId, DbError> {
        Ok(RowId {
            shape: self.shape.clone(),
            values: [self.spell(conn, value, time_offset).await?].into(),
        })
    }

    /// Returns the canonical text of a value that is looked up, so that two spellings of one value
    /// identify the same row.
    pub(super) async fn spell(
        &self,
        conn: &mut Conn<'_>,
        value: &Cell,
        time_offset: Option<&str>,
    ) -> Result<Option<String>, DbError> {
        Ok(self
            .finder
            .key()
            .speller(conn, time_offset)
            .await?
            .spell(0, value))
    }

    /// Describes the row that a value identifies, for messages.
    pub fn describe(&self, value: &Cell) -> String {
        format!("row in {} whose {} is {value}", self.table(), self.by())
    }
}

/// For each value of a row or a statement, its lookup if it has one.
pub type ColumnLookups = [Option<Arc<ColumnLookup>>];

/// Lists the schema checks of lookups, each with the path of its setting.
/// `names` has the setting of each value.
pub(super) fn lookup_checks(
    names: impl Iterator<Item = String>,
    lookups: &ColumnLookups,
) -> impl Iterator<Item = (String, SchemaCheckTarget)> {
    names.zip(lookups).filter_map(|(name, lookup)| {
        Some((
            format!(".{name}.lookup"),
            SchemaCheckTarget::Find(lookup.as_ref()?.finder.clone()),
        ))
    })
}

impl ValueDefinition {
    /// Returns whether the value is a literal, and so the same for every event.
    pub(super) fn is_literal(&self) -> bool {
        matches!(
            self.from.0[..],
            [ValuePath::Field(FieldRef::Place(ValueSource::Literal(_)))]
        )
    }
}

/// The key by which an effect names a row.
#[derive(Clone, Debug)]
pub struct RowKey {
    /// The table and the column names, in a normalized form.
    pub shape: Arc<KeyShape>,
    /// The key's columns, in the order in which an event's values are read.
    pub columns: Vec<(String, ValueDefinition)>,
    /// For each column, its lookup if it has one.
    pub lookups: Vec<Option<Arc<ColumnLookup>>>,
    /// For each column of the shape, which sorts them by name, its index in `columns`.
    sorted: Vec<usize>,
    /// See [`EffectKey::constants`].
    constants: Option<Vec<bool>>,
    /// A write that starts with these columns, and so knows their types.
    write: TableWriter,
}

impl RowKey {
    /// Validates a key. `write` must start with its columns.
    pub(super) fn new(
        columns: Vec<(String, ValueDefinition)>,
        write: &TableWriter,
    ) -> Result<Self, String> {
        if let Some((name, _)) = columns
            .iter()
            .find(|(_, value)| value.paths().any(ValuePath::is_random))
        {
            return Err(format!(
                "{name}: a newly generated UUID cannot be a key, because it never matches an \
                 existing row; use a value from the event as the key, and move {name} to columns, \
                 with insert_only = true"
            ));
        }

        let lookups: Vec<_> = columns
            .iter()
            .map(|(_, value)| ColumnLookup::of(value))
            .collect::<Result<_, _>>()?;

        // The shape sorts the columns by name, so that two effects with the same columns have the
        // same shape.
        let mut sorted: Vec<usize> = (0..columns.len()).collect();
        sorted.sort_by_key(|index| columns[*index].0.to_ascii_lowercase());
        let names = sorted
            .iter()
            .map(|index| column_signature(&columns[*index].0, lookups[*index].as_deref()));
        let is_plain = |(_, value): &(_, ValueDefinition)| {
            value.lookup.is_none() && !value.paths().any(ValuePath::reads_item)
        };
        let constants = sorted.iter().map(|index| columns[*index].1.is_literal());

        Ok(Self {
            constants: columns.iter().all(is_plain).then(|| constants.collect()),
            shape: Arc::new(KeyShape {
                table: table_identity(write.table()),
                columns: names.collect::<Vec<_>>().join(","),
            }),
            columns,
            lookups,
            sorted,
            write: write.clone(),
        })
    }

    /// Validates the `table` and `key` of an effect that generates no write, such as `sql`.
    /// Also returns a finder for the row.
    pub(super) fn with_finder(
        table: &str,
        key: &BTreeMap<String, ValueDefinition>,
    ) -> Result<(Self, RowFinder), String> {
        check_name(table)?;
        key.keys().try_for_each(|name| check_name(name))?;
        let sources = key
            .iter()
            .map(|(name, value)| (name.clone(), value.from.to_string()));
        let finder = RowFinder::new(table.to_owned(), sources.collect(), None);
        Ok((
            Self::new(Vec::from_iter(key.clone()), finder.key())?,
            finder,
        ))
    }

    /// Returns the table as the effect names it.
    pub fn table(&self) -> &str {
        self.write.table()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &ValueDefinition> {
        self.columns.iter().map(|(_, value)| value)
    }

    pub(super) fn read(&self, reader: &ValueReader<'_, '_>) -> Result<Vec<Cell>, Failure> {
        read_all(
            self.columns
                .iter()
                .map(|(name, value)| reader.column(name, value, false)),
        )
    }

    pub(super) fn checks(&self) -> impl Iterator<Item = (String, SchemaCheckTarget)> {
        lookup_checks(
            self.columns.iter().map(|(name, _)| format!("key.{name}")),
            &self.lookups,
        )
    }

    /// Identifies the row whose key is at the start of `cells`.
    /// Returns `None` if the whole key is null, since that names no row.
    pub async fn identify(
        &self,
        conn: &mut Conn<'_>,
        cells: &[Cell],
        time_offset: Option<&str>,
    ) -> Result<Option<RowId>, DbError> {
        let speller = self.write.speller(conn, time_offset).await?;
        let mut values = Vec::with_capacity(self.sorted.len());
        for &index in &self.sorted {
            values.push(match &self.lookups[index] {
                None => speller.spell(index, &cells[index]),
                Some(lookup) => lookup.spell(conn, &cells[index], time_offset).await?,
            });
        }
        let shape = self.shape.clone();
        Ok(values.iter().any(Option::is_some).then(|| RowId {
            shape,
            values: values.into(),
        }))
    }

    /// Returns the cells of a row's key, in the order of an event's values.
    pub fn cells(&self, values: &KeyValues) -> Vec<Cell> {
        let mut cells = vec![Cell::Null; self.sorted.len()];
        for (index, value) in self.sorted.iter().zip(values.iter()) {
            cells[*index] = value.clone().map_or(Cell::Null, Cell::Text);
        }
        cells
    }

    /// Returns whether both keys name rows of one table.
    pub(crate) fn is_of_same_table(&self, other: &Self) -> bool {
        self.shape.table == other.shape.table
    }

    /// Returns the key in the form that `sekali_order` takes.
    pub fn for_order(&self) -> EffectKey<'_> {
        EffectKey {
            table: self.table(),
            shape: &self.shape,
            columns: &self.write.columns().keys,
            constants: self.constants.as_deref(),
        }
    }

    /// Returns whether the key has one column, which is read from the same path as `value`.
    ///
    /// `entity_id` lists the paths of the entity's id.
    /// Each of them counts as the same path as `event:entity_id`.
    pub(crate) fn is_read_like(&self, value: &ValueDefinition, entity_id: &[ValueSource]) -> bool {
        let [(_, key)] = &self.columns[..] else {
            return false;
        };
        key.from == value.from || (is_entity_id(key, entity_id) && is_entity_id(value, entity_id))
    }

    /// Returns whether a column of the key is the entity's id, so that no other entity names the
    /// row.
    pub(super) fn names_entity(&self, entity_id: &[ValueSource]) -> bool {
        let mut values = self.columns.iter().map(|(_, value)| value);
        values.any(|value| is_entity_id(value, entity_id))
    }
}

fn is_entity_id(value: &ValueDefinition, entity_id: &[ValueSource]) -> bool {
    match &value.from.0[..] {
        [ValuePath::Field(FieldRef::Event(field))] => *field == EventField::EntityId,
        [ValuePath::Field(FieldRef::Place(place))] => entity_id.contains(place),
        _ => false,
    }
}

/// Names a column with its lookup, as in [`KeyShape::columns`].
pub fn column_signature(name: &str, lookup: Option<&ColumnLookup>) -> String {
    let name = name.to_ascii_lowercase();
    match lookup {
        None => name,
        Some(ColumnLookup { shape, .. }) => format!("{name}>{}.{}", shape.table, shape.columns),
    }
}

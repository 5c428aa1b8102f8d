//! The identity of a row: its table and the values of a key. It is known before any lookup.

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
    pub(crate) shape: Arc<KeyShape>,
}

impl ColumnLookup {
    /// Validates a value's lookup, if it has one.
    pub(super) fn of(value: &ValueDefinition) -> Result<Option<Arc<Self>>, String> {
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

    /// Returns the table that it searches.
    pub fn table(&self) -> &str {
        self.finder.key().table()
    }

    /// Returns the column by which it searches.
    pub fn by(&self) -> &str {
        &self.finder.key().columns().keys[0]
    }

    /// Returns the row that it would find for a value.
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

    /// Returns the one spelling of a value that is looked up.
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

    /// Says which row a value names, for messages.
    pub fn describe(&self, value: &Cell) -> String {
        format!("row in {} whose {} is {value}", self.table(), self.by())
    }
}

/// The lookup of each of some values, if it has one.
pub(crate) type ColumnLookups = [Option<Arc<ColumnLookup>>];

/// Lists the checks of lookups, each with the path of its setting. `names` has the path of each value.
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
    /// Returns whether every event has the same value for it.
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
    /// Its shape.
    pub shape: Arc<KeyShape>,
    /// Its columns, in the order of an event's values.
    pub columns: Vec<(String, ValueDefinition)>,
    pub(crate) lookups: Vec<Option<Arc<ColumnLookup>>>,
    /// The index of each column of the shape.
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
                "{name}: a new UUID never finds a row; name the row by a value of the event, and fill {name} in columns, with insert_only = true"
            ));
        }
        let lookups: Vec<_> = columns
            .iter()
            .map(|(_, value)| ColumnLookup::of(value))
            .collect::<Result<_, _>>()?;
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

    /// Validates the `table` and `key` of an effect that has no write of its own. Also returns what finds the row.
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

    /// Identifies the row whose key starts `cells`. Returns `None` if the whole key is null, since that names no row.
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

    /// Returns it as the order sees it.
    pub(crate) fn for_order(&self) -> EffectKey<'_> {
        EffectKey {
            table: self.table(),
            shape: &self.shape,
            columns: &self.write.columns().keys,
            constants: self.constants.as_deref(),
        }
    }

    /// Returns whether it has one column, and that is read from `value`'s path. `entity_id` lists the paths of the entity's id.
    pub(crate) fn is_read_like(&self, value: &ValueDefinition, entity_id: &[ValueSource]) -> bool {
        let is_entity_id = |value: &ValueDefinition| match &value.from.0[..] {
            [ValuePath::Field(FieldRef::Event(field))] => *field == EventField::EntityId,
            [ValuePath::Field(FieldRef::Place(place))] => entity_id.contains(place),
            _ => false,
        };
        matches!(&self.columns[..], [(_, own)] if own.from == value.from || (is_entity_id(own) && is_entity_id(value)))
    }
}

/// Names a column with its lookup, as in [`KeyShape::columns`].
pub(crate) fn column_signature(name: &str, lookup: Option<&ColumnLookup>) -> String {
    let name = name.to_ascii_lowercase();
    match lookup {
        None => name,
        Some(ColumnLookup { shape, .. }) => format!("{name}>{}.{}", shape.table, shape.columns),
    }
}

//! Matches a table's columns to an object's fields.
//!
//! A column is mapped only if the object has a field with that name and a compatible type. Every other column is
//! assumed to belong to the application, since writing it would destroy data.

use anyhow::Context as _;
use sekali_db::{ColumnType, Table, TableColumn};
use sekali_engine::sources::effect::check_name;
use sekali_verify::FieldKind;

use super::object::{Field, Object, normalize};

pub(super) const ENTITY_ID: &str = "event:entity_id";

/// A column and its value source.
pub(super) struct MappedColumn {
    pub(super) column: String,
    pub(super) from: String,
}

/// How events write a table.
#[derive(Default)]
pub(super) struct RowMap {
    /// `None` if no column is known to hold the provider's id.
    pub(super) key: Option<MappedColumn>,
    /// Whether the rows mirror the provider's objects, rather than being application rows that refer to them.
    pub(super) is_mirror: bool,
    pub(super) columns: Vec<MappedColumn>,
    /// The remaining columns, each with the reason why it is not mapped.
    pub(super) unmapped: Vec<(String, &'static str)>,
}

impl MappedColumn {
    pub(super) fn new(column: &str, path: &str) -> Self {
        Self {
            column: column.to_owned(),
            from: path.to_owned(),
        }
    }
}

/// How well a column's name matches a field, from weakest to strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum MatchStrength {
    Alias,
    Name,
    /// Such as `stripe_status`.
    ProviderPrefix,
}

/// Matches the columns of an existing table to the fields of an object.
pub(super) struct Matcher<'a> {
    pub(super) provider: &'a str,
    pub(super) object: &'a Object,
    pub(super) table: &'a Table,
}

impl Matcher<'_> {
    pub(super) fn map(&self, key: Option<&str>) -> anyhow::Result<RowMap> {
        let columns = &self.table.columns;
        let is_chosen = key.is_some();
        let key = match key {
            Some(name) => Some(
                columns
                    .iter()
                    .find(|column| column.name == name)
                    .with_context(|| format!("--key: the table has no column {name}"))?,
            ),
            None => self.key(),
        };
        let mut map = RowMap {
            key: key.map(|key| {
                // A stored event's entity id never changes. A key read from a field can be corrected and redriven.
                let other = self.field(key).filter(|(strength, field)| {
                    normalize(&key.name) != "id"
                        && (field.name != self.object.id
                            || (is_chosen && *strength == MatchStrength::Name))
                });
                MappedColumn::new(&key.name, other.map_or(ENTITY_ID, |(_, field)| &field.path))
            }),
            is_mirror: key.is_some_and(|key| key.is_primary),
            ..RowMap::default()
        };
        for column in columns
            .iter()
            .filter(|column| key.is_none_or(|key| key.name != column.name))
        {
            match self.map_column(column) {
                Ok(mapped) => map.columns.push(mapped),
                Err(reason) => map.unmapped.push((column.name.clone(), reason)),
            }
        }
        Ok(map)
    }

    fn field(&self, column: &TableColumn) -> Option<(MatchStrength, &Field)> {
        let (object, name) = (self.object, normalize(&column.name));
        let find = |name: &str| match object.field(name) {
            Some(field) => Some((MatchStrength::Name, field)),
            None if name == normalize(&object.name) + "id" => {
                Some((MatchStrength::Alias, object.field(&object.id)?))
            }
            None => Some((MatchStrength::Alias, object.aliased(name)?)),
        };
        name.strip_prefix(&normalize(self.provider))
            .and_then(find)
            .map(|(_, field)| (MatchStrength::ProviderPrefix, field))
            .or_else(|| find(&name))
    }

    /// Finds the column that holds the provider's id. Generated columns never qualify.
    fn key(&self) -> Option<&TableColumn> {
        let id = self.object.field(&self.object.id);
        let is_unique = |column: &TableColumn| {
            self.table
                .unique
                .iter()
                .any(|index| index.columns == [&*column.name])
        };
        let ranked = self.table.columns.iter().filter_map(|column| {
            if column.is_generated
                || check_name(&column.name).is_err()
                || id.is_some_and(|id| !fits(id, column))
            {
                return None;
            }
            let name = normalize(&column.name);
            let names_id = match self.field(column) {
                Some((strength, field)) => (field.name == self.object.id).then_some(strength),
                None => ["externalid", "providerid"]
                    .contains(&&*name)
                    .then_some(MatchStrength::Alias),
            };
            let rank = match names_id {
                Some(MatchStrength::ProviderPrefix) => 0,
                Some(_) if name != "id" && is_unique(column) => 1,
                // Prefer `external_id` to the primary key, which the application then generates itself.
                Some(_) if !column.is_primary => 2,
                _ if column.is_primary && is_unique(column) && column.default.is_none() => 3,
                _ => return None,
            };
            Some((rank, column))
        });
        ranked
            .min_by_key(|(rank, _)| *rank)
            .map(|(_, column)| column)
    }

    /// Maps a column, or returns the reason why it stays unmapped.
    fn map_column(&self, column: &TableColumn) -> Result<MappedColumn, &'static str> {
        if column.is_generated || !column.default.as_deref().is_none_or(is_constant) {
            return Err("the database fills it");
        }
        if column.is_primary {
            return Err("it is your own key");
        }
        let (strength, field) = self.field(column).ok_or("no such field is known")?;
        check_name(&column.name).map_err(|_| "its name is not allowed in an effect")?;
        if !fits(field, column) {
            return Err("the field with this name has a different type");
        }
        // If the table has `stripe_status` or `payment_status`, a plain `status` belongs to the application.
        let has_better_column = self.table.columns.iter().any(|other| {
            self.field(other).is_some_and(|(other_strength, same)| {
                same.path == field.path
                    && (other_strength, other.name.len()) > (strength, column.name.len())
            })
        });
        if has_better_column {
            return Err("another column is a better match for this field");
        }
        Ok(MappedColumn::new(&column.name, &field.path))
    }
}

/// Returns whether a column's type suits a field. An integer `customer_id` cannot hold `cus_1`, so it must refer to the
/// application's own rows.
fn fits(field: &Field, column: &TableColumn) -> bool {
    match (field.kind, &column.column_type) {
        // An enum holds the application's values, not the provider's.
        (_, ColumnType::Enum(_)) => false,
        (Some(kind), ColumnType::Array(_)) => kind == FieldKind::Json,
        (Some(FieldKind::Text | FieldKind::Json), column) => {
            !column.is_numeric() && *column != ColumnType::Uuid
        }
        (Some(FieldKind::Integer | FieldKind::Decimal), column) => {
            !matches!(column, ColumnType::Uuid | ColumnType::Boolean)
        }
        _ => true,
    }
}

/// Returns whether a column default is a literal rather than a computed expression.
fn is_constant(sql: &str) -> bool {
    match sql
        .strip_prefix('\'')
        .and_then(|rest| rest.rsplit_once('\''))
    {
        Some((_, cast)) => cast.is_empty() || cast.starts_with("::"),
        None => sql.to_ascii_lowercase().parse::<bool>().is_ok() || sql.parse::<f64>().is_ok(),
    }
}

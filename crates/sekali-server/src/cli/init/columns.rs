//! Which field fills which column.
//!
//! A column is mapped only if the object has a field of that name and of a type that fits. Every other column is taken for
//! the user's own, since writing it would destroy data.

use anyhow::Context as _;
use sekali::db::{Table, TableColumn};
use sekali::effect::check_name;
use sekali_verify::FieldKind;

use super::object::{Field, Object, plain};

pub(super) const ENTITY_ID: &str = "event:entity_id";

/// A column and the place that fills it.
pub(super) struct Mapped {
    pub(super) column: String,
    pub(super) from: String,
}

/// How events write a table.
#[derive(Default)]
pub(super) struct RowMap {
    /// `None` if no column is known to hold the provider's id.
    pub(super) key: Option<Mapped>,
    /// Whether the rows are the provider's objects, and not rows of the user that refer to them.
    pub(super) is_mirror: bool,
    pub(super) columns: Vec<Mapped>,
    /// The other columns, each with the reason.
    pub(super) unmapped: Vec<(String, &'static str)>,
}

impl Mapped {
    pub(super) fn new(column: &str, place: &str) -> Self {
        Self {
            column: column.to_owned(),
            from: place.to_owned(),
        }
    }
}

/// How sure it is that a column means a field, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    Alias,
    Name,
    /// Such as `stripe_status`.
    NamesProvider,
}

/// Matches the columns of a table that exists with the fields of an object.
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
                // Stored events keep their entity id. A key that names its field can be corrected and redriven.
                let other = self.field(key).filter(|(likeness, field)| {
                    plain(&key.name) != "id"
                        && (field.name != self.object.id
                            || (is_chosen && *likeness == Likeness::Name))
                });
                Mapped::new(
                    &key.name,
                    other.map_or(ENTITY_ID, |(_, field)| &field.place),
                )
            }),
            is_mirror: key.is_some_and(|key| key.is_primary),
            ..RowMap::default()
        };
        for column in columns
            .iter()
            .filter(|column| key.is_none_or(|key| key.name != column.name))
        {
            match self.fill(column) {
                Ok(mapped) => map.columns.push(mapped),
                Err(reason) => map.unmapped.push((column.name.clone(), reason)),
            }
        }
        Ok(map)
    }

    fn field(&self, column: &TableColumn) -> Option<(Likeness, &Field)> {
        let (object, name) = (self.object, plain(&column.name));
        let find = |name: &str| match object.field(name) {
            Some(field) => Some((Likeness::Name, field)),
            None if name == plain(&object.name) + "id" => {
                Some((Likeness::Alias, object.field(&object.id)?))
            }
            None => Some((Likeness::Alias, object.aliased(name)?)),
        };
        name.strip_prefix(&plain(self.provider))
            .and_then(find)
            .map(|(_, field)| (Likeness::NamesProvider, field))
            .or_else(|| find(&name))
    }

    /// Finds the column that holds the provider's id. A number that the database counts is never that.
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
            let name = plain(&column.name);
            let names_id = match self.field(column) {
                Some((likeness, field)) => (field.name == self.object.id).then_some(likeness),
                None => ["externalid", "providerid"]
                    .contains(&&*name)
                    .then_some(Likeness::Alias),
            };
            let rank = match names_id {
                Some(Likeness::NamesProvider) => 0,
                Some(_) if name != "id" && is_unique(column) => 1,
                // Beside `external_id`, a primary key without a default is one that the application makes.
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

    /// Maps a column, or says why not.
    fn fill(&self, column: &TableColumn) -> Result<Mapped, &'static str> {
        if column.is_generated || !column.default.as_deref().is_none_or(is_constant) {
            return Err("the database fills it");
        }
        if column.is_primary {
            return Err("it is your own key");
        }
        let (likeness, field) = self.field(column).ok_or("no such field is known")?;
        check_name(&column.name).map_err(|_| "an effect cannot name it")?;
        if !fits(field, column) {
            return Err("the field of this name has another type");
        }
        // Beside `stripe_status` or `payment_status`, a plain `status` is the user's own.
        let has_better_column = self.table.columns.iter().any(|other| {
            self.field(other).is_some_and(|(theirs, same)| {
                same.place == field.place
                    && (theirs, other.name.len()) > (likeness, column.name.len())
            })
        });
        if has_better_column {
            return Err("another column has this field");
        }
        Ok(Mapped::new(&column.name, &field.place))
    }
}

/// Returns whether a column can mean a field. An integer `customer_id` cannot hold `cus_1`: it refers to the user's own rows.
fn fits(field: &Field, column: &TableColumn) -> bool {
    let is = |words: &[&str]| words.iter().any(|word| column.type_name.contains(word));
    match field.kind {
        // Its values are the user's own words.
        _ if is(&["enum"]) => false,
        Some(kind) if is(&["[]"]) => kind == FieldKind::Json,
        Some(FieldKind::Text | FieldKind::Json) => !is(&[
            "int", "numeric", "decimal", "real", "double", "float", "bool", "uuid",
        ]),
        Some(FieldKind::Integer | FieldKind::Decimal) => !is(&["uuid", "bool"]),
        _ => true,
    }
}

/// Returns whether a default is a value, and not something that the database computes.
fn is_constant(sql: &str) -> bool {
    match sql
        .strip_prefix('\'')
        .and_then(|rest| rest.rsplit_once('\''))
    {
        Some((_, cast)) => cast.is_empty() || cast.starts_with("::"),
        None => sql.to_ascii_lowercase().parse::<bool>().is_ok() || sql.parse::<f64>().is_ok(),
    }
}

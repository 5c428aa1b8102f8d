//! Matches a table's columns to an object's fields.
//!
//! A column is mapped only if the object has a field with that name and a compatible type. Every other column is
//! assumed to belong to the application, since writing it would destroy data.

use anyhow::Context as _;
use sekali_db::{ColumnType, Database, Table, TableColumn};
use sekali_engine::sources::effect::check_name;
use sekali_verify::FieldKind;

use super::catalogue::{Catalogue, Reference};
use super::names::{normalize, referent, things_in};
use super::object::{Field, Object};
use super::states;

pub(super) const ENTITY_ID: &str = "event:entity_id";

/// A column and its value source.
pub(super) struct MappedColumn {
    pub(super) column: String,
    pub(super) from: String,
    /// Where older versions of the API have the value.
    pub(super) formerly: Option<String>,
    /// Where some events have a newer value.
    pub(super) replaced_by: Option<String>,
    /// Whether the value is an amount in minor units.
    pub(super) is_minor: bool,
    /// Where the value is after edits, if `from` does not follow them.
    pub(super) current: Option<String>,
    pub(super) lookup: Option<Lookup>,
    /// The value source of its currency, if minor units go into a column with decimals.
    pub(super) minor_units: Option<String>,
    /// What a required column gets in place of null. For text that is empty, as with Django's `blank=True`.
    pub(super) if_null: Option<&'static str>,
    /// Whether a missing field means null, and not that the value is unchanged.
    pub(super) is_occasional: bool,
    /// Whether `from` is a jq filter.
    pub(super) is_computed: bool,
    /// Whether it needs `unix_time = "text"`, because that is not the default of its file.
    pub(super) needs_time_as_text: bool,
}

/// How the provider's id of another object becomes the key of its row.
#[derive(Clone)]
pub(super) struct Lookup {
    pub(super) table: String,
    pub(super) by: String,
    pub(super) take: String,
}

/// How events write a table.
#[derive(Default)]
pub(super) struct RowMap {
    /// `None` if no column is known to hold the provider's id.
    pub(super) key: Option<MappedColumn>,
    /// Whether the rows mirror the provider's objects, rather than being application rows that refer to them.
    pub(super) is_mirror: bool,
    pub(super) columns: Vec<MappedColumn>,
    /// The required columns that no event fills, each with the value that a new row starts with.
    pub(super) starting: Vec<MappedColumn>,
    /// The remaining columns, each with the reason why it is not mapped.
    pub(super) unmapped: Vec<(String, &'static str)>,
}

impl RowMap {
    /// Returns how many columns are matched to the object's fields.
    pub(super) fn fit(&self) -> usize {
        self.columns.len() + usize::from(self.key.is_some())
    }

    /// Returns whether it has a key and something to write.
    pub(super) fn is_complete(&self) -> bool {
        self.key.is_some() && !self.columns.is_empty()
    }
}

impl MappedColumn {
    pub(super) fn new(column: &str, path: &str) -> Self {
        Self {
            column: column.to_owned(),
            from: path.to_owned(),
            formerly: None,
            replaced_by: None,
            is_minor: false,
            current: None,
            lookup: None,
            minor_units: None,
            if_null: None,
            is_occasional: false,
            is_computed: false,
            needs_time_as_text: false,
        }
    }
}

impl Lookup {
    pub(super) fn new(reference: &Reference<'_>, by: &TableColumn) -> Self {
        Self {
            table: reference.name.to_owned(),
            by: by.name.clone(),
            take: reference.column.name.clone(),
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

/// Why a column may be the key, from the best reason to the weakest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyKind {
    /// The field with the order's id, in a table of orders.
    OwnOrder,
    /// Such as `stripe_id`.
    ProviderId,
    UniqueId,
    Attempt,
    OrderField,
    Id,
    Primary,
    /// Such as `order_number`.
    OrderByName,
}

/// Matches the columns of an existing table to the fields of an object.
#[derive(Clone, Copy)]
pub(super) struct Matcher<'a> {
    pub(super) catalogue: &'a Catalogue,
    pub(super) database: &'a Database,
    /// Returns whether the rows of a table may be looked up. They may not if they wait for this table's rows.
    pub(super) may_look_up: &'a dyn Fn(&str) -> bool,
    pub(super) provider: &'a str,
    /// Whether the effects go into an existing file that lacks `edition = 2`.
    pub(super) is_first_edition: bool,
    /// Whether the table's name says that its rows are the shop's orders, and not the provider's own.
    pub(super) holds_orders: bool,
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
            key: key.map(|key| self.map_key(key, is_chosen)),
            is_mirror: key.is_some_and(|key| key.is_primary),
            ..RowMap::default()
        };
        for column in columns
            .iter()
            .filter(|column| key.is_none_or(|key| key.name != column.name))
        {
            match self.map_column(column) {
                Ok(mapped) => map.columns.push(mapped),
                Err(reason) => match self.starting_value(column) {
                    Some(value) => map.starting.push(MappedColumn::new(&column.name, value)),
                    None => map.unmapped.push((column.name.clone(), reason)),
                },
            }
        }
        self.show_refunds(&mut map);
        Ok(map)
    }

    /// Fills an order's status with the preset's filter for the state. The provider's own field does not change with a refund.
    fn show_refunds(&self, map: &mut RowMap) {
        let object = self.object;
        if let (Some(key), Some(known), Some(status)) =
            (&map.key, &object.states, object.field("status"))
            && states::attempt(object, &key.from).is_some()
            && let [filter] = &known.state[..]
            && filter.starts_with('.')
            && let Some(mapped) = map
                .columns
                .iter_mut()
                .find(|mapped| mapped.from == status.path)
        {
            mapped.from.clone_from(filter);
            mapped.is_computed = true;
        }
    }

    fn map_key(&self, key: &TableColumn, is_chosen: bool) -> MappedColumn {
        let object = self.object;
        // A stored event's entity id never changes. A key read from a field can be corrected and redriven.
        let other = self.field(key).filter(|(strength, field)| {
            // A column `id` is the table's key for the entity, unless another column has that.
            let is_own_id = normalize(&key.name) == "id"
                && !self
                    .table
                    .columns
                    .iter()
                    .any(|column| self.names_id(column).is_some() && column.name != key.name);
            !is_own_id
                && (field.name != object.id
                    || (is_chosen && *strength == MatchStrength::Name && object.key.is_none()))
        });
        let order_id = self.order_id().filter(|_| self.names_order(key));
        let from = order_id
            .or(other.map(|(_, field)| &*field.path))
            .or(object.key.as_deref())
            .unwrap_or(ENTITY_ID);
        MappedColumn {
            is_computed: from.starts_with('.'),
            ..MappedColumn::new(&key.name, from)
        }
    }

    /// Returns where a payment names its order, if the order is not the entity.
    fn order_id(&self) -> Option<&str> {
        self.object.states.as_ref()?.order_id.as_deref()
    }

    /// Returns whether a column holds the id of a payment's order.
    fn names_order(&self, column: &TableColumn) -> bool {
        let (name, field) = (normalize(&column.name), self.field(column));
        let is_of_orders = name == "id" && self.holds_orders;
        self.order_id().is_some_and(|path| match field {
            Some((_, field)) if name != "id" => field.path == path,
            _ => {
                is_of_orders
                    || ["orderid", "ordernumber", "ordercode", "orderreference"].contains(&&*name)
            }
        })
    }

    /// Returns how clearly a column's name says that it holds the entity id.
    fn names_id(&self, column: &TableColumn) -> Option<MatchStrength> {
        match self.field(column) {
            Some((strength, field)) => (field.name == self.object.id).then_some(strength),
            None => ["externalid", "providerid"]
                .contains(&&*normalize(&column.name))
                .then_some(MatchStrength::Alias),
        }
    }

    fn plain(&self, column: &TableColumn, field: &Field) -> MappedColumn {
        let object = self.object;
        MappedColumn {
            formerly: object.related(&object.formerly, field),
            replaced_by: object.replaced_by.get(&field.name).cloned(),
            is_minor: object.is_minor(field),
            current: object.related(&object.current, field),
            needs_time_as_text: self.is_first_edition
                && matches!(self.database, Database::Sqlite(_))
                && matches!(
                    column.column_type,
                    ColumnType::Date | ColumnType::Timestamp { .. }
                ),
            ..MappedColumn::new(&column.name, &field.path)
        }
    }

    fn is_in_unique(&self, column: &TableColumn) -> bool {
        self.table
            .unique
            .iter()
            .any(|index| index.columns.contains(&column.name))
    }

    fn starting_value(&self, column: &TableColumn) -> Option<&'static str> {
        let is_own = check_name(&column.name).is_ok()
            && self.catalogue.reference(self.table, column).is_none();
        // SQLite allows null in a primary key.
        let is_required = column.is_required_in(self.database)
            || (column.is_primary && column.default.is_none() && !column.is_generated);
        column.starting_value().filter(|_| is_own && is_required)
    }

    /// Finds the column in which a referred table keeps the provider's id of a `thing`.
    pub(super) fn provider_id<'c>(
        &self,
        reference: &Reference<'c>,
        thing: &str,
    ) -> Option<&'c TableColumn> {
        let provider = normalize(self.provider);
        let names = [
            format!("{provider}{thing}id"),
            format!("{provider}id"),
            format!("{thing}id"),
            "externalid".to_owned(),
            "providerid".to_owned(),
        ];
        let unique = reference.table.columns.iter().filter(|column| {
            reference
                .table
                .is_unique(std::slice::from_ref(&column.name))
        });
        let mut usable: Vec<_> = unique
            .filter(|column| !column.is_generated && check_name(&column.name).is_ok())
            .collect();
        usable.retain(|column| names.contains(&normalize(&column.name)));
        usable.into_iter().min_by_key(|column| {
            names
                .iter()
                .position(|name| *name == normalize(&column.name))
        })
    }

    /// Maps a column that refers to another table. Returns `None` if it holds the provider's id as it is.
    fn map_reference(&self, column: &TableColumn) -> Option<Result<MappedColumn, &'static str>> {
        let reference = self.catalogue.reference(self.table, column)?;
        // `users.stripe_customer_id` shows that a `user_id` is found by the customer.
        let provider = normalize(self.provider);
        let stored =
            reference.table.columns.iter().filter_map(|column| {
                Some(referent(&column.name)?.strip_prefix(&provider)?.to_owned())
            });
        let things = referent(&column.name)
            .into_iter()
            .chain(
                things_in(reference.name)
                    .iter()
                    .map(|thing| normalize(thing))
                    .collect::<Vec<_>>(),
            )
            .chain(stored);
        let found = things.filter(|thing| !thing.is_empty()).find_map(|thing| {
            Some((
                self.object.reference(&thing)?,
                self.provider_id(&reference, &thing)?,
            ))
        });
        match found {
            Some((field, by)) if by.name != reference.column.name && fits(field, by) => {
                Some(if (self.may_look_up)(reference.name) {
                    Ok(MappedColumn {
                        lookup: Some(Lookup::new(&reference, by)),
                        ..self.plain(column, field)
                    })
                } else {
                    Err("the table that it refers to waits for this one")
                })
            }
            None if reference.is_declared && reference.column.is_generated => Some(Err(
                "it refers to your own key; write a lookup if the event has the provider's id of that row",
            )),
            _ => None,
        }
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
            let field = self.field(column).map(|(_, field)| &*field.path);
            let attempt = self
                .object
                .states
                .as_ref()
                .and_then(|states| states.attempt.as_deref());
            let kind = match self.names_id(column) {
                // An order exists before its payment attempts, whose column may be unique too.
                None if self.holds_orders
                    && is_unique(column)
                    && field.is_some()
                    && self.names_order(column) =>
                {
                    KeyKind::OwnOrder
                }
                Some(MatchStrength::ProviderPrefix) => KeyKind::ProviderId,
                Some(_) if name != "id" && is_unique(column) => KeyKind::UniqueId,
                // An upsert needs a unique index. If the entity's column has none, the rows may be its payment attempts, or its orders.
                None if is_unique(column) && field.is_some() && field == attempt => {
                    KeyKind::Attempt
                }
                None if is_unique(column) && field.is_some() && self.names_order(column) => {
                    KeyKind::OrderField
                }
                // Prefer `external_id` to the primary key, which the application then generates itself.
                Some(_) if !column.is_primary => KeyKind::Id,
                _ if column.is_primary && is_unique(column) && column.default.is_none() => {
                    KeyKind::Primary
                }
                _ if is_unique(column) && self.names_order(column) => KeyKind::OrderByName,
                _ => return None,
            };
            Some((kind, column))
        });
        ranked
            .min_by_key(|(kind, _)| *kind)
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
        if let Some(mapped) = self
            .map_reference(column)
            .filter(|_| check_name(&column.name).is_ok())
        {
            return mapped;
        }
        let is_flag = matches!(
            column.column_type,
            ColumnType::Boolean | ColumnType::Flag(_)
        );
        let is_it = |(name, _): &(&String, _)| normalize(name) == normalize(&column.name);
        let computed = self
            .object
            .computed
            .iter()
            .find(is_it)
            .map(|(_, filter)| filter)
            .filter(|_| !is_flag && !column.column_type.is_numeric());
        if let Some(filter) = self
            .object
            .flags
            .get(&column.name)
            .filter(|_| is_flag)
            .or(computed)
        {
            let is_text =
                self.starting_value(column) == Some("literal:") && !self.is_in_unique(column);
            return Ok(MappedColumn {
                is_computed: true,
                if_null: is_text.then_some(""),
                ..MappedColumn::new(&column.name, filter)
            });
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
        let minor_units =
            if self.object.is_minor(field) && column.has_decimals() {
                Some(self.object.currency_of(field).ok_or(
                    "it is sent in minor units such as cents, and its currency is unknown",
                )?)
            } else {
                None
            };
        let is_occasional = self.object.occasional.contains(&field.name);
        let if_null = match self
            .starting_value(column)
            .filter(|_| !self.is_in_unique(column))
        {
            Some("literal:") => Some(""),
            Some("literal:0") if is_occasional => Some("0"),
            _ => None,
        };
        Ok(MappedColumn {
            minor_units,
            if_null,
            is_occasional,
            ..self.plain(column, field)
        })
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

//! Matches a table's columns to an object's fields.
//!
//! A column is mapped only if the object has a field with that name and a compatible type. Every other column is
//! assumed to belong to the application, since writing it would destroy data.

use sekali_db::{ColumnType, Database, Table, TableColumn};
use sekali_engine::sources::effect::{ValuePath, check_name};
use sekali_verify::FieldKind;

use super::catalogue::{Catalogue, Reference};
use super::envelope::{RECEIVED_AT, TENANT, is_writable, time_of_change};
use super::names::{normalize, referent, things_in};
use super::object::{Field, Object};
use super::sample::SamplePayload;

pub(super) const NO_FIELD: &str = "no such field is known";

/// A column and its value source.
#[derive(Clone, Default)]
pub(super) struct MappedColumn {
    pub(super) column: String,
    /// A value source, or a jq filter.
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
    /// Whether it holds the object's state.
    pub(super) is_state: bool,
    /// Whether a new row needs a value for it.
    pub(super) is_required: bool,
    /// What is guessed about it. The text follows the column's name.
    pub(super) guess: Option<String>,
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
    /// Empty if no column is known to hold the provider's id.
    pub(super) key: Vec<MappedColumn>,
    /// Whether events only change rows, because they lack a value that a new row needs.
    pub(super) is_update: bool,
    /// What is guessed about the table as a whole.
    pub(super) guesses: Vec<String>,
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
        self.columns.len() + self.key.len()
    }

    /// Returns whether it has a key and something to write.
    pub(super) fn is_complete(&self) -> bool {
        !self.key.is_empty() && self.has_fields()
    }

    /// Returns whether it writes more than every event has.
    pub(super) fn has_fields(&self) -> bool {
        self.key.len() > 1
            || self
                .columns
                .iter()
                .any(|mapped| ![RECEIVED_AT, TENANT].contains(&&*mapped.from))
    }
}

impl MappedColumn {
    pub(super) fn new(column: &str, path: &str) -> Self {
        Self {
            column: column.to_owned(),
            from: path.to_owned(),
            ..Self::default()
        }
    }

    pub(super) fn is_computed(&self) -> bool {
        is_filter(&self.from)
    }
}

/// Returns whether a preset's text is a jq filter, and not a value source.
pub(super) fn is_filter(text: &str) -> bool {
    let may_be_template = text.starts_with('{') && !text.contains('"');
    let has_braces = text.contains('{') && !may_be_template;
    !text.starts_with("literal:") && (has_braces || text.parse::<ValuePath>().is_err())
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
pub(super) enum MatchStrength {
    Alias,
    Name,
    /// Such as `stripe_status`.
    ProviderPrefix,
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
    pub(super) sample: Option<&'a SamplePayload>,
    pub(super) object: &'a Object,
    pub(super) table: &'a Table,
}

impl Matcher<'_> {
    /// `key` has the names of the key's columns, separated by commas, if the user has chosen them.
    pub(super) fn map(&self, key: Option<&str>) -> anyhow::Result<RowMap> {
        let mut map = RowMap {
            key: self.keys(key)?,
            ..RowMap::default()
        };
        let is_key = |column: &&TableColumn| map.key.iter().any(|key| key.column == column.name);
        let (keys, others): (Vec<_>, Vec<_>) = self.table.columns.iter().partition(is_key);
        map.is_mirror = keys.first().is_some_and(|key| key.is_primary);
        let mut is_made_by_application = false;
        for column in others {
            let is_required = column.is_required_in(self.database);
            match self
                .map_state(column)
                .unwrap_or_else(|| self.map_other(column))
            {
                Ok(mapped) => map.columns.push(MappedColumn {
                    is_required,
                    ..mapped
                }),
                Err(reason) => {
                    let start = self.start(column);
                    is_made_by_application |= start
                        .as_ref()
                        .map_or(is_required, |start| start.guess.is_some());
                    match start {
                        Some(start) => map.starting.push(start),
                        None => map.unmapped.push((column.name.clone(), reason)),
                    }
                }
            }
        }
        self.finish_state(&mut map);
        if is_made_by_application && self.object.is_payment() {
            self.only_update(&mut map);
        }
        map.guesses.extend(self.guess_unwritten(&map));
        Ok(map)
    }

    /// Leaves it to the application to create a row, and to say what is due.
    fn only_update(&self, map: &mut RowMap) {
        let object = self.object;
        let shown = object
            .description
            .iter()
            .flat_map(|known| [&known.shown.amount, &known.shown.currency])
            .flatten();
        let money: Vec<&Field> = (shown
            .map(String::as_str)
            .chain(["amount", "total", "currency"]))
        .filter_map(|name| object.field(name).or_else(|| object.aliased(name)))
        .collect();
        let is_due = |mapped: &mut MappedColumn| {
            money.iter().any(|field| field.path == mapped.from)
                && !normalize(&mapped.column).contains("paid")
        };
        let own = map
            .columns
            .extract_if(.., is_due)
            .chain(map.starting.drain(..));
        map.unmapped.extend(own.map(|mapped| {
            (
                mapped.column,
                "your application sets it when it creates the row",
            )
        }));
        map.is_update = true;
    }

    /// Maps a column that is neither the key nor the state.
    fn map_other(&self, column: &TableColumn) -> Result<MappedColumn, &'static str> {
        if column.is_primary && !column.is_generated {
            return Err("it is your own key");
        }
        self.map_column(column).or_else(|reason| {
            self.tenant(column)
                .or_else(|| time_of_change(column))
                .or_else(|| self.neighbour(column))
                .ok_or(reason)
        })
    }

    /// Maps a column to a field of another object in the sample, as `repository_id` to `/repository/id`.
    fn neighbour(&self, column: &TableColumn) -> Option<MappedColumn> {
        let (outer, _) = self.object.at.trim_end_matches('/').rsplit_once('/')?;
        let field = self.sample?.fields(&format!("{outer}/")).find(|field| {
            field.name.contains('/')
                && !field.path.starts_with(&self.object.at)
                && normalize(&field.name) == normalize(&column.name)
        })?;
        let is_free =
            self.field(column).is_none() && self.catalogue.reference(self.table, column).is_none();
        (is_free && is_writable(column) && fits(&field, column)).then(|| MappedColumn {
            guess: Some(format!(
                "gets {}, which is outside of the {}",
                field.path, self.object.name
            )),
            ..self.plain(column, &field)
        })
    }

    /// Maps a required column that no event fills to the value with which a new row starts.
    fn start(&self, column: &TableColumn) -> Option<MappedColumn> {
        let name = normalize(&column.name);
        // Laravel lets it be null, but always sets it.
        let is_set_by_orm = name == "createdat"
            && column.default.is_none()
            && matches!(column.column_type, ColumnType::Timestamp { .. });
        let value = self
            .starting_value(column)
            .or(is_set_by_orm.then_some(RECEIVED_AT))?;
        let is_creation = ["creat", "insert", "received"]
            .iter()
            .any(|word| name.contains(word));
        let guessed = match value.strip_prefix("literal:") {
            Some(constant) => Some(format!("{constant:?}")),
            None if value == RECEIVED_AT && !is_creation => Some("the time of arrival".to_owned()),
            None => None,
        };
        Some(MappedColumn {
            guess: guessed.map(|value| {
                format!(
                    "starts as {value}, because the database does not know your model's default"
                )
            }),
            ..MappedColumn::new(&column.name, value)
        })
    }

    pub(super) fn plain(&self, column: &TableColumn, field: &Field) -> MappedColumn {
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

    pub(super) fn is_in_unique(&self, column: &TableColumn) -> bool {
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

    pub(super) fn field(&self, column: &TableColumn) -> Option<(MatchStrength, &Field)> {
        let (object, name) = (self.object, normalize(&column.name));
        let find = |name: &str| match object.field(name) {
            Some(field) => Some((MatchStrength::Name, field)),
            None if name == normalize(&object.name) + "id" => {
                Some((MatchStrength::Alias, object.field(&object.id)?))
            }
            None => Some((MatchStrength::Alias, object.aliased(name)?)),
        };
        name.strip_prefix(&normalize(self.provider))
            .and_then(|rest| {
                // Of a sample's object, `mux_asset_id` is the id too, whatever the table is called.
                let is_inferred_id =
                    object.types_guess.is_some() && rest.ends_with("id") && self.is_unique(column);
                let id = object.field(&object.id).map(|id| (MatchStrength::Name, id));
                match find(rest) {
                    _ if rest == "id" => id,
                    None if is_inferred_id => id,
                    found => found,
                }
            })
            .map(|(_, field)| (MatchStrength::ProviderPrefix, field))
            .or_else(|| find(&name))
    }

    /// Maps a column, or returns the reason why it stays unmapped.
    pub(super) fn map_column(&self, column: &TableColumn) -> Result<MappedColumn, &'static str> {
        if column.is_generated || !column.default.as_deref().is_none_or(is_constant) {
            return Err("the database fills it");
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
                if_null: is_text.then_some(""),
                ..MappedColumn::new(&column.name, filter)
            });
        }
        let (strength, field) = self.field(column).ok_or(NO_FIELD)?;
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
            guess: self.guess_about(column, field),
            minor_units,
            if_null,
            is_occasional,
            ..self.plain(column, field)
        })
    }
}

/// Returns whether a column's type suits a field. An integer `customer_id` cannot hold `cus_1`, so it must refer to the
/// application's own rows.
pub(super) fn fits(field: &Field, column: &TableColumn) -> bool {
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
pub(super) fn is_constant(sql: &str) -> bool {
    match sql
        .strip_prefix('\'')
        .and_then(|rest| rest.rsplit_once('\''))
    {
        Some((_, cast)) => cast.is_empty() || cast.starts_with("::"),
        None => sql.to_ascii_lowercase().parse::<bool>().is_ok() || sql.parse::<f64>().is_ok(),
    }
}

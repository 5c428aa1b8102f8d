//! Matches a table's columns to an object's fields by their names.
//!
//! A column is mapped here only if the object has a field with that name and a compatible type.
//! [`super::account`] decides what becomes of the others.

use sekali_db::{ColumnType, Database, Table, TableColumn};
use sekali_sources::{ValuePath, check_name};
use sekali_verify::FieldKind;

use super::envelope::{
    RECEIVED_AT, TENANT, is_time_of_change, is_time_of_creation, is_writable, time_of_change,
};
use super::questions::Question;
use crate::init::read::catalogue::{Catalogue, Reference};
use crate::init::read::evidence::Evidence;
use crate::init::read::names::{normalize, referent, things_in};
use crate::init::read::object::{Field, Object};
use crate::init::read::sample::SamplePayload;

pub(crate) const OWN_TIME: Unwritten = Unwritten::Own("it is the row's own time");

/// The name of the column for the whole object.
pub(crate) const DATA: &str = "data";

/// A column and its value source.
#[derive(Clone, Default)]
pub(crate) struct MappedColumn {
    pub(crate) column: String,
    /// A value source, or a jq filter.
    pub(crate) from: String,
    /// Where older versions of the API have the value.
    pub(crate) formerly: Option<String>,
    /// Where some events have a newer value.
    pub(crate) replaced_by: Option<String>,
    /// Whether the value is an amount in minor units.
    pub(crate) is_minor: bool,
    /// Where the value is after edits, if `from` does not follow them.
    pub(crate) current: Option<String>,
    pub(crate) lookup: Option<Lookup>,
    /// The value source of its currency, if minor units go into a column with decimals.
    pub(crate) minor_units: Option<String>,
    /// What a required column gets in place of null.
    /// For text that is empty, as with Django's `blank=True`.
    pub(crate) if_null: Option<&'static str>,
    /// Whether a missing field means null, and not that the value is unchanged.
    pub(crate) is_occasional: bool,
    /// Whether it holds the object's state.
    pub(crate) is_state: bool,
    /// The column's default, if that is a word.
    pub(crate) default: Option<String>,
    /// Whether a new row needs a value for it.
    pub(crate) is_required: bool,
    /// Whether it needs `unix_time = "number"`, because its rows have Unix times.
    pub(crate) needs_time_as_number: bool,
    /// A jq filter that converts the value, such as to another letter case.
    pub(crate) translation: Option<String>,
    /// What is still open about it.
    pub(crate) question: Option<Question>,
    /// What the rows show, or that the user has chosen it. `None` if only its name speaks for it.
    pub(crate) evidence: Option<String>,
    /// A value from the user's data. Only a question at a terminal may show it.
    pub(crate) real_value: Option<String>,
}

/// Why no event writes a column.
#[derive(Clone)]
pub(crate) enum Unwritten {
    /// It is clearly the application's, for this reason.
    Own(&'static str),
    /// It has a question of its own.
    Asked(Question),
    /// No field is likely. One question names all such columns of a table.
    NoLikelyField,
    /// A new row needs it. The question about `kind = "update"` names it.
    SetAtCreation,
}

impl Unwritten {
    pub(crate) fn asked(doubt: impl Into<String>) -> Self {
        Self::Asked(Question::new(doubt))
    }
}

/// How the provider's id of another object becomes the key of its row.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Lookup {
    pub(crate) table: String,
    pub(crate) by: String,
    pub(crate) take: String,
    /// Whether `by` has the unique index that a lookup needs.
    pub(crate) is_indexed: bool,
}

/// How events write a table.
#[derive(Default)]
pub(crate) struct RowMap {
    /// Empty if no column is known to hold the provider's id.
    pub(crate) key: Vec<MappedColumn>,
    /// Whether events only change rows, because the application creates them.
    pub(crate) is_update: bool,
    /// What is guessed about the table as a whole.
    pub(crate) guesses: Vec<String>,
    /// Whether the rows mirror the provider's objects, rather than being application rows that
    /// refer to them.
    pub(crate) is_mirror: bool,
    pub(crate) columns: Vec<MappedColumn>,
    /// The required columns that no event fills, each with the value that a new row starts with.
    pub(crate) starting: Vec<MappedColumn>,
    /// The remaining columns, each with the reason why it is not mapped.
    pub(crate) unmapped: Vec<(String, Unwritten)>,
}

impl RowMap {
    /// Returns how many columns are matched to the object's fields.
    pub(crate) fn fit(&self) -> usize {
        let by_likeness = |mapped: &&MappedColumn| {
            mapped
                .question
                .as_ref()
                .is_some_and(|question| question.is_by_likeness)
        };
        let written = self.columns.iter().chain(&self.key);
        written.filter(|mapped| !by_likeness(mapped)).count()
    }

    /// Returns whether it has a key and something to write.
    pub(crate) fn is_complete(&self) -> bool {
        !self.key.is_empty() && self.has_fields()
    }

    /// Returns whether it writes more than every event has.
    pub(crate) fn has_fields(&self) -> bool {
        self.key.len() > 1
            || self
                .columns
                .iter()
                .any(|mapped| ![RECEIVED_AT, TENANT].contains(&&*mapped.from))
    }
}

impl MappedColumn {
    pub(crate) fn new(column: &str, path: &str) -> Self {
        Self {
            column: column.to_owned(),
            from: path.to_owned(),
            ..Self::default()
        }
    }

    /// Adds a question whose only answer is this mapping.
    pub(crate) fn doubted(self, doubt: impl Into<String>) -> Self {
        Self {
            question: Some(Question::new(doubt)),
            ..self
        }
    }

    pub(crate) fn is_computed(&self) -> bool {
        is_filter(&self.from)
    }
}

/// Returns whether a preset's text is a jq filter, and not a value source.
pub(crate) fn is_filter(text: &str) -> bool {
    let may_be_template = text.starts_with('{') && !text.contains('"');
    let has_braces = text.contains('{') && !may_be_template;
    !text.starts_with("literal:") && (has_braces || text.parse::<ValuePath>().is_err())
}

impl Lookup {
    pub(crate) fn new(reference: &Reference<'_>, by: &TableColumn) -> Self {
        Self {
            table: reference.name.to_owned(),
            by: by.name.clone(),
            take: reference.column.name.clone(),
            is_indexed: reference.table.is_unique(std::slice::from_ref(&by.name)),
        }
    }

    /// Returns `None` if `by` is the referenced column itself, whose value needs no lookup.
    pub(super) fn if_needed(reference: &Reference<'_>, by: &TableColumn) -> Option<Self> {
        if by.name == reference.column.name {
            return None;
        }
        Some(Self::new(reference, by))
    }
}

/// How well a column's name matches a field, from weakest to strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MatchStrength {
    Alias,
    Name,
    /// Such as `stripe_status`.
    ProviderPrefix,
}

/// Matches the columns of an existing table to the fields of an object.
#[derive(Clone, Copy)]
pub(crate) struct Matcher<'a> {
    pub(crate) catalogue: &'a Catalogue,
    pub(crate) database: &'a Database,
    /// Returns whether the rows of a table may be looked up.
    /// They may not if they wait for this table's rows.
    pub(crate) may_look_up: &'a dyn Fn(&str) -> bool,
    pub(crate) provider: &'a str,
    /// Whether the table's name says that its rows are the shop's orders, and not the provider's
    /// own.
    pub(crate) holds_orders: bool,
    pub(crate) sample: Option<&'a SamplePayload>,
    pub(crate) object: &'a Object,
    pub(crate) name: &'a str,
    pub(crate) table: &'a Table,
    /// What the table's rows show, if they were compared with objects.
    pub(crate) evidence: Option<&'a Evidence>,
}

impl Matcher<'_> {
    /// Maps a column that is not in the key, or returns why its name is not enough.
    pub(crate) fn map_by_name(&self, column: &TableColumn) -> Result<MappedColumn, Unwritten> {
        if let Some(state) = self.map_state(column) {
            return state;
        }
        if column.is_primary {
            return Err(Unwritten::Own("it is your own key"));
        }

        self.map_column(column)
            .or_else(|why| match self.tenant(column) {
                Some(tenant) => Ok(tenant),
                None => self.without_field(column, why),
            })
    }

    /// Decides about a column that no field fills.
    /// It stays unwritten for the reason `why`, unless it is for a time of the row itself.
    pub(crate) fn without_field(
        &self,
        column: &TableColumn,
        why: Unwritten,
    ) -> Result<MappedColumn, Unwritten> {
        let is_own_time = is_time_of_creation(column) || is_time_of_change(column);
        time_of_change(column).ok_or(if is_own_time { OWN_TIME } else { why })
    }

    /// Maps a column to a field, with all that the preset knows about that field.
    /// Returns `None` if its currency is needed and unknown.
    pub(crate) fn fill(&self, column: &TableColumn, field: &Field) -> Option<MappedColumn> {
        let mut mapped = self.plain(column, field);
        if mapped.is_minor && column.has_decimals() {
            mapped.minor_units = Some(self.object.currency_of(field)?);
        }

        mapped.is_occasional = self.object.occasional.contains(&field.name);
        mapped.if_null = match self.starting_value(column) {
            _ if self.is_in_unique(column) => None,
            Some("literal:") => Some(""),
            Some("literal:0") if mapped.is_occasional => Some("0"),
            _ => None,
        };
        Some(mapped)
    }

    /// Maps a column to a jq filter.
    pub(crate) fn compute(&self, column: &TableColumn, filter: &str) -> MappedColumn {
        let is_text = self.starting_value(column) == Some("literal:") && !self.is_in_unique(column);
        MappedColumn {
            if_null: if is_text { Some("") } else { None },
            ..MappedColumn::new(&column.name, filter)
        }
    }

    pub(crate) fn column(&self, name: &str) -> Option<&TableColumn> {
        self.table.columns.iter().find(|column| column.name == name)
    }

    pub(crate) fn plain(&self, column: &TableColumn, field: &Field) -> MappedColumn {
        let object = self.object;
        MappedColumn {
            formerly: object.related(&object.formerly, field),
            replaced_by: object.replaced_by.get(&field.name).cloned(),
            is_minor: object.is_minor(field),
            current: object.related(&object.current, field),
            ..MappedColumn::new(&column.name, &field.path)
        }
    }

    pub(crate) fn is_in_unique(&self, column: &TableColumn) -> bool {
        self.table
            .unique
            .iter()
            .any(|index| index.columns.contains(&column.name))
    }

    pub(crate) fn starting_value(&self, column: &TableColumn) -> Option<&'static str> {
        let is_own = check_name(&column.name).is_ok()
            && self.catalogue.reference(self.table, column).is_none();
        // SQLite allows null in a primary key.
        let is_required = column.is_required_in(self.database)
            || (column.is_primary && column.default.is_none() && !column.is_generated);
        if !is_own || !is_required {
            return None;
        }
        column.starting_value()
    }

    /// Finds the column in which a referred table keeps the provider's id of a `thing`.
    pub(crate) fn provider_id<'c>(
        &self,
        reference: &Reference<'c>,
        thing: &str,
    ) -> Option<&'c TableColumn> {
        let provider = normalize(self.provider);
        let names_by_rank = [
            format!("{provider}{thing}id"),
            format!("{provider}id"),
            format!("{thing}id"),
            "externalid".to_owned(),
            "providerid".to_owned(),
        ];

        let is_usable = |column: &&TableColumn| {
            reference
                .table
                .is_unique(std::slice::from_ref(&column.name))
                && is_writable(column)
        };
        names_by_rank.iter().find_map(|name| {
            let mut usable = reference.table.columns.iter().filter(is_usable);
            usable.find(|column| normalize(&column.name) == *name)
        })
    }

    /// Lists a lookup for each other column of the table that a column refers to, if that is unique
    /// or holds text.
    pub(crate) fn possible_lookups(&self, column: &TableColumn) -> Vec<Lookup> {
        let Some(reference) = self.catalogue.reference(self.table, column) else {
            return Vec::new();
        };
        if !(self.may_look_up)(reference.name) {
            return Vec::new();
        }

        let is_other_key = |by: &&TableColumn| {
            let is_unique = reference.table.is_unique(std::slice::from_ref(&by.name));
            let is_text = matches!(by.column_type, ColumnType::Text { .. });
            by.name != reference.column.name && is_writable(by) && (is_unique || is_text)
        };
        let others = reference.table.columns.iter().filter(is_other_key);
        others.map(|by| Lookup::new(&reference, by)).collect()
    }

    /// Maps a column that refers to another table.
    /// Returns `None` if it holds the provider's id as it is.
    fn map_reference(&self, column: &TableColumn) -> Option<Result<MappedColumn, Unwritten>> {
        let reference = self.catalogue.reference(self.table, column)?;

        // `users.stripe_customer_id` shows that a `user_id` is found by the customer.
        let provider = normalize(self.provider);
        let stored =
            reference.table.columns.iter().filter_map(|column| {
                Some(referent(&column.name)?.strip_prefix(&provider)?.to_owned())
            });
        let in_table_name = things_in(reference.name)
            .into_iter()
            .map(|thing| normalize(&thing));
        let things = referent(&column.name)
            .into_iter()
            .chain(in_table_name)
            .chain(stored);

        let found = things.filter(|thing| !thing.is_empty()).find_map(|thing| {
            let field = self.object.reference(&thing)?;
            let by = self.provider_id(&reference, &thing)?;
            Some((field, by))
        });

        match found {
            Some((field, by)) if by.name != reference.column.name && fits(field, by) => {
                if !(self.may_look_up)(reference.name) {
                    return Some(Err(Unwritten::asked(
                        "is not written, because it refers to a table whose events already wait \
                         for this table's rows",
                    )));
                }
                Some(Ok(MappedColumn {
                    lookup: Some(Lookup::new(&reference, by)),
                    ..self.plain(column, field)
                }))
            }
            None if reference.is_declared && reference.column.is_generated => {
                Some(Err(Unwritten::NoLikelyField))
            }
            _ => None,
        }
    }

    pub(crate) fn field(&self, column: &TableColumn) -> Option<(MatchStrength, &Field)> {
        let object = self.object;
        let name = normalize(&column.name);
        let find = |name: &str| match object.field(name) {
            Some(field) => Some((MatchStrength::Name, field)),
            None if name == normalize(&object.name) + "id" => {
                Some((MatchStrength::Alias, object.field(&object.id)?))
            }
            None => Some((MatchStrength::Alias, object.aliased(name)?)),
        };

        if let Some(rest) = name.strip_prefix(&normalize(self.provider)) {
            // Of a sample's object, `mux_asset_id` is the id too, whatever the table is called.
            let is_inferred_id =
                object.types_guess.is_some() && rest.ends_with("id") && self.is_unique(column);
            let id = object.field(&object.id);
            let field = match find(rest) {
                _ if rest == "id" => id,
                Some((_, field)) => Some(field),
                None if is_inferred_id => id,
                None => None,
            };
            if let Some(field) = field {
                return Some((MatchStrength::ProviderPrefix, field));
            }
        }

        find(&name)
    }

    /// Maps a JSON column `data` to the whole object, unless the object has a field of that name or
    /// the rows hold something else.
    pub(crate) fn whole_object(&self, column: &TableColumn) -> Option<MappedColumn> {
        let object = self.object;
        let members = object
            .description
            .iter()
            .filter_map(|known| known.members.get(&object.at));
        let has_such_field =
            object.field(DATA).is_some() || members.flatten().any(|name| name == DATA);
        let is_refuted = self
            .evidence
            .is_some_and(|evidence| evidence.has_other_data);

        let is_data = normalize(&column.name) == DATA && column.column_type == ColumnType::Json;
        let is_whole = is_data && object.at.starts_with('/') && !has_such_field && !is_refuted;
        if !is_whole {
            return None;
        }
        Some(MappedColumn::new(
            &column.name,
            object.at.trim_end_matches('/'),
        ))
    }

    /// Finds the jq filter that the preset has for a column of this name and type.
    fn preset_filter(&self, column: &TableColumn) -> Option<&String> {
        if is_flag(column) {
            return self.object.flags.get(&column.name);
        }
        if column.column_type.is_numeric() {
            return None;
        }

        let mut computed = self.object.computed.iter();
        let (_, filter) = computed.find(|(name, _)| normalize(name) == normalize(&column.name))?;
        Some(filter)
    }

    /// Maps a column, or returns the reason why it stays unmapped.
    pub(crate) fn map_column(&self, column: &TableColumn) -> Result<MappedColumn, Unwritten> {
        if column.is_generated {
            return Err(Unwritten::Own("the database fills it"));
        }
        if check_name(&column.name).is_err() {
            return Err(Unwritten::asked(
                "is not written, because its name is not allowed in an effect",
            ));
        }

        // Other times are often the provider's despite `default now()`, as a subscription's
        // `current_period_end` is.
        let is_set_by_database = !column.default.as_deref().is_none_or(is_constant);
        let is_own_time = ["createdat", "updatedat"].contains(&&*normalize(&column.name));
        if is_set_by_database && is_own_time {
            return Err(OWN_TIME);
        }

        if let Some(mapped) = self.map_reference(column) {
            return mapped;
        }
        if let Some(filter) = self.preset_filter(column) {
            return Ok(self.compute(column, filter));
        }
        if let Some(whole) = self.whole_object(column) {
            return Ok(whole);
        }

        let (strength, field) = self.field(column).ok_or(Unwritten::NoLikelyField)?;
        if !fits(field, column) {
            return Err(Unwritten::asked(format!(
                "is not written, because its type cannot hold {}",
                field.path
            )));
        }

        // If the table has `stripe_status` or `payment_status`, a plain `status` belongs to the
        // application.
        let has_better_column = self.table.columns.iter().any(|other| {
            self.field(other).is_some_and(|(other_strength, same)| {
                same.path == field.path
                    && (other_strength, other.name.len()) > (strength, column.name.len())
            })
        });
        if has_better_column {
            return Err(Unwritten::NoLikelyField);
        }

        let mapped = self.fill(column, field).ok_or_else(|| {
            Unwritten::asked(format!(
                "is not written, because {} is in minor units such as cents, and its currency is \
                 unknown",
                field.path
            ))
        })?;
        self.with_doubts(column, field, mapped)
    }
}

/// Returns whether a column's type suits a field.
/// An integer `customer_id` cannot hold `cus_1`, so it must refer to the application's own rows.
pub(crate) fn fits(field: &Field, column: &TableColumn) -> bool {
    match (field.kind, &column.column_type) {
        (kind, ColumnType::Enum(_)) => matches!(kind, Some(FieldKind::Text) | None),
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
pub(crate) fn is_constant(sql: &str) -> bool {
    match sql
        .strip_prefix('\'')
        .and_then(|rest| rest.rsplit_once('\''))
    {
        Some((_, cast)) => cast.is_empty() || cast.starts_with("::"),
        None => sql.to_ascii_lowercase().parse::<bool>().is_ok() || sql.parse::<f64>().is_ok(),
    }
}

pub(crate) fn is_flag(column: &TableColumn) -> bool {
    matches!(
        column.column_type,
        ColumnType::Boolean | ColumnType::Flag(_)
    )
}

pub(crate) fn holds_times(column: &TableColumn) -> bool {
    matches!(
        column.column_type,
        ColumnType::Timestamp { .. } | ColumnType::Date
    )
}

/// Returns a column's default as the column would show it, if that is a constant.
pub(crate) fn constant_default(column: &TableColumn) -> Option<&str> {
    let sql = column.default.as_deref().filter(|sql| is_constant(sql))?;
    let text = sql
        .strip_prefix('\'')
        .and_then(|rest| rest.rsplit_once('\''));
    Some(text.map_or(sql, |(text, _)| text))
}

/// Returns a column's default, if that is a word.
pub(crate) fn default_word(column: &TableColumn) -> Option<String> {
    constant_default(column)
        .filter(|text| text.contains(char::is_alphabetic))
        .map(str::to_owned)
}

//! Reads the types of a write's columns from the database catalogue, and converts rows to those
//! types.

use std::borrow::Cow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_model::warning::{Warning, WarningCode};

use super::wrong_unit::WrongUnit;
use super::{TableWriter, WriteKind};
use crate::catalogue::describe::{Table, TableColumn, read_columns, read_table};
use crate::conn::Conn;
use crate::conn::dialect::vendor;
use crate::convert::{Cell, ColumnType, Conversion, Converter, Likeness, Vendor, likeness};
use crate::epoch::epoch;
use crate::error::{DbError, Result};
use crate::value::Value;

/// How long a table's description is cached. A [`TableWatch`](crate::TableWatch) invalidates it as
/// soon as the table changes. But commands have no watch, and a watch does not see every new index.
const CACHE_TTL: Duration = Duration::from_secs(10);

/// The time and the epoch at which the reading of a table's description began.
#[derive(Clone, Copy, Debug)]
struct ReadAt {
    instant: Instant,
    epoch: u64,
}

impl ReadAt {
    fn now() -> Self {
        Self {
            instant: Instant::now(),
            epoch: epoch(),
        }
    }

    fn is_current(self) -> bool {
        self.epoch == epoch() && self.instant.elapsed() < CACHE_TTL
    }
}

/// A column that a write fills.
#[derive(Debug, PartialEq, Eq)]
struct TargetColumn {
    name: String,
    /// Where the column's value comes from.
    value_source: String,
    declared: String,
    column_type: ColumnType,
    /// Whether the column is part of the write's key.
    is_key: bool,
    is_nullable: bool,
    /// Whether a new row needs a value for the column.
    is_required: bool,
    /// The column's default, as SQL.
    default: Option<String>,
    /// Whether the default replaces a null.
    /// It does if the column is optional in the effect, and `not null` with a default in the table.
    replaces_null: bool,
    /// Whether a Unix time is converted to text, although SQLite would accept the number.
    spells_time: bool,
}

impl TargetColumn {
    fn convert(&self, converter: Converter<'_>, cell: &Cell) -> Conversion {
        let conversion = if self.is_key {
            converter.convert_key(cell, &self.column_type)
        } else if self.spells_time
            && let Some(text) = converter.spell_unix_time(cell, &self.column_type)
        {
            Conversion::Becomes(Cell::Text(text))
        } else {
            converter.convert(cell, &self.column_type)
        };

        match conversion {
            // A required column has no default to reset to.
            _ if *cell == Cell::Default && self.is_required => Conversion::Becomes(Cell::Keep),
            _ if *cell == Cell::Null && self.replaces_null => Conversion::Becomes(Cell::Default),
            Conversion::Becomes(Cell::Null) if self.replaces_null => {
                Conversion::Becomes(Cell::Default)
            }
            // SQLite keeps any value as it is, whatever the column's type.
            Conversion::Refused(_) if converter.vendor == Vendor::Sqlite => Conversion::Doubtful,
            // For a null, MySQL would make up a number or a time.
            Conversion::Becomes(Cell::Null) if !self.is_nullable => Conversion::Doubtful,
            conversion => conversion,
        }
    }

    fn describe(&self, cell: &Cell) -> String {
        format!(
            "column {} ({}) got {cell} from {}",
            self.name, self.declared, self.value_source
        )
    }

    /// Returns whether the column's type and name suggest that it holds amounts such as 19.99.
    fn holds_main_units(&self) -> bool {
        let name = self.name.to_ascii_lowercase();
        self.column_type.has_decimals(&self.declared)
            && !name.contains("cents")
            && !name.contains("minor")
    }

    /// Describes the column if it holds amounts such as 19.99, and gets them in minor units.
    fn wrong_unit(&self, table: &str, samples: &[ExpectedValue]) -> Option<WrongUnit> {
        (self.holds_main_units() && is_in_minor_units(samples)).then(|| WrongUnit {
            table: table.to_owned(),
            column: self.name.clone(),
            message: format!(
                "{} is in minor units such as cents, so {table}.{} ({}) gets 1999 for 19.99; add \
                 minor_units with the path of the currency",
                self.value_source, self.name, self.declared
            ),
        })
    }

    /// Returns whether the column refuses every value like the sample, or `None` if the sample has
    /// no type.
    fn never_accepts(&self, converter: Converter<'_>, sample: &ExpectedValue) -> Option<bool> {
        let (ExpectedValue::Constant(cell) | ExpectedValue::Like(cell)) = sample else {
            return None;
        };

        let conversion = converter.convert(cell, &self.column_type);
        let is_never_accepted = match (&self.column_type, conversion) {
            // The sample is only an example. A real value may be shorter, or a valid enum label.
            (ColumnType::Text { .. } | ColumnType::Enum(_), _)
                if matches!(sample, ExpectedValue::Like(Cell::Text(_) | Cell::Int(_))) =>
            {
                false
            }
            (ColumnType::Enum(labels), Conversion::Doubtful) => !labels.iter().any(|label| {
                cell.to_text()
                    .is_some_and(|text| text.eq_ignore_ascii_case(label))
            }),
            (
                ColumnType::Integer(_)
                | ColumnType::Number { .. }
                | ColumnType::Boolean
                | ColumnType::Flag(_),
                Conversion::Doubtful,
            )
            | (_, Conversion::Refused(_)) => true,
            _ => false,
        };
        Some(is_never_accepted)
    }
}

/// A value that a column may get, as far as that is known before any event arrives.
#[derive(Clone, Debug)]
pub enum ExpectedValue {
    /// Exactly this value.
    Constant(Cell),
    /// A value of this kind.
    Like(Cell),
    /// An amount in minor units, such as cents. That says nothing about its type.
    MinorUnits,
}

/// The columns that a write fills, in the order of a row's values.
#[derive(Debug)]
struct TargetColumns {
    columns: Vec<TargetColumn>,
    /// The columns that a new row needs a value for, and that the write does not fill.
    unfilled: Vec<String>,
    read_at: ReadAt,
}

/// What was last read about a write's table.
#[derive(Clone, Debug, Default)]
pub(super) struct TargetCache {
    targets: Arc<Mutex<Option<Arc<TargetColumns>>>>,
    table: Arc<Mutex<Option<DescribedTable>>>,
}

/// A table's description, and when it was read.
type DescribedTable = (Arc<Table>, ReadAt);

impl TargetCache {
    fn lock(&self) -> MutexGuard<'_, Option<Arc<TargetColumns>>> {
        self.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn table(&self) -> MutexGuard<'_, Option<DescribedTable>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn forget(&self) {
        (*self.lock(), *self.table()) = (None, None);
    }
}

/// Normalises the values of a write's columns, so that equal values have equal text.
pub struct KeySpeller<'o> {
    targets: Arc<TargetColumns>,
    converter: Converter<'o>,
}

impl KeySpeller<'_> {
    /// Returns the canonical text of a value in the column with this index, or `None` for null.
    pub fn spell(&self, column: usize, cell: &Cell) -> Option<String> {
        self.converter
            .spell(cell, &self.targets.columns[column].column_type)
    }

    /// Returns whether a new row needs a value for the column with this index.
    pub fn is_required(&self, column: usize) -> bool {
        self.targets.columns[column].is_required
    }

    /// Returns whether the column with this index takes only numbers, times or booleans.
    pub fn refuses_words(&self, column: usize) -> bool {
        let column_type = &self.targets.columns[column].column_type;
        column_type.is_numeric()
            || matches!(
                column_type,
                ColumnType::Boolean
                    | ColumnType::Flag(_)
                    | ColumnType::Date
                    | ColumnType::Timestamp { .. }
            )
    }

    /// Returns whether the column with this index may be set to null.
    pub fn is_nullable(&self, column: usize) -> bool {
        self.targets.columns[column].is_nullable
    }
}

/// A row whose values are converted to the types of their columns.
#[derive(Clone)]
pub struct ConvertedRow<'c> {
    targets: Arc<TargetColumns>,
    received: Cow<'c, [Cell]>,
    conversions: Vec<Conversion>,
    /// Whether the write only updates an existing row.
    /// If there is none, the write's outcome reports the row as absent.
    pub must_exist: bool,
    /// Whether the row's version is only checked, and not written.
    pub keeps_version: bool,
}

impl<'c> ConvertedRow<'c> {
    fn new(
        targets: Arc<TargetColumns>,
        received: Cow<'c, [Cell]>,
        converter: Converter<'_>,
        kind: WriteKind,
    ) -> Self {
        let conversions = targets
            .columns
            .iter()
            .zip(&*received)
            .map(|(target, cell)| target.convert(converter, cell))
            .collect();
        Self {
            targets,
            received,
            conversions,
            must_exist: kind == WriteKind::Update,
            keeps_version: false,
        }
    }

    /// Fails with a text that names every value that is refused.
    fn check(&self) -> Result<(), String> {
        let refusals: Vec<String> = self
            .columns()
            .filter_map(|((target, cell), conversion)| match conversion {
                Conversion::Refused(why) => Some(format!("{}, but {why}", target.describe(cell))),
                _ => None,
            })
            .collect();
        if refusals.is_empty() {
            Ok(())
        } else {
            Err(refusals.join("; "))
        }
    }

    fn columns(&self) -> impl Iterator<Item = ((&TargetColumn, &Cell), &Conversion)> {
        self.targets
            .columns
            .iter()
            .zip(&*self.received)
            .zip(&self.conversions)
    }

    /// Returns the converted value of a column.
    pub fn cell(&self, column: usize) -> &Cell {
        match &self.conversions[column] {
            Conversion::Becomes(converted) => converted,
            _ => &self.received[column],
        }
    }

    /// Compares the value of a column with the text of a stored one.
    pub fn likeness(&self, column: usize, stored: Option<&str>) -> Likeness {
        let target = &self.targets.columns[column];
        match self.cell(column) {
            // For a null, MySQL may make up a number or a time.
            Cell::Null if !target.is_nullable => Likeness::Unknown,
            cell => likeness(&target.column_type, &target.declared, cell, stored),
        }
    }

    pub(super) fn column_type(&self, column: usize) -> &ColumnType {
        &self.targets.columns[column].column_type
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = &Cell> {
        (0..self.conversions.len()).map(|column| self.cell(column))
    }

    /// Returns the values to bind, with null for a column that gets none.
    pub fn values(&self) -> impl Iterator<Item = Value<'_>> {
        self.cells().map(Cell::as_value)
    }

    /// Returns whether a column holds text.
    pub(super) fn is_text(&self, column: usize) -> bool {
        matches!(
            self.targets.columns[column].column_type,
            ColumnType::Text { .. }
        )
    }

    /// Returns a column's default, as SQL.
    pub(super) fn default(&self, column: usize) -> &str {
        self.targets.columns[column]
            .default
            .as_deref()
            .unwrap_or("null")
    }

    /// Lists the columns that a new row needs and this row lacks.
    pub fn lacking(&self) -> impl Iterator<Item = &str> {
        self.targets
            .columns
            .iter()
            .zip(self.cells())
            .filter(|(target, cell)| target.is_required && !cell.is_value())
            .map(|(target, _)| &target.name)
            .chain(&self.targets.unfilled)
            .map(String::as_str)
    }

    /// Returns whether a database's message is about a column that the row lacks, and not about one
    /// that it sets to null.
    pub fn lacks_column_named_in(&self, message: &str) -> bool {
        message
            .split(['\'', '"', '.'])
            .any(|word| self.lacking().any(|name| name.eq_ignore_ascii_case(word)))
    }

    /// Returns whether the row may be inserted and has every required column.
    pub fn is_insertable(&self) -> bool {
        !self.must_exist && self.lacking().next().is_none()
    }

    /// Returns whether a plain upsert can write the row: it may be inserted, and has a value for
    /// each of the write's columns.
    pub(super) fn is_whole(&self) -> bool {
        self.is_insertable() && self.cells().all(Cell::is_value)
    }

    /// Describes the row's key, for messages.
    pub fn describe_key(&self) -> String {
        let keys = self.columns().filter(|((target, _), _)| target.is_key);
        let pairs: Vec<String> = keys
            .map(|((target, cell), _)| format!("{} = {cell}", target.name))
            .collect();
        pairs.join(" and ")
    }

    /// Returns whether a database's message may be about one of the row's doubtful values.
    pub fn is_quoted_in(&self, message: &str) -> bool {
        self.columns().any(|((_, cell), conversion)| {
            *conversion == Conversion::Doubtful
                && (!message.contains(['\'', '"'])
                    || cell.to_text().is_some_and(|text| message.contains(&*text)))
        })
    }

    /// Adds the values that may have caused the database's error to its message.
    pub fn explain(&self, message: &str) -> String {
        let mut explained = message.to_owned();
        // MySQL quotes the converted value, but redaction only recognises a private value as the
        // sender wrote it.
        for ((_, cell), conversion) in self.columns() {
            if let Conversion::Becomes(Cell::Text(converted)) = conversion {
                explained = explained.replace(&format!("'{converted}'"), &cell.to_string());
            }
        }
        [vec![explained], self.likely_causes(message)]
            .concat()
            .join("; ")
    }

    /// Describes the values that may have caused an error.
    ///
    /// These are the values whose column the message quotes, and the doubtful values that it
    /// quotes. If there are none, all doubtful values are described.
    fn likely_causes(&self, message: &str) -> Vec<String> {
        let quoted: Vec<&str> = message.split(['\'', '"', '`']).collect();
        let is_doubtful = |target: &TargetColumn, conversion: &Conversion| {
            *conversion == Conversion::Doubtful
                || matches!(target.column_type, ColumnType::Array(_))
        };

        let mut candidates: Vec<_> = self
            .columns()
            .filter(|((target, cell), conversion)| {
                quoted.contains(&&*target.name)
                    || (is_doubtful(target, conversion)
                        && cell.to_text().is_some_and(|text| quoted.contains(&&*text)))
            })
            .collect();
        if candidates.is_empty() {
            candidates.extend(
                self.columns()
                    .filter(|((target, _), conversion)| is_doubtful(target, conversion)),
            );
        }

        candidates
            .iter()
            .map(|((target, cell), _)| target.describe(cell))
            .collect()
    }
}

impl TableWriter {
    /// Converts a row. The inner error names every value that is refused.
    pub async fn convert<'c>(
        &self,
        conn: &mut Conn<'_>,
        cells: Cow<'c, [Cell]>,
        time_offset: Option<&str>,
    ) -> Result<Result<ConvertedRow<'c>, String>, DbError> {
        let KeySpeller { targets, converter } = self.speller(conn, time_offset).await?;
        let mut row = ConvertedRow::new(targets, cells, converter, self.kind);
        Ok(self.confirm(conn, &mut row, converter).await?.map(|()| row))
    }

    /// Replaces the value of one column in a converted row.
    /// The inner error is as in [`Self::convert`].
    pub async fn replace(
        &self,
        conn: &mut Conn<'_>,
        row: &mut ConvertedRow<'_>,
        (column, cell): (usize, Cell),
        time_offset: Option<&str>,
    ) -> Result<Result<(), String>, DbError> {
        let converter = Converter {
            vendor: vendor(conn),
            time_offset,
        };
        row.conversions[column] = row.targets.columns[column].convert(converter, &cell);
        row.received.to_mut()[column] = cell;
        self.confirm(conn, row, converter).await
    }

    /// Converts a row again with freshly read types, if one of its values is refused.
    /// A refusal is final, so it must not be based on cached types.
    async fn confirm(
        &self,
        conn: &mut Conn<'_>,
        row: &mut ConvertedRow<'_>,
        converter: Converter<'_>,
    ) -> Result<Result<(), String>, DbError> {
        if row.check().is_ok() {
            return Ok(Ok(()));
        }

        let fresh = self.refresh(conn).await?;
        *row = ConvertedRow {
            must_exist: row.must_exist,
            keeps_version: row.keeps_version,
            ..ConvertedRow::new(
                fresh,
                std::mem::take(&mut row.received),
                converter,
                self.kind,
            )
        };
        Ok(row.check())
    }

    /// Returns a [`KeySpeller`] for the write's columns.
    pub async fn speller<'o>(
        &self,
        conn: &mut Conn<'_>,
        time_offset: Option<&'o str>,
    ) -> Result<KeySpeller<'o>, DbError> {
        let targets = match self.cached() {
            Some(cached) => cached,
            None => self.refresh(conn).await?,
        };
        let vendor = vendor(conn);
        Ok(KeySpeller {
            targets,
            converter: Converter {
                vendor,
                time_offset,
            },
        })
    }

    /// Returns the description of the write's table.
    /// The description is empty if there is no such table.
    pub async fn described_table(&self, conn: &mut Conn<'_>) -> Result<Arc<Table>, DbError> {
        let cached = self.targets.table().clone();
        if let Some((table, _)) = cached.filter(|(_, read_at)| read_at.is_current()) {
            return Ok(table);
        }
        let read_at = ReadAt::now();
        let table = Arc::new(read_table(conn, self.table()).await?.unwrap_or_default());
        *self.targets.table() = Some((table.clone(), read_at));
        Ok(table)
    }

    fn cached(&self) -> Option<Arc<TargetColumns>> {
        let cached = self.targets.lock().clone();
        cached.filter(|cached| cached.read_at.is_current())
    }

    async fn refresh(&self, conn: &mut Conn<'_>) -> Result<Arc<TargetColumns>, DbError> {
        let fresh = Arc::new(self.read_targets(conn).await?);
        let former = self.targets.lock().replace(fresh.clone());
        if let Conn::Postgres { types, .. } = conn
            && former.is_none_or(|former| former.columns != fresh.columns)
        {
            types.forget();
        }
        Ok(fresh)
    }

    /// Warns about each column that accepts none of its samples, or would misread them.
    /// A column without samples may get any value.
    pub(super) async fn type_mismatches(
        &self,
        conn: &mut Conn<'_>,
        samples: &[Vec<ExpectedValue>],
    ) -> Result<Vec<Warning>, DbError> {
        let converter = Converter {
            vendor: vendor(conn),
            time_offset: None,
        };

        let mut warnings = Vec::new();
        for (target, samples) in self.read_targets(conn).await?.columns.iter().zip(samples) {
            let from = &target.value_source;
            let column = format!(
                "{}.{} ({})",
                self.columns.table, target.name, target.declared
            );

            warnings.extend(target.wrong_unit(self.table(), samples).map(Warning::from));

            let refusals: Vec<bool> = samples
                .iter()
                .filter_map(|sample| target.never_accepts(converter, sample))
                .collect();
            let advice = if target.column_type == ColumnType::Computed {
                "the database computes the column, so remove it from the effect"
            } else if !refusals.is_empty() && !refusals.contains(&false) {
                "map another field, or change the column's type"
            } else {
                continue;
            };
            let message = format!("{from} never fits {column}; {advice}");
            warnings.push(Warning::new(WarningCode::TypeMismatch, message));
        }
        Ok(warnings)
    }

    /// Lists the columns that would get an amount in the wrong unit, by their present types.
    pub(super) async fn wrong_units(
        &self,
        conn: &mut Conn<'_>,
        samples: &[Vec<ExpectedValue>],
    ) -> Result<Vec<WrongUnit>, DbError> {
        let targets = self.read_targets(conn).await?;
        let columns = targets.columns.iter().zip(samples);
        Ok(columns
            .filter_map(|(target, samples)| target.wrong_unit(self.table(), samples))
            .collect())
    }

    async fn read_targets(&self, conn: &mut Conn<'_>) -> Result<TargetColumns, DbError> {
        let written = &self.columns;
        let vendor = vendor(conn);
        let read_at = ReadAt::now();
        let existing = read_columns(conn, &written.table).await?;

        // The database reports a missing column when the row is written.
        let missing = TableColumn::default();
        let target = |(name, value_source): (&String, &String)| {
            let column = existing
                .iter()
                .find(|column| column.is_named(name, vendor))
                .unwrap_or(&missing);
            let is_key = written.keys.contains(name);
            let is_assigned = !self.kind.deletes() && !is_key;
            TargetColumn {
                name: name.clone(),
                value_source: value_source.clone(),
                declared: column.declared.clone(),
                column_type: if column.is_computed && is_assigned {
                    ColumnType::Computed
                } else {
                    column.column_type.clone()
                },
                is_key,
                // A null key would find no row, and each event would add one.
                is_nullable: column.is_nullable && is_assigned,
                // An enum's implicit default on MySQL does not count: it applies to inserts, but an
                // update cannot use it.
                is_required: !column.is_nullable
                    && column.default.is_none()
                    && !column.is_generated,
                default: column.default.clone(),
                spells_time: vendor == Vendor::Sqlite && written.spelled_times.contains(name),
                replaces_null: written.optional.contains(name)
                    && !column.is_nullable
                    && column.default.is_some(),
            }
        };

        Ok(TargetColumns {
            columns: written
                .names()
                .zip(&written.value_sources)
                .map(target)
                .collect(),
            unfilled: existing
                .iter()
                .filter(|column| self.kind.inserts() && column.is_required(vendor))
                .filter(|column| !written.names().any(|name| column.is_named(name, vendor)))
                .map(|column| column.name.clone())
                .collect(),
            read_at,
        })
    }
}

pub(super) fn is_in_minor_units(samples: &[ExpectedValue]) -> bool {
    samples
        .iter()
        .any(|sample| matches!(sample, ExpectedValue::MinorUnits))
}

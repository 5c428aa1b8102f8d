//! Reads and writes the rows of one table of a mirror.
//!
//! Every value travels as text, which the database converts to its column's type. PostgreSQL gets
//! many rows as one JSON array, so that one prepared statement serves a batch of any size.

use sekali_db::error::DbError;
use sekali_db::rows::placeholders;
use sekali_db::{Conn, MYSQL_EXACT_KEY, Value, quoted};
use sekali_sources::mirror::{ColumnKind, MirrorColumn, MirrorKind, MirrorTable, is_same_fraction};
use serde_json::Value as Json;

/// MySQL refuses a statement above `max_allowed_packet`, which is at least 4 MB by default.
const MAX_MYSQL_BYTES: usize = 1 << 20;
const MAX_MYSQL_ROWS: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Sqlite,
    Postgres,
    MySql,
}

impl Dialect {
    pub(super) fn of(conn: &Conn<'_>) -> Self {
        match conn {
            Conn::Sqlite { .. } => Self::Sqlite,
            Conn::Postgres { .. } => Self::Postgres,
            Conn::MySql { .. } => Self::MySql,
        }
    }

    pub(super) fn quoted(self, name: &str) -> String {
        quoted(name, if self == Self::MySql { '`' } else { '"' })
    }

    pub(super) fn type_of(self, kind: ColumnKind) -> &'static str {
        match (kind, self) {
            (ColumnKind::Id, Self::MySql) => MYSQL_EXACT_KEY,
            (ColumnKind::Text, Self::MySql) => "longtext",
            (ColumnKind::Id | ColumnKind::Text, _) => "text",
            (ColumnKind::Integer, _) => "bigint",
            (ColumnKind::Decimal, Self::MySql) => "decimal(38, 18)",
            (ColumnKind::Decimal, _) => "numeric",
            (ColumnKind::Boolean, _) => "boolean",
            (ColumnKind::Time, Self::Postgres) => "timestamptz",
            (ColumnKind::Time, Self::MySql) => "datetime(6)",
            (ColumnKind::Time, Self::Sqlite) => "datetime",
        }
    }

    pub(super) fn json_type(self) -> &'static str {
        match self {
            Self::Sqlite => "text",
            Self::Postgres => "jsonb",
            Self::MySql => "json",
        }
    }

    /// Returns the expression that reads a member of `data` as JSON, or as NULL if it is absent.
    fn member(self, name: &str) -> String {
        match self {
            Self::Sqlite => format!("data -> '$.{name}'"),
            Self::Postgres => format!("(data -> '{name}')::text"),
            Self::MySql => format!("cast(json_extract(data, '$.{name}') as char)"),
        }
    }

    /// Returns the expression that reads a column as the text that was written to it.
    fn as_text(self, name: &str, kind: ColumnKind) -> String {
        let name = self.quoted(name);
        let text = match (self, kind) {
            (Self::Postgres, ColumnKind::Boolean) => format!("{name}::int::text"),
            (Self::Postgres, ColumnKind::Time) => {
                format!("to_char({name} at time zone 'UTC', 'YYYY-MM-DD HH24:MI:SS.US')")
            }
            (Self::MySql, _) => format!("cast({name} as char)"),
            _ => format!("cast({name} as text)"),
        };
        format!("{text} as {name}")
    }
}

/// Lists the columns of a table's primary key.
pub(super) fn key_columns(table: &MirrorTable) -> impl Iterator<Item = &str> {
    let account = table.is_connected.then_some("account");
    // In older versions of Stripe's API, the lines of two invoices can have one id.
    let owner = table.part.as_ref().map(|part| &*part.column);
    account.into_iter().chain(["id"]).chain(owner)
}

/// A table of a mirror that exists and is Sekali's own.
#[derive(Clone, Copy)]
pub struct OwnTable<'t> {
    /// The kind whose objects or parts it has.
    pub kind: &'t MirrorKind,
    /// Its description.
    pub table: &'t MirrorTable,
    /// Its name in a statement.
    pub sql_name: &'t str,
    pub(super) dialect: Dialect,
}

/// Selects the rows of one account in which a column has one of some ids.
#[derive(Clone, Copy)]
pub struct RowFilter<'f> {
    /// The connected account, or `""`.
    pub account: &'f str,
    /// The column.
    pub column: &'f str,
    /// The ids, of which there are at most some hundred.
    pub ids: &'f [&'f str],
}

/// One row, with the values of [`MirrorTable::columns`].
pub(super) struct TableRow<D> {
    pub(super) id: String,
    /// The id of its object. That is its own id, unless it is a part.
    pub(super) object_id: String,
    pub(super) values: Vec<Option<String>>,
    pub(super) data: D,
}

impl OwnTable<'_> {
    /// Returns the column that has the id of the whole object.
    pub fn object_column(&self) -> &str {
        self.table.part.as_ref().map_or("id", |part| &part.column)
    }

    /// Returns the rows that an object has in this table, in the order of their ids.
    pub(super) fn rows_of<'o>(&self, object_id: &str, object: &'o Json) -> Vec<TableRow<&'o Json>> {
        let all = match &self.table.part {
            Some(part) => MirrorKind::parts_of(part, object),
            None => vec![(object_id.to_owned(), object)],
        };
        let row = |(id, data)| TableRow {
            id,
            object_id: object_id.to_owned(),
            values: self
                .table
                .columns
                .iter()
                .map(|column| self.value(column, data))
                .collect(),
            data,
        };
        all.into_iter().map(row).collect()
    }

    fn value(&self, column: &MirrorColumn, data: &Json) -> Option<String> {
        let value = column.value(data)?;
        match (column.kind, self.dialect) {
            (ColumnKind::Time, Dialect::Sqlite) => self.kind.time_as_text(&value),
            (ColumnKind::Time, _) => self.kind.utc_time(&value),
            _ => Some(value),
        }
    }

    /// Lists the indexes of the columns in which two rows differ.
    pub(super) fn differing<'r>(
        &'r self,
        one: &'r [Option<String>],
        other: &'r [Option<String>],
    ) -> impl Iterator<Item = usize> {
        (0..self.table.columns.len()).filter(move |&index| {
            let number = |values: &[Option<String>]| values[index].as_ref()?.parse().ok();
            match (
                self.table.columns[index].kind,
                number(one).zip(number(other)),
            ) {
                (ColumnKind::Decimal, Some((one, other))) => !is_same_fraction(one, other),
                _ => one[index] != other[index],
            }
        })
    }

    /// Reads rows. `data` is null if somebody has replaced it with text that is no JSON.
    pub(super) async fn read(
        &self,
        conn: &mut Conn<'_>,
        filter: RowFilter<'_>,
    ) -> Result<Vec<TableRow<Json>>, DbError> {
        let columns = self.table.columns.iter();
        let mut selected =
            Vec::from_iter(key_columns(self.table).map(|name| self.dialect.quoted(name)));
        selected.extend(
            columns
                .clone()
                .map(|column| self.dialect.as_text(&column.name, column.kind)),
        );
        selected.push(self.dialect.as_text("data", ColumnKind::Text));

        let (condition, values) = self.condition(filter);
        let values = Vec::from_iter(values.iter().map(|value| Value::Text(value)));
        let sql = format!(
            "select {} from {} where {condition}",
            selected.join(", "),
            self.sql_name
        );
        conn.query(&sql, &values, |row| {
            Ok(TableRow {
                id: row.get("id")?,
                object_id: row.get(self.object_column())?,
                values: columns
                    .clone()
                    .map(|column| row.get(&column.name))
                    .collect::<Result<_, _>>()?,
                data: serde_json::from_str(&row.get::<String>("data")?).unwrap_or_default(),
            })
        })
        .await
    }

    /// Reads those children of a parent that have one of some values in the column by which the
    /// table is looked up. Returns each value with its object.
    pub(super) async fn look_up(
        &self,
        conn: &mut Conn<'_>,
        account: &str,
        parent: &str,
        wanted: &[String],
    ) -> Result<Vec<(String, Json)>, DbError> {
        let Some((parent_column, name)) = &self.table.looked_up_by else {
            return Ok(Vec::new());
        };
        let mut columns = self.table.columns.iter();
        let is_number =
            columns.any(|column| column.name == *name && column.kind == ColumnKind::Integer);
        let wanted = Vec::from_iter(wanted.iter().filter_map(|text| {
            if is_number {
                text.parse().ok().map(Value::Int)
            } else {
                Some(Value::Text(text))
            }
        }));
        if wanted.is_empty() {
            return Ok(Vec::new());
        }

        // Values are repeated up to a power of two, so that few statements are prepared.
        let len = wanted.len().next_power_of_two();
        let mut values = vec![Value::Text(parent)];
        values.extend(wanted.iter().cycle().take(len));
        let mut sql = format!(
            "select {} from {} where {} = ? and {} in ({})",
            self.dialect.as_text("data", ColumnKind::Text),
            self.sql_name,
            self.dialect.quoted(parent_column),
            self.dialect.quoted(name),
            placeholders(len)
        );
        if self.table.is_connected {
            sql += " and account = ?";
            values.push(Value::Text(account));
        }

        let texts: Vec<String> = conn.query_column(&sql, &values).await?;
        let objects = texts.iter().flat_map(|text| serde_json::from_str(text));
        let with_value = |object: Json| Some((self.kind.value(name, &object)?, object));
        Ok(objects.filter_map(with_value).collect())
    }

    /// Reads one member of some objects. Returns the ids of those that have it, with its values.
    pub(super) async fn read_member(
        &self,
        conn: &mut Conn<'_>,
        filter: RowFilter<'_>,
        name: &str,
    ) -> Result<Vec<(String, Json)>, DbError> {
        let (condition, values) = self.condition(filter);
        let values = Vec::from_iter(values.iter().map(|value| Value::Text(value)));
        let member = self.dialect.member(name);
        let sql = format!(
            "select id, {member} as found from {} where {condition}",
            self.sql_name
        );
        let rows = conn.query(&sql, &values, |row| {
            let (id, text) = (row.get("id")?, row.get::<Option<String>>("found")?);
            Ok(text.and_then(|text| Some((id, serde_json::from_str(&text).ok()?))))
        });
        Ok(rows.await?.into_iter().flatten().collect())
    }

    /// Reads the objects that follow one, each as its account, its id and its JSON.
    pub async fn read_after(
        &self,
        conn: &mut Conn<'_>,
        account: &str,
        id: &str,
        limit: usize,
    ) -> Result<Vec<(String, String, String)>, DbError> {
        let (selected, condition, order, values) = if self.table.is_connected {
            (
                "account",
                "account > ? or account = ? and id > ?",
                "account, id",
                vec![account, account, id],
            )
        } else {
            ("'' as account", "id > ?", "id", vec![id])
        };
        let data = self.dialect.as_text("data", ColumnKind::Text);
        let sql = format!(
            "select {selected}, id, {data} from {} where {condition} order by {order} limit {limit}",
            self.sql_name
        );
        let values = Vec::from_iter(values.into_iter().map(Value::Text));
        conn.query(&sql, &values, |row| {
            Ok((row.get("account")?, row.get("id")?, row.get("data")?))
        })
        .await
    }

    /// Lists the ids of the objects that have one of the selected rows.
    pub async fn object_ids(
        &self,
        conn: &mut Conn<'_>,
        filter: RowFilter<'_>,
    ) -> Result<Vec<String>, DbError> {
        let (condition, values) = self.condition(filter);
        let values = Vec::from_iter(values.iter().map(|value| Value::Text(value)));
        let column = self.dialect.quoted(self.object_column());
        let sql = format!(
            "select distinct {column} from {} where {condition}",
            self.sql_name
        );
        conn.query_column(&sql, &values).await
    }

    /// Deletes the rows of objects.
    pub async fn delete(
        &self,
        conn: &mut Conn<'_>,
        account: &str,
        ids: &[&str],
    ) -> Result<u64, DbError> {
        if ids.is_empty() {
            return Ok(0);
        }
        let column = self.object_column();
        let (condition, values) = self.condition(RowFilter {
            account,
            column,
            ids,
        });
        let values = Vec::from_iter(values.iter().map(|value| Value::Text(value)));
        conn.execute(
            &format!("delete from {} where {condition}", self.sql_name),
            &values,
        )
        .await
    }

    fn condition(&self, filter: RowFilter<'_>) -> (String, Vec<String>) {
        let column = self.dialect.quoted(filter.column);
        let as_array = || vec![Json::from(filter.ids).to_string()];
        let (mut condition, mut values) = match self.dialect {
            Dialect::Sqlite => (
                format!("{column} in (select value from json_each(?))"),
                as_array(),
            ),
            Dialect::Postgres => (
                format!("{column} = any(array(select jsonb_array_elements_text(?::jsonb)))"),
                as_array(),
            ),
            // Ids are repeated up to a power of two, so that few statements are prepared.
            Dialect::MySql => {
                let len = filter.ids.len().next_power_of_two();
                let ids = filter.ids.iter().chain(&[""]).cycle().take(len);
                (
                    format!("{column} in ({})", placeholders(len)),
                    ids.map(ToString::to_string).collect(),
                )
            }
        };
        if self.table.is_connected {
            condition += " and account = ?";
            values.push(filter.account.to_owned());
        }
        (condition, values)
    }

    /// Inserts rows, or replaces those with the same keys.
    pub(super) async fn upsert(
        &self,
        conn: &mut Conn<'_>,
        account: &str,
        rows: &[TableRow<&Json>],
    ) -> Result<(), DbError> {
        let quote = |name: &str| self.dialect.quoted(name);
        let key = Vec::from_iter(key_columns(self.table));
        let others = Vec::from_iter(
            self.table
                .columns
                .iter()
                .map(|column| &*column.name)
                .chain(["data"]),
        );
        let names = [&key[..], &others].concat();
        let list = |names: &[&str]| Vec::from_iter(names.iter().map(|name| quote(name))).join(", ");

        let assignments = |new: &dyn Fn(&str) -> String| {
            let all = others
                .iter()
                .map(|name| format!("{} = {}", quote(name), new(&quote(name))));
            Vec::from_iter(all).join(", ")
        };
        let on_conflict = if self.dialect == Dialect::MySql {
            format!(
                "on duplicate key update {}",
                assignments(&|name| format!("values({name})"))
            )
        } else {
            format!(
                "on conflict ({}) do update set {}",
                list(&key),
                assignments(&|name| format!("excluded.{name}"))
            )
        };
        let (table, columns) = (self.sql_name, list(&names));

        let texts = Vec::from_iter(rows.iter().map(|row| self.texts(account, row)));
        if self.dialect == Dialect::Postgres && !texts.is_empty() {
            let sql = format!(
                "insert into {table} ({columns}) select {columns} from jsonb_populate_recordset(null::{table}, ?::jsonb) {on_conflict}"
            );
            return conn
                .execute(&sql, &[Value::Text(&json_records(&names, &texts))])
                .await
                .map(drop);
        }

        let mut rest = &texts[..];
        while !rest.is_empty() {
            let len = if self.dialect == Dialect::MySql {
                rows_per_statement(rest)
            } else {
                1
            };
            let (now, later) = rest.split_at(len);
            let tuples = vec![format!("({})", placeholders(names.len())); len].join(", ");
            let values = Vec::from_iter(
                now.iter()
                    .flatten()
                    .map(|text| Value::from(text.as_deref())),
            );
            conn.execute(
                &format!("insert into {table} ({columns}) values {tuples} {on_conflict}"),
                &values,
            )
            .await?;
            rest = later;
        }
        Ok(())
    }

    /// Returns all values of a row: its key, its columns, and last its `data`.
    fn texts(&self, account: &str, row: &TableRow<&Json>) -> Vec<Option<String>> {
        let account = self.table.is_connected.then(|| account.to_owned());
        let owner = self.table.part.as_ref().map(|_| row.object_id.clone());
        let key = account.into_iter().chain([row.id.clone()]).chain(owner);
        let data = serde_json::to_string(row.data).ok();
        key.map(Some)
            .chain(row.values.iter().cloned())
            .chain([data])
            .collect()
    }
}

/// Writes rows as a JSON array of objects. The last value of a row is JSON already.
fn json_records(names: &[&str], rows: &[Vec<Option<String>>]) -> String {
    let mut json = String::from("[");
    for row in rows {
        json += if json.len() == 1 { "{" } else { ",{" };
        for (index, (name, value)) in names.iter().zip(row).enumerate() {
            let Some(value) = value else { continue };
            json.extend(["\"", name, "\":"]);
            if index + 1 == names.len() {
                json.extend([value, "}"]);
            } else {
                json.extend([&Json::from(&**value).to_string(), ","]);
            }
        }
    }
    json + "]"
}

/// Returns how many of the first rows MySQL gets at once. It is a power of two, so that few
/// statements are prepared.
fn rows_per_statement(rows: &[Vec<Option<String>>]) -> usize {
    let mut bytes = 0;
    let fitting = rows.iter().take(MAX_MYSQL_ROWS).take_while(|row| {
        bytes += row.iter().flatten().map(String::len).sum::<usize>();
        bytes <= MAX_MYSQL_BYTES
    });
    1 << fitting.count().max(1).ilog2()
}

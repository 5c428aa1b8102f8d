//! User-written statements with named parameters, such as `:order`. Values are always bound.
//!
//! A statement is parsed once. String literals, quoted names, comments and casts (`::date`) are left unchanged. A
//! parameter's kind determines its SQL type on every database, so an amount never goes through a float.

use sekali_model::warning::Warning;
use serde::Deserialize;
use sqlx::{AssertSqlSafe, Executor as _, SqlSafeStr as _};

use crate::error::DbError;
use crate::exact::is_rounded;
use crate::{Cell, Conn, Value};

mod comparison;
mod tokens;

use comparison::Comparison;
use tokens::{Token, tokens};

/// The type of a parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ParameterKind {
    /// Text.
    #[default]
    Text,
    /// A 64-bit integer.
    Integer,
    /// A number with its digits as they were written.
    Decimal,
    /// True or false. It is 1 or 0 if the database has no boolean type.
    Boolean,
    /// A time, in UTC.
    Timestamp,
    /// A JSON value.
    Json,
}

impl ParameterKind {
    /// Returns the name for error messages.
    #[doc(hidden)]
    pub fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Integer => "integer",
            Self::Decimal => "decimal number without an exponent",
            Self::Boolean => "boolean",
            Self::Timestamp => "time",
            Self::Json => "JSON",
        }
    }

    fn on_postgres(self, number: usize) -> String {
        // Every value is bound as text and cast explicitly, so the server never infers a type.
        match self {
            Self::Text => format!("${number}::text"),
            Self::Integer => format!("${number}::text::bigint"),
            Self::Decimal => format!("${number}::text::numeric"),
            Self::Boolean => format!("${number}::text::boolean"),
            Self::Timestamp => format!("(${number}::text || '+00')::timestamptz"),
            Self::Json => format!("${number}::text::jsonb"),
        }
    }

    fn on_mysql(self) -> &'static str {
        match self {
            // MySQL would convert text to a float to compare it with a number.
            Self::Decimal => "cast(? as decimal(65,30))",
            Self::Timestamp => "cast(? as datetime(6))",
            Self::Text | Self::Integer | Self::Boolean | Self::Json => "?",
        }
    }
}

/// A statement with its parameters.
#[derive(Clone, Debug)]
pub struct Sql {
    sqlite: String,
    postgres: String,
    mysql: String,
    /// The SQL for the body of a PostgreSQL function that takes all parameters of the effect.
    in_function: String,
    /// The parameter index of each placeholder.
    placeholders: Vec<usize>,
    /// The indexes of the decimal parameters.
    decimals: Vec<usize>,
    /// The numbers that are compared with a column, which on MySQL may hold text.
    comparisons: Vec<Comparison>,
}

impl Sql {
    /// Returns whether the statement contains the table's name as a word.
    pub fn names(&self, table: &str) -> bool {
        let name = table.rsplit('.').next().unwrap_or(table);
        self.sqlite
            .split(|character: char| !character.is_alphanumeric() && character != '_')
            .any(|word| word.eq_ignore_ascii_case(name))
    }

    /// Returns whether the statement may end the transaction on MySQL. One that only reads or writes rows never does.
    pub(crate) fn may_commit(&self) -> bool {
        const ROWS: [&str; 6] = ["select", "insert", "update", "delete", "replace", "with"];
        let first = self.mysql.split_whitespace().next().unwrap_or_default();
        !ROWS.iter().any(|word| word.eq_ignore_ascii_case(first))
    }

    /// Parses a statement with the given parameters. The error is worded to follow the name of its configuration key.
    pub fn parse(text: &str, parameters: &[(String, ParameterKind)]) -> Result<Self, String> {
        let mut sql = Self {
            sqlite: String::with_capacity(text.len()),
            postgres: String::with_capacity(text.len()),
            mysql: String::with_capacity(text.len()),
            in_function: String::with_capacity(text.len()),
            placeholders: Vec::new(),
            decimals: Vec::new(),
            comparisons: Vec::new(),
        };
        let text = text.trim().trim_end_matches(';').trim_end();
        if text.is_empty() {
            return Err("a statement is empty".into());
        }
        let tokens = tokens(text);
        for (at, token) in tokens.iter().enumerate() {
            match *token {
                Token::Other(";") => {
                    return Err(
                        "write each statement as a separate list item, without ; in it".into(),
                    );
                }
                Token::Name(text) | Token::Blank(text) | Token::Other(text) => {
                    for out in [
                        &mut sql.sqlite,
                        &mut sql.postgres,
                        &mut sql.mysql,
                        &mut sql.in_function,
                    ] {
                        out.push_str(text);
                    }
                }
                Token::Parameter(name) => {
                    let index = parameters.iter().position(|(known, _)| known == name);
                    let Some(index) = index else {
                        return Err(format!("there is no parameter for :{name}"));
                    };
                    sql.placeholders.push(index);
                    if parameters[index].1 == ParameterKind::Decimal {
                        sql.decimals.push(index);
                    }
                    let (kind, number) = (parameters[index].1, sql.placeholders.len());
                    sql.sqlite.push_str(&format!("?{number}"));
                    sql.postgres.push_str(&kind.on_postgres(number));
                    sql.in_function.push_str(&kind.on_postgres(index + 1));
                    let begin = sql.mysql.len();
                    sql.mysql.push_str(kind.on_mysql());
                    if matches!(kind, ParameterKind::Integer | ParameterKind::Decimal) {
                        let span = begin..sql.mysql.len();
                        let found = Comparison::find(&tokens, at, number - 1, span);
                        sql.comparisons.extend(found);
                    }
                }
            }
        }
        Ok(sql)
    }

    /// Returns whether the statement uses a parameter.
    pub fn uses(&self, parameter: usize) -> bool {
        self.placeholders.contains(&parameter)
    }

    /// Returns the SQL for PostgreSQL.
    pub(crate) fn on_postgres(&self) -> String {
        self.postgres.clone()
    }

    /// Returns the SQL for the body of a PostgreSQL function that takes all parameters of the effect.
    pub(crate) fn in_function(&self) -> &str {
        &self.in_function
    }

    /// Runs the statement and returns the number of changed rows. MySQL counts matched rows.
    pub(crate) async fn run(
        &self,
        conn: &mut Conn<'_>,
        values: &[Value<'_>],
    ) -> Result<u64, DbError> {
        if let Conn::Sqlite { .. } = conn {
            self.expect_exact(values)?;
        }
        let values = self.placeholders.iter().map(|index| values[*index]);
        match conn {
            Conn::Sqlite { db, .. } => {
                let mut statement = db.prepare_cached(&self.sqlite)?;
                let values = rusqlite::params_from_iter(values);
                if statement.column_count() == 0 {
                    return Ok(statement.execute(values)? as u64);
                }
                let mut rows = statement.query(values)?;
                let mut found = 0;
                while rows.next()?.is_some() {
                    found += 1;
                }
                Ok(found)
            }
            Conn::Postgres { db, wire, .. } => {
                let query = sqlx::query(AssertSqlSafe(self.postgres.clone()));
                let query = values.fold(query, |query, value| query.bind(value.to_text()));
                let done = wire.within(async { Ok(query.execute(&mut **db).await?) });
                Ok(done.await?.rows_affected())
            }
            Conn::MySql { db, wire } => {
                let mut sql = self.mysql.clone();
                let mut cells: Vec<Cell> = values.map(to_cell).collect();
                // The last comparison is rewritten first, so that the spans of the earlier ones stay valid.
                for comparison in self.comparisons.iter().rev() {
                    comparison.keep_exact(&mut sql, &mut cells);
                }
                let query = sqlx::query(AssertSqlSafe(sql));
                let query = cells.iter().fold(query, |query, cell| match cell {
                    Cell::Int(value) => query.bind(*value),
                    cell => query.bind(cell.to_text()),
                });
                let done = wire.within(async { Ok(query.execute(&mut **db).await?) });
                Ok(done.await?.rows_affected())
            }
        }
    }

    /// Refuses numbers that SQLite would round, wherever the statement puts them.
    fn expect_exact(&self, values: &[Value<'_>]) -> Result<(), DbError> {
        for index in &self.decimals {
            if let Value::Text(text) = values[*index]
                && is_rounded(text)
            {
                return Err(DbError::Rounded {
                    number: text.to_owned(),
                    place: "a decimal parameter".to_owned(),
                });
            }
        }
        Ok(())
    }

    /// Warns about each number that MySQL would compare with a text column.
    pub(crate) async fn risks(&self, conn: &mut Conn<'_>) -> Result<Vec<Warning>, DbError> {
        let mut warnings = Vec::new();
        // PostgreSQL refuses such a statement, and SQLite compares as text.
        if let Conn::MySql { .. } = conn {
            for comparison in &self.comparisons {
                warnings.extend(comparison.risk(conn).await?);
            }
        }
        Ok(warnings)
    }

    /// Checks the statement against the schema without running it.
    pub(crate) async fn check(&self, conn: &mut Conn<'_>) -> Result<(), DbError> {
        match conn {
            Conn::Sqlite { db, .. } => {
                db.prepare(&self.sqlite)?;
            }
            Conn::Postgres { db, .. } => {
                let sql = AssertSqlSafe(self.postgres.clone()).into_sql_str();
                db.prepare(sql).await?;
            }
            Conn::MySql { db, .. } => {
                let sql = AssertSqlSafe(self.mysql.clone()).into_sql_str();
                db.prepare(sql).await?;
            }
        }
        Ok(())
    }
}

fn to_cell(value: Value<'_>) -> Cell {
    match value {
        Value::Int(value) => Cell::Int(value),
        Value::Text(text) => Cell::Text(text.to_owned()),
        Value::Null(_) | Value::Bytes(_) => Cell::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters() -> Vec<(String, ParameterKind)> {
        let named = [
            ("id", ParameterKind::Text),
            ("sum", ParameterKind::Decimal),
            ("at", ParameterKind::Timestamp),
        ];
        named
            .into_iter()
            .map(|(name, kind)| (name.to_owned(), kind))
            .collect()
    }

    #[test]
    fn parameters_are_written_for_each_database() {
        let sql = Sql::parse(
            "update t set a = :sum, b = b + :sum where id = :id and c > :at;",
            &parameters(),
        )
        .unwrap();
        assert_eq!(
            sql.sqlite,
            "update t set a = ?1, b = b + ?2 where id = ?3 and c > ?4"
        );
        assert_eq!(
            sql.postgres,
            "update t set a = $1::text::numeric, b = b + $2::text::numeric where id = $3::text \
             and c > ($4::text || '+00')::timestamptz"
        );
        assert_eq!(sql.placeholders, [1, 1, 0, 2]);
        assert_eq!(sql.mysql.matches('?').count(), 4);
    }

    #[test]
    fn what_only_looks_like_a_parameter_stays() {
        let text = "select ':id', 'it''s :id', \":id\", `:id`, a::text -- :id\n, 1 /* :id ; */ from t where b = ':'";
        let sql = Sql::parse(text, &parameters()).unwrap();
        assert_eq!((sql.sqlite.as_str(), sql.placeholders.len()), (text, 0));
    }

    #[test]
    fn mistakes_are_named() {
        for (text, part) in [
            ("  ; ", "empty"),
            ("update t set a = :nobody", ":nobody"),
            ("update t set a = 1; drop table t", "without ;"),
        ] {
            let problem = Sql::parse(text, &parameters()).unwrap_err();
            assert!(problem.contains(part), "{problem}");
        }
    }
}

//! A column of a user's table that is the source of truth for an entity's state.

use std::collections::HashMap;
use std::sync::Arc;

use super::quoted;
use crate::db::{Conn, Value};
use crate::model::error::DbError;

/// The column, and how its row is found.
#[derive(Clone, Debug)]
pub(crate) struct StateColumn {
    pub(crate) table: String,
    pub(crate) keys: Vec<String>,
    pub(crate) column: String,
}

impl StateColumn {
    /// Locks the row and reads its state. Returns `None` if the row is missing, and `Some(None)` if the column is null.
    pub(crate) async fn read(
        &self,
        conn: &mut Conn<'_>,
        key: &[Value<'_>],
    ) -> Result<Option<Option<String>>, DbError> {
        let sql = self.select_sql(&Dialect::of(conn, &self.table).await?)?;
        conn.fetch_one(&sql, key, |row| row.opt_text(0)).await
    }

    /// Sets the state to `to` if it is one of `from`, and returns whether it was. Null counts as `initial`.
    pub(crate) async fn change(
        &self,
        conn: &mut Conn<'_>,
        key: &[Value<'_>],
        from: &[&str],
        to: &str,
        initial: &str,
    ) -> Result<bool, DbError> {
        let dialect = Dialect::of(conn, &self.table).await?;
        let sql = self.update_sql(&dialect, from.len())?;
        let mut values = vec![Value::Text(to)];
        values.extend_from_slice(key);
        values.push(Value::Text(initial));
        values.extend(from.iter().map(|state| Value::Text(state)));
        Ok(conn.execute(&sql, &values).await? > 0)
    }

    pub(super) async fn check(&self, conn: &mut Conn<'_>) -> Result<(), DbError> {
        let dialect = Dialect::of(conn, &self.table).await?;
        conn.check(&self.select_sql(&dialect)?).await?;
        conn.check(&self.update_sql(&dialect, 1)?).await
    }

    fn select_sql(&self, dialect: &Dialect) -> Result<String, DbError> {
        let column = dialect.name(&self.column);
        let text = match dialect.quote {
            '`' => format!("cast({column} as char)"),
            _ => format!("cast({column} as text)"),
        };
        Ok(format!(
            "select {text} from {} where {}{}",
            dialect.name(&self.table),
            self.matching(dialect)?,
            dialect.lock
        ))
    }

    fn update_sql(&self, dialect: &Dialect, from: usize) -> Result<String, DbError> {
        let value = dialect.value(self, &self.column)?;
        Ok(format!(
            "update {} set {column} = {value} where {} and coalesce({column}, {value}) in ({})",
            dialect.name(&self.table),
            self.matching(dialect)?,
            vec![value.as_str(); from].join(", "),
            column = dialect.name(&self.column),
        ))
    }

    fn matching(&self, dialect: &Dialect) -> Result<String, DbError> {
        let equal = |name: &String| {
            let value = dialect.value(self, name)?;
            Ok(format!("{} = {value}", dialect.name(name)))
        };
        let pairs: Result<Vec<String>, DbError> = self.keys.iter().map(equal).collect();
        Ok(pairs?.join(" and "))
    }
}

/// The syntax that differs between the databases.
struct Dialect {
    quote: char,
    lock: &'static str,
    /// The column types, if the database needs casts.
    types: Option<Arc<HashMap<String, String>>>,
}

impl Dialect {
    async fn of(conn: &mut Conn<'_>, table: &str) -> Result<Self, DbError> {
        Ok(match conn {
            Conn::Sqlite { .. } => Self {
                quote: '"',
                lock: "",
                types: None,
            },
            Conn::MySql { .. } => Self {
                quote: '`',
                lock: " for update",
                types: None,
            },
            Conn::Postgres { db, types, .. } => Self {
                quote: '"',
                lock: " for update",
                types: Some(types.of(db, table).await?),
            },
        })
    }

    fn name(&self, name: &str) -> String {
        quoted(name, self.quote)
    }

    fn value(&self, of: &StateColumn, column: &str) -> Result<String, DbError> {
        let Some(types) = &self.types else {
            return Ok("?".to_owned());
        };
        match types.get(column) {
            Some(kind) => Ok(format!("cast(cast(? as text) as {kind})")),
            None => Err(DbError::NoColumn {
                table: of.table.clone(),
                column: column.to_owned(),
            }),
        }
    }
}

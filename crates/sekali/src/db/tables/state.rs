//! A column of a user's table that holds the state of a thing, and is the truth about it.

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
    /// Locks the row and reads its state: nothing where there is no such row, and none where the column is null.
    pub(crate) async fn read(
        &self,
        conn: &mut Conn<'_>,
        key: &[Value<'_>],
    ) -> Result<Option<Option<String>>, DbError> {
        let sql = self.reading(&Spelling::of(conn, &self.table).await?)?;
        conn.fetch_one(&sql, key, |row| row.opt_text(0)).await
    }

    /// Changes the state where it is one of those that the step may come from, and tells whether it was; null stands for
    /// the initial one.
    pub(crate) async fn change(
        &self,
        conn: &mut Conn<'_>,
        key: &[Value<'_>],
        from: &[&str],
        to: &str,
        initial: &str,
    ) -> Result<bool, DbError> {
        let spelling = Spelling::of(conn, &self.table).await?;
        let sql = self.changing(&spelling, from.len())?;
        let mut values = vec![Value::Text(to)];
        values.extend_from_slice(key);
        values.push(Value::Text(initial));
        values.extend(from.iter().map(|state| Value::Text(state)));
        Ok(conn.execute(&sql, &values).await? > 0)
    }

    pub(super) async fn check(&self, conn: &mut Conn<'_>) -> Result<(), DbError> {
        let spelling = Spelling::of(conn, &self.table).await?;
        conn.check(&self.reading(&spelling)?).await?;
        conn.check(&self.changing(&spelling, 1)?).await
    }

    fn reading(&self, spelling: &Spelling) -> Result<String, DbError> {
        let column = spelling.name(&self.column);
        let text = match spelling.quote {
            '`' => format!("cast({column} as char)"),
            _ => format!("cast({column} as text)"),
        };
        Ok(format!(
            "select {text} from {} where {}{}",
            spelling.name(&self.table),
            self.matching(spelling)?,
            spelling.lock
        ))
    }

    fn changing(&self, spelling: &Spelling, from: usize) -> Result<String, DbError> {
        let value = spelling.value(self, &self.column)?;
        Ok(format!(
            "update {} set {column} = {value} where {} and coalesce({column}, {value}) in ({})",
            spelling.name(&self.table),
            self.matching(spelling)?,
            vec![value.as_str(); from].join(", "),
            column = spelling.name(&self.column),
        ))
    }

    fn matching(&self, spelling: &Spelling) -> Result<String, DbError> {
        let equal = |name: &String| {
            let value = spelling.value(self, name)?;
            Ok(format!("{} = {value}", spelling.name(name)))
        };
        let pairs: Result<Vec<String>, DbError> = self.keys.iter().map(equal).collect();
        Ok(pairs?.join(" and "))
    }
}

/// How a database wants the statements to be written.
struct Spelling {
    quote: char,
    lock: &'static str,
    /// The types of the columns, where a value has to be cast to them.
    types: Option<Arc<HashMap<String, String>>>,
}

impl Spelling {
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

//! Finds out whether statements would delete or overwrite rows, without running them.
//!
//! Each statement is turned into a query for the rows that it would touch. A statement that is not understood counts as a loss.

use sqlparser::ast::{
    AssignmentTarget, Delete, Expr, FromTable, Insert, ObjectName, ObjectType, OnConflictAction,
    OnInsert, SqliteOnConflict, Statement, TableObject, Update,
};
use sqlparser::dialect::{Dialect, MySqlDialect, PostgreSqlDialect, SQLiteDialect};
use sqlparser::parser::Parser;

use crate::error::DbError;
use crate::{Conn, DirectConnection, read_referrers};

/// Why statements may not be run without asking.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// This statement would delete or overwrite rows that exist.
    Rows(String),
    /// It is not known what this statement does.
    Unknown(String),
}

/// The rows that a statement would delete or overwrite.
enum Touched {
    Nothing,
    /// Those that a query's `from` and `where` clauses find.
    Found(String),
    /// All rows of these tables. With `cascades`, also those of the tables that refer to them.
    All {
        tables: Vec<ObjectName>,
        cascades: bool,
    },
    Unknown,
}

impl DirectConnection {
    /// Finds the first statement that may destroy data.
    pub async fn find_loss(&mut self, sql: &str) -> Option<Loss> {
        let conn = &mut self.conn();
        let parse = |dialect: &dyn Dialect| Parser::parse_sql(dialect, sql);
        let statements = match conn {
            Conn::Sqlite { .. } => parse(&SQLiteDialect {}),
            Conn::Postgres { .. } => parse(&PostgreSqlDialect {}),
            Conn::MySql { .. } => parse(&MySqlDialect {}),
        };
        let Ok(statements) = statements else {
            return Some(Loss::Unknown(sql.trim().to_owned()));
        };
        for statement in statements {
            let has_rows = match touched(&statement) {
                Touched::Nothing => Some(false),
                Touched::Found(rows) => exists(conn, &rows).await,
                Touched::All { tables, cascades } => any_filled(conn, &tables, cascades).await,
                Touched::Unknown => None,
            };
            match has_rows {
                Some(false) => {}
                Some(true) => return Some(Loss::Rows(statement.to_string())),
                None => return Some(Loss::Unknown(statement.to_string())),
            }
        }
        None
    }
}

fn touched(statement: &Statement) -> Touched {
    match statement {
        Statement::Delete(delete) => of_delete(delete),
        Statement::Update(update) => of_update(update),
        Statement::Insert(insert) => of_insert(insert),
        Statement::Truncate(truncate) => Touched::All {
            tables: Vec::from_iter(truncate.table_names.iter().map(|table| table.name.clone())),
            cascades: truncate.cascade.is_some(),
        },
        Statement::Drop {
            object_type: ObjectType::Table,
            names,
            cascade,
            ..
        } => Touched::All {
            tables: names.clone(),
            cascades: *cascade,
        },
        Statement::CreateTable(table) if !table.or_replace => Touched::Nothing,
        Statement::Set(set)
            if set
                .to_string()
                .to_lowercase()
                .contains("foreign_key_checks") =>
        {
            Touched::Nothing
        }
        Statement::CreateIndex(_)
        | Statement::StartTransaction { .. }
        | Statement::Commit { .. } => Touched::Nothing,
        _ => Touched::Unknown,
    }
}

fn of_delete(delete: &Delete) -> Touched {
    let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
    let tables = from.iter().chain(delete.using.iter().flatten());
    let tables: Vec<String> = tables.map(ToString::to_string).collect();
    Touched::Found(format!(
        "{} where {}",
        tables.join(", "),
        condition(delete.selection.as_ref())
    ))
}

/// An update that writes the values that a row already has destroys nothing.
fn of_update(update: &Update) -> Touched {
    let mut changes = Vec::new();
    for assignment in &update.assignments {
        let (AssignmentTarget::ColumnName(column), value) = (&assignment.target, &assignment.value)
        else {
            return Touched::Unknown;
        };
        changes.push(format!(
            "not coalesce({column} = ({value}), {column} is null and ({value}) is null)"
        ));
    }
    Touched::Found(format!(
        "{} where ({}) and ({})",
        update.table,
        condition(update.selection.as_ref()),
        changes.join(" or ")
    ))
}

fn of_insert(insert: &Insert) -> Touched {
    let overwrites = match &insert.on {
        None => insert.replace_into || insert.or == Some(SqliteOnConflict::Replace),
        Some(OnInsert::OnConflict(conflict)) => conflict.action != OnConflictAction::DoNothing,
        Some(_) => true,
    };
    // A `with` clause may hold any statement.
    let has_with = insert.source.iter().any(|query| query.with.is_some());
    match &insert.table {
        TableObject::TableName(_) if !overwrites && !has_with => Touched::Nothing,
        TableObject::TableName(table) if !has_with => Touched::Found(table.to_string()),
        _ => Touched::Unknown,
    }
}

fn condition(selection: Option<&Expr>) -> String {
    selection.map_or_else(|| "1 = 1".to_owned(), ToString::to_string)
}

/// Returns `None` if the query fails. A table that does not exist has no rows.
async fn exists(conn: &mut Conn<'_>, rows: &str) -> Option<bool> {
    match conn
        .text_rows(&format!("select 1 from {rows} limit 1"))
        .await
    {
        Ok(found) => Some(!found.rows.is_empty()),
        Err(error) => lacks_table(&error).then_some(false),
    }
}

async fn any_filled(conn: &mut Conn<'_>, tables: &[ObjectName], cascades: bool) -> Option<bool> {
    let mut tables: Vec<String> = tables.iter().map(ToString::to_string).collect();
    let mut next = 0;
    while let Some(table) = tables.get(next).cloned() {
        if exists(conn, &table).await? {
            return Some(true);
        }
        if cascades {
            let name = if table.contains('"') {
                table.replace('"', "")
            } else {
                table.to_lowercase()
            };
            for referrer in read_referrers(conn, &name).await.ok()? {
                if !tables.contains(&referrer) {
                    tables.push(referrer);
                }
            }
        }
        next += 1;
    }
    Some(false)
}

fn lacks_table(error: &DbError) -> bool {
    match error {
        DbError::Network(sqlx::Error::Database(error)) => {
            matches!(error.code().as_deref(), Some("42P01" | "42S02"))
        }
        other => other.to_string().starts_with("no such table"),
    }
}

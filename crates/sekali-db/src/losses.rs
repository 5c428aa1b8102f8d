//! Finds out whether statements would delete or overwrite rows, without running them.
//!
//! Each statement is turned into a query for the rows that it would touch. A statement that is not
//! understood counts as a loss, and so does one that may run other code: a function, a trigger, or
//! a conflict clause in a table's definition.

use sqlparser::ast::{
    AssignmentTarget, Delete, Expr, FromTable, Insert, ObjectName, ObjectType, OnConflictAction,
    OnInsert, SqliteOnConflict, Statement, TableFactor, TableObject, Update,
};
use sqlparser::dialect::{Dialect, MySqlDialect, PostgreSqlDialect, SQLiteDialect};
use sqlparser::parser::Parser;

use crate::catalogue::references::read_referrers;
use crate::conn::Conn;
use crate::direct::DirectConnection;
use crate::error::DbError;
use crate::sql::changes::{named, parts};
use crate::sql::walk::{SqlNode, count};

/// The built-in functions that a reset is likely to use.
const HARMLESS: &str = "coalesce concat count current_date current_timestamp date date_add datetime gen_random_uuid hex json_object \
    jsonb_build_object length lower max md5 min now random randomblob strftime unixepoch upper utc_timestamp uuid";
/// An update of more rows counts as a loss.
const MAX_UPDATED: usize = 1000;

/// The reason why statements must not run without the user's confirmation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataLossRisk {
    /// This statement would delete or overwrite rows that exist.
    Rows(String),
    /// Sekali cannot work out what this statement does.
    Unknown(String),
}

/// The rows that a statement would delete or overwrite.
enum AffectedRows<'s> {
    Nothing,
    /// An insert adds rows to a table, and may overwrite any.
    Added {
        table: &'s ObjectName,
        overwrites: bool,
    },
    /// The rows of a table that match a condition.
    Found {
        table: &'s TableFactor,
        condition: Option<&'s Expr>,
        /// For an update, each column followed by its new value.
        values: Vec<String>,
    },
    /// All rows of these tables. With `cascades`, also those of the tables that refer to them.
    All {
        tables: Vec<&'s ObjectName>,
        cascades: bool,
    },
    Unknown,
}

impl DirectConnection {
    /// Finds the first statement that may destroy data.
    pub async fn find_loss(&mut self, sql: &str) -> Option<DataLossRisk> {
        let conn = &mut self.conn();
        let parse = |dialect: &dyn Dialect| Parser::parse_sql(dialect, sql);
        let statements = match conn {
            Conn::Sqlite { .. } => parse(&SQLiteDialect {}),
            Conn::Postgres { .. } => parse(&PostgreSqlDialect {}),
            Conn::MySql { .. } => parse(&MySqlDialect {}),
        };

        // MariaDB runs the contents of `/*M! … */`, which the parser skips as a comment.
        let statements = match statements {
            Ok(statements) if !sql.contains("/*M!") => statements,
            _ => return Some(DataLossRisk::Unknown(sql.trim().to_owned())),
        };

        let mut has_added = false;
        for statement in statements {
            match loses_rows(conn, affected_rows(&statement, has_added)).await {
                Some(false) => {}
                Some(true) => return Some(DataLossRisk::Rows(statement.to_string())),
                None => return Some(DataLossRisk::Unknown(statement.to_string())),
            }
            has_added |= matches!(statement, Statement::Insert(_) | Statement::CreateTable(_));
        }
        None
    }
}

/// Returns the rows that a statement would delete or overwrite.
///
/// `has_added` says that earlier statements add rows.
/// A subquery would then find more rows than it does now, so its result is unknown.
fn affected_rows(statement: &Statement, has_added: bool) -> AffectedRows<'_> {
    let statements = count(statement, |node| matches!(node, SqlNode::Statement(_)));
    let tables = count(statement, |node| matches!(node, SqlNode::Relation));

    match statement {
        _ if statements > 1 => AffectedRows::Unknown,
        Statement::CreateTable(table) if !table.or_replace && table.query.is_none() => {
            AffectedRows::Nothing
        }
        _ if count(statement, is_unknown_call) > 0 => AffectedRows::Unknown,
        Statement::Delete(_) | Statement::Update(_) if has_added && tables > 1 => {
            AffectedRows::Unknown
        }
        Statement::Delete(delete) => of_delete(delete),
        Statement::Update(update) => of_update(update),
        Statement::Insert(insert) => of_insert(insert),
        Statement::Truncate(truncate) => AffectedRows::All {
            tables: Vec::from_iter(truncate.table_names.iter().map(|table| &table.name)),
            cascades: truncate.cascade.is_some(),
        },
        Statement::Drop {
            object_type: ObjectType::Table,
            names,
            cascade,
            ..
        } => AffectedRows::All {
            tables: names.iter().collect(),
            cascades: *cascade,
        },
        Statement::Set(_) | Statement::Pragma { .. }
            if statement.to_string().to_lowercase().contains("foreign_key") =>
        {
            AffectedRows::Nothing
        }
        Statement::CreateIndex(_)
        | Statement::StartTransaction { .. }
        | Statement::Commit { .. } => AffectedRows::Nothing,
        _ => AffectedRows::Unknown,
    }
}

/// Returns whether a node calls a function that may be the user's own.
fn is_unknown_call(node: SqlNode<'_>) -> bool {
    match node {
        SqlNode::Expression(Expr::Function(function)) => {
            let name = function.name.to_string();
            !HARMLESS
                .split(' ')
                .any(|known| name.eq_ignore_ascii_case(known))
        }
        SqlNode::Table(table) => !matches!(
            table,
            TableFactor::Table { args: None, .. } | TableFactor::Derived { .. }
        ),
        _ => false,
    }
}

fn of_delete(delete: &Delete) -> AffectedRows<'_> {
    let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
    match &from[..] {
        [table] if table.joins.is_empty() && delete.using.is_none() => AffectedRows::Found {
            table: &table.relation,
            condition: delete.selection.as_ref(),
            values: Vec::new(),
        },
        _ => AffectedRows::Unknown,
    }
}

fn of_update(update: &Update) -> AffectedRows<'_> {
    if !update.table.joins.is_empty() || update.from.is_some() {
        return AffectedRows::Unknown;
    }
    let mut values = Vec::new();
    for assignment in &update.assignments {
        let AssignmentTarget::ColumnName(column) = &assignment.target else {
            return AffectedRows::Unknown;
        };
        values.extend([column.to_string(), assignment.value.to_string()]);
    }
    AffectedRows::Found {
        table: &update.table.relation,
        condition: update.selection.as_ref(),
        values,
    }
}

fn of_insert(insert: &Insert) -> AffectedRows<'_> {
    let overwrites = match &insert.on {
        None => insert.replace_into || insert.or == Some(SqliteOnConflict::Replace),
        Some(OnInsert::OnConflict(conflict)) => conflict.action != OnConflictAction::DoNothing,
        Some(_) => true,
    };
    match &insert.table {
        TableObject::TableName(table) => AffectedRows::Added { table, overwrites },
        _ => AffectedRows::Unknown,
    }
}

/// Returns whether existing rows would be deleted or overwritten, or `None` if that is unknown.
async fn loses_rows(conn: &mut Conn<'_>, affected: AffectedRows<'_>) -> Option<bool> {
    let written = match &affected {
        AffectedRows::Nothing | AffectedRows::Unknown => Vec::new(),
        AffectedRows::Added { table, .. } => vec![*table],
        AffectedRows::Found { table, .. } => vec![named(table)?.0],
        AffectedRows::All { tables, .. } => tables.clone(),
    };

    // A trigger could do anything. Triggers that need a matching row are checked at the end, once
    // the rows are known.
    let event = if let AffectedRows::Added { .. } = affected {
        TriggerEvent::Insert
    } else {
        TriggerEvent::NoRow
    };
    for table in &written {
        if runs_code(conn, table, event).await? {
            return None;
        }
    }

    let (table, condition, values) = match affected {
        AffectedRows::Unknown => return None,
        AffectedRows::Nothing
        | AffectedRows::Added {
            overwrites: false, ..
        } => return Some(false),
        AffectedRows::Added { .. } => return any_filled(conn, &written, false).await,
        AffectedRows::All { cascades, .. } => return any_filled(conn, &written, cascades).await,
        AffectedRows::Found { .. } if !any_filled(conn, &written, false).await? => {
            return Some(false);
        }
        AffectedRows::Found {
            table,
            condition,
            values,
        } => (table, condition, values),
    };

    // Read the rows that the update or delete would match.
    let selected: String = values.iter().flat_map(|value| [", ", value]).collect();
    let condition = condition.map_or_else(|| "1 = 1".to_owned(), ToString::to_string);
    let sql = format!(
        "select 1{selected} from {table} where {condition} limit {}",
        MAX_UPDATED + 1
    );
    let rows = conn.text_rows(&sql).await.ok()?.rows;

    // An update that writes what a row already has destroys nothing. The values are compared here,
    // because the database's comparison may ignore case or convert types.
    let is_kept = |row: &Vec<Option<String>>| {
        !values.is_empty() && row[1..].chunks(2).all(|pair| pair.first() == pair.last())
    };
    if rows.len() > MAX_UPDATED || !rows.iter().all(is_kept) {
        return Some(true);
    }

    if !rows.is_empty() && runs_code(conn, written[0], TriggerEvent::Any).await? {
        return None;
    }
    Some(false)
}

/// The event that fires a trigger, a rule or a conflict clause.
/// The variants are in the order of the conditions in [`runs_code`].
#[derive(Clone, Copy)]
enum TriggerEvent {
    Any,
    Insert,
    /// A statement that finds no row.
    NoRow,
}

/// Returns whether a table of this name, in any schema, has a trigger, a rule or a conflict clause
/// for this event. Returns `None` if the query fails.
async fn runs_code(conn: &mut Conn<'_>, table: &ObjectName, event: TriggerEvent) -> Option<bool> {
    let (query, conditions) = match conn {
        Conn::Sqlite { .. } => (
            "select tbl_name from sqlite_schema where",
            [
                "type = 'trigger'",
                "sql like '%trigger%insert%begin%' or sql like '%conflict%replace%'",
                "false",
            ],
        ),
        Conn::Postgres { .. } => (
            "select relname from pg_class c left join pg_trigger on tgrelid = c.oid where relhasrules or not tgisinternal and",
            ["true", "tgtype & 4 <> 0", "tgtype & 1 = 0"],
        ),
        Conn::MySql { .. } => (
            "select event_object_table from information_schema.triggers where event_object_schema = database() and",
            ["true", "event_manipulation = 'INSERT'", "false"],
        ),
    };

    let sql = format!("{query} {}", conditions[event as usize]);
    let name = &parts(table).last()?.value;
    let found = conn.text_rows(&sql).await.ok()?.rows;
    Some(
        found
            .iter()
            .flatten()
            .flatten()
            .any(|other| other.eq_ignore_ascii_case(name)),
    )
}

/// Returns whether a table has a row, or `None` if the query fails.
/// A table that does not exist has no rows.
async fn is_filled(conn: &mut Conn<'_>, table: &str) -> Option<bool> {
    match conn
        .text_rows(&format!("select 1 from {table} limit 1"))
        .await
    {
        Ok(found) => Some(!found.rows.is_empty()),
        Err(error) => lacks_table(&error).then_some(false),
    }
}

/// Returns whether any of the tables has a row.
/// With `cascades`, that includes the tables that refer to them, at any depth.
async fn any_filled(conn: &mut Conn<'_>, tables: &[&ObjectName], cascades: bool) -> Option<bool> {
    let mut tables: Vec<String> = tables.iter().map(ToString::to_string).collect();
    let mut next = 0;
    while let Some(table) = tables.get(next).cloned() {
        if is_filled(conn, &table).await? {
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

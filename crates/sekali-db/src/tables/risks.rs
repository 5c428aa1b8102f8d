//! Warns about tables that do not suit an effect, although the database accepts its statement.
//! The warnings include the SQL that removes their cause.

use sekali_model::warning::{Warning, WarningCode};

use super::WrittenColumns;
use super::find::RowFinder;
use crate::catalogue::describe::{Table, TableColumn, read_table};
use crate::conn::Conn;
use crate::conn::dialect::{quote, vendor};
use crate::convert::ColumnType;
use crate::error::DbError;
use crate::quoting::{list, quoted};

/// Warns if the table has no unique index on an upsert's key, or has required columns that the
/// upsert does not fill.
pub(super) async fn of_upsert(
    conn: &mut Conn<'_>,
    written: &WrittenColumns,
) -> Result<Vec<Warning>, DbError> {
    Ok(match read_table(conn, &written.table).await? {
        Some(table) if !table.is_view => no_unique_key(conn, &table, written)
            .into_iter()
            .chain(unfilled(conn, &table, written))
            .collect(),
        _ => Vec::new(),
    })
}

fn has(names: &[String], name: &str) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}

fn no_unique_key(conn: &Conn<'_>, table: &Table, written: &WrittenColumns) -> Option<Warning> {
    let WrittenColumns {
        table: name, keys, ..
    } = written;
    let is_mysql = matches!(conn, Conn::MySql { .. });

    // `on conflict` needs exactly the key's columns.
    // MySQL finds the row by any part of them that is unique.
    let usable = table
        .unique
        .iter()
        .filter(|index| index.columns.iter().all(|column| has(keys, column)))
        .filter(|index| is_mysql || index.columns.len() == keys.len())
        .map(|index| index.is_usable)
        .max();
    let has_what = match usable {
        Some(true) => return None,
        Some(false) => "only a partial, deferrable or invalid unique index",
        None => "no unique index",
    };

    let (quote, result) = if is_mysql {
        ('`', "each event adds another row")
    } else {
        ('"', "every event fails")
    };
    let message = format!(
        "{name} has {has_what} on {}, so {result}; run: create unique index {}_{}_sekali on {} ({});",
        keys.join(", "),
        name.replace('.', "_"),
        keys[0],
        quoted(name, quote),
        list(keys, quote)
    );
    Some(Warning::new(WarningCode::NoUniqueKey, message))
}

fn unfilled(conn: &Conn<'_>, table: &Table, written: &WrittenColumns) -> Vec<Warning> {
    let name = &written.table;
    let mut warnings = Vec::new();
    for column in &table.columns {
        if !column.is_required(vendor(conn))
            || has(&written.keys, &column.name)
            || has(&written.others, &column.name)
        {
            continue;
        }
        let TableColumn {
            name: column_name, ..
        } = column;
        let message = format!(
            "{name}.{column_name} is not null and this effect does not fill it, so the effect \
             cannot insert a row, and an event waits until its row exists; {}",
            remedy(conn, name, column)
        );
        warnings.push(Warning::new(WarningCode::UnfilledColumn, message));
    }
    warnings
}

/// Returns advice on how to fill a required column in a new row.
/// It never advises NULL, which would turn `credits + 100` into NULL.
fn remedy(conn: &Conn<'_>, table: &str, column: &TableColumn) -> String {
    let name = &column.name;
    let Some(start) = column.starting_value() else {
        return format!(
            "map the column, with a lookup if it refers to another table, or write columns.{name} \
             = {{ from = …, insert_only = true }}"
        );
    };
    let setting = format!(
        "map the column if events may overwrite it, or write columns.{name} = {{ from = {start:?}, \
         insert_only = true }}"
    );

    let default = match (start, conn) {
        (_, Conn::Sqlite { .. }) | ("uuid:v4", _) => return setting,
        // MySQL gives these types a default only if the whole column is declared again.
        (_, Conn::MySql { .. })
            if ["text", "json"]
                .iter()
                .any(|name| column.type_name.ends_with(name)) =>
        {
            return setting;
        }
        ("event:received_at", Conn::Postgres { .. }) => "now()".to_owned(),
        ("event:received_at", Conn::MySql { .. }) => "(now())".to_owned(),
        ("literal:false", _) => "false".to_owned(),
        (literal, _) => format!("'{}'", literal.trim_start_matches("literal:")),
    };

    let quote = quote(conn);
    let (table, name) = (quoted(table, quote), quoted(name, quote));
    format!("{setting}, or run: alter table {table} alter {name} set default {default};")
}

/// Returns why a lookup cannot work although the database accepts its query.
/// The check of that query reports a missing table.
pub(super) async fn unusable_lookup(
    conn: &mut Conn<'_>,
    finder: &RowFinder,
) -> Result<Option<String>, DbError> {
    let WrittenColumns {
        table: name, keys, ..
    } = &finder.key().columns;
    let (Some(take), Some(table)) = (finder.take(), read_table(conn, name).await?) else {
        return Ok(None);
    };
    let column = |name: &str| {
        table
            .columns
            .iter()
            .find(|column| column.is_named(name, vendor(conn)))
    };

    let (quote, by) = (quote(conn), &keys[0]);
    // A partial index, such as Rails' `where stripe_id is not null`, still makes the value unique.
    let is_unique = table
        .unique
        .iter()
        .any(|index| matches!(&index.columns[..], [only] if only.eq_ignore_ascii_case(by)));

    Ok(if column(by).is_some() && !is_unique && !table.is_view {
        Some(format!(
            "a lookup needs a unique index on {name}.{by}, or it could find the wrong row; run: create unique index {}_{by}_sekali on {} ({});",
            name.replace('.', "_"),
            quoted(name, quote),
            quoted(by, quote)
        ))
    } else if !matches!(conn, Conn::Postgres { .. })
        && column(take).is_some_and(|take| take.column_type == ColumnType::Bytes)
    {
        Some(format!(
            "a lookup cannot take {name}.{take}, which holds bytes; write this column with an sql effect"
        ))
    } else {
        None
    })
}

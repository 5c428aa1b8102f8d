//! Warns about tables that do not suit an effect, although the database accepts its statement. The warnings include the
//! SQL that removes their cause.

use sekali_model::warning::{Warning, WarningCode};

use super::describe::{Table, TableColumn, read_table};
use super::{Columns, list, quoted, vendor};
use crate::error::DbError;
use crate::{Conn, Value};

/// Returns the role if row-level security applies to it and no policy gives it every row.
const HIDDEN_FROM: &str = "select quote_ident(current_user) from pg_class c \
    where c.oid = to_regclass(?) and row_security_active(c.oid) and ( \
    select bool_and(p.polpermissive) and bool_or(p.polcmd = '*' and pg_get_expr(p.polqual, c.oid) = 'true' \
    and coalesce(pg_get_expr(p.polwithcheck, c.oid), 'true') = 'true') from pg_policy p where p.polrelid = c.oid \
    and exists (select from unnest(p.polroles) r where r = 0 or pg_has_role(r, 'usage'))) is not true";

pub(super) async fn row_security(
    conn: &mut Conn<'_>,
    table: &str,
) -> Result<Option<Warning>, DbError> {
    if !matches!(conn, Conn::Postgres { .. }) {
        return Ok(None);
    }
    let name = quoted(table, '"');
    let role = conn
        .query_value::<String>(HIDDEN_FROM, &[Value::Text(&name)])
        .await?;
    Ok(role.map(|role| {
        let message = format!(
            "row-level security may hide rows of {table} from the role {role}, so that writes fail and deletes do nothing; \
             run: create policy sekali on {name} to {role} using (true) with check (true);"
        );
        Warning::new(WarningCode::RowSecurity, message)
    }))
}

pub(super) async fn of_upsert(
    conn: &mut Conn<'_>,
    written: &Columns,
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

fn no_unique_key(conn: &Conn<'_>, table: &Table, written: &Columns) -> Option<Warning> {
    let Columns {
        table: name, keys, ..
    } = written;
    let is_mysql = matches!(conn, Conn::MySql { .. });
    // `on conflict` needs exactly the key's columns. MySQL finds the row by any part of them that is unique.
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

fn unfilled(conn: &Conn<'_>, table: &Table, written: &Columns) -> Vec<Warning> {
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
            name: column,
            type_name,
            is_primary,
            ..
        } = column;
        let remedy = match conn {
            // Such as `created_at`, which every event would overwrite if it were mapped.
            Conn::Postgres { .. } if type_name.starts_with("timestamp") => format!(
                "run: alter table {} alter \"{column}\" set default now();",
                quoted(name, '"')
            ),
            Conn::Postgres { .. } if !is_primary => format!(
                "run: alter table {} alter \"{column}\" drop not null;",
                quoted(name, '"')
            ),
            Conn::MySql { .. } if !is_primary => format!(
                "run: alter table {} modify `{column}` {type_name} null;",
                quoted(name, '`')
            ),
            _ => "give it a default".to_owned(),
        };
        let message = format!(
            "{name}.{column} is not null and this effect does not fill it, so an event waits until its row exists; map it if \
             events may overwrite it, or {remedy}"
        );
        warnings.push(Warning::new(WarningCode::UnfilledColumn, message));
    }
    warnings
}

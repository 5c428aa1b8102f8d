//! Finds the tables on which a statement succeeds without doing what it says: rows are hidden, the
//! name means another table, or a rollback undoes nothing.

use sekali_model::warning::{Warning, WarningCode};

use crate::conn::{Conn, NamedRow};
use crate::error::DbError;
use crate::quoting::quoted;
use crate::value::Value;

/// Returns a row if row-level security may hide rows from the role. It hides none if the role has a
/// policy with the condition `true` for all commands, or for each of select, insert, update and
/// delete.
const HIDDEN_FROM: &str = "
    select quote_ident(current_user) as role_name
    from pg_class c, lateral (
        select
            bool_and(p.polpermissive) and (
                bool_or(is_open and p.polcmd = '*')
                or count(distinct p.polcmd::text) filter (where is_open) = 4
            ) as sees_all
        from pg_policy p, lateral (
            select (p.polcmd = 'a' or pg_get_expr(p.polqual, c.oid) = 'true')
                and pg_get_expr(coalesce(p.polwithcheck, p.polqual), c.oid) = 'true' as is_open
        ) conditions
        where p.polrelid = c.oid
            and exists (select from unnest(p.polroles) r where r = 0 or pg_has_role(r, 'usage'))
    ) own
    where c.oid = to_regclass(?) and row_security_active(c.oid) and own.sees_all is not true";

/// Reports that PostgreSQL's row-level security may hide rows of a table from the role.
///
/// A hidden row looks like an absent one, so a delete would count as applied and leave its row.
pub(crate) async fn row_security(
    conn: &mut Conn<'_>,
    table: &str,
) -> Result<Option<Warning>, DbError> {
    if !matches!(conn, Conn::Postgres { .. }) {
        return Ok(None);
    }
    let name = quoted(table, '"');
    let read = |row: &NamedRow<'_>| row.get::<String>("role_name");
    let found = conn
        .query_one(HIDDEN_FROM, &[Value::Text(&name)], read)
        .await?;
    let Some(role) = found else {
        return Ok(None);
    };

    let message = format!(
        "row-level security may hide rows of {table} from the role {role}, so that writes fail and \
         deletes do nothing; run: create policy sekali on {name} to {role} using (true) with check \
         (true);"
    );
    Ok(Some(Warning::new(WarningCode::RowSecurity, message)))
}

/// Reports a table's name in a statement, if it means one of Sekali's tables although the user has
/// a table of that name too.
pub(crate) async fn hidden_table(
    conn: &mut Conn<'_>,
    table: &str,
) -> Result<Option<Warning>, DbError> {
    const HIDDEN_IN: &str = "
        select quote_ident(n.nspname) from pg_class c join pg_namespace n on n.oid = c.relnamespace
        where c.relname = ? and n.nspname = any(current_schemas(false))
            and not pg_table_is_visible(c.oid)";

    let may_be_sekalis = table.starts_with("webhook_") || table.starts_with("sekali_");
    if !may_be_sekalis || !matches!(conn, Conn::Postgres { .. }) {
        return Ok(None);
    }
    let schema = conn
        .query_value::<String>(HIDDEN_IN, &[Value::Text(table)])
        .await?;
    Ok(schema.map(|schema| {
        let message = format!(
            "a statement uses {table}, which means Sekali's table of that name; for your own, \
             write {schema}.{table}"
        );
        Warning::new(WarningCode::HiddenTable, message)
    }))
}

/// Returns why a table cannot be written exactly once: MySQL's MyISAM and some other engines keep
/// the rows of a transaction that is rolled back, so each retry would write them again.
pub(crate) async fn lacks_transactions(
    conn: &mut Conn<'_>,
    table: &str,
) -> Result<Option<String>, DbError> {
    const ENGINE: &str = "
        select t.engine from information_schema.tables t
        join information_schema.engines e on e.engine = t.engine
        where t.table_schema = coalesce(nullif(?, ''), database()) and t.table_name = ?
            and (e.transactions <> 'YES' or e.engine = 'Aria')";

    if !matches!(conn, Conn::MySql { .. }) {
        return Ok(None);
    }
    let (schema, name) = table.split_once('.').unwrap_or(("", table));
    let names = [Value::Text(schema), Value::Text(name)];
    let engine = conn.query_value::<String>(ENGINE, &names).await?;
    Ok(engine.map(|engine| {
        format!(
            "{table} has the engine {engine}, which cannot roll back, so each retry of an event \
             would write it again; run: alter table {} engine = InnoDB;",
            quoted(table, '`')
        )
    }))
}

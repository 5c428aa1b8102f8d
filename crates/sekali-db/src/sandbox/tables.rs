//! Finds the tables of a test database, and which of them have rows.

use crate::Conn;
use crate::error::DbError;
use crate::migrations::SQLITE;

/// SQLite allows 500 terms in a compound query.
const TABLES_PER_QUERY: usize = 200;

/// A table of the test database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableName {
    /// Its name, as an effect would write it.
    pub name: String,
    /// Whether a rollback undoes its changes. It does not with MyISAM.
    pub has_transactions: bool,
    /// Its name as SQL.
    pub(super) quoted: String,
}

impl TableName {
    /// Returns whether it is one of Sekali's own tables.
    pub fn is_own(&self) -> bool {
        is_own(&self.name)
    }
}

/// Returns whether Sekali's migrations create a table or view of this name.
pub(super) fn is_own(name: &str) -> bool {
    let name = name.rsplit('.').next().unwrap_or(name);
    let creates = |sql: &&str| {
        sql.contains(&format!("create table {name} "))
            || sql.contains(&format!("create view {name} "))
    };
    name == "webhook_schema" || SQLITE.iter().any(creates)
}

pub(super) async fn list(conn: &mut Conn<'_>) -> Result<Vec<TableName>, DbError> {
    let sql = match conn {
        Conn::Sqlite { .. } => {
            r#"select name as plain, '"' || replace(name, '"', '""') || '"' as quoted, 1 as has_transactions from pragma_table_list
            where schema = 'main' and type = 'table' and name not like 'sqlite\_%' escape '\' order by 1"#
        }
        Conn::Postgres { .. } => {
            "select concat(case when not pg_table_is_visible(c.oid) then n.nspname || '.' end, c.relname) as plain,
                c.oid::regclass::text as quoted, true as has_transactions
            from pg_class c join pg_namespace n on n.oid = c.relnamespace
            where c.relkind in ('r', 'p') and not c.relispartition and c.relpersistence <> 't'
                and n.nspname not in ('pg_catalog', 'information_schema')
                and has_schema_privilege(n.oid, 'usage') and has_table_privilege(c.oid, 'select')
            order by 1"
        }
        Conn::MySql { .. } => {
            "select table_name as plain, concat('`', replace(table_name, '`', '``'), '`') as quoted,
                cast(engine in (select engine from information_schema.engines where transactions = 'YES') as signed) as has_transactions
            from information_schema.tables
            where table_schema = database() and table_type in ('BASE TABLE', 'SYSTEM VERSIONED') order by 1"
        }
    };
    conn.query(sql, &[], |row| {
        Ok(TableName {
            name: row.get("plain")?,
            quoted: row.get("quoted")?,
            has_transactions: row.get("has_transactions")?,
        })
    })
    .await
}

pub(super) async fn filled(
    conn: &mut Conn<'_>,
    tables: &[TableName],
) -> Result<Vec<usize>, DbError> {
    let probe = |(index, table): (usize, &TableName)| {
        format!(
            "select {index} as found from (select 1 as one from {} limit 1) p",
            table.quoted
        )
    };
    let probes: Vec<String> = tables.iter().enumerate().map(probe).collect();
    let mut filled = Vec::new();
    for probes in probes.chunks(TABLES_PER_QUERY) {
        let found: Vec<i64> = conn.query_column(&probes.join(" union all "), &[]).await?;
        filled.extend(found.into_iter().flat_map(usize::try_from));
    }
    filled.sort_unstable();
    Ok(filled)
}

//! Finds the tables of a test database, and which of them have rows.

use std::collections::BTreeMap;

use crate::conn::Conn;
use crate::error::{DbError, Result};
use crate::migrations;

/// SQLite allows 500 terms in a compound query.
const TABLES_PER_QUERY: usize = 200;

/// A table of the test database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableName {
    /// The table's name, as an effect would write it.
    pub name: String,
    /// Whether a rollback undoes changes to the table.
    /// It does not with MyISAM, or with a sequence that the role does not own.
    pub can_be_restored: bool,
    /// Whether the role may read the table.
    pub is_readable: bool,
    /// The select list that reads the table's rows.
    pub(super) columns: String,
    /// The table's name, quoted as SQL.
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
    migrations::relations().any(|own| own == name)
}

const SQLITE_TABLES: &str = r#"select name as plain, '"' || replace(name, '"', '""') || '"' as quoted, 1 as can_be_restored, 1 as is_readable
            from pragma_table_list
            where schema = 'main' and type = 'table' and name not like 'sqlite\_%' escape '\' order by 1"#;

const POSTGRES_TABLES: &str = "select concat(case when not pg_table_is_visible(c.oid) then n.nspname || '.' end, c.relname) as plain,
                c.oid::regclass::text as quoted, has_table_privilege(c.oid, 'select') as is_readable,
                not exists (select from pg_depend d join pg_class s on s.oid = d.objid and s.relkind = 'S'
                    where d.classid = 'pg_class'::regclass and d.refobjid = c.oid and not pg_has_role(s.relowner, 'usage')) as can_be_restored
            from pg_class c join pg_namespace n on n.oid = c.relnamespace
            where c.relkind in ('r', 'p') and not c.relispartition and c.relpersistence <> 't'
                and n.nspname not in ('pg_catalog', 'information_schema')
                and has_schema_privilege(n.oid, 'usage')
            order by 1";

const MYSQL_TABLES: &str = "select table_name as plain, concat('`', replace(table_name, '`', '``'), '`') as quoted,
                cast(engine in (select engine from information_schema.engines where transactions = 'YES') as signed) as can_be_restored,
                1 as is_readable
            from information_schema.tables
            where table_schema = database() and table_type in ('BASE TABLE', 'SYSTEM VERSIONED') order by 1";

/// Lists the tables of the database.
pub(super) async fn list(conn: &mut Conn<'_>) -> Result<Vec<TableName>, DbError> {
    let sql = match conn {
        Conn::Sqlite { .. } => SQLITE_TABLES,
        Conn::Postgres { .. } => POSTGRES_TABLES,
        Conn::MySql { .. } => MYSQL_TABLES,
    };
    let floats = with_floats(conn).await?;

    conn.query(sql, &[], |row| {
        let name = row.get("plain")?;
        Ok(TableName {
            columns: floats
                .get(&name)
                .map_or_else(|| "*".to_owned(), |columns| columns.join(", ")),
            name,
            quoted: row.get("quoted")?,
            can_be_restored: row.get("can_be_restored")?,
            is_readable: row.get("is_readable")?,
        })
    })
    .await
}

/// Returns the select list of each MySQL table that has a `float` column.
/// The list casts such a column to `double`, because MySQL prints only six digits of a `float`.
async fn with_floats(conn: &mut Conn<'_>) -> Result<BTreeMap<String, Vec<String>>, DbError> {
    const COLUMNS: &str =
        "select table_name, column_name, data_type from information_schema.columns
        where table_schema = database() order by ordinal_position";
    let mut all = BTreeMap::<String, Vec<String>>::new();
    let mut tables_with_floats = Vec::new();
    if let Conn::MySql { .. } = conn {
        for row in conn.text_rows(COLUMNS).await?.rows {
            let [Some(table), Some(column), Some(kind)] = &row[..] else {
                continue;
            };
            let mut column = quoted_for_mysql(column);
            if kind == "float" {
                column = format!("cast({column} as double) as {column}");
                tables_with_floats.push(table.clone());
            }
            all.entry(table.clone()).or_default().push(column);
        }
    }

    all.retain(|table, _| tables_with_floats.contains(table));
    Ok(all)
}

/// Returns the indexes of the tables that have a row.
/// Tables that the role may not read are left out.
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
    let readable = tables
        .iter()
        .enumerate()
        .filter(|(_, table)| table.is_readable);
    let probes: Vec<String> = readable.map(probe).collect();

    let mut filled = Vec::new();
    for probes in probes.chunks(TABLES_PER_QUERY) {
        let found: Vec<i64> = conn.query_column(&probes.join(" union all "), &[]).await?;
        filled.extend(found.into_iter().flat_map(usize::try_from));
    }
    filled.sort_unstable();
    Ok(filled)
}

pub(super) fn quoted_for_mysql(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

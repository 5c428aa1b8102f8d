//! Reads the foreign keys of a user's table, and those that refer to it.

use super::query_catalogue;
use crate::conn::Conn;
use crate::error::DbError;
use crate::quoting::quoted;

/// A foreign key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ForeignKey {
    /// The table that it refers to, named as an effect would write it.
    pub parent: String,
    /// Each of its columns, with the parent's column that it refers to.
    pub columns: Vec<(String, String)>,
    /// Whether the database deletes the row with its parent.
    pub cascades: bool,
}

impl ForeignKey {
    /// Returns whether row-level security may hide a parent row from this role.
    /// The foreign key's own check sees all rows.
    pub async fn may_hide_parents(&self, conn: &mut Conn<'_>) -> Result<bool, DbError> {
        let Conn::Postgres { .. } = conn else {
            return Ok(false);
        };
        let parent = quoted(&self.parent, '"');
        Ok(conn
            .fetch_one(
                "select 1 where row_security_active(?::text)",
                &[parent.as_str().into()],
                |_| Ok(()),
            )
            .await?
            .is_some())
    }
}

// Each list has the query for SQLite, for PostgreSQL and for MySQL.
const FOREIGN_KEYS: [&str; 3] = [
    // A key that names no column refers to the primary key.
    r#"select cast(f.id as text) as key_name, f."table" as parent, f."from" as column_name, f.on_delete as on_delete,
            coalesce(f."to", (select name from pragma_table_info(f."table") where pk = f.seq + 1), '') as parent_column
        from pragma_foreign_key_list(?) f order by f.id, f.seq"#,
    "select k.conname::text as key_name,
            concat(case when not pg_table_is_visible(p.oid) then p.relnamespace::regnamespace::text || '.' end, p.relname) as parent,
            a.attname::text as column_name, b.attname::text as parent_column,
            case k.confdeltype when 'c' then 'CASCADE' else '' end as on_delete
        from pg_constraint k
        join pg_class p on p.oid = k.confrelid
        cross join unnest(k.conkey, k.confkey) with ordinality c (own, theirs, place)
        join pg_attribute a on a.attrelid = k.conrelid and a.attnum = c.own
        join pg_attribute b on b.attrelid = k.confrelid and b.attnum = c.theirs
        where k.conrelid = to_regclass(?) and k.contype = 'f' and not p.relispartition order by k.conname, c.place",
    "select constraint_name as key_name,
            concat(if(referenced_table_schema = database(), '', concat(referenced_table_schema, '.')), referenced_table_name) as parent,
            column_name as column_name, referenced_column_name as parent_column,
            coalesce((select concat(r.delete_rule) from information_schema.referential_constraints r where r.constraint_schema = k.constraint_schema
                and r.table_name = k.table_name and r.constraint_name = k.constraint_name limit 1), '') as on_delete
        from information_schema.key_column_usage k
        where table_schema = coalesce(nullif(?, ''), database()) and table_name = ? and referenced_table_name is not null
        order by constraint_name, ordinal_position",
];

const REFERRERS: [&str; 3] = [
    r#"select distinct t.name as referrer from sqlite_schema t, pragma_foreign_key_list(t.name) f
        where t.type = 'table' and f."table" = ? collate nocase order by 1"#,
    "select distinct conrelid::regclass::text as referrer from pg_constraint
        where confrelid = to_regclass(?) and contype = 'f' and conparentid = 0 order by 1",
    "select distinct table_name as referrer from information_schema.key_column_usage
        where referenced_table_schema = coalesce(nullif(?, ''), database()) and referenced_table_name = ? order by 1",
];

/// Reads the foreign keys of a table.
pub async fn read_foreign_keys(
    conn: &mut Conn<'_>,
    table: &str,
) -> Result<Vec<ForeignKey>, DbError> {
    let parts: Vec<(String, ForeignKey)> = query_catalogue(conn, table, FOREIGN_KEYS, |row| {
        let part = ForeignKey {
            parent: row.get("parent")?,
            columns: vec![(row.get("column_name")?, row.get("parent_column")?)],
            cascades: row.get::<String>("on_delete")? == "CASCADE",
        };
        Ok((row.get("key_name")?, part))
    })
    .await?;
    let keys = parts
        .chunk_by(|one, other| one.0 == other.0)
        .map(|parts| ForeignKey {
            columns: parts
                .iter()
                .flat_map(|(_, part)| part.columns.clone())
                .collect(),
            ..parts[0].1.clone()
        });
    Ok(keys.collect())
}

/// Lists the tables that have a foreign key to this table.
/// That includes the table itself, if it refers to itself.
pub async fn read_referrers(conn: &mut Conn<'_>, table: &str) -> Result<Vec<String>, DbError> {
    query_catalogue(conn, table, REFERRERS, |row| row.get("referrer")).await
}

pub use sekali_model::pattern::is_same_table;

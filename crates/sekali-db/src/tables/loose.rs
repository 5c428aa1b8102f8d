//! Finds key columns whose collation ignores case, accents or trailing spaces.
//!
//! Entity ids are compared byte by byte.
//! If the user's table is less strict, two entities can share a row.

use crate::catalogue::query_catalogue;
use crate::conn::Conn;
use crate::error::DbError;

/// A key column with a loose collation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LooseKey {
    pub(super) column: String,
    pub(super) collation: String,
}

/// On SQLite, each unique index has its own collations.
const SQLITE: &str = "select distinct c.name as column_name, lower(c.coll) as collation_name \
    from pragma_index_list(?) i, pragma_index_xinfo(i.name) c \
    where i.\"unique\" and c.key and c.coll <> 'BINARY' and c.name is not null";

/// `character` ignores trailing spaces and `citext` ignores case.
/// Other types follow their collation.
const POSTGRES: &str = "select a.attname::text as column_name, \
    coalesce(c.collname, format_type(a.atttypid, null))::text as collation_name \
    from pg_attribute a left join pg_collation c on c.oid = a.attcollation and not c.collisdeterministic \
    where a.attrelid = to_regclass(?) and a.attnum > 0 \
    and (c.oid is not null or format_type(a.atttypid, null) in ('character', 'bpchar', 'citext'))";

const MYSQL: &str = "select column_name, collation_name from information_schema.columns \
    where table_schema = coalesce(nullif(?, ''), database()) and table_name = ? and collation_name is not null \
    and collation_name not like '%\\_nopad\\_bin' and collation_name <> 'utf8mb4_0900_bin'";

/// Returns the key columns that may treat different strings as equal.
pub(super) async fn find(
    conn: &mut Conn<'_>,
    table: &str,
    keys: &[String],
) -> Result<Vec<LooseKey>, DbError> {
    let mut found = query_catalogue(conn, table, [SQLITE, POSTGRES, MYSQL], |row| {
        Ok(LooseKey {
            column: row.get("column_name")?,
            collation: row.get("collation_name")?,
        })
    })
    .await?;
    found.retain(|one| keys.iter().any(|key| key.eq_ignore_ascii_case(&one.column)));
    Ok(found)
}

impl LooseKey {
    /// Describes the risk and its remedy.
    pub(super) fn message(&self, conn: &Conn<'_>, table: &str) -> String {
        let instead = match conn {
            Conn::Sqlite { .. } => "a key without `collate`",
            Conn::Postgres { .. } => "text with a deterministic collation",
            Conn::MySql { .. } => "utf8mb4_nopad_bin (MariaDB) or utf8mb4_0900_bin (MySQL 8)",
        };
        format!(
            "{table}.{} compares by {}, which may treat ids that differ in case or trailing spaces as equal, so their \
             events would share a row; use {instead}",
            self.column, self.collation
        )
    }
}

//! Key columns that take two keys for one, because their collation passes over case, accents or blanks.
//!
//! Entities are told apart byte by byte. Where the user's table is not that strict, two of them share a row.

use super::describe::ask_catalogue;
use crate::db::Conn;
use crate::model::error::DbError;

/// A column that compares loosely, and by what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Loose {
    pub(super) column: String,
    pub(super) collation: String,
}

/// Unique indexes compare by collations of their own.
const SQLITE: &str = "select distinct c.name, lower(c.coll) from pragma_index_list(?) i, pragma_index_xinfo(i.name) c \
    where i.\"unique\" and c.key and c.coll <> 'BINARY' and c.name is not null";

/// `character` passes over blanks at the end, `citext` over case, and other types do what their collation says.
const POSTGRES: &str = "select a.attname::text, coalesce(c.collname, format_type(a.atttypid, null))::text \
    from pg_attribute a left join pg_collation c on c.oid = a.attcollation and not c.collisdeterministic \
    where a.attrelid = to_regclass(?) and a.attnum > 0 \
    and (c.oid is not null or format_type(a.atttypid, null) in ('character', 'bpchar', 'citext'))";

const MYSQL: &str = "select column_name, collation_name from information_schema.columns \
    where table_schema = coalesce(nullif(?, ''), database()) and table_name = ? and collation_name is not null \
    and collation_name not like '%\\_nopad\\_bin' and collation_name <> 'utf8mb4_0900_bin'";

/// Finds the columns among the keys of a table that take two texts for one.
pub(super) async fn loose(
    conn: &mut Conn<'_>,
    table: &str,
    keys: &[String],
) -> Result<Vec<Loose>, DbError> {
    let mut found = ask_catalogue(conn, table, [SQLITE, POSTGRES, MYSQL], |row| {
        Ok(Loose {
            column: row.text(0)?,
            collation: row.text(1)?,
        })
    })
    .await?;
    found.retain(|one| keys.iter().any(|key| key.eq_ignore_ascii_case(&one.column)));
    Ok(found)
}

impl Loose {
    /// Says what may happen, and what to do about it.
    pub(super) fn sentence(&self, conn: &Conn<'_>, table: &str) -> String {
        let instead = match conn {
            Conn::Sqlite { .. } => "a key without `collate`",
            Conn::Postgres { .. } => "text with a deterministic collation",
            Conn::MySql { .. } => "utf8mb4_nopad_bin (MariaDB) or utf8mb4_0900_bin (MySQL 8)",
        };
        format!(
            "{table}.{} compares by {}, which may take two ids for one that differ by case or by blanks at their end: their \
             events would share a row; use {instead}",
            self.column, self.collation
        )
    }
}

//! Warns about unique indexes that would be violated while two elements of a list swap their
//! values.
//!
//! Rows are written one after the other. If A and B swap their positions, A gets the position that
//! B still has. Only a constraint that PostgreSQL checks at the commit allows that. A constraint
//! that is merely `deferrable` is checked after each statement, and a list may take several
//! statements.

use std::collections::BTreeMap;

use sekali_model::warning::{Warning, WarningCode};

use super::WrittenColumns;
use crate::catalogue::query_catalogue;
use crate::conn::Conn;
use crate::conn::dialect::vendor;
use crate::convert::Vendor;
use crate::error::DbError;
use crate::quoting::{list, quoted};

/// Each query has a row for each column of each unique index.
/// `definition` is SQL that names further columns on which the index depends.
const INDEXES: [&str; 3] = [
    // An integer primary key is the row's number and has no index.
    r#"select i.name as index_name, c.name as column_name, substr(s.sql, instr(s.sql, '(')) as definition,
        i.origin = 'pk' as is_primary, i.origin <> 'c' as is_constraint, 0 as is_deferred
    from pragma_index_list(?1) i
    join pragma_index_info(i.name) c
    left join sqlite_schema s on s.type = 'index' and s.name = i.name and (i.partial or c.name is null)
    where i."unique"
    union all
    select '', name, null, 1, 1, 0 from pragma_table_info(?1)
    where pk > 0 and not exists (select 1 from pragma_index_list(?1) where origin = 'pk')"#,
    "select case when c.oid is null then i.indexrelid::regclass::text else quote_ident(c.conname) end as index_name,
        a.attname::text as column_name,
        nullif(concat_ws(' ', pg_get_expr(i.indexprs, i.indrelid), pg_get_expr(i.indpred, i.indrelid)), '') as definition,
        i.indisprimary as is_primary, c.oid is not null as is_constraint, coalesce(c.condeferred, false) as is_deferred
    from pg_index i
    cross join unnest(i.indkey) with ordinality k (attnum, place)
    left join pg_attribute a on a.attrelid = i.indrelid and a.attnum = k.attnum
    left join pg_constraint c on c.conindid = i.indexrelid and c.conrelid = i.indrelid and c.contype in ('p', 'u')
    where i.indrelid = to_regclass(?) and i.indisunique and k.place <= i.indnkeyatts
    order by k.place",
    // MySQL has no partial indexes. Users emulate them with an index on a generated column.
    "select s.index_name as index_name, s.column_name as column_name, nullif(cast(c.generation_expression as char), '') as definition,
        cast(s.index_name = 'PRIMARY' as signed) as is_primary, cast(0 as signed) as is_constraint, cast(0 as signed) as is_deferred
    from information_schema.statistics s
    left join information_schema.columns c
        on c.table_schema = s.table_schema and c.table_name = s.table_name and c.column_name = s.column_name
    where s.table_schema = coalesce(nullif(?, ''), database()) and s.table_name = ? and s.non_unique = 0
    order by s.seq_in_index",
];

/// A unique index.
#[derive(Debug, Default)]
struct SwapIndex {
    /// The index's columns. An expression has an empty name.
    columns: Vec<String>,
    /// The SQL of its expressions and its condition. Empty if it has neither.
    definition: String,
    is_primary: bool,
    /// Whether it was declared as a constraint of its table.
    is_constraint: bool,
    /// Whether it is checked only at the commit.
    is_deferred: bool,
}

impl SwapIndex {
    fn has_all(&self, columns: &[String]) -> bool {
        columns.iter().all(|column| self.has(column))
    }

    fn has(&self, column: &str) -> bool {
        self.columns
            .iter()
            .any(|indexed| indexed.eq_ignore_ascii_case(column))
    }

    /// Returns the first of these columns that the index depends on, directly or through an
    /// expression or condition.
    fn depends_on<'c>(&self, columns: &'c [String]) -> Option<&'c String> {
        let is_in_definition = |column: &str| {
            self.definition
                .split(|character: char| !character.is_alphanumeric() && character != '_')
                .any(|word| word.eq_ignore_ascii_case(column))
        };
        columns
            .iter()
            .find(|column| self.has(column) || is_in_definition(column))
    }

    fn describe(&self, name: &str) -> String {
        let columns = self.columns.join(", ");
        if self.is_primary {
            format!("the primary key ({columns})")
        } else if self.definition.is_empty() {
            format!("a unique index on ({columns})")
        } else {
            format!("the unique index {name}")
        }
    }

    fn remedy(&self, name: &str, table: &str, vendor: Vendor) -> String {
        if self.is_primary {
            return "make its columns the effect's key".to_owned();
        }
        match vendor {
            Vendor::Postgres if self.definition.is_empty() => {
                let table = quoted(table, '"');
                let drop = if self.is_constraint {
                    format!("alter table {table} drop constraint {name}")
                } else {
                    format!("drop index {name}")
                };
                format!(
                    "defer it; run: {drop}; alter table {table} add unique ({}) deferrable initially deferred;",
                    list(&self.columns, '"')
                )
            }
            Vendor::Sqlite if self.is_constraint => {
                "create the table again without that constraint".to_owned()
            }
            _ => "replace it with an index that is not unique".to_owned(),
        }
    }
}

/// Warns about each unique index that a swap would violate.
/// `moving` has the columns that get a value of each element.
pub(super) async fn collisions(
    conn: &mut Conn<'_>,
    written: &WrittenColumns,
    moving: &[String],
) -> Result<Vec<Warning>, DbError> {
    let table = &written.table;
    let indexes = read_indexes(conn, table).await?;

    // An index is safe if it includes columns in which two rows always differ. Those are the
    // effect's key, or the columns of another unique index that the list does not change, such as a
    // generated id.
    let is_always_distinct = |index: &SwapIndex| {
        index.has_all(&written.keys)
            || indexes.values().any(|other| {
                other.definition.is_empty()
                    && other.depends_on(moving).is_none()
                    && index.has_all(&other.columns)
            })
    };

    let mut warnings = Vec::new();
    for (name, index) in &indexes {
        if let Some(column) = index.depends_on(moving)
            && !index.is_deferred
            && !is_always_distinct(index)
        {
            let message = format!(
                "{table} has {}, so if two elements of the list swap their {column}, none of the \
                 event's effects is ever applied; accept this warning if {column} never moves to \
                 another element, or else {}",
                index.describe(name),
                index.remedy(name, table, vendor(conn))
            );
            warnings.push(Warning::new(WarningCode::ListElementsCollide, message));
        }
    }
    Ok(warnings)
}

async fn read_indexes(
    conn: &mut Conn<'_>,
    table: &str,
) -> Result<BTreeMap<String, SwapIndex>, DbError> {
    let mut indexes = BTreeMap::<String, SwapIndex>::new();
    query_catalogue(conn, table, INDEXES, |row| {
        let index = indexes.entry(row.get("index_name")?).or_default();
        let column: Option<String> = row.get("column_name")?;
        index.columns.push(column.unwrap_or_default());
        if let Some(definition) = row.get::<Option<String>>("definition")? {
            index.definition.extend([" ", &definition]);
        }
        index.is_primary = row.get("is_primary")?;
        index.is_constraint = row.get("is_constraint")?;
        index.is_deferred = row.get("is_deferred")?;
        Ok(())
    })
    .await?;
    Ok(indexes)
}

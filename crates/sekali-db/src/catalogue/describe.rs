//! Reads the columns and indexes of a user's table from the database's catalogue.

use std::collections::BTreeMap;

use super::query_catalogue;
use super::references::{ForeignKey, read_foreign_keys};
use crate::conn::Conn;
use crate::conn::dialect::vendor;
use crate::convert::{ColumnType, Vendor};
use crate::database::Database;
use crate::error::{DbError, Result};

/// A user's table.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Table {
    /// Its columns, in their order.
    pub columns: Vec<TableColumn>,
    /// Its unique indexes, the primary key among them.
    pub unique: Vec<UniqueIndex>,
    /// Whether it is a view, whose constraints are those of other tables.
    pub is_view: bool,
    /// Its foreign keys.
    pub foreign_keys: Vec<ForeignKey>,
}

impl Table {
    /// Returns whether a unique index that an upsert can rely on has exactly these columns.
    pub fn is_unique(&self, columns: &[String]) -> bool {
        let has = |name: &String| {
            columns
                .iter()
                .any(|column| column.eq_ignore_ascii_case(name))
        };
        self.unique.iter().any(|index| {
            index.is_usable && index.columns.len() == columns.len() && index.columns.iter().all(has)
        })
    }

    /// Lists the columns that a counter fills if an insert leaves them out.
    pub fn counted_columns(&self, database: &Database) -> impl Iterator<Item = &str> {
        let has_row_number = matches!(database, Database::Sqlite(_))
            && self
                .columns
                .iter()
                .filter(|column| column.is_primary)
                .count()
                == 1;
        let is_counted = move |column: &&TableColumn| {
            let has_counter = column.is_generated
                && !column.is_computed
                && matches!(column.column_type, ColumnType::Integer(_));
            has_counter || (has_row_number && column.is_row_number(Vendor::Sqlite))
        };
        self.columns
            .iter()
            .filter(is_counted)
            .map(|column| &*column.name)
    }
}

/// A column of a user's table.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct TableColumn {
    /// Its name.
    pub name: String,
    /// The database's name for its type, in lower case. For an enum, it starts with `enum`.
    pub type_name: String,
    /// Whether it is part of the primary key.
    pub is_primary: bool,
    /// Whether it may be null.
    pub is_nullable: bool,
    /// Its default, as SQL.
    pub default: Option<String>,
    /// Whether the database generates its values, as for a computed or auto-increment column.
    pub is_generated: bool,
    /// Whether it is a computed column, which cannot be written.
    pub(crate) is_computed: bool,
    /// Its type with sizes and labels. A domain is replaced by its base type.
    pub(crate) declared: String,
    /// The family of its type.
    pub column_type: ColumnType,
}

impl TableColumn {
    /// Returns whether it holds numbers with digits after the point.
    pub fn has_decimals(&self) -> bool {
        self.column_type.has_decimals(&self.declared)
    }

    /// Returns whether a new row needs a value for the column.
    pub(crate) fn is_required(&self, vendor: Vendor) -> bool {
        !(self.is_nullable
            || self.default.is_some()
            || self.is_generated
            || self.is_row_number(vendor)
            // MySQL uses an enum's first label as its default.
            || (vendor == Vendor::MySql && self.type_name.starts_with("enum")))
    }

    /// Returns whether a new row needs a value for the column in this database.
    pub fn is_required_in(&self, database: &Database) -> bool {
        self.is_required(match database {
            Database::Sqlite(_) => Vendor::Sqlite,
            Database::Postgres(_) => Vendor::Postgres,
            Database::MySql(_) => Vendor::MySql,
        })
    }

    /// Suggests a value source that could fill the column in a new row, as an application would.
    /// Returns `None` if there is no sensible value, as for a column that refers to another table.
    pub fn starting_value(&self) -> Option<&'static str> {
        let is_id = self.name.to_ascii_lowercase().ends_with("_id") || self.name.ends_with("Id");
        Some(match &self.column_type {
            ColumnType::Uuid if !is_id => "uuid:v4",
            ColumnType::Text { max_chars }
                if self.is_primary && max_chars.is_none_or(|max| max >= 32) =>
            {
                "uuid:v4"
            }
            _ if self.is_primary || is_id => return None,
            ColumnType::Integer(_) | ColumnType::Number { .. } => "literal:0",
            ColumnType::Boolean | ColumnType::Flag(_) => "literal:false",
            ColumnType::Timestamp { .. } | ColumnType::Date => "event:received_at",
            ColumnType::Text { .. } => "literal:",
            ColumnType::Json => "literal:{}",
            _ => return None,
        })
    }

    /// Returns whether the column is SQLite's `integer` primary key, which auto-increments
    /// implicitly.
    pub(crate) fn is_row_number(&self, vendor: Vendor) -> bool {
        vendor == Vendor::Sqlite && self.is_primary && self.type_name == "integer"
    }

    pub(crate) fn is_named(&self, name: &str, vendor: Vendor) -> bool {
        self.name == name || (vendor != Vendor::Postgres && self.name.eq_ignore_ascii_case(name))
    }
}

/// A unique index.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct UniqueIndex {
    /// Its columns. An expression has an empty name.
    pub columns: Vec<String>,
    /// Whether an upsert can rely on it. It cannot if the index is partial, deferrable or invalid.
    pub is_usable: bool,
}

// Each list has the queries for SQLite, PostgreSQL and MySQL.
// All three return the same column names.
const COLUMNS: [&str; 3] = [SQLITE_COLUMNS, POSTGRES_COLUMNS, MYSQL_COLUMNS];

const SQLITE_COLUMNS: &str = r#"
    select name as column_name,
        lower(type) as type_name,
        pk > 0 as is_primary,
        "notnull" = 0 as is_nullable,
        dflt_value as default_sql,
        hidden > 0 as is_generated,
        hidden > 1 as is_computed,
        lower(type) as declared
    from pragma_table_xinfo(?)
    order by cid"#;

/// `base` unwraps domains and arrays, one step per row. Its deepest row is the declared type: a
/// domain over `varchar(9)[]` gives `character varying(9)[]`, and an enum gives its labels, as in
/// `enum('new','paid')`.
///
/// `pg_get_expr` waits for the lock of the table that it is given.
/// So it gets the table only for a computed column, whose expression cannot be printed without it.
const POSTGRES_COLUMNS: &str = "
    select a.attname::text as column_name,
        case t.typtype when 'e' then 'enum' else lower(format_type(a.atttypid, null)) end as type_name,
        exists (
            select from pg_index i
            where i.indrelid = a.attrelid and i.indisprimary and a.attnum = any (i.indkey)
        ) as is_primary,
        not a.attnotnull as is_nullable,
        coalesce(
            pg_get_expr(d.adbin, case when a.attgenerated = '' then 0::oid else d.adrelid end),
            t.typdefault,
            case when a.attidentity <> '' then
                'nextval(' || quote_literal(pg_get_serial_sequence(a.attrelid::regclass::text, a.attname)) || ')'
            end
        ) as default_sql,
        case when a.attidentity <> '' or a.attgenerated <> '' then true
            else coalesce(pg_get_expr(d.adbin, 0), '') like 'nextval(%'
        end as is_generated,
        a.attgenerated <> '' as is_computed,
        (
            with recursive base (id, size, brackets, depth) as (
                select a.atttypid, a.atttypmod, '', 0
                union all
                select case b.typtype when 'd' then b.typbasetype else b.typelem end,
                    greatest(size, b.typtypmod),
                    case b.typtype when 'd' then brackets else '[]' end,
                    depth + 1
                from base join pg_type b on b.oid = id
                where b.typtype = 'd' or b.typcategory = 'A'
            )
            select coalesce(
                (
                    select 'enum('
                        || string_agg('''' || replace(enumlabel::text, '''', '''''') || '''', ',' order by enumsortorder)
                        || ')'
                    from pg_enum where enumtypid = id
                ),
                format_type(id, size)
            ) || brackets
            from base order by depth desc limit 1
        ) as declared
    from pg_attribute a
    join pg_type t on t.oid = a.atttypid
    left join pg_attrdef d on d.adrelid = a.attrelid and d.adnum = a.attnum
    where a.attrelid = to_regclass(?) and a.attnum > 0 and not a.attisdropped
    order by a.attnum";

/// MariaDB shows a default as SQL. MySQL shows a constant without its quotes.
const MYSQL_COLUMNS: &str = "
    select column_name,
        lower(column_type) as type_name,
        cast(column_key = 'PRI' as signed) as is_primary,
        cast(is_nullable = 'YES' as signed) as is_nullable,
        if(
            version() like '%MariaDB%' or extra like '%DEFAULT_GENERATED%',
            column_default,
            concat('''', replace(column_default, '''', ''''''), '''')
        ) as default_sql,
        cast(
            extra like '%auto_increment%' or extra like '% GENERATED%' or extra like '%on update%' as signed
        ) as is_generated,
        cast(extra like '% GENERATED%' as signed) as is_computed,
        column_type as declared
    from information_schema.columns
    where table_schema = coalesce(nullif(?, ''), database()) and table_name = ?
    order by ordinal_position";

const IS_MARIADB: &str = "select 1 from dual where version() like '%MariaDB%'";

const MARIADB_CHECKS: &str = "select check_clause from information_schema.check_constraints \
    where constraint_schema = coalesce(nullif(?, ''), database()) and table_name = ?";

const UNIQUE: [&str; 3] = [
    // An integer primary key is the row's number and has no index.
    r#"select i.name as index_name, c.name as column_name, not i.partial as is_usable
    from pragma_index_list(?1) i, pragma_index_info(i.name) c
    where i."unique"
    union all
    select '', name, 1 from pragma_table_info(?1) where pk > 0"#,
    "select i.indexrelid::text as index_name, a.attname::text as column_name,
        i.indpred is null and i.indimmediate and i.indisvalid as is_usable
    from pg_index i
    cross join unnest(i.indkey) with ordinality k (attnum, place)
    left join pg_attribute a on a.attrelid = i.indrelid and a.attnum = k.attnum
    where i.indrelid = to_regclass(?) and i.indisunique and k.place <= i.indnkeyatts",
    "select index_name, column_name, cast(1 as signed) as is_usable
    from information_schema.statistics
    where table_schema = coalesce(nullif(?, ''), database()) and table_name = ? and non_unique = 0",
];

const VIEW: [&str; 3] = [
    "select 1 from sqlite_schema where name = ? collate nocase and type = 'view'",
    "select 1 from pg_class where oid = to_regclass(?) and relkind = 'v'",
    "select 1 from information_schema.tables \
     where table_schema = coalesce(nullif(?, ''), database()) and table_name = ? and table_type = 'VIEW'",
];

/// Reads the columns of a table. The list is empty if there is no such table.
pub(crate) async fn read_columns(
    conn: &mut Conn<'_>,
    name: &str,
) -> Result<Vec<TableColumn>, DbError> {
    let vendor = vendor(conn);
    let mut columns = query_catalogue(conn, name, COLUMNS, |row| {
        let declared: String = row.get("declared")?;
        Ok(TableColumn {
            name: row.get("column_name")?,
            type_name: row.get("type_name")?,
            is_primary: row.get("is_primary")?,
            is_nullable: row.get("is_nullable")?,
            default: row
                .get::<Option<String>>("default_sql")?
                .filter(|sql| !sql.eq_ignore_ascii_case("null") && !sql.starts_with("NULL::")),
            is_generated: row.get::<Option<bool>>("is_generated")?.unwrap_or(false),
            is_computed: row.get::<Option<bool>>("is_computed")?.unwrap_or(false),
            column_type: ColumnType::parse(&declared, vendor),
            declared,
        })
    })
    .await?;

    // MariaDB's `json` is a `longtext` with a check.
    if matches!(conn, Conn::MySql { .. })
        && columns.iter().any(|column| column.declared == "longtext")
        && conn.fetch_one(IS_MARIADB, &[], |_| Ok(())).await?.is_some()
    {
        let checks = query_catalogue(conn, name, [MARIADB_CHECKS; 3], |row| {
            row.get::<String>("check_clause")
        })
        .await?;
        for column in &mut columns {
            if checks.contains(&format!("json_valid(`{}`)", column.name)) {
                "json".clone_into(&mut column.declared);
                column.column_type = ColumnType::Json;
            }
        }
    }
    Ok(columns)
}

pub(crate) async fn read_table(conn: &mut Conn<'_>, name: &str) -> Result<Option<Table>, DbError> {
    let columns = read_columns(conn, name).await?;
    if columns.is_empty() {
        return Ok(None);
    }

    let mut unique = BTreeMap::<String, UniqueIndex>::new();
    let parts = query_catalogue(conn, name, UNIQUE, |row| {
        Ok((
            row.get("index_name")?,
            row.get::<Option<String>>("column_name")?,
            row.get("is_usable")?,
        ))
    });
    for (index, column, is_usable) in parts.await? {
        let index = unique.entry(index).or_default();
        index.columns.push(column.unwrap_or_default());
        index.is_usable = is_usable;
    }

    Ok(Some(Table {
        columns,
        unique: unique.into_values().collect(),
        foreign_keys: read_foreign_keys(conn, name).await?,
        is_view: !query_catalogue(conn, name, VIEW, |_| Ok(()))
            .await?
            .is_empty(),
    }))
}

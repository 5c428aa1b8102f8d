//! Measures how much disk Sekali's tables take.

use std::collections::BTreeMap;

use crate::conn::Conn;
use crate::error::{DbError, Result, StepContext as _};
use crate::migrations;
use crate::transaction::Transaction;
use crate::value::Value;

/// SQLite keeps no sizes, and has to read a table to measure it.
/// The tables of a larger file than this are not measured.
const MAX_MEASURED_FILE_BYTES: i64 = 4 << 30;

const ON_POSTGRES: &str = "select name, pg_total_relation_size(to_regclass(name)) as bytes \
    from unnest(string_to_array(?, ',')) name";
const ON_MYSQL: &str = "select cast(table_name as char) as name, cast(data_length + index_length as signed) as bytes \
    from information_schema.tables where table_schema = database() and find_in_set(table_name, ?)";
const ON_SQLITE: &str = "select s.tbl_name as name, \
    sum((select pgsize from dbstat where name = s.name and aggregate = true)) as bytes \
    from sqlite_schema s where instr(',' || ? || ',', ',' || s.tbl_name || ',') group by s.tbl_name";

const FILE_BYTES: &str = "select page_count * page_size from pragma_page_count, pragma_page_size";
/// MySQL would answer with sizes that are up to a day old. MariaDB ignores this statement.
const FRESH_SIZES: &str = "/*!80003 set session information_schema_stats_expiry = 0 */";

/// The disk that Sekali's tables take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TableSizes {
    /// The bytes of each table with its indexes.
    Tables(BTreeMap<String, i64>),
    /// The bytes of a large SQLite file, which may also have the user's tables.
    WholeFile(i64),
}

/// Reads the sizes of Sekali's tables. Those of MySQL and MariaDB are the server's estimates.
#[derive(Clone, Copy, Debug)]
pub struct ReadTableSizes;

impl Transaction for ReadTableSizes {
    type Output = TableSizes;
    const STEP: &'static str = "measure Sekali's tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<TableSizes> {
        read(conn).await.step(Self::STEP)
    }
}

async fn read(conn: &mut Conn<'_>) -> Result<TableSizes, DbError> {
    let sql = match conn {
        Conn::Postgres { .. } => ON_POSTGRES,
        Conn::MySql { .. } => {
            conn.script(FRESH_SIZES).await?;
            ON_MYSQL
        }
        Conn::Sqlite { .. } => {
            let file_bytes = conn.query_value(FILE_BYTES, &[]).await?.unwrap_or(0);
            if file_bytes > MAX_MEASURED_FILE_BYTES {
                return Ok(TableSizes::WholeFile(file_bytes));
            }
            ON_SQLITE
        }
    };

    let names = Vec::from_iter(migrations::created("table")).join(",");
    let sizes = conn
        .query(sql, &[Value::Text(&names)], |row| {
            let bytes: Option<i64> = row.get("bytes")?;
            Ok((row.get("name")?, bytes.unwrap_or(0)))
        })
        .await?;
    Ok(TableSizes::Tables(sizes.into_iter().collect()))
}

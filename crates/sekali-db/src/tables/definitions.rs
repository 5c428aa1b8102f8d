//! The transactions that list a user's tables and read their definitions from the catalogue.

use crate::catalogue::describe::{Table, read_table};
use crate::conn::Conn;
use crate::error::{Result, StepContext as _};
use crate::transaction::Transaction;

/// Reads the description of a table, if there is such a table.
#[derive(Clone, Debug)]
pub struct ReadTable {
    name: String,
}

impl ReadTable {
    /// Creates the query for a table, named as in an effect's configuration.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
        }
    }
}

impl Transaction for ReadTable {
    type Output = Option<Table>;
    const STEP: &'static str = "read a table's definition";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<Table>> {
        read_table(conn, &self.name).await.step(Self::STEP)
    }
}

/// Lists the tables of the database, named as effects write them.
#[derive(Clone, Copy, Debug)]
pub struct ListTables;

impl Transaction for ListTables {
    type Output = Vec<String>;
    const STEP: &'static str = "list the tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        let sql = match conn {
            Conn::Sqlite { .. } => "select name from sqlite_schema where type = 'table'",
            Conn::Postgres { .. } => {
                "select concat(nullif(schemaname, current_schema()) || '.', tablename) from pg_tables \
                 where schemaname not in ('pg_catalog', 'information_schema')"
            }
            Conn::MySql { .. } => {
                "select table_name from information_schema.tables where table_schema = database()"
            }
        };
        conn.query_column::<String>(sql, &[]).await.step(Self::STEP)
    }
}

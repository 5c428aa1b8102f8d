//! Counts the bytes that reach the disk, and those that stay there.

use std::os::unix::fs::MetadataExt as _;

use crate::error::Result;
use crate::paths::scratch_folder;
use crate::servers::BenchDatabase;
use crate::session::Session;

/// Flushes the page cache, and returns what the disks under the databases have written.
/// `/proc/PID/io` counts too much.
pub(crate) fn bytes_written() -> Result<f64> {
    rustix::fs::sync();
    let devices = [
        std::env::temp_dir().metadata()?.dev(),
        scratch_folder().metadata()?.dev(),
    ];
    std::fs::read_to_string("/proc/diskstats")?
        .lines()
        .filter_map(|line| {
            let fields: Vec<&str> = line.split_ascii_whitespace().collect();
            let device = rustix::fs::makedev(fields.first()?.parse().ok()?, fields.get(1)?.parse().ok()?);
            let sectors: f64 = fields.get(9)?.parse().ok()?;
            devices.contains(&(device as u64)).then_some(sectors * 512.0)
        })
        .reduce(|sum, bytes| sum + bytes)
        .ok_or_else(|| "/proc/diskstats does not list the disk of the databases; set TMPDIR to a folder on a plain disk".into())
}

/// Returns the size of Sekali's tables with their indexes.
pub(crate) fn bytes_at_rest(db: &BenchDatabase, session: &mut Session) -> Result<f64> {
    let sql = match db {
        BenchDatabase::File => {
            "select sum(pgsize) from dbstat join sqlite_schema using (name) where tbl_name like 'webhook%'"
        }
        BenchDatabase::Postgres(_) => {
            "select sum(pg_total_relation_size(oid)) from pg_class where relname like 'webhook%' and relkind = 'r'"
        }
        BenchDatabase::MySql(_) => {
            const TABLES: &str = "select group_concat(table_name) from information_schema.tables \
                where table_schema = database() and table_name like 'webhook%'";
            db.sql(&format!("analyze table {}", db.sql(TABLES).trim()));
            "select sum(data_length + index_length) from information_schema.tables \
            where table_schema = database() and table_name like 'webhook%'"
        }
    };
    Ok(session.number(sql)? as f64)
}

//! The list of parts that `bench/run` can measure, each with its cases.

mod peers;
mod stress;

use crate::part::Part;
use crate::servers::Store;

/// Returns all parts, in the order in which they run.
pub(crate) fn all() -> Vec<Part> {
    vec![
        peers::admit_postgres(),
        peers::apply_postgres(),
        peers::orders(),
        peers::php("mariadb", Store::MariaDb),
        peers::php("mysql", Store::MySql),
        peers::payments(),
        peers::slow_fsync(),
        peers::deliver(),
        stress::slow_effects(),
        stress::many_sources(),
        stress::backlog(),
        stress::sustained("sustained", &[Store::Postgres]),
        stress::sustained("sustained-sqlite", &[Store::Sqlite]),
        stress::sustained("sustained-mariadb", &[Store::MariaDb]),
        stress::snapshot(),
        stress::keys("keys", Store::Postgres),
        stress::keys("keys-mariadb", Store::MariaDb),
    ]
}

//! The list of parts that `bench/run` can measure, each with its cases.

mod peers;
mod stress;

use crate::contender::ContenderKind;
use crate::part::{APPLY, Case, Part, Ratio};
use crate::product::Mode;
use crate::servers::Store;

/// Returns all parts, in the order in which they run.
pub(crate) fn all() -> Vec<Part> {
    vec![
        peers::admit_postgres(),
        peers::apply_postgres(),
        peers::orders(),
        peers::app(),
        peers::php("mariadb", Store::MariaDb),
        peers::php("mysql", Store::MySql),
        partial(),
        peers::payments(),
        peers::slow_fsync(),
        peers::deliver(),
        stress::slow_effects(),
        stress::many_sources(),
        stress::backlog(),
        stress::sustained("sustained", &[Store::Postgres, Store::Sqlite]),
        stress::sustained("sustained-mariadb", &[Store::MariaDb]),
        stress::snapshot(),
        stress::keys("keys", Store::Postgres),
        stress::keys("keys-mariadb", Store::MariaDb),
    ]
}

fn partial() -> Part {
    let stores = [
        (Store::Sqlite, "SQLite, whole", "SQLite, partial"),
        (Store::Postgres, "PostgreSQL, whole", "PostgreSQL, partial"),
        (Store::MariaDb, "MariaDB, whole", "MariaDB, partial"),
        (Store::MySql, "MySQL, whole", "MySQL, partial"),
    ];
    Part {
        name: "partial",
        title: "Applying events that each lack a random field",
        cases: stores
            .into_iter()
            .flat_map(|(store, whole, partial)| {
                [
                    Case::new(whole, APPLY, store),
                    Case::new(partial, ContenderKind::Product(Mode::ApplyPartial), store),
                ]
            })
            .collect(),
        scenario: None,
        ratios: (0..stores.len())
            .map(|index| Ratio::new(2 * index + 1, 2 * index))
            .collect(),
    }
}

//! The list of parts that `bench/run` can measure, each with its cases and goals.

mod beside;
mod lasting;

use crate::contender::Who;
use crate::product::Mode;
use crate::request::Ids;
use crate::servers::Store;

/// One comparison, whose cases run in turn.
pub(crate) struct Part {
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    pub(crate) lines: Vec<Line>,
    /// An extra measurement that runs once. Its rows follow those of the cases.
    pub(crate) beyond: Option<Beyond>,
    pub(crate) ratios: Vec<Ratio>,
}

/// A measurement with its own procedure.
#[derive(Clone, Copy)]
pub(crate) enum Beyond {
    Sustained(&'static [Store]),
    Snapshot,
    Backlog,
    SlowEffects,
    Neighbours,
    HandingOn,
}

/// A contender with its store and traffic, which yields one table row.
#[derive(Clone, Copy)]
pub(crate) struct Line {
    pub(crate) name: &'static str,
    pub(crate) who: Who,
    pub(crate) store: Store,
    pub(crate) ids: Ids,
    pub(crate) duplicates: usize,
    /// Whether the inbox is prefilled.
    pub(crate) is_full: bool,
}

/// Compares two rows, given by index, in rate and processor time.
pub(crate) struct Ratio {
    pub(crate) of: usize,
    pub(crate) over: usize,
    /// The minimum ratios to reach. `None` means that there is no goal.
    pub(crate) rate: Option<f64>,
    pub(crate) cost: Option<f64>,
}

impl Ratio {
    const fn new(of: usize, over: usize) -> Self {
        Self {
            of,
            over,
            rate: None,
            cost: None,
        }
    }

    const fn rate(self, goal: f64) -> Self {
        Self {
            rate: Some(goal),
            ..self
        }
    }

    const fn cost(self, goal: f64) -> Self {
        Self {
            cost: Some(goal),
            ..self
        }
    }
}

impl Line {
    const fn new(name: &'static str, who: Who, store: Store) -> Self {
        Self {
            name,
            who,
            store,
            ids: Ids::Rising,
            duplicates: 0,
            is_full: false,
        }
    }

    fn random(self) -> Self {
        Self {
            ids: Ids::Random,
            ..self
        }
    }

    fn with_duplicates(self) -> Self {
        Self {
            duplicates: 20,
            ..self
        }
    }

    fn full(self) -> Self {
        Self {
            is_full: true,
            ..self
        }
    }
}

const ADMIT: Who = Who::Product(Mode::Admit);
const APPLY: Who = Who::Product(Mode::Apply);
const ANSWER: Who = Who::Product(Mode::Answer);

/// Returns all parts, in the order in which they run.
pub(crate) fn all() -> Vec<Part> {
    vec![
        beside::admit_postgres(),
        beside::apply_postgres(),
        beside::php("mariadb", Store::MariaDb),
        beside::php("mysql", Store::MySql),
        partial(),
        beside::payments(),
        beside::slow_fsync(),
        beside::handing_on(),
        lasting::slow_effects(),
        lasting::many_sources(),
        lasting::backlog(),
        lasting::sustained("sustained", &[Store::Postgres, Store::Sqlite]),
        lasting::sustained("sustained-mariadb", &[Store::MariaDb]),
        lasting::snapshot(),
        lasting::keys("keys", Store::Postgres),
        lasting::keys("keys-mariadb", Store::MariaDb),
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
        lines: stores
            .into_iter()
            .flat_map(|(store, whole, partial)| {
                [
                    Line::new(whole, APPLY, store),
                    Line::new(partial, Who::Product(Mode::ApplyPartial), store),
                ]
            })
            .collect(),
        beyond: None,
        ratios: (0..stores.len())
            .map(|index| Ratio::new(2 * index + 1, 2 * index).rate(0.8))
            .collect(),
    }
}

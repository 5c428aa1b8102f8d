//! Queries about many rows: what each finds, and how it is written for the three databases.

use std::sync::OnceLock;

use super::Kind;
use super::dialect::{PostgresText, json_table, mysql, postgres, sqlite};
use super::statement::DialectTexts;

/// Finds rows by the values of others.
pub(crate) struct Select {
    columns: &'static str,
    from: &'static str,
    matching: &'static str,
    kinds: &'static [Kind],
    locks: bool,
    /// Whether the first match of each row is enough.
    is_enough: bool,
    /// How many of the first matches are taken, where that differs by row.
    take: Option<Take>,
    /// Whether the matches of each row are added up.
    sums: bool,
    texts: OnceLock<DialectTexts>,
}

/// Takes the first matches of each row.
#[derive(Clone, Copy, Debug)]
struct Take {
    /// What they are ordered by.
    order: &'static str,
    /// Which value of a row is their number.
    limit: usize,
    /// The index that has this order, as MySQL calls it.
    index: &'static str,
    /// How they are locked.
    lock: &'static str,
}

impl Select {
    pub(crate) const fn new(
        columns: &'static str,
        from: &'static str,
        matching: &'static str,
        kinds: &'static [Kind],
    ) -> Self {
        Self {
            columns,
            from,
            matching,
            kinds,
            locks: false,
            is_enough: false,
            take: None,
            sums: false,
            texts: OnceLock::new(),
        }
    }

    /// Looks for no more than one match of each row where the database can stop there.
    pub(crate) const fn first(mut self) -> Self {
        self.is_enough = true;
        self
    }

    /// Locks the rows, which are found by their primary key, in the order in which they are looked for.
    pub(crate) const fn locking(mut self) -> Self {
        self.locks = true;
        self
    }

    /// Locks the first matches of each row, as many as one of its values says, and passes over what others have locked.
    /// They are found in their order by an index, which MySQL is told.
    pub(crate) const fn taking(
        self,
        order: &'static str,
        limit: usize,
        index: &'static str,
    ) -> Self {
        let lock = " for update skip locked";
        self.with(Take {
            order,
            limit,
            index,
            lock,
        })
    }

    /// Reads the first matches of each row like [`Self::taking`], and locks nothing.
    pub(crate) const fn reading(
        self,
        order: &'static str,
        limit: usize,
        index: &'static str,
    ) -> Self {
        let lock = "";
        self.with(Take {
            order,
            limit,
            index,
            lock,
        })
    }

    const fn with(mut self, take: Take) -> Self {
        self.take = Some(take);
        self
    }

    /// Says that the columns are sums over all matches of a row.
    pub(crate) const fn summing(mut self) -> Self {
        self.sums = true;
        self
    }

    /// Tells whether MySQL, which limits and adds up no part of a join, runs it for one row after the other.
    pub(in crate::db) fn is_by_row_on_mysql(&self) -> bool {
        self.take.is_some() || self.sums
    }

    /// Returns what follows `select` for a single row on MySQL. It saves the server a table function.
    pub(in crate::db) fn of_one_row(&self) -> String {
        let (columns, from, matching) = (self.columns, self.from, self.matching);
        let (index, lock) = if self.locks {
            (" force index (primary)", " for update")
        } else {
            ("", "")
        };
        let limit = if self.is_enough { " limit 1" } else { "" };
        format!("{columns} from {from}{index} where {matching}{limit}{lock}")
    }

    pub(in crate::db) fn kinds(&self) -> impl Iterator<Item = Kind> {
        self.kinds.iter().copied()
    }

    pub(in crate::db) fn texts(&self) -> &DialectTexts {
        self.texts.get_or_init(|| match self.take {
            Some(take) => self.taking_texts(take),
            None => self.plain_texts(),
        })
    }

    fn taking_texts(&self, take: Take) -> DialectTexts {
        let (columns, from, matching) = (self.columns, self.from, self.matching);
        let Take {
            order,
            limit,
            index,
            lock,
        } = take;
        let first = format!("where {matching} order by {order} limit {{{limit}}}");
        DialectTexts {
            sqlite: sqlite(&format!("select {columns} from {from} {first}")),
            // The offset hides the values from the planner, so that the plan does not depend on a queue's statistics.
            postgres: PostgresText::new(|binding| {
                format!(
                    "select v.n, q.* from (select * from {} offset 0) v cross join lateral (select {columns} from {from} {}{lock}) q",
                    binding.table(self.kinds, true),
                    postgres(&first)
                )
            }),
            // Values are written into their places later.
            mysql: format!("{columns} from {from} force index ({index}) {first}{lock}"),
        }
    }

    fn plain_texts(&self) -> DialectTexts {
        let (columns, from, matching) = (self.columns, self.from, self.matching);
        let lock = if self.locks { " for update" } else { "" };
        let by_key = if self.locks {
            " force index (primary)"
        } else {
            ""
        };
        let limit = if self.is_enough { " limit 1" } else { "" };
        // What has an offset is no part of a join: it is run for one row after the other, by the index.
        let apart = if self.is_enough { limit } else { " offset 0" };
        // MySQL refuses to lock a table function (error 3569), and MariaDB has no `for update of`. On both, a locking
        // clause does not reach into a derived table.
        let wanted = if self.locks {
            format!("(select * from {}) v", json_table(self.kinds))
        } else {
            json_table(self.kinds)
        };
        DialectTexts {
            sqlite: format!(
                "select {columns} from {from} where {}{limit}",
                sqlite(matching)
            ),
            postgres: PostgresText::new(|binding| {
                format!(
                    "select v.n, q.* from (select * from {} offset 0) v cross join lateral (select {columns} from {from} where {}{apart}{lock}) q",
                    binding.table(self.kinds, true),
                    postgres(matching)
                )
            }),
            // Values are written into their places later.
            mysql: if self.sums {
                format!("{columns} from {from} where {matching}")
            } else {
                format!(
                    "select straight_join v.n, {columns} from {wanted} join ({from}{by_key}) on {}{lock}",
                    mysql(matching, self.kinds)
                )
            },
        }
    }
}

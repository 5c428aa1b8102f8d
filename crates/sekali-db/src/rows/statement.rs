//! Bulk inserts, updates and deletes, and their SQL for each database.

use std::sync::OnceLock;

use super::dialect::{PostgresText, fill_placeholders, json_table, mysql, postgres, sqlite};
use super::value_rows::ValueRows;
use crate::value::{Kind, Value};

/// A statement's SQL for each database.
#[derive(Debug)]
pub(crate) struct DialectTexts {
    pub(crate) sqlite: String,
    pub(crate) postgres: PostgresText,
    pub(crate) mysql: String,
}

/// How an insert handles a row whose key already exists.
#[derive(Clone, Copy, Debug)]
pub enum OnConflict {
    /// Fails.
    Fail,
    /// Leaves the row as it is.
    Ignore,
    /// Adds the new value to a column of the existing row.
    Add {
        /// The columns of the key.
        key: &'static str,
        /// The column.
        column: &'static str,
    },
    /// Overwrites columns of the existing row. `key` must be the table's only unique key.
    Update {
        /// The columns of the key.
        key: &'static str,
        /// The columns that are changed.
        columns: &'static [&'static str],
    },
}

/// Inserts rows.
pub struct Insert {
    table: &'static str,
    columns: &'static [(&'static str, Kind)],
    on_conflict: OnConflict,
    /// The columns to return for each new row, starting with its id.
    returning: &'static str,
    /// The marker column. It comes last, and its value is unique to one execution of the insert.
    marker: &'static str,
    texts: OnceLock<DialectTexts>,
}

impl Insert {
    /// Declares an insert. Its SQL is built on first use.
    pub const fn new(
        table: &'static str,
        columns: &'static [(&'static str, Kind)],
        on_conflict: OnConflict,
    ) -> Self {
        Self {
            table,
            columns,
            on_conflict,
            returning: "",
            marker: "",
            texts: OnceLock::new(),
        }
    }

    /// Sets the columns to return for each new row.
    pub const fn returning(mut self, columns: &'static str) -> Self {
        self.returning = columns;
        self
    }

    /// Sets the marker column by which MySQL finds the new rows. It must be the last column.
    pub const fn marked_by(mut self, column: &'static str) -> Self {
        let (last, _) = self.columns[self.columns.len() - 1];
        assert!(
            last.eq_ignore_ascii_case(column),
            "the marker must be the last column"
        );
        self.marker = column;
        self
    }

    /// Returns the name of the column that the database generates.
    pub(crate) fn id(&self) -> &'static str {
        self.returning.split(',').next().unwrap_or_default()
    }

    /// Returns the MySQL query for the rows that the preceding insert created.
    /// The query scans from the first new id.
    pub(crate) fn new_rows(&self) -> String {
        let (returning, table, marker) = (self.returning, self.table, self.marker);
        let id = self.id();
        format!(
            "select {returning} from {table} where {id} >= last_insert_id() and {marker} = ? limit ?"
        )
    }

    pub(crate) fn kinds(&self) -> impl Iterator<Item = Kind> {
        self.columns.iter().map(|(_, kind)| *kind)
    }

    pub(crate) fn texts(&self) -> &DialectTexts {
        self.texts.get_or_init(|| self.build_texts())
    }

    fn build_texts(&self) -> DialectTexts {
        let names: Vec<&str> = self.columns.iter().map(|(name, _)| *name).collect();
        let kinds: Vec<Kind> = self.kinds().collect();
        let placeholders: Vec<String> = (0..names.len())
            .map(|index| format!("{{{index}}}"))
            .collect();
        let placeholders = placeholders.join(", ");

        let head = format!("insert into {} ({})", self.table, names.join(", "));
        let (on_conflict, on_duplicate_key) = self.conflict_clauses(&names);
        let returning = match self.returning {
            "" => String::new(),
            columns => format!(" returning {columns}"),
        };

        DialectTexts {
            sqlite: format!("{head} values ({}){on_conflict}", sqlite(&placeholders)),
            postgres: PostgresText::new(|binding| {
                format!(
                    "{head} select {} from {}{on_conflict}{returning}",
                    postgres(&placeholders),
                    binding.table(&kinds, false)
                )
            }),
            mysql: format!("{head} values ?{on_duplicate_key}"),
        }
    }

    /// Returns the clause that handles an existing row: first for SQLite and PostgreSQL, then for
    /// MySQL.
    fn conflict_clauses(&self, names: &[&str]) -> (String, String) {
        let table = self.table;
        match self.on_conflict {
            OnConflict::Fail => (String::new(), String::new()),
            OnConflict::Ignore => (
                " on conflict do nothing".to_owned(),
                format!(" on duplicate key update {0} = {table}.{0}", names[0]),
            ),
            OnConflict::Add { key, column } => (
                format!(
                    " on conflict ({key}) do update \
                     set {column} = {table}.{column} + excluded.{column}"
                ),
                format!(" on duplicate key update {column} = {table}.{column} + values({column})"),
            ),
            OnConflict::Update { key, columns } => {
                let set = |new: fn(&str) -> String| {
                    columns
                        .iter()
                        .map(|name| format!("{name} = {}", new(name)))
                        .collect::<Vec<_>>()
                        .join(", ")
                };
                let excluded = set(|name| format!("excluded.{name}"));
                (
                    format!(" on conflict ({key}) do update set {excluded}"),
                    format!(
                        " on duplicate key update {}",
                        set(|name| format!("values({name})"))
                    ),
                )
            }
        }
    }
}

/// Updates matching rows. They are found by primary key unless [`Self::by_index`] names another
/// index.
pub struct Update {
    table: &'static str,
    set: &'static str,
    matching: &'static str,
    kinds: &'static [Kind],
    index: &'static str,
    texts: OnceLock<DialectTexts>,
}

impl Update {
    /// Declares an update. In `set` and `matching`, `{0}` is a row's first value.
    pub const fn new(
        table: &'static str,
        set: &'static str,
        matching: &'static str,
        kinds: &'static [Kind],
    ) -> Self {
        Self {
            table,
            set,
            matching,
            kinds,
            index: "primary",
            texts: OnceLock::new(),
        }
    }

    /// Sets the index that MySQL uses instead of the primary key.
    pub const fn by_index(mut self, index: &'static str) -> Self {
        self.index = index;
        self
    }

    pub(crate) fn kinds(&self) -> impl Iterator<Item = Kind> {
        self.kinds.iter().copied()
    }

    /// Renders the MySQL statement with `in (…)`, if the rows differ only in an integer key in
    /// their first column.
    pub(crate) fn simple_mysql_sql(
        &self,
        rows: &ValueRows<'_>,
        literal: impl Fn(&Value<'_>) -> String,
    ) -> Option<String> {
        let (column, rest) = self.matching.split_once(" = {0}")?;
        let first = rows.iter().next()?;
        let is_number = self.kinds[0] == Kind::Int && !column.contains(' ');
        if !is_number || rows.iter().any(|row| row[1..] != first[1..]) {
            return None;
        }

        let numbers: Vec<String> = rows.iter().map(|row| literal(&row[0])).collect();
        let value = |index: usize| literal(&first[index]);
        Some(format!(
            "update {} force index ({}) set {} where {column} in ({}){}",
            self.table,
            self.index,
            fill_placeholders(self.set, value),
            numbers.join(", "),
            fill_placeholders(rest, value)
        ))
    }

    pub(crate) fn texts(&self) -> &DialectTexts {
        self.texts.get_or_init(|| {
            let (table, set, matching, kinds) = (self.table, self.set, self.matching, self.kinds);
            DialectTexts {
                sqlite: format!(
                    "update {table} set {} where {}",
                    sqlite(set),
                    sqlite(matching)
                ),
                postgres: PostgresText::new(|binding| {
                    format!(
                        "update {table} set {} from {} where {}",
                        postgres(set),
                        binding.table(kinds, false),
                        postgres(matching)
                    )
                }),
                // MySQL locks every row that it reads, and would scan all of a small table without
                // the forced index.
                mysql: format!(
                    "update {} straight_join {table} force index ({}) on {} set {}",
                    json_table(kinds),
                    self.index,
                    mysql(matching, kinds),
                    mysql(set, kinds)
                ),
            }
        })
    }
}

/// Deletes the rows that match.
pub struct Delete {
    table: &'static str,
    matching: &'static str,
    kinds: &'static [Kind],
    is_by_primary_key: bool,
    texts: OnceLock<DialectTexts>,
}

impl Delete {
    /// Declares a delete. In `matching`, `{0}` is a row's first value.
    pub const fn new(table: &'static str, matching: &'static str, kinds: &'static [Kind]) -> Self {
        Self {
            table,
            matching,
            kinds,
            is_by_primary_key: false,
            texts: OnceLock::new(),
        }
    }

    /// Forces MySQL to use the primary key, so that it locks no other rows.
    pub const fn by_primary_key(mut self) -> Self {
        self.is_by_primary_key = true;
        self
    }

    pub(crate) fn kinds(&self) -> impl Iterator<Item = Kind> {
        self.kinds.iter().copied()
    }

    /// Renders the MySQL statement without a table function, if it deletes one row by primary key.
    pub(crate) fn single_row_mysql_sql(
        &self,
        rows: &ValueRows<'_>,
        literal: impl Fn(&Value<'_>) -> String,
    ) -> Option<String> {
        let row = rows
            .iter()
            .next()
            .filter(|_| rows.len() == 1 && self.is_by_primary_key)?;
        Some(format!(
            "delete from {} where {}",
            self.table,
            fill_placeholders(self.matching, |index| literal(&row[index]))
        ))
    }

    pub(crate) fn texts(&self) -> &DialectTexts {
        self.texts.get_or_init(|| {
            let (table, matching, kinds) = (self.table, self.matching, self.kinds);
            let join = if self.is_by_primary_key {
                format!("straight_join {table} force index (primary)")
            } else {
                format!("join {table}")
            };
            DialectTexts {
                sqlite: format!("delete from {table} where {}", sqlite(matching)),
                postgres: PostgresText::new(|binding| {
                    format!(
                        "delete from {table} using {} where {}",
                        binding.table(kinds, false),
                        postgres(matching)
                    )
                }),
                mysql: format!(
                    "delete {table} from {} {join} on {}",
                    json_table(kinds),
                    mysql(matching, kinds)
                ),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::Binding;

    #[test]
    fn statements_are_written_for_each_database() {
        static INSERT: Insert = Insert::new(
            "t",
            &[("a", Kind::Int), ("b", Kind::Bytes)],
            OnConflict::Ignore,
        )
        .returning("a");
        let texts = INSERT.texts();
        assert_eq!(
            texts.sqlite,
            "insert into t (a, b) values (?1, ?2) on conflict do nothing"
        );
        assert_eq!(
            texts.postgres.get(Binding::Arrays),
            "insert into t (a, b) select v.c0, v.c1 from (select unnest($1::bigint[]), unnest($2::bytea[])) as v(c0, c1) \
             on conflict do nothing returning a"
        );
        assert_eq!(
            texts.mysql,
            "insert into t (a, b) values ? on duplicate key update a = t.a"
        );
        static UPDATE: Update = Update::new(
            "t",
            "a = a - {1}, b = null",
            "k = {0}",
            &[Kind::Key, Kind::Int],
        );
        assert_eq!(
            UPDATE.texts().sqlite,
            "update t set a = a - ?2, b = null where k = ?1"
        );
        assert!(
            UPDATE
                .texts()
                .postgres
                .get(Binding::Arrays)
                .ends_with("as v(c0, c1) where k = v.c0")
        );
        assert!(UPDATE.texts().mysql.ends_with(
            "v straight_join t force index (primary) on k = v.c0 set a = a - v.c1, b = null"
        ));
    }
}

//! Expands the placeholders `{0}`, `{1}`, … and builds the table of input rows for each database.

use std::fmt::Write as _;

use crate::value::Kind;

/// Returns `?, ?, …` with `len` placeholders, for a list after `in`.
pub fn placeholders(len: usize) -> String {
    vec!["?"; len].join(", ")
}

/// Replaces each `{n}` with `value(n)`.
pub(crate) fn fill_placeholders(text: &str, value: impl Fn(usize) -> String) -> String {
    let mut parts = text.split('{');
    let mut out = String::with_capacity(2 * text.len()) + parts.next().unwrap_or_default();
    for part in parts {
        match part.split_once('}') {
            Some((index, rest)) if let Ok(index) = index.parse() => {
                out.push_str(&value(index));
                out.push_str(rest);
            }
            _ => {
                out.push('{');
                out.push_str(part);
            }
        }
    }
    out
}

/// Adds `by` to the number of each `$n` placeholder, so that the statement can follow others.
pub(super) fn renumbered(text: &str, by: usize) -> String {
    let mut parts = text.split('$');
    let mut out = String::with_capacity(2 * text.len()) + parts.next().unwrap_or_default();
    for part in parts {
        let digits = part.bytes().take_while(u8::is_ascii_digit).count();
        let number: usize = part[..digits].parse().unwrap_or(0);
        // Writing to a `String` cannot fail.
        let _ = write!(out, "${}{}", number + by, &part[digits..]);
    }
    out
}

pub(super) fn sqlite(text: &str) -> String {
    fill_placeholders(text, |index| format!("?{}", index + 1))
}

pub(super) fn postgres(text: &str) -> String {
    fill_placeholders(text, |index| format!("v.c{index}"))
}

pub(super) fn mysql(text: &str, kinds: &[Kind]) -> String {
    fill_placeholders(text, |index| match kinds[index] {
        Kind::Bytes => format!("from_base64(v.c{index})"),
        _ => format!("v.c{index}"),
    })
}

/// How the rows of a bulk statement are bound on PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binding {
    /// As an array for each column.
    Arrays,
    /// As the values of a single row.
    /// With arrays of one element, the server would plan the statement again every time.
    Values,
}

impl Binding {
    pub(crate) fn for_len(rows: usize) -> Self {
        if rows == 1 {
            Self::Values
        } else {
            Self::Arrays
        }
    }

    /// Returns the rows as a table expression. If `is_numbered`, a last column numbers them from 1.
    ///
    /// Arrays are unnested in the select list, where PostgreSQL reads them in step. After `from`,
    /// it would first copy each array into a table of its own, which takes twice the instructions.
    pub(super) fn rows(self, kinds: impl Iterator<Item = Kind>, is_numbered: bool) -> String {
        let type_name = |kind| match kind {
            Kind::Int => "bigint",
            Kind::Text | Kind::Key => "text",
            Kind::Bytes => "bytea",
        };
        let types: Vec<&str> = kinds.map(type_name).collect();

        let mut columns: Vec<String> = (1..)
            .zip(&types)
            .map(|(number, name)| match self {
                Self::Arrays => format!("unnest(${number}::{name}[])"),
                Self::Values => format!("${number}::{name}"),
            })
            .collect();
        if is_numbered {
            columns.push(match self {
                // The inner `select` hides the length from the planner, which would otherwise plan
                // again for each short array.
                Self::Arrays => format!(
                    "unnest(array(select generate_series(1::bigint, cardinality($1::{}[]))))",
                    types[0]
                ),
                Self::Values => "1::bigint".to_owned(),
            });
        }
        format!("(select {})", columns.join(", "))
    }

    /// Returns the rows as the table `v`, with the columns `c0`, `c1`, … and, if `is_numbered`,
    /// `n`.
    pub(super) fn table(self, kinds: &[Kind], is_numbered: bool) -> String {
        let names: Vec<String> = (0..kinds.len())
            .map(|index| format!("c{index}"))
            .chain(is_numbered.then(|| "n".to_owned()))
            .collect();
        format!(
            "{} as v({})",
            self.rows(kinds.iter().copied(), is_numbered),
            names.join(", ")
        )
    }
}

/// A statement for PostgreSQL, written for each [`Binding`].
#[derive(Debug)]
pub(crate) struct PostgresText {
    arrays: String,
    values: String,
}

impl PostgresText {
    pub(super) fn new(write: impl Fn(Binding) -> String) -> Self {
        Self {
            arrays: write(Binding::Arrays),
            values: write(Binding::Values),
        }
    }

    pub(crate) fn get(&self, binding: Binding) -> &str {
        match binding {
            Binding::Arrays => &self.arrays,
            Binding::Values => &self.values,
        }
    }
}

/// Returns a table expression over a JSON array of arrays. The column `n` numbers its rows.
pub(super) fn json_table(kinds: &[Kind]) -> String {
    let column = |(index, kind): (usize, &Kind)| {
        let name = match kind {
            Kind::Int => "bigint",
            Kind::Text | Kind::Bytes => "longtext character set utf8mb4",
            Kind::Key => "varchar(255) character set utf8mb4",
        };
        format!("c{index} {name} path '$[{index}]'")
    };
    let columns: Vec<String> = kinds.iter().enumerate().map(column).collect();
    format!(
        "json_table(?, '$[*]' columns (n for ordinality, {})) v",
        columns.join(", ")
    )
}

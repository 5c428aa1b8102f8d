//! Finds conditions that compare a number parameter with a column, such as `where id = :order`.
//!
//! If the column holds text, MySQL compares both as floats. `820982911946154508` then also finds `…509`, so a number
//! that long is sent as text. MySQL compares text exactly with a column of either type. `7` also finds `007`. A
//! statement may rely on that, so it only gets a warning.
//!
//! Only a plain column is recognised. In `where trim(id) = :order`, the types are the user's choice.

use std::ops::Range;

use sekali_model::warning::{Warning, WarningCode};

use super::tokens::Token::{self, Blank, Name, Other, Parameter};
use crate::error::DbError;
use crate::exact::is_rounded;
use crate::tables::read_columns;
use crate::{Cell, ColumnType, Conn};

/// Below this, a float tells every whole number from its neighbours.
const EXACT_FLOATS: f64 = 1e15;

const OPERATORS: [&str; 4] = ["=", "<=>", "<>", "!="];
const BEFORE_CONDITION: [&str; 7] = ["where", "on", "when", "and", "or", "not", "("];
const ARITHMETIC: [&str; 12] = [
    "+", "-", "*", "/", "%", "|", "&", "^", "<<", ">>", "div", "mod",
];
const BEFORE_TABLE: [&str; 5] = ["from", "join", "update", "using", ","];

/// A number parameter that is compared with a column.
#[derive(Clone, Debug)]
pub(super) struct Comparison {
    parameter: String,
    column: String,
    /// The names that may be the column's table, the most likely first.
    tables: Vec<String>,
    /// The index of the parameter's placeholder.
    placeholder: usize,
    /// The place of the placeholder and its cast in the SQL for MySQL.
    span: Range<usize>,
    /// Whether it is in the list of an `in`. It then stays a number, because MariaDB compares a list of texts with a
    /// decimal column as floats.
    is_in_list: bool,
}

impl Comparison {
    /// Returns the comparison of the parameter `tokens[at]`, if it is in one.
    pub(super) fn find(
        tokens: &[Token<'_>],
        at: usize,
        placeholder: usize,
        span: Range<usize>,
    ) -> Option<Self> {
        let [before, after] = [&tokens[..at], &tokens[at..]].map(without_blanks);
        let [Parameter(parameter), after @ ..] = &after[..] else {
            return None;
        };
        let listed = list_subject(&before, after);
        let name = listed.or(operand(&before, after))?.replace('`', "");
        let (qualifier, column) = name.rsplit_once('.').unwrap_or(("", &name));
        Some(Self {
            parameter: (*parameter).to_owned(),
            column: column.to_owned(),
            tables: tables(&before, qualifier),
            placeholder,
            span,
            is_in_list: listed.is_some(),
        })
    }

    /// Replaces the number by its text if a float could not tell it from its neighbours.
    pub(super) fn keep_exact(&self, sql: &mut String, cells: &mut [Cell]) {
        let is_long = |text: &str| {
            is_rounded(text) || text.parse().is_ok_and(|n: f64| n.abs() >= EXACT_FLOATS)
        };
        let cell = &mut cells[self.placeholder];
        if let Some(text) = cell
            .to_text()
            .filter(|text| !self.is_in_list && is_long(text))
        {
            *cell = Cell::Text(text.into_owned());
            // MySQL keeps the parameter types of a prepared statement. The brackets change the text, so it is prepared anew.
            sql.replace_range(self.span.clone(), "(?)");
        }
    }

    /// Returns a warning if the column holds text.
    pub(super) async fn risk(&self, conn: &mut Conn<'_>) -> Result<Option<Warning>, DbError> {
        let Self {
            parameter, column, ..
        } = self;
        for table in &self.tables {
            let columns = read_columns(conn, table).await?;
            let Some(found) = columns.iter().find(|c| c.name.eq_ignore_ascii_case(column)) else {
                continue;
            };
            let is_text = matches!(
                found.column_type,
                ColumnType::Text { .. } | ColumnType::Bytes
            );
            return Ok(is_text.then(|| {
                let message = format!(
                    "{table}.{column} holds text and :{parameter} is a number, so MySQL compares them as floats and can change the wrong row (7 also finds 007); \
                     compare the column with a parameter of type = \"text\""
                );
                Warning::new(WarningCode::NumberAgainstText, message)
            }));
        }
        Ok(None)
    }
}

fn without_blanks<'t>(tokens: &[Token<'t>]) -> Vec<Token<'t>> {
    let mut tokens = tokens.to_vec();
    tokens.retain(|token| !matches!(token, Blank(_)));
    tokens
}

fn is(token: &Token<'_>, words: &[&str]) -> bool {
    matches!(token, Name(text) | Other(text) if words.iter().any(|word| word.eq_ignore_ascii_case(text)))
}

/// Returns `id` for the parameter in `where id = :a` or `and :a = id`.
fn operand<'t>(before: &[Token<'t>], after: &[Token<'t>]) -> Option<&'t str> {
    match (before, after) {
        ([.., start, Name(name), operator], rest)
        | ([.., start], [operator, Name(name), rest @ ..])
            if is(operator, &OPERATORS) =>
        {
            is_whole_condition(start, rest).then_some(name)
        }
        _ => None,
    }
}

/// Returns `id` for the parameter in `where id in (1, :a)` or `or id not in (:a)`.
fn list_subject<'t>(before: &[Token<'t>], after: &[Token<'t>]) -> Option<&'t str> {
    let open = before
        .iter()
        .rposition(|token| is(token, &["(", ")", "select"]))?;
    let subject = match &before[..=open] {
        [subject @ .., not, word, Other("(")] if is(not, &["not"]) && is(word, &["in"]) => subject,
        [subject @ .., word, Other("(")] if is(word, &["in"]) => subject,
        _ => return None,
    };
    let [.., start, Name(name)] = subject else {
        return None;
    };
    (is(before.last()?, &["(", ","]) && is_whole_condition(start, after)).then_some(name)
}

/// Returns whether a comparison between these tokens is neither an assignment nor part of a calculation.
fn is_whole_condition(start: &Token<'_>, rest: &[Token<'_>]) -> bool {
    // `(` follows the name of a function.
    let goes_on = |next: &Token<'_>| is(next, &ARITHMETIC) || is(next, &["("]);
    is(start, &BEFORE_CONDITION) && !rest.first().is_some_and(goes_on)
}

/// Lists the names that may be tables, the last first. With a qualifier, only those of that name or alias.
fn tables(before: &[Token<'_>], qualifier: &str) -> Vec<String> {
    let table_at = |at: usize| {
        let [start, Name(name), rest @ ..] = &before[at..] else {
            return None;
        };
        let name = name.replace('`', "");
        let alias = rest.iter().find(|token| !is(token, &["as"]));
        let is_meant = qualifier.is_empty()
            || name.rsplit('.').next() == qualifier.rsplit('.').next()
            || matches!(alias, Some(Name(alias)) if alias.trim_matches('`') == qualifier);
        (is(start, &BEFORE_TABLE) && is_meant).then_some(name)
    };
    (0..before.len()).rev().filter_map(table_at).collect()
}

#[cfg(test)]
mod tests {
    use crate::{ParameterKind, Sql};

    /// Lists the comparisons of `:n` as `table.column`.
    fn compared(text: &str) -> String {
        let sql = Sql::parse(text, &[("n".into(), ParameterKind::Integer)]).unwrap();
        let named = sql.comparisons.iter().map(|found| {
            assert_eq!(&sql.mysql[found.span.clone()], "?");
            format!("{}.{}", found.tables[0], found.column)
        });
        named.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_condition_on_a_plain_column_is_found() {
        for (text, expected) in [
            ("update t set a = :n where id=:n", "t.id"),
            ("DELETE FROM `s`.`t` WHERE (/* é */ :n <=> `id`)", "s.t.id"),
            (
                "delete from t where a in (:n, 1) or b not in ('x', :n)",
                "t.a t.b",
            ),
            (
                "update t as x join u on x.a = :n and u.b <> :n set c = 1",
                "t.a u.b",
            ),
            (
                "insert into t select 1 from u where id = :n limit 1",
                "u.id",
            ),
        ] {
            assert_eq!(compared(text), expected, "{text}");
        }
    }

    #[test]
    fn assignments_and_calculations_are_left_alone() {
        for text in [
            "update t set a = :n, b = :n",
            "insert into t values (:n, :n) on duplicate key update a = :n",
            "delete from t where a = :n + 1 or a = 1 + :n or a - b = :n or :n = a div 2",
            "delete from t where a = abs(:n) or :n = abs(a) or a in (1 + :n, :n * 2) or a < :n",
            "delete from t where a in (select b from u limit 1, :n)",
        ] {
            assert_eq!(compared(text), "", "{text}");
        }
    }
}

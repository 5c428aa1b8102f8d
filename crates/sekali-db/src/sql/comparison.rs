//! Finds conditions that compare a number parameter with a column, such as `where id = :order`.
//!
//! If the column holds text, MySQL compares both sides as floats. That has two consequences:
//!
//! - `820982911946154508` also finds `…509`. So a number that long is sent as text, which MySQL
//!   compares exactly with both text and number columns.
//! - `7` also finds `007`. A statement may rely on that, so it only gets a warning.
//!
//! Only a plain column is recognised.
//! In `where trim(id) = :order`, the types are the user's choice.

use std::ops::Range;

use sekali_model::warning::{Warning, WarningCode};
use sqlparser::ast::{BinaryOperator, Expr, Ident, InTarget, ObjectName, Statement, Value};

use super::changes::{column_name, is_called, named, parts};
use super::walk::{SqlNode, walk};
use crate::catalogue::describe::read_columns;
use crate::conn::Conn;
use crate::convert::{Cell, ColumnType, is_rounded};
use crate::error::DbError;

/// Below this limit, a float can distinguish every whole number from its neighbours.
const EXACT_FLOATS: f64 = 1e15;

/// A number parameter that is compared with a column.
#[derive(Clone, Debug)]
pub(super) struct ParameterComparison {
    parameter: String,
    column: String,
    /// The names that may be the column's table, the most likely first.
    tables: Vec<String>,
    /// The index of the parameter's placeholder.
    placeholder: usize,
    /// The byte range of the placeholder and its cast in the SQL for MySQL.
    span: Range<usize>,
    /// Whether the parameter is in the list of an `in`. It then stays a number, because MariaDB
    /// compares a list of texts with a decimal column as floats.
    is_in_list: bool,
}

impl ParameterComparison {
    /// Lists the comparisons of a statement, in the order of its placeholders. `numbers` has an
    /// entry for each placeholder: the parameter's name and its byte range in the SQL for MySQL, or
    /// `None` if the parameter is not a number.
    pub(super) fn all(tree: &Statement, numbers: &[Option<(&str, Range<usize>)>]) -> Vec<Self> {
        let mut search = ComparisonSearch {
            numbers,
            tables: Vec::new(),
            found: Vec::new(),
        };
        walk(tree, |node| search.visit(node));
        search.found.sort_by_key(|found| found.placeholder);
        search.found
    }

    /// Replaces the number with its text if a float could not distinguish it from its neighbours.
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
            // MySQL keeps the parameter types of a prepared statement.
            // The brackets change the statement's text, so it is prepared again with the new type.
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
            if !is_text {
                return Ok(None);
            }

            let message = format!(
                "{table}.{column} holds text and :{parameter} is a number, so MySQL compares them \
                 as floats and can change the wrong row (7 also finds 007); \
                 compare the column with a parameter of type = \"text\""
            );
            return Ok(Some(Warning::new(WarningCode::NumberAgainstText, message)));
        }
        Ok(None)
    }
}

/// The state of a search for comparisons in a statement's syntax tree.
struct ComparisonSearch<'s> {
    numbers: &'s [Option<(&'s str, Range<usize>)>],
    /// The tables that were seen so far, with their aliases.
    tables: Vec<(ObjectName, Option<Ident>)>,
    found: Vec<ParameterComparison>,
}

impl ComparisonSearch<'_> {
    fn visit(&mut self, node: SqlNode<'_>) {
        use BinaryOperator::{Eq, NotEq, Spaceship};
        match node {
            SqlNode::Table(table) => self
                .tables
                .extend(named(table).map(|(name, alias)| (name.clone(), alias.cloned()))),
            SqlNode::Expression(Expr::BinaryOp {
                left,
                op: Eq | NotEq | Spaceship,
                right,
            }) => {
                self.compare(left, right, false);
                self.compare(right, left, false);
            }
            SqlNode::Expression(Expr::In {
                expr,
                target: InTarget::List(list),
                ..
            }) => {
                list.iter().for_each(|item| self.compare(expr, item, true));
            }
            _ => {}
        }
    }

    fn compare(&mut self, column: &Expr, value: &Expr, is_in_list: bool) {
        match (column, value) {
            (Expr::Nested(column), value) => self.compare(column, value, is_in_list),
            (column, Expr::Nested(value)) => self.compare(column, value, is_in_list),
            (Expr::Tuple(columns), Expr::Tuple(values)) => {
                for (column, value) in columns.iter().zip(values) {
                    self.compare(column, value, is_in_list);
                }
            }
            _ => self.found.extend(self.of(column, value, is_in_list)),
        }
    }

    /// Returns the comparison if `column` is a plain column and `value` is the placeholder of a
    /// number.
    fn of(&self, column: &Expr, value: &Expr, is_in_list: bool) -> Option<ParameterComparison> {
        let Expr::Value(value) = value else {
            return None;
        };
        let Value::Placeholder(name) = &value.value else {
            return None;
        };
        let placeholder: usize = name.parse().ok()?;
        let (parameter, span) = self.numbers.get(placeholder)?.clone()?;

        let (column, qualifiers) = column_name(column)?.split_last()?;
        let tables = self.tables.iter().rev().filter(|(table, alias)| {
            let qualifier = qualifiers.last();
            qualifier.is_none_or(|qualifier| is_called(qualifier, table, alias.as_ref()))
        });
        let dotted = |table: &ObjectName| {
            let parts: Vec<_> = parts(table).iter().map(|part| &*part.value).collect();
            parts.join(".")
        };

        Some(ParameterComparison {
            parameter: parameter.to_owned(),
            column: column.value.clone(),
            tables: tables.map(|(table, _)| dotted(table)).collect(),
            placeholder,
            span,
            is_in_list,
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{ParameterKind, Sql};

    /// Lists the comparisons of `:n` as `table.column`.
    fn compared(text: &str) -> String {
        let sql = Sql::parse(text, &[("n".into(), ParameterKind::Integer)]).unwrap();
        let named = sql.comparisons.iter().map(|found| {
            assert_eq!(&sql.mysql.as_ref().unwrap().sql[found.span.clone()], "?");
            format!("{}.{}", found.tables[0], found.column)
        });
        named.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_condition_on_a_plain_column_is_found() {
        for (text, expected) in [
            ("update t set a = :n where id=:n", "t.id"),
            ("delete from t where (a, b) = (:n, :n)", "t.a t.b"),
            ("select a from t group by a having a = :n", "t.a"),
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

//! Walks the tree of a statement.
//!
//! The parser's traversal is generic, and is compiled again for each type of visitor.
//! So this crate has only one visitor type.

use std::convert::Infallible;
use std::ops::ControlFlow;

use sqlparser::ast::{Expr, ObjectName, Statement, TableFactor, Visit, Visitor};

/// A part of a statement.
#[derive(Clone, Copy)]
pub(crate) enum SqlNode<'t> {
    Statement(&'t Statement),
    /// The name of a table, in any clause.
    Relation,
    /// An entry of `from` or `join`.
    Table(&'t TableFactor),
    Expression(&'t Expr),
}

/// Calls `visit` with each node of a tree, parents first.
pub(crate) fn walk(tree: &impl Visit, mut visit: impl FnMut(SqlNode<'_>)) {
    let ControlFlow::Continue(()) = tree.visit(&mut SqlWalker(&mut visit));
}

/// Counts the nodes of a tree that pass a test.
pub(crate) fn count(tree: &impl Visit, test: impl Fn(SqlNode<'_>) -> bool) -> usize {
    let mut count = 0;
    walk(tree, |node| count += usize::from(test(node)));
    count
}

struct SqlWalker<'v>(&'v mut dyn FnMut(SqlNode<'_>));

impl SqlWalker<'_> {
    fn enter(&mut self, node: SqlNode<'_>) -> ControlFlow<Infallible> {
        self.0(node);
        ControlFlow::Continue(())
    }
}

impl Visitor for SqlWalker<'_> {
    type Break = Infallible;

    fn pre_visit_statement(&mut self, statement: &Statement) -> ControlFlow<Infallible> {
        self.enter(SqlNode::Statement(statement))
    }

    fn pre_visit_relation(&mut self, _: &ObjectName) -> ControlFlow<Infallible> {
        self.enter(SqlNode::Relation)
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<Infallible> {
        self.enter(SqlNode::Table(table))
    }

    fn pre_visit_expr(&mut self, expression: &Expr) -> ControlFlow<Infallible> {
        self.enter(SqlNode::Expression(expression))
    }
}

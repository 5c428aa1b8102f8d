//! Finds the parameters by which a user's statement chooses the rows that it overwrites or deletes.
//!
//! The result is only used for warnings, and is found without the schema. If in doubt, a parameter
//! counts as choosing rows. That includes all parameters in a subquery, a join or a `with` clause.

use std::collections::BTreeSet;

use sqlparser::ast::{
    Assignment, BinaryOperator, ConflictTarget, Expr, Ident, Insert, Merge, MergeAction,
    OnConflictAction, OnInsert, SelectItem, SetExpr, SqliteOnConflict, Statement, TableFactor,
    Value, Visit,
};

use super::changes::{merge_adds, of_statement, parts, reads, targets};
use super::reading::ParsedStatement;
use super::walk::{SqlNode, walk};

/// The numbers of placeholders, or the indexes of parameters.
type PlaceholderNumbers = BTreeSet<usize>;

/// How a statement chooses the rows of one table that it overwrites or deletes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChoice {
    /// The table's name, as it is written in the statement.
    pub table: String,
    /// The parameters that every chosen row matches.
    /// For `a = :a and (b = :b or c = :c)`, that is `:a`.
    pub always: PlaceholderNumbers,
    /// The parameters that at least some chosen rows match. In the same example, that is all three.
    pub sometimes: PlaceholderNumbers,
}

/// The placeholders that a condition compares for equality. See [`RowChoice`].
#[derive(Default)]
struct MatchedPlaceholders {
    always: PlaceholderNumbers,
    sometimes: PlaceholderNumbers,
}

impl MatchedPlaceholders {
    fn all(numbers: PlaceholderNumbers) -> Self {
        Self {
            always: numbers.clone(),
            sometimes: numbers,
        }
    }

    fn and(self, other: &Self) -> Self {
        Self {
            always: &self.always | &other.always,
            sometimes: &self.sometimes | &other.sometimes,
        }
    }

    fn or(self, other: &Self) -> Self {
        Self {
            always: &self.always & &other.always,
            sometimes: &self.sometimes | &other.sometimes,
        }
    }

    fn by(condition: &Expr) -> Self {
        match condition {
            Expr::Nested(inner) => Self::by(inner),
            Expr::BinaryOp { left, op, right } => match op {
                BinaryOperator::And => Self::by(left).and(&Self::by(right)),
                BinaryOperator::Or => Self::by(left).or(&Self::by(right)),
                BinaryOperator::NotEq
                | BinaryOperator::Lt
                | BinaryOperator::LtEq
                | BinaryOperator::Gt
                | BinaryOperator::GtEq => Self::default(),
                _ => Self::all(placeholders(condition)),
            },
            Expr::IsDistinctFrom(..)
            | Expr::IsNull(_)
            | Expr::IsNotNull(_)
            | Expr::Between { .. }
            | Expr::In { negated: true, .. }
            | Expr::Exists { negated: true, .. } => Self::default(),
            _ => Self::all(placeholders(condition)),
        }
    }

    fn by_any(condition: Option<&Expr>) -> Self {
        condition.map(Self::by).unwrap_or_default()
    }
}

/// Lists the choices of a statement and of its `with` clause.
///
/// It leaves out statements that give the same rows in any order of events: one that adds to a
/// column, an insert that overwrites nothing, and a clean-up such as
/// `delete from log where at < :at`.
pub(super) fn row_choices(parsed: &ParsedStatement) -> Vec<RowChoice> {
    let Some(tree) = &parsed.tree else {
        return Vec::new();
    };
    let parameters = |numbers: &PlaceholderNumbers| -> PlaceholderNumbers {
        let uses = numbers.iter().filter_map(|at| parsed.uses.get(*at));
        uses.map(|(_, parameter)| *parameter).collect()
    };

    let mut choices = Vec::new();
    walk(tree, |node| {
        let SqlNode::Statement(statement) = node else {
            return;
        };
        let Some(matched) = matched_by(statement) else {
            return;
        };

        // Placeholders outside of this statement, as in a `with` clause, may also choose its rows.
        let around = &placeholders(tree) - &placeholders(statement);
        let matched = matched.and(&MatchedPlaceholders::all(around));

        // An update without a key, such as that of a table with one row, still overwrites what
        // another event wrote.
        let sets_parameter = matches!(statement, Statement::Update(update) if !placeholders(&update.assignments).is_empty());
        if matched.sometimes.is_empty() && !sets_parameter {
            return;
        }

        let changes = of_statement(statement).unwrap_or_default();
        for change in changes.iter().filter(|change| !change.adds_to_a_column) {
            choices.push(RowChoice {
                table: change.qualified.clone(),
                always: parameters(&matched.always),
                sometimes: parameters(&matched.sometimes),
            });
        }
    });
    choices
}

/// Lists, for each insert that can overwrite a row, the parameters of the columns that it names as
/// its key.
///
/// MySQL's upsert and SQLite's `replace` name none.
/// Any unique index then decides which row they overwrite.
pub(super) fn conflict_keys(parsed: &ParsedStatement) -> Vec<PlaceholderNumbers> {
    let Some(tree) = &parsed.tree else {
        return Vec::new();
    };

    let mut keys = Vec::new();
    walk(tree, |node| {
        let SqlNode::Statement(Statement::Insert(insert)) = node else {
            return;
        };
        let Some(numbers) = conflicting(insert) else {
            return;
        };
        let names_key = matches!(&insert.on, Some(OnInsert::OnConflict(conflict))
            if matches!(conflict.conflict_target, Some(ConflictTarget::Columns { .. })));
        if names_key {
            let uses = numbers.iter().filter_map(|at| parsed.uses.get(*at));
            keys.push(uses.map(|(_, parameter)| *parameter).collect());
        } else {
            keys.push(PlaceholderNumbers::new());
        }
    });
    keys
}

/// Returns the placeholders by which a statement chooses rows, or `None` if it overwrites and
/// deletes nothing.
fn matched_by(statement: &Statement) -> Option<MatchedPlaceholders> {
    match statement {
        Statement::Update(update) => {
            let joined = &placeholders(&update.table) | &placeholders(&update.from);
            Some(
                MatchedPlaceholders::by_any(update.selection.as_ref())
                    .and(&MatchedPlaceholders::all(joined)),
            )
        }
        Statement::Delete(delete) => {
            let joined = &placeholders(&delete.from) | &placeholders(&delete.using);
            Some(
                MatchedPlaceholders::by_any(delete.selection.as_ref())
                    .and(&MatchedPlaceholders::all(joined)),
            )
        }
        Statement::Insert(insert) => conflicting(insert).map(MatchedPlaceholders::all),
        Statement::Merge(merge) if overwrites(merge) && !merge_adds(merge) => Some(
            MatchedPlaceholders::by(&merge.on).and(&MatchedPlaceholders::all(joined_source(merge))),
        ),
        _ => None,
    }
}

fn overwrites(merge: &Merge) -> bool {
    let mut actions = merge.clauses.iter().map(|clause| &clause.action);
    actions.any(|action| matches!(action, MergeAction::Update(_) | MergeAction::Delete { .. }))
}

/// Returns the placeholders that may decide which row an insert overwrites.
/// Returns `None` if it overwrites none.
fn conflicting(insert: &Insert) -> Option<PlaceholderNumbers> {
    let (key, updates): (Option<&[Ident]>, &[Assignment]) = match &insert.on {
        Some(OnInsert::DuplicateKeyUpdate(updates)) => (None, updates),
        Some(OnInsert::OnConflict(conflict)) => {
            let OnConflictAction::DoUpdate(update) = &conflict.action else {
                return None;
            };
            match &conflict.conflict_target {
                Some(ConflictTarget::Columns { columns, .. }) => {
                    (Some(columns), &update.assignments)
                }
                _ => (None, &update.assignments),
            }
        }
        _ if insert.replace_into || insert.or == Some(SqliteOnConflict::Replace) => (None, &[]),
        _ => return None,
    };

    // If the statement does not name its key, that may be any column which it does not update.
    let is_key = |column: &Ident| match key {
        Some(key) => key.iter().any(|name| is_same(name, column)),
        None => !targets(updates)
            .any(|(target, _)| target.last().is_some_and(|name| is_same(name, column))),
    };

    let values = match insert.source.as_ref().map(|query| &*query.body) {
        Some(SetExpr::Values(values)) => &values.rows[..],
        _ => &[],
    };
    let given = values.iter().flat_map(|row| {
        let names = insert.columns.iter().map(parts);
        names.zip(row.iter())
    });
    let assigned = targets(&insert.assignments);
    let mut unrelated = PlaceholderNumbers::new();
    for (name, value) in given.chain(assigned) {
        if !name.last().is_some_and(|name| is_key(name)) {
            unrelated.extend(placeholders(value));
        }
    }

    let inserted = &placeholders(&insert.source) | &placeholders(&insert.assignments);
    let matched = &inserted - &unrelated;
    // MySQL's `on duplicate key update id = id` changes nothing.
    (!matched.is_empty()).then_some(matched)
}

/// Returns the placeholders in the source of a merge, without those of the columns that its `on`
/// does not read.
fn joined_source(merge: &Merge) -> PlaceholderNumbers {
    let all = placeholders(&merge.source);
    let TableFactor::Derived {
        subquery, alias, ..
    } = &merge.source
    else {
        return all;
    };

    let renamed: Vec<&Ident> = alias
        .iter()
        .flat_map(|alias| &alias.columns)
        .map(|column| &column.name)
        .collect();
    let mut columns: Vec<(&Ident, &Expr)> = Vec::new();
    match &*subquery.body {
        SetExpr::Values(values) => {
            for row in &values.rows {
                columns.extend(renamed.iter().copied().zip(row.iter()));
            }
        }
        SetExpr::Select(select) => {
            for (index, item) in select.projection.iter().enumerate() {
                match (item, renamed.get(index)) {
                    (
                        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. },
                        Some(name),
                    ) => columns.push((name, expr)),
                    (SelectItem::ExprWithAlias { expr, alias }, None) => {
                        columns.push((alias, expr));
                    }
                    _ => {}
                }
            }
        }
        _ => {}
    }

    let unread = columns
        .into_iter()
        .filter(|(name, _)| !reads(&merge.on, &name.value))
        .flat_map(|(_, value)| placeholders(value));
    &all - &unread.collect()
}

fn is_same(one: &Ident, other: &Ident) -> bool {
    one.value.eq_ignore_ascii_case(&other.value)
}

fn placeholders(tree: &impl Visit) -> PlaceholderNumbers {
    let mut numbers = PlaceholderNumbers::new();
    walk(tree, |node| {
        if let SqlNode::Expression(Expr::Value(value)) = node
            && let Value::Placeholder(number) = &value.value
        {
            numbers.extend(number.parse::<usize>());
        }
    });
    numbers
}

#[cfg(test)]
mod tests {
    use crate::{ParameterKind, Sql};

    /// Describes each choice as its table and parameters. One that not every row matches has a `?`.
    fn described(text: &str) -> String {
        let parameters = ["a", "b", "v"].map(|name| (name.to_owned(), ParameterKind::Text));
        let sql = Sql::parse(text, &parameters).unwrap();
        let mut words = Vec::new();
        for choice in sql.row_choices() {
            words.push(choice.table.clone());
            for index in &choice.sometimes {
                let mark = if choice.always.contains(index) {
                    ""
                } else {
                    "?"
                };
                words.push(format!("{}{mark}", parameters[*index].0));
            }
        }
        words.join(" ")
    }

    #[test]
    fn updates_and_deletes_choose_by_equality() {
        for (text, expected) in [
            ("update t set v = :v where a = :a", "t a"),
            (
                "UPDATE s.\"T\" AS x SET v = :v WHERE (:a = x.\"A\")",
                "s.T a",
            ),
            ("update `t` set v = :v where `a` <=> :a # b = :b", "t a"),
            ("update [t] set v = :v where [a] = :a", "t a"),
            ("update t set v = 1 where lower(a) = lower(:a::text)", "t a"),
            ("update t set v = 1 where (a, b) = (:a, :b)", "t a b"),
            ("update t set v = 1 where a in (:a) and b <> :b", "t a"),
            ("update t set v = 1 where a = :a or b = :b", "t a? b?"),
            (
                "update t set v = 1 where a = :a and (b = :b or b is null)",
                "t a b?",
            ),
            (
                "update t set v = :v where id = (select id from u where a = :a)",
                "t a",
            ),
            (
                "update t join u on u.id = t.id and u.a = :a set t.v = :v",
                "t a",
            ),
            (
                "update t set v = :v from u where u.id = t.id and u.a = :a",
                "t a",
            ),
            (
                "with u as (select :a as a) update t set v = :v from u where u.a = t.a",
                "t a",
            ),
            ("update t set v = :v", "t"),
            (
                "delete x from t x join u on u.id = x.id where u.a = :a",
                "t a",
            ),
            ("delete from t where a = :a and b not in (:b)", "t a"),
        ] {
            assert_eq!(described(text), expected, "{text}");
        }
    }

    #[test]
    fn inserts_and_merges_choose_by_their_key() {
        let insert = "into t (a, b, v) values (:a, :b, :v)";
        let matched = "on t.a = s.a when matched then update set b = s.b";
        for (text, expected) in [
            (
                format!("insert {insert} on conflict (\"A\") do update set v = :v"),
                "t a",
            ),
            (
                format!("insert {insert} on conflict on constraint k do update set v = :v"),
                "t a b",
            ),
            (
                format!("insert {insert} on duplicate key update b = values(b), v = :v"),
                "t a",
            ),
            (format!("replace {insert}"), "t a b v"),
            (format!("insert or replace {insert}"), "t a b v"),
            (
                format!("merge into t using (select :a as a, :b as b) s {matched}"),
                "t a",
            ),
            (
                format!("merge into t using (values (:a, :b)) s (a, b) {matched}"),
                "t a",
            ),
        ] {
            assert_eq!(described(&text), expected, "{text}");
        }
    }

    #[test]
    fn what_overwrites_nothing_chooses_nothing() {
        for text in [
            "select * from t where a = :a",
            "insert into t (a) values (:a)",
            "insert into t (a) values (:a) on conflict do nothing",
            "insert into t (a) values (:a) on duplicate key update a = a",
            "update t set v = v + 1 where a = :a",
            "merge into t using u on t.a = :a when matched then update set v = t.v + 1",
            "merge into t using u on t.a = :a when not matched then insert (a) values (:a)",
            "delete from t where at < :v",
        ] {
            assert_eq!(described(text), "", "{text}");
        }
    }
}

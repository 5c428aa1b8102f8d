//! Names the rows and lists that an event may write. That needs the types of their key columns, and no lookup.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Cell, Conn};
use sekali_model::order::shared::{Child, Parents};
use serde::{Deserialize, Serialize};

use crate::apply::prepare::Prepared;
use crate::sources::effect::{
    KeyShape, ListEffect, ListRows, Plan, PlannedList, RowEffect, RowId, Tables, WrittenTable,
    column_signature, digest,
};

/// What one effect of an event writes.
pub(in crate::apply) enum Target<'e> {
    /// No row that has an order.
    Nothing,
    /// One row.
    Row(RowId),
    /// The rows of a list.
    List(ListTarget<'e>),
}

/// The rows of one event's list.
pub(in crate::apply) struct ListTarget<'e> {
    /// The list.
    pub id: ListId,
    /// The statements that suit its table.
    pub form: &'e ListRows,
    /// The digest of each of its parent's columns.
    pub parents: Parents,
    /// The row of each element, or `None` if its whole key is null.
    pub rows: Vec<Option<RowId>>,
}

/// The rows that one list has for one parent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListId {
    /// The identity of the rows' table.
    pub table: Arc<str>,
    /// The name of the list.
    pub name: Arc<str>,
    /// A digest of the name and the parent.
    pub digest: Arc<str>,
}

impl ListId {
    /// Returns the list of the parent with these digests, if all of its columns have one.
    pub(super) fn new(list: &ListEffect, parents: &BTreeMap<String, String>) -> Option<Self> {
        let digests = list
            .parent_columns()
            .map(|(name, _)| parents.get(name).map(String::as_str));
        let digests: Vec<_> = digests.collect::<Option<_>>()?;
        Some(Self::of_parent(
            &list.parent.shape.table,
            list.name(),
            digests,
        ))
    }

    fn of_parent<'d>(
        table: &str,
        name: &'d str,
        digests: impl IntoIterator<Item = &'d str>,
    ) -> Self {
        Self {
            table: table.into(),
            name: name.into(),
            digest: digest(
                [None, Some(name)]
                    .into_iter()
                    .chain(digests.into_iter().map(Some)),
            )
            .into(),
        }
    }

    /// Returns the list that a row belongs to: the one that wrote it, of the parent that it has now.
    pub fn of_child(table: &WrittenTable, child: &Child) -> Option<Self> {
        Self::new(table.list(child.list.as_ref()?)?, &child.parents)
    }
}

/// How a table's key names the list that is a row's [home](super::entries).
#[derive(Serialize, Deserialize)]
pub(super) struct ListOwner {
    /// The name of the list.
    list: String,
    /// For each of the list's parent columns, its index in the key.
    parent: Vec<usize>,
}

impl ListOwner {
    /// Finds a list of the table whose key has this shape and includes its parent.
    pub(super) fn infer(table: &WrittenTable, shape: &KeyShape) -> Option<Self> {
        let index_of = |signature: &str| shape.columns.split(',').position(|own| own == signature);
        let mut lists = table
            .lists
            .iter()
            .filter(|list| list.form_with(&shape.columns).is_some());
        lists.find_map(|list| {
            let parent = list
                .parent_columns()
                .map(|(_, signature)| index_of(signature));
            Some(Self {
                list: list.name().to_owned(),
                parent: parent.collect::<Option<_>>()?,
            })
        })
    }

    /// Returns whether two rows have the same home.
    pub(super) fn have_one_parent(&self, one: &RowId, other: &RowId) -> bool {
        one.shape == other.shape
            && self
                .parent
                .iter()
                .all(|index| one.values.get(*index) == other.values.get(*index))
    }

    /// Returns the home of a row.
    pub(super) fn of_row(&self, id: &RowId) -> Option<ListId> {
        let digest = |index: &usize| {
            let signature = id.shape.columns.split(',').nth(*index)?;
            Some(parent_digest(signature, id.values.get(*index)?.as_deref()))
        };
        let digests: Vec<String> = self.parent.iter().map(digest).collect::<Option<_>>()?;
        Some(ListId::of_parent(
            &id.shape.table,
            &self.list,
            digests.iter().map(String::as_str),
        ))
    }
}

impl Target<'_> {
    /// Lists its rows.
    pub(in crate::apply) fn rows(&self) -> impl Iterator<Item = &RowId> {
        let (one, many) = match self {
            Self::Nothing => (None, &[][..]),
            Self::Row(id) => (Some(id), &[][..]),
            Self::List(list) => (None, &list.rows[..]),
        };
        one.into_iter().chain(many.iter().flatten())
    }
}

/// Returns the digest by which a row remembers its value in a parent's column.
pub(super) fn parent_digest(signature: &str, value: Option<&str>) -> String {
    digest([Some(signature), value])[..16].to_owned()
}

/// Returns the target of each of an event's plans.
pub(in crate::apply) async fn targets<'e>(
    conn: &mut Conn<'_>,
    prepared: &'e Prepared,
    tables: &Tables,
) -> Result<Vec<Target<'e>>> {
    let mut targets = Vec::with_capacity(prepared.plans.len());
    for (_, plan) in &prepared.plans {
        let offset = prepared.source.time_offset();
        let target = match plan {
            Ok(Plan::List(list)) if list.is_present() => list_target(conn, list, offset).await,
            Ok(plan)
                if let Some((key, cells)) = plan.named_row()
                    && tables.get(&key.shape.table).is_some() =>
            {
                let id = key.identify(conn, cells, offset).await;
                id.map(|id| id.map_or(Target::Nothing, Target::Row))
            }
            _ => Ok(Target::Nothing),
        };
        targets.push(target.step("read the types of columns")?);
    }
    Ok(targets)
}

async fn list_target<'e>(
    conn: &mut Conn<'_>,
    list: &'e PlannedList,
    offset: Option<&str>,
) -> Result<Target<'e>, DbError> {
    let (effect, form) = (&*list.effect, list.effect.rows(conn).await?);
    let mut rows = Vec::with_capacity(list.rows.len());
    for cells in &list.rows {
        rows.push(form.upsert.key.identify(conn, cells, offset).await?);
    }
    let mut parents = BTreeMap::new();
    for ((name, signature), cell) in effect.parent_columns().zip(&list.parent) {
        let value = form.upsert.spell(conn, name, cell, offset).await?;
        parents.insert(name.to_owned(), parent_digest(signature, value.as_deref()));
    }
    let id = ListId::new(effect, &parents).ok_or(DbError::Gone)?;
    Ok(Target::List(ListTarget {
        id,
        form,
        parents: parents.into(),
        rows,
    }))
}

/// Returns the digests of the values that a single write gives to columns which name the parent of some list.
pub(in crate::apply) async fn parents_in(
    conn: &mut Conn<'_>,
    table: &WrittenTable,
    (effect, cells): (&RowEffect, &[Cell]),
    offset: Option<&str>,
) -> Result<Parents> {
    let mut parents = BTreeMap::new();
    for (name, _) in table.lists.iter().flat_map(|list| list.parent_columns()) {
        let cell = effect.cell(cells, name);
        if cell.is_value() {
            let value = effect
                .spell(conn, name, &cell, offset)
                .await
                .step("read the types of columns")?;
            let signature = column_signature(name, effect.lookup(name).map(|lookup| &**lookup));
            parents.insert(name.to_owned(), parent_digest(&signature, value.as_deref()));
        }
    }
    Ok(parents.into())
}

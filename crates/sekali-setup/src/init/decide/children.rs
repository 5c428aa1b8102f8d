//! Finds the tables that hold the elements of an object's lists, such as the items of an order.

use sekali_db::{TableColumn, is_same_table};

use super::columns::{Lookup, MappedColumn, Matcher, RowMap};
use crate::init::read::names::{normalize, things_in};
use crate::init::read::object::{ENTITY_ID, Object};

/// How the elements of a list fill a table.
pub(crate) struct ListMap {
    pub(crate) table: String,
    /// The path of the list.
    pub(crate) each: String,
    /// The column that names the parent's row.
    pub(crate) parent: MappedColumn,
    pub(crate) map: RowMap,
}

/// Maps a table to one of the object's lists.
/// `matcher` has that table, and the object that the table `parent` holds.
pub(crate) fn map_list(matcher: Matcher<'_>, parent: &str) -> Option<ListMap> {
    let name = matcher.name;
    let (column, reference) = matcher.table.columns.iter().find_map(|column| {
        let reference = matcher.catalogue.reference(matcher.table, column)?;
        if column.is_primary || !is_same_table(reference.name, parent) {
            return None;
        }
        Some((column, reference))
    })?;

    // Map the column that refers to the parent's row.
    let object = matcher.object;
    let of_parent = Matcher {
        name: reference.name,
        table: reference.table,
        ..matcher
    };
    let [parent_key] = &of_parent.keys(None).ok()?[..] else {
        return None;
    };
    let by = reference
        .table
        .columns
        .iter()
        .find(|column| column.name == parent_key.column)?;
    let from = if parent_key.from == ENTITY_ID {
        object.key_source()
    } else {
        &parent_key.from
    };
    let parent = MappedColumn {
        lookup: Lookup::if_needed(&reference, by),
        ..MappedColumn::new(&column.name, from)
    };

    // Find the list that the table is named after, and map the other columns to its element.
    let (each, element) = object
        .lists()
        .into_iter()
        .filter(|(_, element)| is_named_for(name, element))
        .max_by_key(|(_, element)| {
            let is_whole = normalize(&things_in(name)[0]).ends_with(&normalize(&element.name));
            (is_whole, element.fields.len())
        })?;
    let of_element = Matcher {
        object: &element,
        ..matcher
    };
    let mut map = of_element.map(None).ok()?;
    map.columns.retain(|mapped| mapped.column != column.name);
    map.starting.retain(|mapped| mapped.column != column.name);
    map.unmapped.retain(|(other, _)| *other != column.name);

    // The element's id is the key, if it has one.
    let key = if let Some(key) = map.key.pop()
        && key.column != column.name
        && element.field("id").is_some()
    {
        MappedColumn::new(&key.column, "item:/id")
    } else {
        other_key(matcher, column, &mut map)?
    };
    map.key = vec![key];

    Some(ListMap {
        table: name.to_owned(),
        each,
        parent,
        map,
    })
}

/// `order_items`, `OrderLine` and `shop_lineitem` all hold an order's `line_items`.
fn is_named_for(table: &str, element: &Object) -> bool {
    let table = normalize(&things_in(table)[0]);
    element
        .name
        .split('_')
        .any(|word| table.ends_with(&normalize(word)))
}

/// Takes the column that is unique together with the parent as the key, such as a SKU or a
/// position.
fn other_key(matcher: Matcher<'_>, parent: &TableColumn, map: &mut RowMap) -> Option<MappedColumn> {
    let is_unique = |column: &str| {
        matcher
            .table
            .is_unique(&[parent.name.clone(), column.to_owned()])
    };
    if let Some(index) = map
        .columns
        .iter()
        .position(|mapped| is_unique(&mapped.column))
    {
        return Some(map.columns.remove(index));
    }

    let is_place = |column: &&TableColumn| {
        ["position", "index", "linenumber", "lineno"].contains(&&*normalize(&column.name))
    };
    let place = matcher
        .table
        .columns
        .iter()
        .filter(is_place)
        .find(|column| is_unique(&column.name))?;

    map.starting.retain(|mapped| mapped.column != place.name);
    map.unmapped.retain(|(name, _)| *name != place.name);
    Some(MappedColumn::new(&place.name, "item:index"))
}

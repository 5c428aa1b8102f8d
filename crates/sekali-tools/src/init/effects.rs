//! Generates the TOML for the effects that keep a table up to date.

use std::fmt::Write as _;

use sekali_node::config::GUESS_MARK;
use sekali_verify::Missing;

use super::children::ListMap;
use super::columns::{Lookup, MappedColumn, RowMap, is_filter};
use super::forms::map_form;
use super::guesses::{column_mark, marks};
use super::object::{ENTITY_ID, Object};
use super::{quoted, states};

/// Returns the effects as TOML. They are commented out if the key is unknown or no column is mapped.
pub(super) fn effects(table: &str, object: &Object, map: &RowMap) -> String {
    let has_order = object.has_order || object.states.is_some();
    let mut text = head(
        kind(map),
        table,
        &object.changed,
        object.condition(),
        has_order,
    );
    text += &marks(
        table,
        object
            .types_guess
            .iter()
            .chain(&object.guesses)
            .chain(&map.guesses),
    );
    text.extend(map.key.iter().map(|part| column_mark(table, part)));
    text += &key(object, map);
    text.extend(
        object
            .states
            .iter()
            .map(|known| states::rule(known, object, map)),
    );
    text += &columns(table, map, object.missing);
    text += &form_effects(table, object, map, has_order);
    // The end of one payment attempt is not the end of its order.
    if !object.ended.is_empty() && states::attempt(object, &map.key).is_none() {
        let delete = head("delete", table, &object.ended, None, has_order) + &key(object, map);
        if map.is_mirror && !map.is_update {
            let _ = write!(text, "\n{delete}");
        } else {
            let _ = write!(
                text,
                "\n# The table has its own primary key, so rows are not deleted. To delete them, uncomment this.\n\
                 # A delete waits while other rows refer to its row, unless their foreign keys have `on delete` in the database.\n{}",
                commented(&delete)
            );
        }
    }
    if !map.is_complete() {
        return format!(
            "\n{}# Complete this effect, then uncomment it:\n{}",
            marks(
                table,
                [&"no event writes it, because its effect is only a comment".to_owned()]
            ),
            commented(&text)
        );
    }
    let order = if has_order {
        "An older event never overwrites a newer one"
    } else {
        "These events have no order, so the last one to arrive wins"
    };
    format!("\n# Keeps {table} current. {order}.\n{text}")
}

/// Returns the effect that keeps the rows of a list.
pub(super) fn list_effect(list: &ListMap, object: &Object) -> String {
    let ListMap {
        table,
        each,
        parent,
        map,
    } = list;
    let mut text = format!(
        "\n# Keeps one row of {table} for each element. Rows that leave the list are deleted.\n"
    );
    text += &head(
        "upsert",
        table,
        &object.changed,
        object.condition(),
        object.has_order,
    );
    text += &marks(table, &map.guesses);
    let _ = writeln!(
        text,
        "each = {}\nparent.{} = {}",
        quoted(each),
        parent.column,
        value(parent, "")
    );
    for key in &map.key {
        let _ = writeln!(text, "key.{} = {}", key.column, value(key, ""));
    }
    if let Some(filter) = object.incomplete_if.get(each) {
        let _ = writeln!(
            text,
            "# The provider sends only a part of a long list. Then no row is deleted.\nincomplete_if = {}",
            quoted(filter)
        );
    }
    text.push_str(
        "# If the table has rows from before Sekali, this deletes those that a parent's newest list lacks.\n\
         # Leave it out if your application keeps rows of its own there.\n# delete_unknown = true\n",
    );
    text + &columns(table, map, object.missing)
}

/// Returns an effect for each other form in which events report the object.
fn form_effects(table: &str, object: &Object, map: &RowMap, has_order: bool) -> String {
    let mut text = String::new();
    let Some(described) = &object.description else {
        return text;
    };
    for form in &described.forms {
        let Some(own) = map_form(map, described, form) else {
            continue;
        };
        text += "\n# These events report the same rows with other fields. If you edit the effect above, edit this one too.\n";
        text += &head(
            kind(&own),
            table,
            &form.changed,
            form.condition.as_ref(),
            has_order,
        );
        let name = format!("{} {table} ({})", kind(&own), form.name);
        let _ = writeln!(text, "name = {}", quoted(&name));
        let rule = form
            .states(described)
            .map(|known| states::rule(&known, object, map));
        let body =
            key(object, &own) + &rule.unwrap_or_default() + &columns(table, &own, object.missing);
        let is_explained_above = |line: &str| {
            line.starts_with('#') && !line.starts_with(GUESS_MARK) && !line.starts_with("# states.")
        };
        text.extend(
            body.split_inclusive('\n')
                .filter(|line| !is_explained_above(line)),
        );
    }
    text
}

fn kind(map: &RowMap) -> &'static str {
    if map.is_update { "update" } else { "upsert" }
}

fn key(object: &Object, map: &RowMap) -> String {
    let unknown = map
        .key
        .is_empty()
        .then(|| MappedColumn::new("COLUMN", ENTITY_ID));
    let part = |mapped: &MappedColumn| {
        let from = if mapped.from == ENTITY_ID {
            quoted(object.key_source())
        } else {
            value(mapped, "")
        };
        format!("{} = {from}", mapped.column)
    };
    let parts: Vec<String> = map.key.iter().chain(&unknown).map(part).collect();
    format!("key = {{ {} }}\n", parts.join(", "))
}

fn head(
    kind: &str,
    table: &str,
    when: &[String],
    condition: Option<&String>,
    has_order: bool,
) -> String {
    let mut text = format!("[[source.effect]]\nkind = \"{kind}\"\ntable = \"{table}\"\n");
    if when.is_empty() {
        text += "when = [\"*\"]\n";
    } else {
        text += "# Other types are ignored. `sekali sources types` shows which ones arrive.\n";
        let _ = writeln!(text, "when = {}", list(when));
    }
    if let Some(condition) = condition {
        let _ = writeln!(text, "condition = {}", filter(condition));
    }
    if !has_order {
        text.push_str("order = \"none\"\n");
    }
    text
}

/// Writes a column's value. `more` is another of its keys, or empty.
fn value(mapped: &MappedColumn, more: &str) -> String {
    let lookup = mapped.lookup.as_ref().map(|Lookup { table, by, take }| {
        format!(
            "lookup = {{ table = {}, by = {}, take = {} }}",
            quoted(table),
            quoted(by),
            quoted(take)
        )
    });
    let units = mapped
        .minor_units
        .as_ref()
        .map(|currency| format!("minor_units = {}", quoted(currency)));
    let if_null = mapped
        .if_null
        .map(|text| format!("if_null = {}", quoted(text)));
    let keys: Vec<&str> = lookup
        .as_deref()
        .into_iter()
        .chain(units.as_deref())
        .chain((!more.is_empty()).then_some(more))
        .chain(if_null.as_deref())
        .chain(mapped.needs_time_as_text.then_some("unix_time = \"text\""))
        .collect();
    let paths: Vec<String> = mapped
        .replaced_by
        .iter()
        .chain([&mapped.from])
        .chain(&mapped.formerly)
        .cloned()
        .collect();
    let from = match &paths[..] {
        _ if mapped.is_computed() => filter(&mapped.from),
        [one] => quoted(one),
        several => list(several),
    };
    match (mapped.is_computed(), &*keys.join(", ")) {
        (true, "") => format!("{{ jq = {from} }}"),
        (true, keys) => format!("{{ jq = {from}, {keys} }}"),
        (false, "") => from,
        (false, keys) => format!("{{ from = {from}, {keys} }}"),
    }
}

/// Quotes a jq filter, which is easier to read without escapes.
fn filter(text: &str) -> String {
    let line = text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    if line.contains('\'') {
        quoted(&line)
    } else {
        format!("'{line}'")
    }
}

/// Writes a value source or a jq filter.
pub(super) fn source(text: &str) -> String {
    if is_filter(text) {
        format!("{{ jq = {} }}", filter(text))
    } else {
        quoted(text)
    }
}

fn columns(table: &str, map: &RowMap, missing: Missing) -> String {
    let mut text = "# If an event lacks a field, \"keep\" leaves the column as it is and \"null\" empties it.\n[source.effect.columns]\n".to_owned();
    for mapped in &map.columns {
        let missing = format!(
            "missing = \"{}\"",
            if mapped.is_occasional {
                Missing::Null
            } else if mapped.is_computed() {
                Missing::Keep
            } else {
                missing
            }
        );
        text += &column_mark(table, mapped);
        if let Some(current) = &mapped.current {
            let _ = writeln!(
                text,
                "# This is the value as first ordered. After edits and refunds, it is in {current}."
            );
        }
        if mapped.is_minor && mapped.minor_units.is_none() {
            text.push_str("# In minor units, such as cents.\n");
        }
        let _ = writeln!(
            text,
            "{} = {}",
            mapped.column,
            value(
                mapped,
                if mapped.from.starts_with("event:") {
                    ""
                } else {
                    &missing
                }
            )
        );
    }
    if !map.starting.is_empty() {
        text.push_str("# No field is known for these. A new row starts with these values, and after that they are yours.\n");
    }
    for mapped in &map.starting {
        text += &column_mark(table, mapped);
        let _ = writeln!(
            text,
            "{} = {}",
            mapped.column,
            value(mapped, "insert_only = true")
        );
    }
    for (column, reason) in &map.unmapped {
        let _ = writeln!(text, "# {} is not written: {reason}", column.escape_debug());
    }
    text
}

pub(super) fn list(texts: &[String]) -> String {
    format!(
        "[{}]",
        texts
            .iter()
            .map(|text| quoted(text))
            .collect::<Vec<_>>()
            .join(", ")
    )
}

fn commented(text: &str) -> String {
    text.lines()
        .map(|line| format!("# {line}").trim_end().to_owned() + "\n")
        .collect()
}

//! Generates the TOML for the effects that keep a table up to date.

use std::fmt::Write as _;

use sekali_node::config::GUESS_MARK;
use sekali_verify::{Missing, PayloadForm, PayloadStates};

use super::states;
use crate::init::decide::children::ListMap;
use crate::init::decide::columns::{Lookup, MappedColumn, RowMap, Unwritten, is_filter};
use crate::init::decide::forms::map_form;
use crate::init::decide::questions::{Question, mark, marks};
use crate::init::quoted;
use crate::init::read::object::{ENTITY_ID, Object};

/// Returns the effects as TOML. They are commented out if the key is unknown or no column is
/// mapped.
pub(crate) fn effects(table: &str, object: &Object, map: &RowMap) -> String {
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

    // Each answer to a question about the key is a whole `key` line.
    for part in &map.key {
        let with_answer = |answer: &MappedColumn| {
            let parts = map.key.iter().map(|other| {
                if other.column == part.column {
                    answer
                } else {
                    other
                }
            });
            key(object, &Vec::from_iter(parts.cloned()))
        };
        text += &question_lines(
            table,
            &part.column,
            part.question.as_ref(),
            Some(part),
            with_answer,
        );
    }
    text += &key(object, &map.key);
    // A payment without its order must not go unnoticed.
    if map.is_update && !object.is_payment() {
        text += "# An event waits until its row exists. If some rows never will, as for customers \
            without an account, uncomment this:\n\
            # no_row = \"skip\"\n";
    }

    if let Some(known) = &object.states {
        text += &states::rule(known, object, map);
    }
    text += &columns(table, map, object.missing);
    text += &form_effects(table, object, map, has_order);

    // The end of one payment attempt is not the end of its order.
    if !object.ended.is_empty() && states::attempt(object, &map.key).is_none() {
        let delete = head("delete", table, &object.ended, None, has_order) + &key(object, &map.key);
        let updates_payment = map.is_update && object.is_payment();
        if map.is_mirror && !updates_payment {
            let _ = write!(text, "\n{delete}");
        } else {
            let _ = write!(
                text,
                "\n# The table has its own primary key, so rows are not deleted. To delete them, \
                 uncomment this.\n\
                 # A delete waits while other rows refer to its row, unless their foreign keys \
                 have `on delete` in the database.\n\
                 {}",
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
pub(crate) fn list_effect(list: &ListMap, object: &Object) -> String {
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

    text.push_str(
        "# If the table has rows from before Sekali, this deletes those that a parent's newest \
         list lacks.\n\
         # Leave it out if your application keeps rows of its own there.\n\
         # delete_unknown = true\n",
    );
    text + &columns(table, map, object.missing)
}

/// Returns an effect for each other form in which events report the object.
fn form_effects(table: &str, object: &Object, map: &RowMap, has_order: bool) -> String {
    let mut text = String::new();
    let Some(described) = &object.description else {
        return text;
    };

    let is_answer = |line: &str| {
        let mut columns = map.unmapped.iter();
        columns.any(|(column, _)| line.starts_with(&format!("# {column} = ")))
    };
    let effect = |form: &PayloadForm, known: Option<PayloadStates>| {
        let own = map_form(map, described, form)?;
        let name = format!("{} {table} ({})", kind(&own), form.name);
        let rule = known.map(|known| states::rule(&known, object, map));
        let body = key(object, &own.key)
            + &rule.unwrap_or_default()
            + &columns(table, &own, object.missing);

        let is_explained_above = |line: &str| {
            line.starts_with('#')
                && !line.starts_with(GUESS_MARK)
                && !line.starts_with("# states.")
                && !is_answer(line)
        };
        let mut effect = head(
            kind(&own),
            table,
            &form.changed,
            form.condition.as_ref(),
            has_order,
        );
        let _ = writeln!(effect, "name = {}", quoted(&name));
        effect.extend(
            body.split_inclusive('\n')
                .filter(|line| !is_explained_above(line)),
        );
        Some((effect, own.is_complete()))
    };

    for form in &described.forms {
        if let Some((effect, is_complete)) = effect(form, form.states(described)) {
            text += "\n# These events report the same rows with other fields. If you edit the \
                effect above, edit this one too.\n";
            if is_complete {
                text += &effect;
            } else {
                text += "# Complete this effect, then uncomment it:\n";
                text += &commented(&effect);
            }
        }
    }

    if let Some(form) = &described.refund
        && let Some((effect, _)) = effect(form, states::with_refund(form, described))
    {
        text += "\n# To show refunds in the row, uncomment this. The event does not say how much \
            was paid, so a partial refund counts as a full one.\n";
        let settings = effect
            .split_inclusive('\n')
            .filter(|line| !line.starts_with('#') || is_answer(line));
        text += &commented(&settings.collect::<String>());
    }
    text
}

fn kind(map: &RowMap) -> &'static str {
    if map.is_update { "update" } else { "upsert" }
}

fn key(object: &Object, parts: &[MappedColumn]) -> String {
    let placeholder = [MappedColumn::new("COLUMN", ENTITY_ID)];
    let parts = if parts.is_empty() {
        &placeholder[..]
    } else {
        parts
    };

    let part = |mapped: &MappedColumn| {
        let from = if mapped.from == ENTITY_ID {
            quoted(object.key_source())
        } else {
            value(mapped, "")
        };
        format!("{} = {from}", mapped.column)
    };
    let parts: Vec<String> = parts.iter().map(part).collect();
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
    let mut keys = Vec::new();
    if let Some(Lookup {
        table, by, take, ..
    }) = &mapped.lookup
    {
        keys.push(format!(
            "lookup = {{ table = {}, by = {}, take = {} }}",
            quoted(table),
            quoted(by),
            quoted(take)
        ));
    }
    if let Some(currency) = &mapped.minor_units {
        keys.push(format!("minor_units = {}", quoted(currency)));
    }
    if !more.is_empty() {
        keys.push(more.to_owned());
    }
    if let Some(text) = mapped.if_null {
        keys.push(format!("if_null = {}", quoted(text)));
    }
    if mapped.needs_time_as_number {
        keys.push("unix_time = \"number\"".to_owned());
    }

    let paths: Vec<String> = mapped
        .replaced_by
        .iter()
        .chain([&mapped.from])
        .chain(&mapped.formerly)
        .cloned()
        .collect();
    let jq = match &mapped.translation {
        Some(translation) => Some(translated(&paths, translation, mapped.is_state)),
        None if mapped.is_computed() => Some(mapped.from.clone()),
        None => None,
    };
    let from = match &paths[..] {
        [one] => quoted(one),
        several => list(several),
    };

    match (jq, &*keys.join(", ")) {
        (Some(jq), "") => format!("{{ jq = {} }}", filter(&jq)),
        (Some(jq), keys) => format!("{{ jq = {}, {keys} }}", filter(&jq)),
        (None, "") => from,
        (None, keys) => format!("{{ from = {from}, {keys} }}"),
    }
}

/// Writes the jq filter that translates the first of `paths` that an event has.
/// Without any, it has no output.
///
/// A null clears the column, as it does without a filter.
/// A state is never null, so it gets the shorter form.
fn translated(paths: &[String], translation: &str, is_state: bool) -> String {
    if !is_state
        && let [path] = paths
        && let Some((parent, name)) = path.rsplit_once('/')
        && let Some(parent) = jq_path(parent)
        && let Some(member) = jq_path(&format!("/{name}"))
        && name != "0"
    {
        let name = quoted(name);
        return format!(
            "{parent} | objects | select(has({name})) | {member} | \
             if . == null then . else {translation} end"
        );
    }

    let places: Vec<String> = paths.iter().filter_map(|path| jq_value(path)).collect();
    format!("{} // empty | {translation}", places.join(" // "))
}

/// Writes a path, a literal or a filter as a jq expression.
fn jq_value(from: &str) -> Option<String> {
    match from.strip_prefix("literal:") {
        Some(text) => Some(quoted(text)),
        None if is_filter(from) => Some(format!("({from})")),
        None => jq_path(from),
    }
}

/// Writes a JSON pointer for jq: `/items/0/unit-price` is `.items[0]["unit-price"]`.
/// Returns `None` for any other value source.
pub(crate) fn jq_path(pointer: &str) -> Option<String> {
    if !pointer.is_empty() && !pointer.starts_with('/') {
        return None;
    }

    let mut path = String::new();
    for step in pointer.split('/').skip(1) {
        let is_plain = step.starts_with(|first: char| first.is_ascii_alphabetic())
            && step
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
        let _ = match step {
            "0" => write!(path, "[0]"),
            _ if is_plain => write!(path, ".{step}"),
            _ => write!(
                path,
                "[{}]",
                quoted(&step.replace("~1", "/").replace("~0", "~"))
            ),
        };
    }

    Some(if path.starts_with('.') {
        path
    } else {
        format!(".{path}")
    })
}

/// Quotes a jq filter, which is easier to read without escapes.
pub(crate) fn filter(text: &str) -> String {
    let line = text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    if line.contains('\'') {
        quoted(&line)
    } else {
        format!("'{line}'")
    }
}

/// Writes a value source or a jq filter.
pub(crate) fn source(text: &str) -> String {
    if is_filter(text) {
        format!("{{ jq = {} }}", filter(text))
    } else {
        quoted(text)
    }
}

/// Writes the mark of a question, its table of words as a comment, and each answer but the active
/// one as a line to uncomment.
fn question_lines(
    table: &str,
    column: &str,
    question: Option<&Question>,
    active: Option<&MappedColumn>,
    line: impl Fn(&MappedColumn) -> String,
) -> String {
    let Some(question) = question else {
        return String::new();
    };

    let others = question
        .answers
        .iter()
        .filter(|answer| !active.is_some_and(|active| active.is_same(answer)));
    let words = question
        .word_table
        .iter()
        .map(|words| format!("  {words}\n"));
    let comments: String = words.chain(others.map(line)).collect();
    mark(&question.text(table, column)) + &commented(&comments)
}

fn column_line(mapped: &MappedColumn, usual: Missing) -> String {
    let missing = if mapped.is_computed() || mapped.translation.is_some() {
        Missing::Keep
    } else if mapped.is_occasional {
        Missing::Null
    } else {
        usual
    };
    let more = if mapped.from.starts_with("event:") {
        String::new()
    } else {
        format!("missing = \"{missing}\"")
    };
    format!("{} = {}\n", mapped.column, value(mapped, &more))
}

fn columns(table: &str, map: &RowMap, missing: Missing) -> String {
    let line = |mapped: &MappedColumn| column_line(mapped, missing);
    let shared = map.shared_questions();
    let asked = |mapped: &MappedColumn| {
        let is_in_shared_question = shared
            .iter()
            .any(|question| question.columns.contains(&mapped.column));
        if is_in_shared_question {
            return String::new();
        }
        question_lines(
            table,
            &mapped.column,
            mapped.question.as_ref(),
            Some(mapped),
            line,
        )
    };

    let mut text = "# If an event lacks a field, \"keep\" leaves the column as it is and \"null\" \
        empties it.\n\
        [source.effect.columns]\n"
        .to_owned();
    text.extend(shared.iter().map(|question| mark(&question.text(table))));
    for mapped in &map.columns {
        if let Some(current) = &mapped.current {
            let _ = writeln!(
                text,
                "# This is the value as first ordered. After edits and refunds, it is in {current}."
            );
        }
        let is_converted = mapped.minor_units.is_some() || mapped.translation.is_some();
        if mapped.is_minor && !is_converted {
            text.push_str("# In minor units, such as cents.\n");
        }
        text += &(asked(mapped) + &line(mapped));
    }

    if !map.starting.is_empty() {
        text.push_str(
            "# No field is known for these. A new row starts with these values, and \
             after that they are yours.\n",
        );
    }
    for mapped in &map.starting {
        text += &asked(mapped);
        let _ = writeln!(
            text,
            "{} = {}",
            mapped.column,
            value(mapped, "insert_only = true")
        );
    }

    for (column, why) in &map.unmapped {
        if let Unwritten::Asked(question) = why {
            text += &question_lines(table, column, Some(question), None, line);
        }
    }
    text.extend(map.leftover_question(table).map(|question| mark(&question)));
    text
}

pub(crate) fn list(texts: &[String]) -> String {
    format!(
        "[{}]",
        texts
            .iter()
            .map(|text| quoted(text))
            .collect::<Vec<_>>()
            .join(", ")
    )
}

/// Comments lines out. A mark stays as it is, so that `check` still finds it.
fn commented(text: &str) -> String {
    let comment = |line: &str| {
        let prefix = if line.starts_with(GUESS_MARK) {
            ""
        } else {
            "# "
        };
        format!("{prefix}{line}").trim_end().to_owned() + "\n"
    };
    text.lines().map(comment).collect()
}

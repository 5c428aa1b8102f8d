//! Finds the line on which a setting is written.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Returns the line of a setting such as `source.orders.effect[0].statements[1]`, or of its closest
/// existing parent.
pub(super) fn line_of(text: &str, field: &str) -> Option<usize> {
    let root = DeTable::parse(text).ok()?;
    let (kind, rest) = field.split_once('.')?;
    let (mut found, rest) = match kind {
        "admin" | "alerts" | "server" => (root.get_ref().get(kind)?, rest),
        "source" | "destination" => named(root.get_ref().get(kind)?, rest)?,
        _ => return None,
    };

    for step in steps(rest) {
        let Some(next) = child(found, step) else {
            break;
        };
        found = next;
    }
    line_at(text, found)
}

/// The keys that a file has.
pub(super) struct WrittenKeys<'t> {
    text: &'t str,
    root: DeTable<'t>,
}

impl<'t> WrittenKeys<'t> {
    pub(super) fn of(text: &'t str) -> Self {
        let root = DeTable::parse(text).map(Spanned::into_inner);
        Self {
            text,
            root: root.unwrap_or_default(),
        }
    }

    /// Returns the line of exactly this setting, unless it is absent, `false` or an empty list.
    ///
    /// If a file has the sources `a` and `a.order`, the keys below `order` of the first are looked
    /// up in the second. That can only add or hide a warning.
    pub(super) fn line_if_on(&self, field: &str) -> Option<usize> {
        let (table, rest) = field.split_once(['.', '[']).unwrap_or((field, ""));
        let (mut found, rest) = match table {
            "source" | "destination" => named(self.root.get(table)?, rest)?,
            _ => (self.root.get(table)?, rest),
        };
        for step in steps(rest) {
            found = child(found, step)?;
        }

        match found.get_ref() {
            DeValue::Boolean(false) => None,
            DeValue::Array(items) if items.is_empty() => None,
            _ => line_at(self.text, found),
        }
    }
}

fn line_at(text: &str, value: &Spanned<DeValue<'_>>) -> Option<usize> {
    let before = text.get(..value.span().start)?;
    Some(before.matches('\n').count() + 1)
}

/// Returns the member or item that one step names.
fn child<'v, 'i>(value: &'v Spanned<DeValue<'i>>, step: &str) -> Option<&'v Spanned<DeValue<'i>>> {
    match (value.get_ref(), step.parse::<usize>()) {
        (DeValue::Array(items), Ok(index)) => items.get(index),
        // A list of one scheme may be written as that scheme's table.
        (DeValue::Table(_), Ok(0)) => Some(value),
        _ => member(value, step),
    }
}

/// Finds the list item whose id starts `path`, and returns the rest of the path.
/// Ids may contain dots, so the longest match wins.
fn named<'v, 'i, 'p>(
    list: &'v Spanned<DeValue<'i>>,
    path: &'p str,
) -> Option<(&'v Spanned<DeValue<'i>>, &'p str)> {
    list.get_ref()
        .as_array()?
        .iter()
        .filter_map(|one| {
            let rest = path.strip_prefix(member(one, "id")?.get_ref().as_str()?)?;
            (rest.is_empty() || rest.starts_with('.')).then_some((one, rest))
        })
        .min_by_key(|(_, rest)| rest.len())
}

fn member<'v, 'i>(value: &'v Spanned<DeValue<'i>>, name: &str) -> Option<&'v Spanned<DeValue<'i>>> {
    value.get_ref().as_table()?.get(name)
}

/// Splits `.effect[0].statements[1]` into names and indexes.
fn steps(path: &str) -> impl Iterator<Item = &str> {
    path.split(['.', '[', ']']).filter(|step| !step.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_setting_or_its_closest_parent() {
        let text = "[store]\nurl = \"x\"\n\n[[source]]\nid = \"a\"\n\n[[source]]\nid = \"a.b\"\nsecrets = []\n\
            [[source.effect]]\nkind = \"sql\"\nstatements = [\n  \"one\",\n  \"two\",\n]\n\
            [[alerts.effect]]\nkind = \"message\"\nto = \"nowhere\"\n";
        for (field, line) in [
            ("source.a.b.secrets", Some(9)),
            ("source.a.b.effect[0].statements[1]", Some(14)),
            ("source.a.b.effect[0].statements[7]", Some(12)),
            ("source.nobody.secrets", None),
            ("alerts.effect[0].to", Some(18)),
            ("store.url", None),
        ] {
            assert_eq!(line_of(text, field), line, "{field}");
        }
        assert!(line_of(text, "source.a.scheme").is_some_and(|line| line < 6));
    }
}

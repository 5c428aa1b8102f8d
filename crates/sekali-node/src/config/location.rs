//! Finds the line on which a setting is written.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Returns the line of a setting such as `source.orders.effect[0].statements[1]`, or of its closest existing parent.
pub(super) fn line_of(text: &str, field: &str) -> Option<usize> {
    let root = DeTable::parse(text).ok()?;
    let (kind, rest) = field.split_once('.')?;
    let (mut found, rest) = match kind {
        "admin" | "alerts" | "server" => (root.get_ref().get(kind)?, rest),
        "source" | "destination" => named(root.get_ref().get(kind)?, rest)?,
        _ => return None,
    };

    for step in steps(rest) {
        let next = match step.parse::<usize>() {
            Ok(index) => found.get_ref().as_array().and_then(|all| all.get(index)),
            Err(_) => member(found, step),
        };
        let Some(next) = next else { break };
        found = next;
    }

    let before = text.get(..found.span().start)?;
    Some(before.matches('\n').count() + 1)
}

/// Finds the list item whose id starts `path`, and returns the rest of the path. Ids may contain dots, so the longest
/// match wins.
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

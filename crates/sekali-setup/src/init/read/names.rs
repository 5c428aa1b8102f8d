//! How ORMs name tables. Django's `billing_customer`, Prisma's `Customer` and the `customers` of
//! Rails and Laravel all hold customers.

use sekali_verify::singular;

/// Drops case and separators, so that `customerId`, `customer_id` and `customer/id` compare equal.
pub(crate) fn normalize(name: &str) -> String {
    name.chars()
        .filter(|character| character.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    let mut follows_lower = false;
    for character in name.chars() {
        if follows_lower && character.is_uppercase() {
            snake.push('_');
        }
        follows_lower = character.is_lowercase();
        snake.extend(character.to_lowercase());
    }
    snake
}

/// Splits a name or a path into its words, in the singular.
/// It drops those that only tell a type, such as `is` and `at`.
///
/// Example: `playback_ids/0/id` and `playbackId` both have the words `playback` and `id`.
pub(crate) fn words(name: &str) -> Vec<String> {
    const TYPE_WORDS: [&str; 8] = ["", "0", "is", "at", "on", "date", "time", "ms"];
    let snake = snake_case(name);
    let all = snake.split(|letter: char| !letter.is_alphanumeric());
    let mut words: Vec<String> = all
        .filter(|word| !TYPE_WORDS.contains(word))
        .map(singular)
        .collect();
    words.dedup();
    words
}

/// Returns whether two words are equal, or one begins with the other, as `repository` does with
/// `repo` and `ended` with `end`.
pub(crate) fn is_same_word(one: &str, other: &str) -> bool {
    let (short, long) = if one.len() < other.len() {
        (one, other)
    } else {
        (other, one)
    };
    long.strip_prefix(short)
        .is_some_and(|rest| short.len() >= 4 || ["", "ed", "ing"].contains(&rest))
}

/// Returns whether a word is one of `names`, or its beginning, as `sub` is of `subscription`.
pub(crate) fn is_short_for(word: &str, names: &[String]) -> bool {
    names
        .iter()
        .any(|name| name == word || (word.len() >= 3 && name.starts_with(word)))
}

pub(crate) fn has_word(words: &[String], word: &str) -> bool {
    words.iter().any(|own| is_same_word(own, word))
}

/// Lists what a table may hold, the likeliest first: its name in the singular, then that name
/// without more and more of its first words.
pub(crate) fn things_in(table: &str) -> Vec<String> {
    let name = singular(&snake_case(table.rsplit('.').next().unwrap_or(table)));
    let starts = name.match_indices('_').map(|(at, _)| at + 1);
    [0].into_iter()
        .chain(starts)
        .map(|start| name[start..].to_owned())
        .collect()
}

/// Like [`things_in`], but also drops the provider's name at either end.
///
/// Example: `polar_products`, `app_polarproduct` and `products_polar` all hold a `product`.
pub(crate) fn things_of(provider: &str, table: &str) -> Vec<String> {
    let provider = normalize(provider);
    let is_provider = |part: &str| normalize(part) == provider;
    let without_provider = |name: String| {
        let splits = name.char_indices().map(|(at, _)| name.split_at(at));
        let rest = splits.skip(1).find_map(|(head, tail)| {
            if is_provider(head) {
                Some(tail.trim_start_matches('_').to_owned())
            } else if is_provider(tail) && head.ends_with('_') {
                Some(singular(head.trim_end_matches('_')))
            } else {
                None
            }
        });
        rest.filter(|rest| !rest.is_empty()).unwrap_or(name)
    };
    things_in(table).into_iter().map(without_provider).collect()
}

/// Lists what a table may hold if its last words are only a remark, as in `products_v2`.
pub(crate) fn things_before_suffix(provider: &str, table: &str) -> Vec<String> {
    let name = snake_case(table.rsplit('.').next().unwrap_or(table));
    let heads = name.rmatch_indices('_').map(|(end, _)| &name[..end]);
    heads.flat_map(|head| things_of(provider, head)).collect()
}

/// Returns whether a table's name says that it holds this kind of thing.
pub(crate) fn holds(table: &str, thing: &str) -> bool {
    things_in(table)
        .iter()
        .any(|own| normalize(own) == normalize(thing))
}

/// Returns what a column such as `customer_id` or `customerId` refers to.
pub(crate) fn referent(column: &str) -> Option<String> {
    let stem = column.strip_suffix("_id").or(column.strip_suffix("Id"))?;
    Some(normalize(stem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_orm_names_the_same_thing() {
        for table in [
            "billing_lineitem",
            "LineItem",
            "line_items",
            "shop.order_line_items",
        ] {
            assert!(holds(table, "line_item"), "{table}");
        }
        assert!(!holds("online_items", "line_item"));
    }
}

//! How ORMs name tables. Django's `billing_customer`, Prisma's `Customer` and the `customers` of Rails and Laravel all hold customers.

use sekali_verify::singular;

/// Drops case and separators, so that `customerId`, `customer_id` and `customer/id` compare equal.
pub(super) fn normalize(name: &str) -> String {
    name.chars()
        .filter(|character| character.is_alphanumeric())
        .flat_map(char::to_lowercase)
        .collect()
}

/// Lists what a table may hold, the likeliest first: its name in the singular, then that name without more and more of its first words.
pub(super) fn things_in(table: &str) -> Vec<String> {
    let mut snake = String::new();
    let mut follows_lower = false;
    for character in table.rsplit('.').next().unwrap_or(table).chars() {
        if follows_lower && character.is_uppercase() {
            snake.push('_');
        }
        follows_lower = character.is_lowercase();
        snake.extend(character.to_lowercase());
    }
    let name = singular(&snake);
    let starts = name.match_indices('_').map(|(at, _)| at + 1);
    [0].into_iter()
        .chain(starts)
        .map(|start| name[start..].to_owned())
        .collect()
}

/// Returns whether a table's name says that it holds this kind of thing.
pub(super) fn holds(table: &str, thing: &str) -> bool {
    things_in(table)
        .iter()
        .any(|own| normalize(own) == normalize(thing))
}

/// Returns what a column such as `customer_id` or `customerId` refers to.
pub(super) fn referent(column: &str) -> Option<String> {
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

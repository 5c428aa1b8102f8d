//! Quotes the names of a user's tables and columns for statements.

/// Quotes a name that was checked to hold only letters, digits, `_` and one dot.
pub fn quoted(name: &str, quote: char) -> String {
    let parts: Vec<String> = name
        .split('.')
        .map(|part| format!("{quote}{part}{quote}"))
        .collect();
    parts.join(".")
}

/// Returns the names, quoted and separated by commas.
pub(crate) fn list(names: &[String], quote: char) -> String {
    let names: Vec<String> = names.iter().map(|name| quoted(name, quote)).collect();
    names.join(", ")
}

/// Writes `name = ?` for each name, joined by `separator`.
pub(crate) fn equal(names: &[String], quote: char, separator: &str) -> String {
    let pairs: Vec<String> = names
        .iter()
        .map(|name| format!("{} = ?", quoted(name, quote)))
        .collect();
    pairs.join(separator)
}

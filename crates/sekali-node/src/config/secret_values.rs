//! Recognizes secrets that were pasted into the config file, and keeps them out of its errors.
//!
//! After a reload, such an error reaches the log, `status`, the API and alerts.

use toml::Value;

const HIDDEN: &str = "***";

/// Returns whether someone has probably pasted a secret in place of its variable's name.
pub(super) fn is_unlike_variable(name: &str) -> bool {
    let is_url_or_base64 = name.contains([':', '/', '+', '=']);
    let has_long_word = words(name).any(|word| word.len() >= 20);
    is_url_or_base64 || has_long_word || may_be_secret(name)
}

/// Returns whether a text looks like a key, a token, or a URL that has one.
fn may_be_secret(text: &str) -> bool {
    const MARKS: [&str; 7] = [
        "whsec_",
        "k_live_",
        "k_test_",
        "Mid-server-",
        "Bearer ",
        "Basic ",
        "PRIVATE KEY",
    ];
    let has_mark = MARKS.iter().any(|mark| text.contains(mark));

    let is_url_with_login = text.contains("://") && text.contains(['@', '?']);

    // A name is made of words, and a key has a long run of random characters.
    let is_path_or_filter = text.starts_with(['/', '.']);
    let is_random =
        |word: &str| word.len() >= 32 || (word.len() >= 12 && word.contains(char::is_numeric));
    let has_random_part = !is_path_or_filter && words(text).any(is_random);

    has_mark || is_url_with_login || has_random_part
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric())
}

/// Replaces each value or key of the file that may be a secret, wherever a message quotes it.
pub(super) fn hide(message: &str, file: &str) -> String {
    let document = Value::Table(file.parse().unwrap_or_default());
    let mut secrets = Vec::from_iter(texts(&document).filter(|text| may_be_secret(text)));
    // One secret may be a part of another.
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));

    secrets.iter().fold(message.to_owned(), |message, secret| {
        let escaped = secret.escape_debug().to_string();
        message.replace(secret, HIDDEN).replace(&escaped, HIDDEN)
    })
}

/// Lists the keys and strings of a document. A reference counts without its prefix.
fn texts(value: &Value) -> Box<dyn Iterator<Item = &str> + '_> {
    match value {
        Value::String(text) => {
            let target = text.strip_prefix("file:").or(text.strip_prefix("env:"));
            Box::new([target.unwrap_or(text)].into_iter())
        }
        Value::Array(values) => Box::new(values.iter().flat_map(texts)),
        Value::Table(table) => {
            let keys = table.keys().map(String::as_str);
            Box::new(keys.chain(table.values().flat_map(texts)))
        }
        _ => Box::new([].into_iter()),
    }
}

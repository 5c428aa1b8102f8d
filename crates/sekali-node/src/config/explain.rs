//! Turns TOML parse errors into messages that say how to fix the file.

use sekali_model::text::spelling::nearest_within;
use toml::de::DeTable;

use super::Config;

/// Describes a character and its fix, if it is one that is typically pasted from a web page or a
/// word processor.
pub(super) fn pasted(character: char) -> Option<&'static str> {
    match character {
        '“' | '”' | '„' | '‘' | '’' | '‚' | '«' | '»' => {
            Some("a typographic quote; write a straight quote (\") instead")
        }
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            Some("an invisible character; delete it")
        }
        _ if character.is_whitespace() && !character.is_ascii() => {
            Some("a non-breaking space; write a plain space instead")
        }
        _ => None,
    }
}

/// Returns what the author of a [`pasted`] character has probably meant.
fn typed(character: char) -> String {
    match character {
        '‘' | '’' | '‚' => "'".to_owned(),
        '“' | '”' | '„' | '«' | '»' => "\"".to_owned(),
        _ if character.is_whitespace() => " ".to_owned(),
        _ => String::new(),
    }
}

/// Finds a cause of the error in a line that the parser's message does not name.
///
/// A pasted character is valid in a string or a comment. So it counts only if the line is right
/// once all such characters are retyped, and is wrong again with this one.
///
/// Example: in `name = "Ann’s”`, the last quote is the cause. In `nmae = "Ann’s"`, none is.
fn pasting_mistake(text: &str, number: usize) -> Option<String> {
    let lines = Vec::from_iter(text.split('\n'));
    let line = *lines.get(number - 1)?;
    if line.trim_start().starts_with("```") || line.trim_start().starts_with("~~~") {
        return Some("this line is a Markdown code fence; delete it".to_owned());
    }

    let characters = || line.trim_start_matches('\u{feff}').chars().zip(1..);
    let is_syntax_error = DeTable::parse(text).is_err();
    let is_wrong = |kept_column: Option<usize>| {
        let retyped = String::from_iter(characters().map(|(character, column)| {
            if pasted(character).is_some() && Some(column) != kept_column {
                typed(character)
            } else {
                character.to_string()
            }
        }));
        let mut lines = lines.clone();
        lines[number - 1] = &retyped;
        let text = lines.join("\n");
        let error = if is_syntax_error {
            DeTable::parse(&text).err()
        } else {
            Config::from_toml(&text).err()
        };
        error.is_some_and(|error| line_number(&error, &text) == Some(number))
    };

    if is_wrong(None) {
        return None;
    }
    characters().find_map(|(character, column)| {
        let description = pasted(character).filter(|_| is_wrong(Some(column)))?;
        Some(format!("column {column} has {description}"))
    })
}

/// Finds a table name written in the plural.
/// The parser would only fail later, at one of its subtables.
fn plural_table(text: &str) -> Option<(usize, String)> {
    text.lines().zip(1..).find_map(|(line, number)| {
        let tables = ["source", "destination", "source.effect", "alerts.effect"];
        let table = tables
            .iter()
            .find(|table| line.trim_start().starts_with(&format!("[[{table}s]]")))?;
        Some((
            number,
            format!("[[{table}s]] is unknown; write [[{table}]], once for each"),
        ))
    })
}

/// Returns advice on writing what the parser expected. `line` is the faulty line of the file.
fn remedy(message: &str, line: &str) -> String {
    let (key, value) = line.split_once('=').unwrap_or_default();
    let key = key.trim();
    let value = value.split('#').next().unwrap_or_default().trim();

    if message.starts_with("invalid type: map, expected a sequence") {
        "; write its name in two brackets, as in [[source]] and [[source.effect]]".to_owned()
    } else if message.ends_with("expected a sequence") {
        if key == "secrets" {
            "; write a list, as in [\"env:NAME\"]".to_owned()
        } else {
            "; write a list, in square brackets".to_owned()
        }
    } else if key == "headers" && message.ends_with("expected a map") {
        "; write a table, as in headers = { Authorization = \"env:NAME\" }".to_owned()
    } else if message.contains("socket address") {
        let port = value
            .trim_matches(['"', '\''])
            .rsplit(':')
            .next()
            .and_then(|port| port.parse().ok())
            .unwrap_or(8686_u16);
        format!(
            "; write an IP address and a port: \"127.0.0.1:{port}\" for this machine, or \"0.0.0.0:{port}\" for all"
        )
    } else {
        String::new()
    }
}

/// Removes the value from serde's message about a wrong type or value. A secret that was typed in
/// place of a list or a table may look like any other text.
///
/// Example: `invalid type: string "a", expected a map` becomes `invalid type: string, expected a
/// map`.
fn without_value(message: &str) -> String {
    let is_about_value =
        message.starts_with("invalid type: ") || message.starts_with("invalid value: ");
    match message.rsplit_once(", expected ") {
        Some((found, expected)) if is_about_value => {
            let kind = found.split(['"', '`']).next().unwrap_or_default();
            format!("{}, expected {expected}", kind.trim_end())
        }
        _ => message.to_owned(),
    }
}

fn line_number(error: &toml::de::Error, text: &str) -> Option<usize> {
    let before = &text[..error.span()?.start.min(text.len())];
    Some(before.matches('\n').count() + 1)
}

/// Describes a parse error with its line number, as the text that follows the file's name.
/// For an unknown key, suggests the closest known one.
pub(super) fn explain(error: &toml::de::Error, text: &str) -> String {
    if let Some((line, problem)) = plural_table(text) {
        return format!(":{line}: {problem}");
    }

    let number = line_number(error, text);
    let location = number.map_or_else(String::new, |number| format!(":{number}"));
    if let Some(problem) = number.and_then(|number| pasting_mistake(text, number)) {
        return format!("{location}: {problem}");
    }

    let line = number.and_then(|number| text.lines().nth(number - 1));
    let message = &without_value(error.message());

    // serde puts the unknown name in backticks, and then each name that it expected.
    let words: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
    match words.split_first() {
        Some((&"env_file", _)) if message.starts_with("unknown field") => {
            format!(
                "{location}: env_file is for the whole file; write it at the top, before any [table]"
            )
        }
        Some((unknown, known))
            if message.starts_with("unknown field") || message.starts_with("unknown variant") =>
        {
            let what = if message.starts_with("unknown field") {
                "key"
            } else {
                "value"
            };
            let hint = match nearest_within(1 + unknown.len() / 3, unknown, known.iter().copied()) {
                Some(key) => format!("did you mean `{key}`?"),
                None => format!("expected one of: {}", known.join(", ")),
            };
            format!("{location}: the {what} `{unknown}` is unknown; {hint}")
        }
        _ => format!(
            "{location}: {message}{}",
            remedy(message, line.unwrap_or_default())
        ),
    }
}

//! Turns TOML parse errors into messages that say how to fix the file.

use sekali_model::text::spelling::nearest_within;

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

/// Finds a cause of a syntax error that the parser's message does not name.
fn pasting_mistake(line: &str) -> Option<String> {
    if line.trim_start().starts_with("```") || line.trim_start().starts_with("~~~") {
        return Some("this line is a Markdown code fence; delete it".to_owned());
    }
    let without_comment = line.trim_start_matches('\u{feff}').split('#').next()?;
    without_comment
        .chars()
        .zip(1..)
        .find_map(|(character, column)| Some(format!("column {column} has {}", pasted(character)?)))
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
        } else if value.starts_with(['{', '[']) {
            "; write a list, in square brackets".to_owned()
        } else {
            format!("; write a list, as in {key} = [{value}]")
        }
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

/// Describes a parse error with its line number.
/// For an unknown key, suggests the closest known one.
pub(super) fn explain(error: &toml::de::Error, text: &str, name: &str) -> String {
    if let Some((line, problem)) = plural_table(text) {
        return format!("{name}:{line}: {problem}");
    }

    let line_number = error
        .span()
        .map(|span| text[..span.start.min(text.len())].matches('\n').count() + 1);
    let location = line_number.map_or_else(|| name.to_owned(), |number| format!("{name}:{number}"));
    let line = line_number
        .and_then(|number| text.lines().nth(number - 1))
        .unwrap_or_default();
    if let Some(problem) = pasting_mistake(line) {
        return format!("{location}: {problem}");
    }

    let message = error.message();
    // The parser would quote the value, which may be a whole header with its token.
    if line.contains("headers") && message.ends_with("expected a map") {
        return format!(
            "{location}: expected a table, as in headers = {{ Authorization = \"env:NAME\" }}"
        );
    }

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
        _ => format!("{location}: {message}{}", remedy(message, line)),
    }
}

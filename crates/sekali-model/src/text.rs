//! Writes numbers, times and names into messages, commands and URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

pub mod encoding;
pub mod matching;
pub mod spelling;
pub mod unsafe_text;

/// Formats Unix milliseconds as a UTC timestamp.
pub fn time(at_ms: i64) -> String {
    jiff::Timestamp::from_millisecond(at_ms).map_or_else(|_| at_ms.to_string(), |at| at.to_string())
}

/// Formats Unix nanoseconds as a UTC timestamp.
pub fn time_ns(at_ns: i64) -> String {
    jiff::Timestamp::from_nanosecond(i128::from(at_ns))
        .map_or_else(|_| at_ns.to_string(), |at| at.to_string())
}

/// Formats milliseconds in the largest unit that is precise enough to read at a glance.
pub fn duration(ms: i64) -> String {
    match ms.max(0) / 1000 {
        0 => format!("{} ms", ms.max(0)),
        seconds @ ..60 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Formats a count with its noun, as in "1 event" and "2 events".
pub fn counted(count: impl ToString, noun: &str) -> String {
    let count = count.to_string();
    if count == "1" {
        return format!("1 {noun}");
    }
    format!("{count} {}", plural(noun))
}

/// Returns the regular English plural of a name.
pub fn plural(name: &str) -> String {
    match name.strip_suffix('y') {
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{stem}ies"),
        _ if ["ss", "us", "x", "ch", "sh"]
            .iter()
            .any(|end| name.ends_with(end)) =>
        {
            format!("{name}es")
        }
        _ => format!("{}s", name.trim_suffix('s')),
    }
}

/// Formats a value, or returns a dash for `None`.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Quotes a word for a command that people paste into a POSIX shell, if it needs that.
pub fn shell_word(text: &str) -> String {
    let is_plain =
        |character: char| character.is_ascii_alphanumeric() || "-_./:=@,+".contains(character);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else if text.contains('\'') && !text.contains(['"', '$', '`', '\\', '!']) {
        format!("\"{text}\"")
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Percent-encodes a path segment or a value of a query.
pub fn url_encode(text: &str) -> String {
    const WITH_DOTS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');
    const WITHOUT_DOTS: &AsciiSet = &WITH_DOTS.remove(b'.');
    // An id must not lead to another path, as `..` would.
    let may_leave_its_segment = text == "." || text.contains("..");
    let encoded = if may_leave_its_segment {
        WITH_DOTS
    } else {
        WITHOUT_DOTS
    };
    utf8_percent_encode(text, encoded).to_string()
}

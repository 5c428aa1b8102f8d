//! Serializes a value as compact JSON, preserving number spellings and member order.

use std::borrow::Cow;
use std::fmt;

use super::{Json, Text};

impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(text) => f.write_str(text),
            Self::String(text) => write_text(f, text),
            Self::Array(items) => {
                f.write_str("[")?;
                for (index, item) in items.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { "," })?;
                    item.fmt(f)?;
                }
                f.write_str("]")
            }
            Self::Object(members) => {
                f.write_str("{")?;
                for (index, (key, value)) in members.iter().enumerate() {
                    f.write_str(if index == 0 { "" } else { "," })?;
                    write_text(f, key)?;
                    f.write_str(":")?;
                    value.fmt(f)?;
                }
                f.write_str("}")
            }
        }
    }
}

/// Writes a string. UTF-8 cannot encode lone surrogates, so they become replacement characters.
fn write_text(f: &mut fmt::Formatter<'_>, text: &Text<'_>) -> fmt::Result {
    f.write_str("\"")?;
    let lossy = || String::from_utf8_lossy(text.as_bytes());
    let text = text.as_str().map_or_else(lossy, Cow::Borrowed);
    let needs_escape = |byte: u8| matches!(byte, b'"' | b'\\' | ..0x20);

    // The text between two escapes is written in one piece.
    let mut rest = &*text;
    while let Some(index) = rest.bytes().position(needs_escape) {
        f.write_str(&rest[..index])?;
        match rest.as_bytes()[index] {
            b'"' => f.write_str("\\\"")?,
            b'\\' => f.write_str("\\\\")?,
            control => write!(f, "\\u{control:04x}")?,
        }
        rest = &rest[index + 1..];
    }
    f.write_str(rest)?;
    f.write_str("\"")
}

#[cfg(test)]
mod tests {
    use super::Json;

    #[test]
    fn serialization_round_trips() {
        let text =
            r#"{"a":[1.50,1e2,-0],"b\"\\":"x\ny","c":{"d":null,"e":true},"f":[],"g":{},"é":"😀"}"#;
        let json = Json::parse(text.as_bytes()).unwrap();
        let written = json.to_string();
        assert_eq!(written, text.replace("\\n", "\\u000a"));
        assert_eq!(Json::parse(written.as_bytes()).unwrap(), json);
    }
}

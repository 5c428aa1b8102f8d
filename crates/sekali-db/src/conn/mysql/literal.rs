//! Renders values as SQL literals.
//!
//! With bound values, a multi-row insert would need one prepared statement per row count. A value
//! with special characters is encoded as hex or base64. So no value can end its literal, whatever
//! the server's escape rules are.

use std::fmt::Write as _;

use crate::value::Value;

/// A value above this size is written as base64.
/// That is shorter than hex, and the server limits the size of a packet.
const MAX_HEX_BYTES: usize = 64 * 1024;

/// Writes rows as `(…), (…)`.
pub(crate) fn rows<'r, 'v: 'r>(rows: impl ExactSizeIterator<Item = &'r [Value<'v>]>) -> String {
    let mut out = String::with_capacity(rows.len() * 512);
    for (index, row) in rows.enumerate() {
        out.push_str(if index == 0 { "(" } else { ", (" });
        for (index, value) in row.iter().enumerate() {
            if index > 0 {
                out.push_str(", ");
            }
            push(&mut out, value);
        }
        out.push(')');
    }
    out
}

/// Replaces each question mark with a value. Identifiers in `sql` must not contain question marks.
pub(crate) fn rendered<'v>(sql: &str, values: impl IntoIterator<Item = &'v Value<'v>>) -> String {
    let mut values = values.into_iter();
    let mut out = String::with_capacity(sql.len() + 128);
    for (index, part) in sql.split('?').enumerate() {
        if index > 0 {
            match values.next() {
                Some(value) => push(&mut out, value),
                // Keep the placeholder, so that the server rejects the statement.
                None => out.push('?'),
            }
        }
        out.push_str(part);
    }
    out
}

/// Appends a value.
pub(crate) fn push(out: &mut String, value: &Value<'_>) {
    match *value {
        Value::Null(_) => out.push_str("null"),
        // Writing to a `String` cannot fail.
        Value::Int(value) => drop(write!(out, "{value}")),
        Value::Text(text) if is_plain(text) => {
            out.push('\'');
            out.push_str(text);
            out.push('\'');
        }
        Value::Text(text) if text.len() > MAX_HEX_BYTES => {
            out.push_str("convert(");
            push_base64(out, text.as_bytes());
            out.push_str(" using utf8mb4)");
        }
        Value::Text(text) => {
            out.push_str("_utf8mb4 ");
            push_hex(out, text.as_bytes());
        }
        Value::Bytes(bytes)
            if let Ok(text) = std::str::from_utf8(bytes)
                && is_plain(text) =>
        {
            out.extend(["_binary'", text, "'"])
        }
        Value::Bytes(bytes) if bytes.len() > MAX_HEX_BYTES => push_base64(out, bytes),
        Value::Bytes(bytes) => push_hex(out, bytes),
    }
}

/// Returns whether the text can be written without encoding. It must be printable ASCII, and have
/// no character that could be read as an escape, a placeholder, or the end of its literal or
/// statement.
fn is_plain(text: &str) -> bool {
    let is_harmless =
        |byte: u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'\'' | b'\\' | b';' | b'?');
    // `fold` has no early exit, unlike `all`. That lets the processor check many bytes at once.
    text.bytes().fold(true, |all, byte| all & is_harmless(byte))
}

fn push_hex(out: &mut String, bytes: &[u8]) {
    out.push_str("x'");
    // Encode in chunks, because a body has thousands of bytes.
    let mut digits = [0; 512];
    for piece in bytes.chunks(digits.len() / 2) {
        let written = &mut digits[..piece.len() * 2];
        if hex::encode_to_slice(piece, written).is_ok() {
            out.push_str(std::str::from_utf8(written).unwrap_or_default());
        }
    }
    out.push('\'');
}

fn push_base64(out: &mut String, bytes: &[u8]) {
    use base64::Engine as _;
    out.push_str("from_base64('");
    base64::prelude::BASE64_STANDARD.encode_string(bytes, out);
    out.push_str("')");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Kind;
    use crate::rows::ValueRows;

    #[test]
    fn nothing_in_a_value_can_end_its_literal() {
        let values = [
            i64::MIN.into(),
            "order.paid".into(),
            "it's \\ ü?".into(),
            Value::Bytes(b"\x00'"),
            Value::Null(Kind::Text),
            "".into(),
        ];
        assert_eq!(
            rendered("? ? ? ? ? ? end", &values),
            "-9223372036854775808 'order.paid' _utf8mb4 x'69742773205c20c3bc3f' x'0027' null '' end"
        );
        let long = "ü".repeat(MAX_HEX_BYTES);
        let text = rendered("?", &[Value::Text(&long)]);
        assert!(
            text.starts_with("convert(from_base64('w7zDvMO8"),
            "{}",
            &text[..40]
        );
        assert!(text.len() < long.len() * 3 / 2);
    }

    #[test]
    fn only_printable_ascii_without_special_characters_is_written_as_it_is() {
        for byte in 0..=u8::MAX {
            let is_special = !(0x20..0x7f).contains(&byte) || br"'\;?".contains(&byte);
            let expected = if is_special {
                format!("x'61{byte:02x}'")
            } else {
                format!("_binary'a{}'", char::from(byte))
            };
            assert_eq!(rendered("?", &[Value::Bytes(&[b'a', byte])]), expected);
        }
    }

    #[test]
    fn rows_are_separated_by_commas() {
        let mut two = ValueRows::with_capacity(2, 2);
        two.push([1.into(), "a".into()]);
        two.push([2.into(), Value::Bytes(b"\xff")]);
        assert_eq!(rows(two.iter()), "(1, 'a'), (2, x'ff')");
    }
}

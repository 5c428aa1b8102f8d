//! Reverses the changes that proxies and middleware commonly make to a body.

use std::fmt::Write as _;

use bytes::Bytes;

use crate::json::{Json, Text};

/// A finding's code, its message, and the body that would confirm it.
type BodyVariant = (&'static str, &'static str, Bytes);

const TRAILING_NEWLINE: &str =
    "a trailing newline was added to or removed from the body: forward the body unchanged";
const LINE_ENDINGS: &str = "the body's line endings were changed: forward the body unchanged";
const BYTE_ORDER_MARK: &str =
    "a byte order mark was added to or removed from the body: forward the body unchanged";
const RESERIALIZED: &str =
    "the body was parsed and re-serialized: verify the raw bytes, before any JSON middleware";
const DECODED: &str = "the JSON escapes in the body were changed: verify the raw bytes";

/// Lists candidates for the original body, the likeliest first.
pub(super) fn variants(body: &Bytes) -> Vec<BodyVariant> {
    let mut all: Vec<BodyVariant> = Vec::new();

    let with = |end: &[u8]| Bytes::from([body, end].concat());
    for end in [&b"\n"[..], b"\r\n"] {
        all.push(("body_line_end", TRAILING_NEWLINE, with(end)));
        if let Some(front) = body.strip_suffix(end) {
            all.push((
                "body_line_end",
                TRAILING_NEWLINE,
                Bytes::copy_from_slice(front),
            ));
        }
    }

    let text = String::from_utf8_lossy(body);
    all.push((
        "body_line_ends",
        LINE_ENDINGS,
        text.replace("\r\n", "\n").into(),
    ));
    let crlf = text.replace("\r\n", "\n").replace('\n', "\r\n");
    all.push(("body_line_ends", LINE_ENDINGS, crlf.into()));

    match body.strip_prefix(b"\xef\xbb\xbf") {
        Some(rest) => all.push(("body_mark", BYTE_ORDER_MARK, Bytes::copy_from_slice(rest))),
        None => all.push((
            "body_mark",
            BYTE_ORDER_MARK,
            [b"\xef\xbb\xbf", &body[..]].concat().into(),
        )),
    }

    if let Ok(json) = Json::parse(body) {
        for style in JsonStyle::ALL {
            for escapes in Escapes::ALL {
                let (code, message) = match escapes {
                    Escapes::None => ("body_printed_again", RESERIALIZED),
                    _ => ("body_escapes", DECODED),
                };
                all.push((code, message, print(&json, style, escapes).into()));
            }
        }
    }

    all.retain(|(_, _, changed)| changed != body);
    all
}

/// The whitespace that a JSON serializer writes.
#[derive(Clone, Copy)]
struct JsonStyle {
    indent: usize,
    after_comma: &'static str,
    after_colon: &'static str,
}

impl JsonStyle {
    /// The styles of JavaScript and Go, of Python, and of pretty printers with two and with four
    /// spaces.
    const ALL: [Self; 4] = [
        Self::of(0, "", ""),
        Self::of(0, " ", " "),
        Self::of(2, "", " "),
        Self::of(4, "", " "),
    ];

    const fn of(indent: usize, after_comma: &'static str, after_colon: &'static str) -> Self {
        Self {
            indent,
            after_comma,
            after_colon,
        }
    }
}

/// The optional escapes that a JSON serializer writes.
#[derive(Clone, Copy)]
enum Escapes {
    None,
    /// Python and PHP write non-ASCII characters as `\uXXXX`.
    NotAscii,
    /// PHP escapes slashes as well.
    NotAsciiAndSlash,
    /// Go escapes `<`, `>` and `&`.
    Html,
}

impl Escapes {
    const ALL: [Self; 4] = [
        Self::None,
        Self::NotAscii,
        Self::NotAsciiAndSlash,
        Self::Html,
    ];
}

fn print(json: &Json<'_>, style: JsonStyle, escapes: Escapes) -> String {
    let mut printer = JsonPrinter {
        out: String::new(),
        style,
        escapes,
    };
    printer.value(json, 0);
    printer.out
}

struct JsonPrinter {
    out: String,
    style: JsonStyle,
    escapes: Escapes,
}

impl JsonPrinter {
    fn value(&mut self, json: &Json<'_>, depth: usize) {
        match json {
            Json::Null => self.out.push_str("null"),
            Json::Bool(value) => self.out.push_str(if *value { "true" } else { "false" }),
            Json::Number(number) => self.out.push_str(number),
            Json::String(text) => self.text(text),
            Json::Array(items) => {
                self.out.push('[');
                for (index, item) in items.iter().enumerate() {
                    self.separate(index, depth + 1);
                    self.value(item, depth + 1);
                }
                self.end(items.is_empty(), depth);
                self.out.push(']');
            }
            Json::Object(members) => {
                self.out.push('{');
                for (index, (name, value)) in members.iter().enumerate() {
                    self.separate(index, depth + 1);
                    self.text(name);
                    self.out.push(':');
                    self.out.push_str(self.style.after_colon);
                    self.value(value, depth + 1);
                }
                self.end(members.is_empty(), depth);
                self.out.push('}');
            }
        }
    }

    fn separate(&mut self, index: usize, depth: usize) {
        if index > 0 {
            self.out.push(',');
            self.out.push_str(self.style.after_comma);
        }
        if self.style.indent > 0 {
            self.line(depth);
        }
    }

    fn end(&mut self, is_empty: bool, depth: usize) {
        if self.style.indent > 0 && !is_empty {
            self.line(depth);
        }
    }

    fn line(&mut self, depth: usize) {
        self.out.push('\n');
        let spaces = depth * self.style.indent;
        self.out.extend(std::iter::repeat_n(' ', spaces));
    }

    fn text(&mut self, text: &Text<'_>) {
        self.out.push('"');
        for character in String::from_utf8_lossy(text.as_bytes()).chars() {
            let needs_unicode_escape = match (self.escapes, character) {
                (_, '"' | '\\') => {
                    self.out.push('\\');
                    false
                }
                (Escapes::NotAsciiAndSlash, '/') => {
                    self.out.push('\\');
                    false
                }
                (_, '\n') => {
                    self.out.push_str("\\n");
                    continue;
                }
                (_, '\r') => {
                    self.out.push_str("\\r");
                    continue;
                }
                (_, '\t') => {
                    self.out.push_str("\\t");
                    continue;
                }
                (Escapes::NotAscii | Escapes::NotAsciiAndSlash, character) => {
                    !character.is_ascii() || character.is_ascii_control()
                }
                (Escapes::Html, '<' | '>' | '&') => true,
                (_, character) => character.is_ascii_control(),
            };

            if !needs_unicode_escape {
                self.out.push(character);
                continue;
            }
            for unit in character.encode_utf16(&mut [0; 2]) {
                let _ = write!(self.out, "\\u{unit:04x}");
            }
        }
        self.out.push('"');
    }
}

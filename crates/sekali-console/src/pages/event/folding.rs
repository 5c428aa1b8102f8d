//! Renders a body whose objects and lists can be folded, without a script.
//!
//! It works on the lines of the formatted body. So the element's text is exactly that body,
//! whatever is folded, and the copy button gets valid JSON.

use std::str::SplitInclusive;

use maud::{Markup, html};

/// A longer body is shown as plain text, because a browser is slow with that many elements.
const MAX_FOLDED_BYTES: usize = 256 << 10;
/// Deeper lines are not folded. Only a body that is not JSON, and merely looks like it, has them.
const MAX_DEPTH: usize = 128;

/// Renders a formatted body.
pub(super) fn foldable(body: &str) -> Markup {
    let is_json = body.starts_with("{\n") || body.starts_with("[\n");
    if !is_json || body.len() > MAX_FOLDED_BYTES {
        return html! { pre tabindex="0" data-copy="" { (body) } };
    }
    html! { div.json tabindex="0" data-copy="" { (fold(&mut body.split_inclusive('\n'), 0)) } }
}

/// Renders lines, up to and including the one that closes the object or list at this depth.
fn fold(lines: &mut SplitInclusive<'_, char>, depth: usize) -> Markup {
    let mut parts = Vec::new();
    while let Some(line) = lines.next() {
        // A string always ends with its quote, so a bracket at the end of a line opens something.
        let opens = line.ends_with("{\n") || line.ends_with("[\n");
        let closes = line.trim_start().starts_with(['}', ']']);

        if opens && depth < MAX_DEPTH {
            parts.push(
                html! { details open { summary { (member(line)) } (fold(lines, depth + 1)) } },
            );
        } else {
            parts.push(member(line));
        }
        if closes && depth > 0 {
            break;
        }
    }
    html! { @for part in parts { (part) } }
}

/// Renders a line, and sets a member's name apart from its value.
fn member(line: &str) -> Markup {
    match line.find("\": ") {
        Some(quote) => html! { span.about { (line[..quote + 2]) } (line[quote + 2..]) },
        None => html! { (line) },
    }
}

#[cfg(test)]
mod tests {
    use sekali_status::display::body::pretty;

    use super::*;

    /// Returns the text of markup, and how many parts of it can be folded.
    fn text_and_folds(markup: &Markup) -> (String, usize) {
        let between_tags = markup.0.split('<').filter_map(|part| part.split_once('>'));
        let text = String::from_iter(between_tags.map(|(_, text)| text))
            .replace("&quot;", "\"")
            .replace("&lt;", "<")
            .replace("&gt;", ">");
        (text, markup.0.matches("<details").count())
    }

    #[test]
    fn the_text_stays_what_it_was() {
        let tricky = br#"{"a":{"<b>":"x {\n","\": ":["}",[],{"c":"]"}]},"z":"</details>"}"#;
        let deep = "[\n".repeat(1_000);
        for (body, folds) in [
            (&tricky[..], 4),
            (b"a=1&b={\n", 0),
            (b"{\n}\n}\n<i>", 1),
            (deep.as_bytes(), MAX_DEPTH),
        ] {
            let body = pretty(body, &[]);
            let shown = text_and_folds(&foldable(&body));
            assert_eq!(shown, (body.replace('&', "&amp;"), folds));
        }
    }
}

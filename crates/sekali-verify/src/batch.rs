//! Splits a delivery that carries several events into elements, each a byte range of the body.
//!
//! An element's bytes are hashed and stored, so they are sliced from the body and never
//! re-serialized. The caller has already parsed the body as JSON. The scan relies on that and only
//! counts brackets.

use std::ops::Range;

use serde::Deserialize;

use crate::json::{Json, Pointer};

/// The maximum number of elements in a batch. LINE and HubSpot send 100, Meta 1000.
pub const MAX_ELEMENTS: usize = 4096;

/// The maximum number of members in an object that encloses a batch.
/// Each element may search that object again.
const MAX_SIBLINGS: usize = 1000;

/// The path to a batch's elements: a JSON pointer in which `*` matches every item of an array.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "String"))]
#[serde(try_from = "String")]
pub struct Pattern {
    text: String,
    steps: Vec<PatternStep>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PatternStep {
    Key(String),
    Each,
}

impl Pattern {
    /// Returns the pattern as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the rest of a path that starts at the top of a batch and leads into an element.
    ///
    /// Example: for the pattern `/events/*`, the path `/events/*/email` is `/email`.
    pub fn within_element(&self, path: &Pointer) -> Option<Pointer> {
        let mut steps = path.as_str().split('/');
        for own in self.text.split('/') {
            let step = steps.next()?;
            let is_index = step.parse::<i64>().is_ok();
            if step != own && !(own == "*" && is_index) {
                return None;
            }
        }

        let rest: String = steps.flat_map(|step| ["/", step]).collect();
        if rest.is_empty() {
            return None;
        }
        rest.parse().ok()
    }
}

impl TryFrom<String> for Pattern {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let Some(rest) = text.strip_prefix('/') else {
            return Err(format!(
                "`{text}` is not a valid batch pattern: it must start with `/`, as in `/events/*`"
            ));
        };
        let step = |step: &str| match step {
            "*" => PatternStep::Each,
            key => PatternStep::Key(key.replace("~1", "/").replace("~0", "~")),
        };
        let steps: Vec<PatternStep> = rest.split('/').map(step).collect();
        if steps.contains(&PatternStep::Each) {
            Ok(Self { text, steps })
        } else {
            Err(format!(
                "`{text}` is not a valid batch pattern: it needs a `*` step, as in `/events/*`"
            ))
        }
    }
}

/// One element of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Element {
    /// Its bytes in the body.
    pub bytes: Range<usize>,
    /// The path to the element: the index of the member or item at each level.
    pub way: Vec<usize>,
}

impl Element {
    /// Returns the element's index in its parent.
    pub fn index(&self) -> usize {
        self.way.last().copied().unwrap_or_default()
    }

    /// Returns the element's ancestors, starting at the root, followed by the element itself.
    pub fn lineage<'j, 'a>(&self, document: &'j Json<'a>) -> Vec<&'j Json<'a>> {
        let mut lineage = vec![document];
        for position in &self.way {
            let next = match lineage.last() {
                Some(Json::Array(items)) => items.get(*position),
                Some(Json::Object(members)) => members.get(*position).map(|(_, value)| value),
                _ => None,
            };
            lineage.extend(next);
        }
        lineage
    }
}

/// A batch has too many elements, or an object that encloses it has too many members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooManyElements;

/// Finds the elements in a body, which must be valid JSON.
/// Returns `None` if no pattern reaches an array.
pub fn elements(
    body: &[u8],
    patterns: &[Pattern],
) -> Result<Option<Vec<Element>>, TooManyElements> {
    let mut search = ElementSearch {
        body,
        at: 0,
        is_batch: false,
        found: Vec::new(),
        way: Vec::new(),
    };

    // Skip a byte order mark, as the parser does.
    if body.starts_with(b"\xef\xbb\xbf") {
        search.at = 3;
    }

    let active: Vec<&[PatternStep]> = patterns.iter().map(|pattern| &pattern.steps[..]).collect();
    search.value(&active)?;
    Ok(search.is_batch.then_some(search.found))
}

/// The state of one scan through a body.
struct ElementSearch<'b> {
    body: &'b [u8],
    /// The offset of the next byte.
    at: usize,
    /// Whether a pattern has reached an array, even an empty one.
    is_batch: bool,
    found: Vec<Element>,
    /// The path to the current value, as in [`Element::way`].
    way: Vec<usize>,
}

impl ElementSearch<'_> {
    /// Scans one value. `active` holds the remaining steps of the patterns that have matched so
    /// far.
    fn value(&mut self, active: &[&[PatternStep]]) -> Result<(), TooManyElements> {
        self.skip_whitespace();
        let start = self.at;
        let descends = active.iter().any(|steps| !steps.is_empty());
        match self.peek() {
            Some(b'{') if descends => self.object(active)?,
            Some(b'[') if descends => self.array(active)?,
            _ => self.skip_value(),
        }

        let is_element = active.iter().any(|steps| steps.is_empty());
        // Patterns can match at several depths. Only the innermost matches are elements.
        let has_inner = self
            .found
            .last()
            .is_some_and(|inner| inner.bytes.start >= start);
        if is_element && !has_inner {
            if self.found.len() == MAX_ELEMENTS {
                return Err(TooManyElements);
            }
            self.found.push(Element {
                bytes: start..self.at,
                way: self.way.clone(),
            });
        }
        Ok(())
    }

    fn object(&mut self, active: &[&[PatternStep]]) -> Result<(), TooManyElements> {
        self.at += 1;
        let mut position = 0;
        let found_before = self.found.len();

        loop {
            self.skip_whitespace();
            match self.peek() {
                Some(b'"') => {}
                Some(b',') => {
                    self.at += 1;
                    continue;
                }
                _ => break,
            }

            let start = self.at;
            self.skip_value();
            let key = Json::parse(&self.body[start..self.at]).ok();
            let key = key.as_ref().and_then(Json::as_str);
            self.skip_whitespace();
            self.at += 1; // the colon
            let matches = |step: &PatternStep| match step {
                PatternStep::Key(name) => Some(name.as_str()) == key,
                PatternStep::Each => false,
            };
            self.child(active, position, matches)?;
            position += 1;
        }

        self.at += 1;

        let encloses_elements = self.found.len() > found_before;
        if position > MAX_SIBLINGS && encloses_elements {
            Err(TooManyElements)
        } else {
            Ok(())
        }
    }

    fn array(&mut self, active: &[&[PatternStep]]) -> Result<(), TooManyElements> {
        let is_list = |steps: &&[PatternStep]| matches!(steps.first(), Some(PatternStep::Each));
        self.is_batch |= active.iter().any(is_list);

        self.at += 1;
        let mut position = 0;
        loop {
            self.skip_whitespace();
            match self.peek() {
                None | Some(b']') => break,
                Some(b',') => self.at += 1,
                Some(_) => {
                    self.child(active, position, |step| *step == PatternStep::Each)?;
                    position += 1;
                }
            }
        }

        self.at += 1;
        Ok(())
    }

    /// Scans a member or an item, with the patterns whose next step `matches` it.
    fn child(
        &mut self,
        active: &[&[PatternStep]],
        position: usize,
        matches: impl Fn(&PatternStep) -> bool,
    ) -> Result<(), TooManyElements> {
        let inner: Vec<&[PatternStep]> = active
            .iter()
            .filter_map(|steps| steps.split_first())
            .filter(|(first, _)| matches(first))
            .map(|(_, rest)| rest)
            .collect();
        self.way.push(position);
        let result = self.value(&inner);
        self.way.pop();
        result
    }

    /// Skips a value without recursion, by counting the brackets outside strings.
    fn skip_value(&mut self) {
        let mut depth = 0_usize;
        while let Some(byte) = self.peek() {
            match byte {
                b'"' => self.skip_string(),
                b'{' | b'[' => {
                    depth += 1;
                    self.at += 1;
                }
                b'}' | b']' if depth > 0 => {
                    depth -= 1;
                    self.at += 1;
                }
                b'}' | b']' => return,
                b',' | b':' | b' ' | b'\t' | b'\n' | b'\r' if depth == 0 => return,
                _ => {
                    self.at += 1;
                    continue;
                }
            }
            if depth == 0 {
                return;
            }
        }
    }

    fn skip_string(&mut self) {
        self.at += 1;
        while let Some(byte) = self.peek() {
            self.at += match byte {
                b'"' => {
                    self.at += 1;
                    return;
                }
                b'\\' => 2,
                _ => 1,
            };
        }
    }

    fn skip_whitespace(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    fn peek(&self) -> Option<u8> {
        self.body.get(self.at).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(body: &str, patterns: &[&str]) -> Option<Vec<String>> {
        let patterns: Vec<Pattern> = patterns
            .iter()
            .map(|text| (*text).to_owned().try_into().unwrap())
            .collect();
        assert!(Json::parse(body.as_bytes()).is_ok(), "{body}");
        let elements = elements(body.as_bytes(), &patterns).unwrap()?;
        let cut = |element: &Element| body[element.bytes.clone()].to_owned();
        Some(elements.iter().map(cut).collect())
    }

    #[test]
    fn elements_are_bytes_of_the_body() {
        let list = |items: &[&str]| Some(items.iter().map(|item| (*item).to_owned()).collect());
        assert_eq!(
            found("[ {\"a\": 1} ,\r\n2, \"x,]\\\"\" ]", &["/*"]),
            list(&["{\"a\": 1}", "2", "\"x,]\\\"\""])
        );
        assert_eq!(found("{\"events\":[]}", &["/events/*"]), list(&[]));
        assert_eq!(found("{\"events\":{}}", &["/events/*"]), None);
        assert_eq!(found("{}", &["/*"]), None);
        assert_eq!(
            found("{\"e\\u0076\":[[1],[2]]}", &["/ev/*"]),
            list(&["[1]", "[2]"])
        );
    }

    #[test]
    fn only_the_innermost_matches_are_elements() {
        let body =
            r#"{"entry":[{"changes":[{"value":{"m":[{"id":1},{"id":2}]}},{"value":{}}]},{"x":0}]}"#;
        let patterns = [
            "/entry/*/changes/*/value/m/*",
            "/entry/*/changes/*",
            "/entry/*",
        ];
        let items = found(body, &patterns).unwrap();
        assert_eq!(
            items,
            ["{\"id\":1}", "{\"id\":2}", "{\"value\":{}}", "{\"x\":0}"]
        );
    }

    #[test]
    fn the_lineage_ends_at_the_element() {
        let body = br#"{"z":0,"list":[{"n":[10,11]},{"n":[20]}]}"#;
        let patterns = ["/list/*/n/*".to_owned().try_into().unwrap()];
        let json = Json::parse(body).unwrap();
        let elements = elements(body, &patterns).unwrap().unwrap();
        let last = elements.last().unwrap();
        let lineage = last.lineage(&json);
        assert_eq!(lineage.len(), 5);
        assert_eq!(lineage[4], &Json::Number("20"));
        assert_eq!((last.index(), elements[1].index()), (0, 1));
    }

    #[test]
    fn too_many_elements_are_refused() {
        let patterns = ["/*".to_owned().try_into().unwrap()];
        let body = format!("[{}1]", "1,".repeat(MAX_ELEMENTS - 1));
        assert_eq!(
            elements(body.as_bytes(), &patterns)
                .unwrap()
                .map(|all| all.len()),
            Some(MAX_ELEMENTS)
        );
        let body = format!("[{}1]", "1,".repeat(MAX_ELEMENTS));
        assert_eq!(elements(body.as_bytes(), &patterns), Err(TooManyElements));
    }
}

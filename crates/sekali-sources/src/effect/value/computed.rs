//! Values that a jq filter computes.
//!
//! A filter may run in another process, where each run costs a round trip. So it runs once for an
//! event, even if it computes a value for each element of a list. Its outputs come back as a JSON
//! array with an entry for each value: `[value]`, or `[]` if the filter had no output.

use sekali_verify::Json;

use super::filter::{Filter, FilterError};

/// A filter whose first output is a value.
#[derive(Clone, Debug)]
pub struct ComputedValue {
    text: String,
    /// The user's filter, wrapped in one that collects its outputs into an array.
    collector: Filter,
    collector_text: String,
    /// Whether the filter uses `$item` or `$index`.
    reads_item: bool,
}

impl PartialEq for ComputedValue {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl ComputedValue {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        // The line feed ends a trailing comment in the user's filter, which would otherwise swallow
        // the closing brackets.
        let first = format!("[first({text}\n)]");
        let (reads_item, collector_text) = match Filter::parse(text) {
            Ok(_) => (false, format!("[{first}]")),
            Err(problem) => {
                // The filter does not compile alone.
                // If it does with `$item` and `$index` defined, it reads the elements of a list.
                Filter::parse(&format!(". as $item | . as $index | {text}"))
                    .map_err(|_| problem)?;
                let each =
                    "[.[1] as $all | .[0] | range($all | length) as $index | $all[$index] as $item";
                (true, format!("{each} | {first}]"))
            }
        };

        Ok(Self {
            text: text.to_owned(),
            collector: Filter::parse(&collector_text)?,
            collector_text,
            reads_item,
        })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    pub(crate) fn reads_item(&self) -> bool {
        self.reads_item
    }

    /// Returns whether the filter's `null` comes from a field that the event does not have.
    ///
    /// In jq, an absent field reads as `null`, which would clear its column. This recognises the
    /// filters that begin with plain paths, such as `.email`, `.a.b // .c` and `.note | tostring`.
    /// As for any other path, a field below a `null` is `null`, and not absent.
    pub(crate) fn reads_absent_field(&self, document: &[u8], item: Option<&Json<'_>>) -> bool {
        let Ok(document) = Json::parse(document) else {
            return false;
        };
        let is_absent = |path: &str| {
            let (root, path) = match (path.strip_prefix("$item"), item) {
                (Some(path), Some(item)) => (item, path),
                _ => (&document, path),
            };
            let is_plain = path
                .chars()
                .all(|c| c.is_alphanumeric() || "._?".contains(c));
            let Some(path) = path
                .strip_prefix('.')
                .filter(|path| is_plain && !path.is_empty())
            else {
                return false;
            };

            let mut found = root;
            for name in path.split('.').map(|name| name.trim_end_matches('?')) {
                let Json::Object(members) = found else {
                    return false;
                };
                match members.iter().find(|(own, _)| own.as_str() == Some(name)) {
                    Some((_, value)) => found = value,
                    None => return true,
                }
            }
            false
        };

        let start = self.text.split('|').next().unwrap_or_default();
        start.split("//").map(str::trim).all(is_absent)
    }

    /// Runs the filter on a document, and returns each output as JSON.
    ///
    /// If the filter reads `$item` or `$index`, there is an output for each element of `list`.
    /// Otherwise there is one.
    pub(crate) fn run(
        &self,
        document: &[u8],
        list: Option<&Json<'_>>,
    ) -> Result<Vec<Option<String>>, FilterError> {
        let output = match list.filter(|_| self.reads_item) {
            None => self.collector.transform(document),
            Some(list) => {
                // The input is `[document, list]`.
                // A byte order mark would be invalid inside that array.
                let document = document
                    .strip_prefix("\u{feff}".as_bytes())
                    .unwrap_or(document);
                self.collector
                    .transform(&[b"[", document, b",", list.to_string().as_bytes(), b"]"].concat())
            }
        };
        let output = output.map_err(|error| match error {
            FilterError::Failed(problem) => FilterError::Failed(self.as_written(&problem)),
            FilterError::Unfinished(problem) => FilterError::Unfinished(self.as_written(&problem)),
        })?;

        let Ok(Json::Array(outputs)) = Json::parse(&output) else {
            return Err(FilterError::Failed(format!(
                "{}: its output is not JSON",
                self.text
            )));
        };
        let first = |outputs: &Json<'_>| match outputs {
            Json::Array(outputs) => outputs.first().map(Json::to_string),
            _ => None,
        };
        Ok(outputs.iter().map(first).collect())
    }

    /// Replaces the wrapped filter in an error message with the text that the user wrote.
    fn as_written(&self, problem: &str) -> String {
        problem.replace(&self.collector_text, &self.text)
    }
}

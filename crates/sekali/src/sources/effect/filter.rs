//! Filters of jq: conditions on the payload, and what is made of it.
//!
//! The operator writes a filter, but the sender chooses its input, and so its cost. [`FilterSandbox`] bounds that.

use std::fmt;
use std::sync::Arc;

use jaq_core::load::{Arena, File, Loader};
use jaq_core::{Compiler, Ctx, Native, ValT as _, Vars, data};
use jaq_json::{Val, read};

mod sandbox;

pub use sandbox::FilterSandbox;

/// The largest body that a filter may make, in bytes.
pub(super) const MAX_OUTPUT_BYTES: usize = 4 << 20;

type Compiled = jaq_core::compile::Filter<Native<data::JustLut<Val>>>;

/// A filter, of which the first output counts.
#[derive(Clone)]
pub struct Filter {
    text: String,
    filter: Arc<Compiled>,
}

/// What is wanted of a filter's first output.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FilterOutput {
    /// One byte if it is neither null nor false, and none otherwise.
    Truth,
    Json,
}

/// Why a filter has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FilterError {
    /// It would fail again for this payload.
    #[error("{0}")]
    Failed(String),
    /// It did not get to its end, which may be the machine's fault.
    #[error("{0}")]
    Unfinished(String),
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Filter").field(&self.text).finish()
    }
}

impl Filter {
    /// Reads a filter; the message reads after the setting's name.
    pub fn parse(text: &str) -> Result<Self, String> {
        let definitions = jaq_core::defs()
            .chain(jaq_std::defs())
            .chain(jaq_json::defs());
        let functions = jaq_core::funs()
            .chain(jaq_std::funs())
            .chain(jaq_json::funs());
        let arena = Arena::default();
        let program = File {
            code: text,
            path: (),
        };
        let modules = Loader::new(definitions)
            .load(&arena, program)
            .map_err(|_| format!("{text} is no filter of jq"))?;
        let filter = Compiler::default()
            .with_funs(functions)
            .compile(modules)
            .map_err(|errors| {
                let names: Vec<String> = errors
                    .iter()
                    .flat_map(|(_, errors)| errors)
                    .map(|(name, _)| format!("{name:?}"))
                    .collect();
                format!("{text}: {} is not known to jq", names.join(", "))
            })?;
        Ok(Self {
            text: text.to_owned(),
            filter: Arc::new(filter),
        })
    }

    /// Tells whether it holds for a payload: null and false say no, and so does nothing.
    pub fn holds(&self, body: &[u8]) -> Result<bool, String> {
        self.test(body).map_err(|error| error.to_string())
    }

    /// Tells whether it chooses an event by its payload: one that it fails for is not what it describes.
    pub fn chooses(&self, body: Option<&[u8]>) -> bool {
        self.try_choose(body).unwrap_or(false)
    }

    /// Like [`Self::chooses`], but fails if the filter runs out of time twice.
    pub fn try_choose(&self, body: Option<&[u8]>) -> Result<bool, String> {
        let once = || match body.map(|body| self.test(body)) {
            Some(Err(FilterError::Unfinished(problem))) => Err(problem),
            result => Ok(matches!(result, Some(Ok(true)))),
        };
        once().or_else(|_| once())
    }

    /// Writes what it makes of a payload.
    pub fn write(&self, body: &[u8]) -> Result<Vec<u8>, String> {
        self.transform(body).map_err(|error| error.to_string())
    }

    pub(crate) fn test(&self, body: &[u8]) -> Result<bool, FilterError> {
        Ok(!sandbox::run(self, FilterOutput::Truth, body)?.is_empty())
    }

    pub(crate) fn transform(&self, body: &[u8]) -> Result<Vec<u8>, FilterError> {
        sandbox::run(self, FilterOutput::Json, body)
    }

    /// Runs it in this process, without any bound.
    fn evaluate(&self, wanted: FilterOutput, body: &[u8]) -> Result<Vec<u8>, String> {
        match (wanted, self.output(body)?) {
            (FilterOutput::Truth, output) => Ok(vec![
                1;
                usize::from(
                    output.is_some_and(|output| output.as_bool())
                )
            ]),
            (FilterOutput::Json, Some(output)) => Ok(output.to_string().into_bytes()),
            (FilterOutput::Json, None) => Err(format!("{}: it has no output", self.text)),
        }
    }

    fn output(&self, body: &[u8]) -> Result<Option<Val>, String> {
        let input = read::parse_single(body).map_err(|error| error.to_string())?;
        let context = Ctx::<data::JustLut<Val>>::new(&self.filter.lut, Vars::new([]));
        match self.filter.id.run((context, input)).next() {
            Some(Ok(output)) => Ok(Some(output)),
            // Ending the process is not the payload's to decide: `halt` only ends the filter.
            Some(Err(exception)) => Err(match exception.get_err() {
                Ok(error) => format!("{}: {error}", self.text),
                Err(_) => format!("{}: it halted", self.text),
            }),
            None => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_decide_by_their_first_output() {
        let body = br#"{"amount": 150000, "status": "SUCCESS", "items": [{"sku": "a"}]}"#;
        for (text, expected) in [
            (".status == \"SUCCESS\"", true),
            (".amount > 100000 and .status != \"FAILED\"", true),
            (".missing", false),
            ("empty", false),
            (".items | any(.sku == \"a\")", true),
            ("[.items[].sku] | length > 1", false),
        ] {
            let condition = Filter::parse(text).unwrap();
            assert_eq!(condition.holds(body), Ok(expected), "{text}");
        }
        let condition = Filter::parse(".status + 1 > 0").unwrap();
        assert!(condition.holds(body).unwrap_err().contains(".status + 1"));
        assert!(condition.holds(b"no json").is_err());
        let condition = Filter::parse(".missing // halt_error").unwrap();
        assert!(condition.holds(body).unwrap_err().contains("halted"));
    }

    #[test]
    fn what_is_made_of_a_payload_keeps_its_numbers() {
        let body = br#"{"id": 12345678901234567890123, "price": 0.10, "items": [1, 2], "name": "a\u0001b"}"#;
        for (text, expected) in [
            (
                "{id, price}",
                r#"{"id":12345678901234567890123,"price":0.10}"#,
            ),
            (".items | length", "2"),
            (".name", r#""a\u0001b""#),
            (".missing", "null"),
        ] {
            let written = Filter::parse(text).unwrap().write(body).unwrap();
            assert_eq!(String::from_utf8(written).unwrap(), expected, "{text}");
        }
        let nothing = Filter::parse("empty").unwrap().write(body);
        assert!(nothing.unwrap_err().contains("no output"));
    }

    #[test]
    fn mistakes_are_named() {
        assert!(Filter::parse(".a ==").unwrap_err().contains(".a =="));
        assert!(
            Filter::parse("unheard_of")
                .unwrap_err()
                .contains("unheard_of")
        );
    }
}

//! Conditions and transforms, written as jq filters.
//!
//! The operator writes a filter, but the sender chooses its input, and so its cost.
//! [`FilterSandbox`] bounds that.

use std::fmt;
use std::sync::Arc;

use jaq_core::load::{Arena, File, Loader};
use jaq_core::{Compiler, Ctx, Native, ValT as _, Vars, data};
use jaq_json::{Val, read};
use sekali_model::error::Failure;
use sekali_model::reason::Reason;
use sekali_verify::{Json, Path};

mod sandbox;

pub use sandbox::FilterSandbox;

/// The size limit of a filter's output, in bytes.
pub(crate) const MAX_OUTPUT_BYTES: usize = 4 << 20;

type CompiledFilter = jaq_core::compile::Filter<Native<data::JustLut<Val>>>;

/// A compiled jq filter. Only its first output is used.
#[derive(Clone)]
pub struct Filter {
    text: String,
    filter: Arc<CompiledFilter>,
    /// The member that the filter compares with null, if that is all it does, as in
    /// `.account == null`.
    null_member: Option<Path>,
}

/// The form in which a filter's output is returned.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FilterOutput {
    /// One byte if it is neither null nor false, and none otherwise.
    Truth,
    Json,
}

/// Why a filter has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FilterError {
    /// The filter failed, and would fail again for this payload.
    #[error("{0}")]
    Failed(String),
    /// The filter did not finish, perhaps because the machine is overloaded. A retry may succeed.
    #[error("{0}")]
    Unfinished(String),
}

impl FilterError {
    /// Converts the error into the failure of its event.
    /// `subject` names the effect or the setting that has the filter.
    pub(crate) fn of(&self, subject: &str) -> Failure {
        Failure {
            message: format!("{subject}: {self}"),
            ..self.failure()
        }
    }

    /// Like [`Self::of`], for a caller that adds the subject itself.
    pub(crate) fn failure(&self) -> Failure {
        let is_permanent = matches!(self, Self::Failed(_));
        Failure {
            reason: if is_permanent {
                Reason::ConditionFailed
            } else {
                Reason::EffectTimeout
            },
            message: self.to_string(),
            is_permanent,
            retry_after: None,
        }
    }
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Filter").field(&self.text).finish()
    }
}

impl Filter {
    /// Compiles a filter. The caller prefixes the error with the setting's name.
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
            .map_err(|_| format!("{text} is not a valid jq filter"))?;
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
            null_member: null_member(text),
        })
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Returns whether the filter usually needs a helper process. See [`Self::test_parsed`].
    pub(crate) fn needs_helper(&self) -> bool {
        self.null_member.is_none()
    }

    /// Evaluates a condition like `.account == null` on a document that is parsed already.
    /// Returns `None` if only jq can decide.
    ///
    /// Such a condition keeps out Stripe's connected accounts. The round trip to a helper, which
    /// parses the body again, would cost more than the rest of the effect.
    pub(crate) fn test_parsed(&self, document: &Json<'_>) -> Option<bool> {
        let (Some(member), Json::Object(_)) = (&self.null_member, document) else {
            return None;
        };
        let found = member.find(document).ok()?;
        Some(matches!(found, None | Some((_, Json::Null))))
    }

    /// Evaluates the filter as a condition. `null`, `false` and no output count as false.
    pub fn holds(&self, body: &[u8]) -> Result<bool, String> {
        self.test(body).map_err(|error| error.to_string())
    }

    /// Returns whether the filter selects a payload.
    /// A missing payload or a filter error counts as no match, but running out of time twice fails.
    pub fn try_choose(&self, body: Option<&[u8]>) -> Result<bool, String> {
        let once = || match body.map(|body| self.test(body)) {
            Some(Err(FilterError::Unfinished(problem))) => Err(problem),
            result => Ok(matches!(result, Some(Ok(true)))),
        };
        once().or_else(|_| once())
    }

    /// Returns the filter's output for a payload, as JSON.
    pub fn write(&self, body: &[u8]) -> Result<Vec<u8>, String> {
        self.transform(body).map_err(|error| error.to_string())
    }

    pub(crate) fn test(&self, body: &[u8]) -> Result<bool, FilterError> {
        Ok(!sandbox::run(self, FilterOutput::Truth, body)?.is_empty())
    }

    pub(crate) fn transform(&self, body: &[u8]) -> Result<Vec<u8>, FilterError> {
        sandbox::run(self, FilterOutput::Json, body)
    }

    /// Returns the output of a filter that comes with a preset.
    /// Such a filter needs no limits, so it runs in this process.
    pub fn write_in_process(&self, body: &[u8]) -> Result<Vec<u8>, String> {
        self.evaluate(FilterOutput::Json, body)
    }

    /// Runs the filter in this process, without limits.
    fn evaluate(&self, wanted: FilterOutput, body: &[u8]) -> Result<Vec<u8>, String> {
        match (wanted, self.output(body)?) {
            (FilterOutput::Truth, output) => {
                let is_true = output.is_some_and(|output| output.as_bool());
                Ok(if is_true { vec![1] } else { Vec::new() })
            }
            (FilterOutput::Json, Some(output)) => Ok(output.to_string().into_bytes()),
            (FilterOutput::Json, None) => {
                Err(format!("{}: the filter produced no output", self.text))
            }
        }
    }

    fn output(&self, body: &[u8]) -> Result<Option<Val>, String> {
        // The parser refuses half of a surrogate pair. So every filter fails if the body has one,
        // even in a field that the filter does not read.
        let input = read::parse_single(body).map_err(|error| error.to_string())?;
        let context = Ctx::<data::JustLut<Val>>::new(&self.filter.lut, Vars::new([]));
        match self.filter.id.run((context, input)).next() {
            Some(Ok(output)) => Ok(Some(output)),
            // A payload must not be able to end the process, so `halt` ends only the filter.
            Some(Err(exception)) => Err(match exception.get_err() {
                Ok(error) => format!("{}: {error}", self.text),
                Err(_) => format!("{}: the filter halted", self.text),
            }),
            None => Ok(None),
        }
    }
}

/// Returns the path of the member in a filter of the form `.name == null`.
fn null_member(filter: &str) -> Option<Path> {
    let name = filter.trim().strip_circumfix('.', " == null")?;
    let is_plain = !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
    if is_plain {
        format!("/{name}").parse().ok()
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_with_null_is_decided_as_jq_would_decide_it() {
        let condition = Filter::parse(".account == null").unwrap();
        for (body, is_decided) in [
            (r#"{"id": 1}"#, true),
            (r#"{"account": null}"#, true),
            (r#"{"account": "acct_1"}"#, true),
            (r#"{"account": false}"#, true),
            (r#"{"\u0061ccount": ""}"#, true),
            (r#"{"data": {"account": 1}}"#, true),
            (r#"{"account": null, "account": 1}"#, false),
            ("[]", false),
        ] {
            let parsed = condition.test_parsed(&Json::parse(body.as_bytes()).unwrap());
            let by_jq = condition.holds(body.as_bytes()).ok().filter(|_| is_decided);
            assert_eq!(parsed, by_jq, "{body}");
        }
        for text in [". == null", ".a.b == null", ".a | .b == null", ".a != null"] {
            assert!(Filter::parse(text).unwrap().needs_helper(), "{text}");
        }
    }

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
    fn transforms_preserve_numbers() {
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

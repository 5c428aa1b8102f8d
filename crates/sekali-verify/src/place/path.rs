//! JSON pointers extended with steps that depend on the document.

use std::fmt;
use std::str::FromStr;

use crate::json::{Ambiguous, Json, Pointer};

/// A JSON pointer whose steps may also be `*`, `-1` or `{/pointer}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Path {
    /// A standard JSON pointer.
    Plain(Pointer),
    /// A path with at least one extended step.
    Free(Vec<PathStep>),
}

/// One step of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathStep {
    /// A member's name or an item's index.
    Key(String),
    /// The first member in which the remaining steps find a value.
    Any,
    /// The member whose name is the string at this pointer.
    At(Pointer),
}

impl Path {
    /// Returns the member's name and value. The name is empty for a plain pointer.
    ///
    /// # Errors
    ///
    /// Fails if a key on the path occurs twice in its object.
    pub fn find<'j, 'a>(
        &self,
        document: &'j Json<'a>,
    ) -> Result<Option<(&'j str, &'j Json<'a>)>, Ambiguous> {
        match self {
            Self::Plain(pointer) => Ok(document.get(pointer)?.map(|found| ("", found))),
            Self::Free(steps) => walk(document, ("", document), steps),
        }
    }

    /// Returns the pointer if every step is plain.
    pub fn pointer(&self) -> Option<&Pointer> {
        match self {
            Self::Plain(pointer) => Some(pointer),
            Self::Free(_) => None,
        }
    }
}

/// A value and its name in the parent object. The name is empty if there is none.
type Member<'j, 'a> = (&'j str, &'j Json<'a>);

/// Follows `steps` from `current`.
/// The pointer of a [`PathStep::At`] starts at the root, which is `document`.
fn walk<'j, 'a>(
    document: &'j Json<'a>,
    current: Member<'j, 'a>,
    steps: &[PathStep],
) -> Result<Option<Member<'j, 'a>>, Ambiguous> {
    let Some((step, rest)) = steps.split_first() else {
        return Ok(Some(current));
    };
    let (_, parent) = current;

    let key: &str = match step {
        PathStep::Key(key) => match parent {
            Json::Array(items) if key == "-1" => &items.len().saturating_sub(1).to_string(),
            _ => key,
        },
        PathStep::At(pointer) => match document.get(pointer)?.and_then(Json::as_str) {
            Some(key) => key,
            None => return Ok(None),
        },
        PathStep::Any => {
            let Json::Object(members) = parent else {
                return Ok(None);
            };
            for (name, value) in members {
                // A `*` at the end of the path matches only objects.
                let is_candidate = !rest.is_empty() || matches!(value, Json::Object(_));
                let member = (name.as_str().unwrap_or_default(), value);
                if is_candidate && let Some(found) = walk(document, member, rest)? {
                    return Ok(Some(found));
                }
            }
            return Ok(None);
        }
    };

    let Some(value) = parent.get_step(key)? else {
        return Ok(None);
    };

    // The name is taken from the document, because `key` may not live long enough.
    let name = match parent {
        Json::Object(members) => members
            .iter()
            .find_map(|(name, _)| name.as_str().filter(|name| *name == key)),
        _ => None,
    };
    walk(document, (name.unwrap_or_default(), value), rest)
}

impl FromStr for Path {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let has_extended_step =
            text.split('/').any(|step| step == "*" || step == "-1") || text.contains("{/");
        if !has_extended_step {
            let pointer: Result<Pointer, _> = text.parse();
            return pointer
                .map(Self::Plain)
                .map_err(|problem| problem.to_string());
        }

        let mut rest = text
            .strip_prefix('/')
            .ok_or_else(|| format!("`{text}` must start with `/`"))?;
        let mut steps = Vec::new();
        loop {
            // A step in braces has slashes of its own, so it ends at the closing brace.
            if let Some(inner) = rest.strip_prefix('{') {
                let (pointer, after) = inner
                    .split_once('}')
                    .ok_or_else(|| format!("`{text}` lacks a closing brace"))?;
                let pointer: Result<Pointer, _> = pointer.parse();
                steps.push(PathStep::At(
                    pointer.map_err(|problem| problem.to_string())?,
                ));
                match after.strip_prefix('/') {
                    Some(after) => rest = after,
                    None if after.is_empty() => return Ok(Self::Free(steps)),
                    None => {
                        return Err(format!(
                            "`{text}` has text after a closing brace; start the next step with `/`"
                        ));
                    }
                }
                continue;
            }

            let (step, after) = match rest.split_once('/') {
                Some((step, after)) => (step, Some(after)),
                None => (rest, None),
            };
            steps.push(match step {
                "*" => PathStep::Any,
                key => PathStep::Key(key.replace("~1", "/").replace("~0", "~")),
            });
            match after {
                Some(after) => rest = after,
                None => return Ok(Self::Free(steps)),
            }
        }
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps = match self {
            Self::Plain(pointer) => return pointer.fmt(f),
            Self::Free(steps) => steps,
        };
        for step in steps {
            match step {
                PathStep::Key(key) => write!(f, "/{}", key.replace('~', "~0").replace('/', "~1"))?,
                PathStep::Any => f.write_str("/*")?,
                PathStep::At(pointer) => write!(f, "/{{{pointer}}}")?,
            }
        }
        Ok(())
    }
}

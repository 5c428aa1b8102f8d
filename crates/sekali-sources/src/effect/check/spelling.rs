//! Finds types, paths and states that the provider does not have, and suggests the nearest that it
//! has.
//!
//! Only a list that the preset declares complete can show that a type or a field does not exist.

use sekali_model::pattern::{matches_pattern, patterns_overlap};
use sekali_model::text::spelling::{looks_like_typo, nearest, typos};
use sekali_model::warning::{Warning, WarningCode};
use sekali_verify::{PayloadObject, Payloads};

use crate::effect::{Effect, ValueDefinition, ValuePath};
use crate::mapping::Mapping;

/// A name that differs from a known one by more edits than this is no typo of it.
const MAX_TYPOS: usize = 2;

/// A type or path of an effect that its provider does not have.
#[derive(Clone, Debug)]
pub struct UnknownName {
    /// The pattern, the paths or the condition, as written.
    pub written: String,
    /// What `check` says about it.
    pub warning: Warning,
    /// Whether it exists in no API version, and the effect cannot do without it.
    pub is_fatal: bool,
}

/// The first step of a path that the preset does not know.
struct UnknownStep {
    problem: String,
    /// Whether the step is missing from a list that the preset declares complete.
    /// Otherwise it only looks like a typo.
    is_certain: bool,
}

/// The objects that an effect's events carry.
struct CarriedObjects<'p> {
    payloads: &'p Payloads,
    objects: Vec<&'p PayloadObject>,
    /// Whether the preset describes every event type that the effect handles.
    is_complete: bool,
}

impl Effect {
    /// Lists the patterns of `when` as the user wrote them, without the `name.*` that Sekali adds
    /// for a type's actions.
    pub fn written_types(&self) -> impl Iterator<Item = &str> {
        let is_added = |pattern: &str| self.when.iter().any(|bare| is_actions_of(pattern, bare));
        self.when
            .iter()
            .map(String::as_str)
            .filter(move |pattern| !is_added(pattern))
    }

    /// Returns whether the `written` pattern of `when`, or the pattern that was added for its
    /// actions, matches any of these types.
    pub fn takes_by(&self, written: &str, types: &str) -> bool {
        self.when
            .iter()
            .filter(|pattern| *pattern == written || is_actions_of(pattern, written))
            .any(|pattern| patterns_overlap(pattern, types))
    }

    /// Lists the effect's event types and paths that the provider does not have.
    pub fn unknown_names(&self, payloads: &Payloads) -> Vec<UnknownName> {
        let mut unknown = Vec::new();
        for pattern in self.written_types() {
            if !payloads
                .types
                .iter()
                .any(|known| self.takes_by(pattern, known))
                && let Some(near) = nearest_type(pattern, &payloads.types)
            {
                let problem = format!(
                    "handles the event type {pattern}, which the provider does not have; did you \
                     mean {near}?"
                );
                unknown.push(UnknownName {
                    written: pattern.to_owned(),
                    warning: self.warning(WarningCode::UnknownType, &problem),
                    is_fatal: true,
                });
            }
        }

        let carried = self.carried(payloads);
        let mut add = |written: String, step: UnknownStep, is_required: bool| {
            unknown.push(UnknownName {
                warning: self.warning(
                    WarningCode::UnknownPath,
                    &format!("reads {written}, but {}", step.problem),
                ),
                is_fatal: is_required && step.is_certain,
                written,
            });
        };
        for value in self.configured_values() {
            // A value is reported only if all of its paths are unknown.
            // A fallback may be meant for an API version or an event that the preset does not know.
            let problems: Option<Vec<UnknownStep>> = value
                .from
                .0
                .iter()
                .map(|path| self.unknown_in(path, &carried))
                .collect();
            if let Some(problem) = problems.into_iter().flatten().next() {
                add(
                    value.from.to_string(),
                    problem,
                    !value.optional && !value.is_computed(),
                );
            }
        }

        if let Some(condition) = self.condition()
            && let Some(problem) = carried.unknown_in_filter(condition)
        {
            add(format!("the condition {condition}"), problem, false);
        }
        unknown
    }

    /// Lists the values that the user has configured.
    /// It is empty for a message, whose `follow_states` values come from the preset.
    pub(crate) fn configured_values(&self) -> Vec<&ValueDefinition> {
        if self.message().is_some() {
            Vec::new()
        } else {
            self.values()
        }
    }

    fn unknown_in(&self, path: &ValuePath, carried: &CarriedObjects<'_>) -> Option<UnknownStep> {
        match path {
            ValuePath::Jq(filter) => carried.unknown_in_filter(filter.text()),
            ValuePath::Item(within) => {
                let list = self.list()?.from().from.to_string();
                // If the list's own path is unknown, that gets its own warning.
                if carried.unknown_step(&list).is_some() {
                    return None;
                }
                carried.unknown_step(&format!("{list}/0{within}"))
            }
            _ => path
                .places()
                .iter()
                .find_map(|place| carried.unknown_step(&place.to_string())),
        }
    }

    fn carried<'p>(&self, payloads: &'p Payloads) -> CarriedObjects<'p> {
        let objects: Vec<_> = payloads
            .objects
            .values()
            .filter(|object| !self.types_of(object).is_empty())
            .collect();
        let is_described = |types: &String| {
            let mut changed = objects.iter().flat_map(|object| &object.changed);
            changed.any(|known| matches_pattern(known, types))
        };

        // A pattern is covered if the preset describes it, or each of the provider's types that it
        // matches.
        let is_covered = |pattern: &String| {
            let mut taken = payloads
                .types
                .iter()
                .filter(|known| patterns_overlap(pattern, known));
            is_described(pattern) || (!payloads.types.is_empty() && taken.all(is_described))
        };

        CarriedObjects {
            is_complete: !self.when.is_empty()
                && !objects.is_empty()
                && self.when.iter().all(is_covered),
            payloads,
            objects,
        }
    }

    /// Describes a filter that compares a status with a word that is nearly one of the provider's,
    /// as in `.status == "cancelled"`.
    pub(crate) fn misspelled_comparison(
        &self,
        mapping: &Mapping,
        payloads: &Payloads,
    ) -> Option<String> {
        let mut known: Vec<&str> = Vec::new();
        for (name, object) in payloads
            .objects
            .iter()
            .filter(|(_, object)| !self.types_of(object).is_empty())
        {
            let of_ties = mapping
                .rules
                .progress
                .iter()
                .filter_map(|progress| progress.states.get(name));
            let states = object
                .states
                .iter()
                .map(|states| &states.order)
                .chain(of_ties)
                .flatten();
            known.extend(states.flat_map(|state| state.split([':', '*'])));
        }

        let computed = self
            .configured_values()
            .into_iter()
            .flat_map(ValueDefinition::paths)
            .filter_map(|path| match path {
                ValuePath::Jq(filter) => Some(filter.text()),
                _ => None,
            });
        let mut words = computed.chain(self.condition()).flat_map(compared_states);
        words.find_map(|word| {
            let near = nearest(word, known.iter().copied())?;
            (!known.contains(&word) && looks_like_typo(word, near)).then(|| {
                format!("compares a status with {word}, but the provider spells it {near}")
            })
        })
    }

    /// Describes a state that is nearly one of the provider's, in a list that lacks the provider's
    /// spelling.
    pub(crate) fn misspelled_state(&self, object: &PayloadObject) -> Option<String> {
        let (rule, known) = self.states().zip(object.states.as_ref())?;
        let is_providers = |path: &ValuePath| known.state.contains(&path.as_in_preset());
        if self.types_of(object).is_empty() || !rule.state.from.0.iter().any(is_providers) {
            return None;
        }

        let provider_states = || {
            known
                .order
                .iter()
                .chain(&known.paid)
                .chain(&known.refunded)
                .chain(&known.failed)
        };
        let configured = &rule.states;
        for (key, list) in [
            ("order", &configured.order),
            ("paid", &configured.paid),
            ("refunded", &configured.refunded),
            ("failed", &configured.failed),
        ] {
            let lacking = || {
                provider_states()
                    .map(|state| state.trim_end_matches('*'))
                    .filter(|state| !list.iter().any(|listed| patterns_overlap(listed, state)))
            };
            for state in list {
                let bare = state.trim_end_matches('*');
                // The preset's states are compared without their `*`, because `expire*` would also
                // match the mistake `expired`.
                let is_known = provider_states()
                    .any(|known| matches_pattern(state, known.trim_end_matches('*')));
                if !is_known
                    && let Some(near) = nearest(bare, lacking())
                    && typos(bare, near) <= MAX_TYPOS
                {
                    return Some(format!(
                        "has {state} in states.{key}, but the provider's state is spelled {near}"
                    ));
                }
            }
        }
        None
    }
}

impl CarriedObjects<'_> {
    /// Describes the first step of a path that none of the objects has.
    fn unknown_step(&self, path: &str) -> Option<UnknownStep> {
        let (start, steps) = path.split_at(path.find(['/', ':'])? + 1);
        let mut prefix = start.to_owned();
        for step in steps.split('/') {
            // A preset writes every index of a list as 0.
            let step = if step.parse::<i64>().is_ok() {
                "0"
            } else {
                step
            };
            let members = self.members(&prefix);
            let described = self.described(&prefix);
            let known = || {
                described
                    .iter()
                    .map(String::as_str)
                    .chain(members.iter().copied())
            };

            if step != "*" && !known().any(|name| matches_pattern(name, step)) {
                let near = nearest(step, known())?;
                let is_certain = self.is_complete && !members.is_empty();
                let lacks = if is_certain {
                    "the provider sends"
                } else {
                    "the preset knows"
                };
                let meant = self.elsewhere(path).unwrap_or(format!("{prefix}{near}"));
                let problem =
                    format!("{lacks} no {prefix}{step} in these events; did you mean {meant}?");
                let is_worth_warning =
                    is_certain || (!self.objects.is_empty() && looks_like_typo(step, near));
                return is_worth_warning.then_some(UnknownStep {
                    problem,
                    is_certain,
                });
            }
            prefix.extend([step, "/"]);
        }
        None
    }

    /// Lists the names that follow a prefix in the described fields.
    fn described(&self, prefix: &str) -> Vec<String> {
        let paths = self.objects.iter().flat_map(|object| {
            let former = object.formerly.values().map(String::as_str);
            object
                .fields()
                .map(|(name, _)| name)
                .chain(former)
                .map(|name| format!("{}{name}", object.at))
        });
        paths
            .filter_map(|path| Some(path.strip_prefix(prefix)?.split('/').next()?.to_owned()))
            .collect()
    }

    /// Finds a described field with the same name at another depth, such as `/data/object/status`
    /// for the path `/data/status`.
    fn elsewhere(&self, path: &str) -> Option<String> {
        let name = path.rsplit('/').next()?;
        self.objects.iter().find_map(|object| {
            let field = object.aliases.get(name).map_or(name, String::as_str);
            let is_known = object.fields().any(|(known, _)| known == field);
            let is_nested = path
                .strip_prefix(&object.at)
                .is_some_and(|rest| rest != name);
            (is_known && !is_nested).then(|| format!("{}{field}", object.at))
        })
    }

    /// Lists all names that can follow a prefix, or nothing if the preset does not know them all.
    fn members(&self, prefix: &str) -> Vec<&str> {
        let mut lists = Vec::from_iter(self.payloads.members.get(prefix));
        for object in &self.objects {
            match object.members.get(prefix) {
                Some(list) => lists.push(list),
                None if prefix.starts_with(&object.at) => return Vec::new(),
                None => {}
            }
        }
        lists.into_iter().flatten().map(String::as_str).collect()
    }

    fn unknown_in_filter(&self, filter: &str) -> Option<UnknownStep> {
        // After a pipe or within a function, a path may start anywhere, and `//` gives it a
        // fallback.
        if filter.contains(['|', '(']) || filter.contains("//") {
            return None;
        }
        paths_in_filter(filter).find_map(|path| self.unknown_step(&path))
    }
}

/// Lists the strings that a jq filter compares a status with.
fn compared_states(filter: &str) -> impl Iterator<Item = &str> {
    filter.split("status").skip(1).filter_map(|rest| {
        let (operator, rest) = rest.split_once('"')?;
        let (word, _) = rest.split_once('"')?;
        ["==", "!="].contains(&operator.trim()).then_some(word)
    })
}

/// Lists the plain paths in a jq filter as JSON pointers: `/a/b` for `.a.b == "c"`.
pub(crate) fn paths_in_filter(filter: &str) -> impl Iterator<Item = String> {
    let outside_strings = filter.split('"').step_by(2);
    outside_strings
        .flat_map(|code| code.split([' ', '\n', '(']))
        .filter(|word| word.starts_with('.'))
        .filter_map(|word| {
            word.split(|next: char| !next.is_alphanumeric() && !"._".contains(next))
                .next()
        })
        .map(|path| path.trim_end_matches('.').replace('.', "/"))
}

/// Returns whether `pattern` matches all actions of the type `bare`, as `issues.*` does for
/// `issues`.
fn is_actions_of(pattern: &str, bare: &str) -> bool {
    !bare.contains('.') && pattern.strip_suffix(".*") == Some(bare)
}

/// Finds the known type that the user probably meant.
///
/// It prefers a type that only has a longer prefix, such as `customer.subscription.updated` for
/// `subscription.updated`.
fn nearest_type<'k>(pattern: &str, known: &'k [String]) -> Option<&'k str> {
    let all = || known.iter().map(String::as_str);
    let longer = format!("*.{pattern}");
    nearest(
        pattern,
        all().filter(|known| matches_pattern(&longer, known)),
    )
    .or_else(|| {
        // At GitHub, `issues` names all its actions.
        let families = all().filter_map(|known| known.split('.').next());
        nearest(pattern, families).filter(|family| typos(pattern, family) == 1)
    })
    .or_else(|| nearest(pattern, all()))
}

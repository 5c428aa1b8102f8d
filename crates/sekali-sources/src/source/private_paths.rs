//! Finds the private paths that hide nothing, by the fields that the sources' presets describe.

use sekali_model::pattern::matches_pattern;
use sekali_model::text::spelling::{looks_like_typo, nearest};
use sekali_verify::{Payloads, Pointer};

use super::{Source, Sources};

/// What one source's preset says about a path.
enum PathVerdict {
    /// The provider sends this field.
    Known,
    /// The preset does not describe this part of a body.
    Undecided,
    /// The path is nearly this one, which the provider sends.
    Misspelled(String),
    /// The provider's envelope has no such member.
    Absent,
}

impl Sources {
    /// Returns why a private path hides nothing in any source, as far as their presets show.
    pub fn why_nothing_is_at(&self, path: &Pointer) -> Option<String> {
        let mut meant = None;
        let mut absent = 0;
        let mut is_undecided = false;
        for source in self.received() {
            match source.judge(path) {
                PathVerdict::Known => return None,
                PathVerdict::Undecided => is_undecided = true,
                PathVerdict::Misspelled(near) => meant = Some(near),
                PathVerdict::Absent => absent += 1,
            }
        }

        // A source without a preset may well have `/Email`. It hardly has `/data/object/emial`.
        let may_be_of_other = is_undecided && path.tokens().len() < 3;
        if let Some(meant) = meant
            && !may_be_of_other
        {
            return Some(format!("no preset knows {path}; did you mean {meant}?"));
        }
        if absent > 0 && absent == self.received().count() {
            return Some(format!(
                "no source's provider sends {path}; `sekali providers NAME` lists personal fields"
            ));
        }
        None
    }
}

impl Source {
    fn judge(&self, path: &Pointer) -> PathVerdict {
        // The path may be meant for the inner document, which the preset need not describe.
        if self.mapping.decode.inner.is_some() {
            return PathVerdict::Undecided;
        }

        let mut batch = self.mapping.batch.iter();
        if let Some(rest) = batch.find_map(|pattern| pattern.within_element(path)) {
            return self.judge(&rest);
        }

        let payloads = self.payloads();
        let known_paths = known_paths(&payloads);
        let steps = path.tokens();
        let mut prefix = String::from("/");
        for (depth, step) in steps.iter().enumerate() {
            // A preset writes every index of a list as 0.
            let is_index = step == "*" || step.parse::<i64>().is_ok();
            let step = if is_index { "0" } else { step.as_str() };
            let names = known_paths
                .iter()
                .filter_map(|known| known.strip_prefix(&prefix)?.split('/').next());

            if names.clone().any(|name| matches_pattern(name, step)) {
                prefix.extend([step, "/"]);
                continue;
            }
            if is_index {
                return PathVerdict::Undecided;
            }
            if let Some(near) = nearest(step, names).filter(|near| looks_like_typo(step, near)) {
                let mut meant = steps.to_vec();
                near.clone_into(&mut meant[depth]);
                return PathVerdict::Misspelled(format!("/{}", meant.join("/")));
            }
            if payloads.members.contains_key(&prefix) {
                return PathVerdict::Absent;
            }
            return PathVerdict::Undecided;
        }
        PathVerdict::Known
    }
}

/// Lists the paths of all fields that a preset describes, in any of its objects.
fn known_paths(payloads: &Payloads) -> Vec<String> {
    let personal = payloads.personal.iter();
    let mut paths = Vec::from_iter(personal.map(|path| path.replace("/*", "/0")));

    let objects = payloads.objects.values();
    for object in objects.clone() {
        let fields = object.fields();
        paths.extend(fields.map(|(name, _)| format!("{}{name}", object.at)));
    }
    for (prefix, names) in objects
        .flat_map(|object| &object.members)
        .chain(&payloads.members)
    {
        paths.extend(names.iter().map(|name| format!("{prefix}{name}")));
    }
    paths
}

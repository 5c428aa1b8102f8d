//! `sekali init --mirror`: writes the source's key `mirror`, and says what follows from it.

use anyhow::{Context as _, anyhow, ensure};
use sekali_db::Database;
use sekali_sources::mirror::{Mirror, MirrorSetting};
use sekali_sources::objects::ObjectApi;

use super::effects::list;
use super::{edit, environment};
use crate::init::Init;

/// The mirror that a source has after `init --mirror`.
pub(crate) struct PlannedMirror {
    /// The value of `mirror`, as TOML.
    value: String,
    mirror: Mirror,
}

impl PlannedMirror {
    /// Adds the kinds of `--mirror` to those that the source has.
    /// Returns `None` without that option, or if the source has them all.
    pub(crate) fn plan(
        init: &Init,
        source: &str,
        existing: Option<&MirrorSetting>,
    ) -> anyhow::Result<Option<Self>> {
        let Some(written) = &init.mirror else {
            return Ok(None);
        };
        let preset = init.find_preset()?;
        let preset =
            preset.context("--mirror needs a source with a preset, such as --preset stripe")?;
        ensure!(
            init.environment != Some(environment::Choice::Any),
            "--mirror keeps test and live objects apart, so it needs --environment live or \
             test; give each a database of its own"
        );

        let all = MirrorSetting::All(true).names().unwrap_or_default();
        let mut added = Vec::from_iter(
            written
                .split(',')
                .map(str::trim)
                .filter(|name| !name.is_empty())
                .map(str::to_owned),
        );
        if added.is_empty() {
            added.clone_from(&all);
        }
        let before = existing.and_then(MirrorSetting::names).unwrap_or_default();
        let mut names = before.clone();
        for name in added {
            if !names.contains(&name) {
                names.push(name);
            }
        }

        let api = ObjectApi::of(Some(preset.name), None).map_err(anyhow::Error::msg)?;
        let build = |names: &[String]| Mirror::new(source, Some(preset.name), &api, names);
        let mirror = build(&names).map_err(|problem| anyhow!("--mirror: {problem}"))?;
        let contents = |mirror: &Mirror| {
            Vec::from_iter(
                mirror
                    .kinds
                    .iter()
                    .map(|kind| (kind.name.clone(), kind.is_listed)),
            )
        };
        if build(&before).is_ok_and(|before| contents(&before) == contents(&mirror)) {
            return Ok(None);
        }

        let value = if names == all {
            "true".to_owned()
        } else {
            list(&names)
        };
        Ok(Some(Self { value, mirror }))
    }

    /// Sets `mirror` in the source at `index`.
    pub(crate) fn write_key(&self, text: &str, index: usize) -> anyhow::Result<String> {
        let line = format!(
            "mirror = {}     # Sekali creates, fills and repairs the tables\n",
            self.value
        );
        edit::replace_in_source(text, index, "mirror", &self.value)
            .or_else(|| edit::add_to_source(text, index, &line))
            .context(edit::UNUSUAL)
    }

    /// Names the tables, and says what the provider's endpoint and other roles need.
    pub(crate) fn summary(&self, database: Option<&Database>, schema: Option<&str>) -> String {
        let names = Vec::from_iter(self.mirror.tables().map(|table| &*table.name));
        let mut text = format!("the server will create and fill {}\n\n", names.join(", "));

        let blocking = self.mirror.rules.blocking_types.iter();
        for name in blocking.filter(|name| self.mirror.takes(name)) {
            text += &format!(
                "the provider's endpoint may send all events except {name}. If Sekali is down and \
                 that event is not acknowledged, the provider delays its work for up to 72 hours\n\n"
            );
        }

        if let Some(Database::Postgres(_)) = database {
            let schema = schema.unwrap_or("sekali");
            let tables = Vec::from_iter(names.iter().map(|name| format!("{schema}.{name}")));
            text += &format!(
                "once they exist, this lets another role read them:\n  \
                 grant usage on schema {schema} to ROLE;\n  grant select on {} to ROLE;\n\n",
                tables.join(", ")
            );
        }
        text
    }
}

//! Warns of the keys that the user wrote and that have no effect.
//!
//! Each part of the configuration lists the keys that it would ignore. Only this module looks into
//! the file, so a key that comes from a preset or a default is never reported.

use sekali_db::Database;
use sekali_model::warning::{Warning, WarningCode};
use sekali_sources::{Addresses, Sources};
use sekali_verify::IgnoredKey;

use super::Config;
use super::location::{WrittenKeys, line_of};

impl Config {
    /// Returns a warning for each such key, in the order of the file.
    pub(super) fn ignored_keys(&self, sources: &Sources) -> Vec<Warning> {
        let (file, text) = &self.file;
        let written = WrittenKeys::of(text);

        let mut found = Vec::new();
        for IgnoredKey { key, reason, .. } in self.would_ignore(sources) {
            if let Some(line) = written.line_if_on(&key) {
                found.push((line, format!("{key} has no effect, because {reason}")));
            }
        }
        for (key, parameter) in self.unenforced_url_parameters() {
            if let Some(line) = written.line_if_on(key) {
                let problem = format!(
                    "{parameter} in {key} has no effect, because Sekali does not check it, and \
                     connects even if the server does not meet it"
                );
                found.push((line, problem));
            }
        }
        for source in &self.source {
            let key = format!("source.{}.allow_from", source.id);
            if source.allow_from == Some(Addresses::default())
                && let Some(line) = line_of(text, &key)
            {
                let problem = format!(
                    "{key} is empty, so Sekali refuses every request; list the sender's \
                     addresses, or remove the key"
                );
                found.push((line, problem));
            }
        }

        found.sort();
        let warning = |(line, problem)| {
            Warning::new(WarningCode::IgnoredKey, format!("{file}:{line}: {problem}"))
        };
        found.into_iter().map(warning).collect()
    }

    /// Lists the keys that would have no effect if the file had them.
    fn would_ignore(&self, sources: &Sources) -> Vec<IgnoredKey> {
        const NO_SERVER: &str = "the database is a SQLite file";
        let is_sqlite = matches!(self.database(), Ok(Database::Sqlite(_)));
        let has_synchronous = sources.iter().any(|source| source.is_synchronous());
        let mut ignored = Vec::from_iter(IgnoredKey::select([
            ("store.direct_url", is_sqlite, NO_SERVER),
            ("store.durable_without", is_sqlite, NO_SERVER),
            (
                "lock",
                !has_synchronous,
                "only a source with mode = \"sync\" takes the lock",
            ),
        ]));

        for source in sources.iter() {
            let table = format!("source.{}", source.id);
            ignored.extend(source.ignored_keys().iter().map(|key| key.within(&table)));
        }

        for (index, id) in self.retired.iter().enumerate() {
            if self.is_configured(id) {
                let reason = format!("{id} is still configured, and so keeps running");
                ignored.push(IgnoredKey::new(format!("retired[{index}]"), reason));
            }
        }

        for (index, path) in self.private().iter().enumerate() {
            if let Some(reason) = sources.why_nothing_is_at(path) {
                ignored.push(IgnoredKey::new(format!("admin.private[{index}]"), reason));
            }
        }
        ignored
    }

    /// Returns whether a source or a destination has this id.
    ///
    /// A removed destination may have had the id of a remaining source. The entry in `retired` then
    /// still works, and its warning has to be accepted.
    fn is_configured(&self, id: &str) -> bool {
        self.source.iter().any(|source| source.id == id)
            || self.destination.iter().any(|to| to.id == id)
    }

    /// Lists the parameters of the database URLs that nothing enforces, each with the URL's key.
    fn unenforced_url_parameters(&self) -> Vec<(&'static str, String)> {
        let mut parameters = Vec::new();
        for (key, url) in [
            ("store.url", &self.store.url),
            ("store.direct_url", &self.store.direct_url),
        ] {
            if let Some(Ok(database)) = url.as_ref().map(|url| self.database_at(key, url)) {
                let demands = database.unenforced_demands().into_iter();
                parameters.extend(demands.map(|demand| (key, demand.to_owned())));
            }
        }
        parameters
    }
}

#[cfg(test)]
mod tests {
    use sekali_verify::Preset;

    use super::*;

    #[test]
    fn every_preset_passes_with_the_private_paths_of_its_page() {
        for preset in Preset::all() {
            let (name, private) = (preset.name, preset.payloads().personal);
            let text = format!(
                "admin.private = {private:?}\n[[source]]\nid = 's'\npreset = '{name}'\nrevision = 4"
            );
            let config = Config::parse(&text, name).unwrap();
            let sources = config.sources_without_secrets().unwrap();
            assert_eq!(config.ignored_keys(&sources), []);
        }
    }
}

//! The `[admin]` table.

use sekali_console::ConsoleSettings;
use sekali_status::health::HealthSettings;
use sekali_verify::{Pointer, Preset};
use serde::Deserialize;

use super::{Config, ListenAddress, OrVariable};

/// The settings of the console and the API.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AdminConfig {
    /// The address of the console and the API. It must not be public.
    pub(super) listen: OrVariable<ListenAddress>,
    /// Whether a proxy serves the console over HTTPS. If so, cookies are marked `Secure`.
    pub(crate) https: bool,
    /// The paths of the body values to hide. `*` matches any name or index.
    pub(crate) private: Vec<Pointer>,
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self {
            listen: OrVariable::Value(ListenAddress::loopback(8688)),
            https: false,
            private: Vec::new(),
        }
    }
}

impl Config {
    /// Adds each private path once more for every `map.inner`, so that it may be written as a path
    /// of the inner document.
    ///
    /// Example: with the preset `aws-sns`, `/email` also hides `/Message/email`.
    pub(super) fn hide_in_inner_documents(&mut self) {
        let Some(admin) = &mut self.admin else {
            return;
        };
        let written = admin.private.clone();
        for source in &self.source {
            let preset = source.preset.as_deref().and_then(Preset::find);
            let of_preset = preset.and_then(|preset| preset.map.inner.as_ref());
            let Some(inner) = source.map.inner.as_ref().or(of_preset) else {
                continue;
            };
            for path in &written {
                if let Ok(path) = format!("{}{path}", inner.json).parse()
                    && !admin.private.contains(&path)
                {
                    admin.private.push(path);
                }
            }
        }
    }

    /// Returns the settings of the console and the API, if they are enabled.
    pub(crate) fn console(&self, health: HealthSettings) -> Option<ConsoleSettings> {
        let admin = self.admin.as_ref()?;
        Some(ConsoleSettings {
            sources: self.source.clone(),
            health,
            private: admin.private.clone(),
            public_url: self.public_url().ok().flatten().map(|url| url.to_string()),
            is_https: admin.https || self.tls.is_some(),
        })
    }
}

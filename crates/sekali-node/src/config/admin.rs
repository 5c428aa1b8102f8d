//! The `[admin]` table.

use schemars::JsonSchema;
use sekali_console::ConsoleSettings;
use sekali_status::health::HealthSettings;
use sekali_verify::{Pointer, Preset};
use serde::Deserialize;

use super::{Config, ListenAddress, OrVariable};

/// The settings of the console and the API.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AdminConfig {
    /// The address of the console and the API. It must not be public.
    pub(super) listen: OrVariable<ListenAddress>,
    /// Whether a proxy serves the console over HTTPS. If so, cookies are marked `Secure`.
    pub(crate) https: bool,
    /// The paths of the body values to hide from operators too. `*` matches any name or index.
    pub(crate) private: Option<Vec<Pointer>>,
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self {
            listen: OrVariable::Value(ListenAddress::loopback(8688)),
            https: false,
            private: None,
        }
    }
}

impl Config {
    /// Adds the further forms in which a private path applies to a source's events.
    ///
    /// An event of a batch is one element, so with `batch = ["/events/*"]`, the path
    /// `/events/*/email` also hides `/email`. With `map.inner`, a path may start at the inner
    /// document, so with the preset `aws-sns`, `/email` also hides `/Message/email`.
    ///
    /// Like every private path, an added one applies to all sources. It may hide too much in
    /// another source that has a field of the same name, but never too little.
    pub(super) fn add_forms_of_private_paths(&mut self) {
        let Some(private) = self.admin.as_mut().and_then(|admin| admin.private.as_mut()) else {
            return;
        };
        let written = private.clone();
        for source in &self.source {
            let preset = source.preset.as_deref().and_then(Preset::find);
            let mut forms = Vec::new();

            let batch = source.batch.as_ref().or(preset.map(|preset| &preset.batch));
            for pattern in batch.into_iter().flatten() {
                forms.extend(
                    written
                        .iter()
                        .filter_map(|path| pattern.within_element(path)),
                );
            }

            let of_preset = preset.and_then(|preset| preset.map.inner.as_ref());
            if let Some(inner) = source.map.inner.as_ref().or(of_preset) {
                let from_top = |path| format!("{}{path}", inner.json).parse::<Pointer>().ok();
                forms.extend(written.iter().filter_map(from_top));
            }

            for path in forms {
                if !private.contains(&path) {
                    private.push(path);
                }
            }
        }
    }

    /// Returns the paths that the file lists as private.
    pub fn private(&self) -> &[Pointer] {
        self.written_private().unwrap_or_default()
    }

    /// Returns `None` if the file has no such list. The presets then decide about `hide_private`.
    pub(super) fn written_private(&self) -> Option<&[Pointer]> {
        self.admin.as_ref()?.private.as_deref()
    }

    /// Returns the settings of the console and the API, if they are enabled.
    pub(crate) fn console(&self, health: HealthSettings) -> Option<ConsoleSettings> {
        let admin = self.admin.as_ref()?;
        Some(ConsoleSettings {
            sources: self.source.clone(),
            health,
            private: self.private().to_vec(),
            public_url: self.public_url().ok().flatten().map(|url| url.to_string()),
            is_https: admin.https || self.tls.is_some(),
        })
    }
}

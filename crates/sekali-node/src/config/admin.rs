//! The `[admin]` table.

use sekali_console::ConsoleSettings;
use sekali_status::health::HealthSettings;
use sekali_verify::Pointer;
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

//! The `[tls]` table.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;

use super::Config;
use crate::tls::Tls;

/// The certificate and key for serving HTTPS without a proxy.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// The certificate chain, in PEM.
    certificate: PathBuf,
    /// The key, in PEM.
    pub(super) key: PathBuf,
}

impl Config {
    /// Reads the certificate and its key, if TLS is configured.
    pub fn tls(&self) -> anyhow::Result<Option<Tls>> {
        let open = |tls: &TlsConfig| {
            let [certificate, key] =
                [&tls.certificate, &tls.key].map(|path| self.resolver.path(path));
            // People paste a key where its path belongs.
            Tls::open(certificate, key)
                .map_err(|error| anyhow::anyhow!(self.without_secrets(&format!("{error:#}"))))
        };
        self.tls.as_ref().map(open).transpose()
    }
}

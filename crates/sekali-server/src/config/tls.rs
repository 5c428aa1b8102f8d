//! TLS of the listeners by themselves.

use std::path::PathBuf;

use serde::Deserialize;

use super::Config;
use crate::http::Tls;

/// What proves this receiver to those who connect; without it a proxy does.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TlsConfig {
    /// The chain of certificates, in PEM.
    certificate: PathBuf,
    /// The key, in PEM.
    pub(super) key: PathBuf,
}

impl Config {
    /// Reads the certificate and its key, where there are any.
    pub(crate) fn tls(&self) -> anyhow::Result<Option<Tls>> {
        let open = |tls: &TlsConfig| {
            let [certificate, key] =
                [&tls.certificate, &tls.key].map(|path| self.folder.join(path));
            Tls::open(certificate, key)
        };
        self.tls.as_ref().map(open).transpose()
    }
}

//! TLS termination, for deployments without a proxy.
//!
//! New connections and the node's heartbeat trigger a check of the certificate files, so a renewal
//! needs no restart. If the new files are unusable, that is logged and the previous certificate
//! stays.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use sekali_http::client::crypto_provider;
use sekali_model::clock::millis;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_cert::Certificate;
use x509_cert::der::Decode as _;

use crate::files;

/// The minimum time between checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A certificate and key that are reloaded when their files change.
pub struct Tls {
    certificate: PathBuf,
    key: PathBuf,
    current: Mutex<CurrentCertificate>,
}

struct CurrentCertificate {
    loaded: LoadedCertificate,
    /// The files' modification times.
    modified: [Option<SystemTime>; 2],
    checked_at: Instant,
}

struct LoadedCertificate {
    acceptor: TlsAcceptor,
    /// When the certificate expires, in milliseconds UTC. `None` if that cannot be read.
    expires_at_ms: Option<i64>,
}

impl Tls {
    /// Reads a certificate chain and its key, both in PEM.
    pub(crate) fn open(certificate: PathBuf, key: PathBuf) -> anyhow::Result<Self> {
        let current = CurrentCertificate {
            modified: [modified_at(&certificate), modified_at(&key)],
            loaded: read(&certificate, &key)?,
            checked_at: Instant::now(),
        };
        Ok(Self {
            certificate,
            key,
            current: Mutex::new(current),
        })
    }

    /// Returns the acceptor for the next connection.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        self.current().loaded.acceptor.clone()
    }

    /// Returns when the certificate for the next connection expires, in milliseconds UTC.
    pub(crate) fn expires_at_ms(&self) -> Option<i64> {
        self.current().loaded.expires_at_ms
    }

    /// Returns the current certificate, reloading the files if they have changed.
    fn current(&self) -> MutexGuard<'_, CurrentCertificate> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.checked_at.elapsed() >= CHECK_INTERVAL {
            current.checked_at = Instant::now();
            let modified = [modified_at(&self.certificate), modified_at(&self.key)];
            // Waiting for a pipe's writer here would hold up every connection. So a certificate
            // from a pipe is not renewed until a restart.
            let has_pipe = files::is_pipe(&self.certificate) || files::is_pipe(&self.key);
            if modified != current.modified && !has_pipe {
                match read(&self.certificate, &self.key) {
                    Ok(loaded) => {
                        current.loaded = loaded;
                        current.modified = modified;
                        tracing::info!(target: "sekali::http::tls", event = "tls.reloaded", "TLS certificate reloaded");
                    }
                    // Only one of the files may have been replaced so far.
                    // The next check tries again.
                    Err(error) => tracing::warn!(
                        target: "sekali::http::tls",
                        event = "tls.reload_failed",
                        "the new certificate cannot be used, keeping the previous one: {error:#}"
                    ),
                }
            }
        }
        current
    }
}

fn modified_at(path: &Path) -> Option<SystemTime> {
    std::fs::metadata(path).ok()?.modified().ok()
}

fn read(certificate: &Path, key: &Path) -> anyhow::Result<LoadedCertificate> {
    let chain: Vec<_> = files::read(certificate)
        .map_err(pem::Error::Io)
        .and_then(|pem| CertificateDer::pem_slice_iter(&pem).collect())
        .with_context(|| format!("tls.certificate: {}", certificate.display()))?;
    let key_der = files::read(key)
        .map_err(pem::Error::Io)
        .and_then(|pem| PrivateKeyDer::from_pem_slice(&pem))
        .with_context(|| format!("tls.key: {}", key.display()))?;
    let expires_at_ms = chain.first().and_then(expires_at_ms);

    let mut config = ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key_der)
        .context("tls: the certificate and the key do not match")?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(LoadedCertificate {
        acceptor: TlsAcceptor::from(Arc::new(config)),
        expires_at_ms,
    })
}

/// Reads when the server's own certificate expires.
/// The rest of its chain does not count, because a client may know another path.
fn expires_at_ms(certificate: &CertificateDer<'_>) -> Option<i64> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let not_after = certificate.tbs_certificate().validity().not_after;
    Some(millis(not_after.to_unix_duration()))
}

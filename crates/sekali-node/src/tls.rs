//! TLS termination, for deployments without a proxy.
//!
//! New connections trigger a check of the certificate files, so a renewal needs no restart. If the new files are
//! unusable, that is logged and the previous certificate stays.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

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
    acceptor: TlsAcceptor,
    /// The files' modification times.
    modified: [Option<SystemTime>; 2],
    checked_at: Instant,
}

impl Tls {
    /// Reads a certificate chain and its key, both in PEM.
    pub(crate) fn open(certificate: PathBuf, key: PathBuf) -> anyhow::Result<Self> {
        let current = CurrentCertificate {
            modified: [modified_at(&certificate), modified_at(&key)],
            acceptor: read(&certificate, &key)?,
            checked_at: Instant::now(),
        };
        Ok(Self {
            certificate,
            key,
            current: Mutex::new(current),
        })
    }

    /// Returns the acceptor for the next connection, reloading the files if they have changed.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.checked_at.elapsed() >= CHECK_INTERVAL {
            current.checked_at = Instant::now();
            let modified = [modified_at(&self.certificate), modified_at(&self.key)];
            // Waiting for a pipe's writer here would hold up every connection.
            let has_pipe = files::is_pipe(&self.certificate) || files::is_pipe(&self.key);
            if modified != current.modified && !has_pipe {
                match read(&self.certificate, &self.key) {
                    Ok(acceptor) => {
                        current.acceptor = acceptor;
                        current.modified = modified;
                        tracing::info!(target: "sekali::http::tls", event = "tls.reloaded", "TLS certificate reloaded");
                    }
                    // Only one of the files may have been replaced so far. The next check tries again.
                    Err(error) => tracing::warn!(
                        target: "sekali::http::tls",
                        event = "tls.reload_failed",
                        "the new certificate cannot be used, keeping the previous one: {error:#}"
                    ),
                }
            }
        }
        current.acceptor.clone()
    }
}

fn modified_at(path: &Path) -> Option<SystemTime> {
    std::fs::metadata(path).ok()?.modified().ok()
}

fn read(certificate: &Path, key: &Path) -> anyhow::Result<TlsAcceptor> {
    let chain: Vec<_> = files::read(certificate)
        .map_err(pem::Error::Io)
        .and_then(|pem| CertificateDer::pem_slice_iter(&pem).collect())
        .with_context(|| format!("tls.certificate: {}", certificate.display()))?;
    let key_der = files::read(key)
        .map_err(pem::Error::Io)
        .and_then(|pem| PrivateKeyDer::from_pem_slice(&pem))
        .with_context(|| format!("tls.key: {}", key.display()))?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key_der)
        .context("tls: the certificate and the key do not match")?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

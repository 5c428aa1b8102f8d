//! TLS of the listeners by themselves, for those without a proxy.
//!
//! The files are looked at again while connections come, so that a renewed certificate needs no restart. One that cannot be used
//! is told, and the one before stays.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::config::files;

/// How often the files are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What proves this receiver to those who connect.
pub(crate) struct Tls {
    certificate: PathBuf,
    key: PathBuf,
    current: Mutex<Current>,
}

struct Current {
    acceptor: TlsAcceptor,
    /// When the files were written.
    written: [Option<SystemTime>; 2],
    looked_at: Instant,
}

impl Tls {
    /// Reads a chain of certificates and its key, both in PEM.
    pub(crate) fn open(certificate: PathBuf, key: PathBuf) -> anyhow::Result<Self> {
        let current = Current {
            written: [written(&certificate), written(&key)],
            acceptor: read(&certificate, &key)?,
            looked_at: Instant::now(),
        };
        Ok(Self {
            certificate,
            key,
            current: Mutex::new(current),
        })
    }

    /// Returns what the next connection is proven with.
    pub(super) fn acceptor(&self) -> TlsAcceptor {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.looked_at.elapsed() >= LOOK_EVERY {
            current.looked_at = Instant::now();
            let written = [written(&self.certificate), written(&self.key)];
            // Waiting for a pipe's writer here would hold up every connection.
            let has_pipe = files::is_pipe(&self.certificate) || files::is_pipe(&self.key);
            if written != current.written && !has_pipe {
                match read(&self.certificate, &self.key) {
                    Ok(acceptor) => {
                        (current.acceptor, current.written) = (acceptor, written);
                        tracing::info!("the new certificate is used from now on");
                    }
                    // One of the two may not be written yet: they are looked at again.
                    Err(error) => tracing::warn!("the new certificate cannot be used: {error:#}"),
                }
            }
        }
        current.acceptor.clone()
    }
}

fn written(path: &Path) -> Option<SystemTime> {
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
        .context("tls: the certificate and the key do not fit together")?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

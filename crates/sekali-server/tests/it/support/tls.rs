//! A local TLS server with a fixed answer.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio_rustls::rustls::crypto::ring as provider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

/// The CA that signed the certificate for `localhost`.
pub(crate) const CA: &str = include_str!("../../../../../fixtures/tls/ca.pem");
const CERTIFICATE: &[u8] = include_bytes!("../../../../../fixtures/tls/server.pem");
const KEY: &[u8] = include_bytes!("../../../../../fixtures/tls/server.key.pem");

/// Answers every request with the present document.
pub(crate) struct TlsServer {
    pub(crate) port: u16,
    pub(crate) document: Arc<Mutex<String>>,
    pub(crate) requests: Arc<AtomicUsize>,
}

impl TlsServer {
    pub(crate) fn start(listener: TcpListener, document: &str) -> Self {
        let chain = CertificateDer::pem_slice_iter(CERTIFICATE)
            .collect::<Result<Vec<_>, _>>()
            .unwrap();
        let key = PrivateKeyDer::from_pem_slice(KEY).unwrap();
        let config = ServerConfig::builder_with_provider(Arc::new(provider::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();
        let server = Self {
            port: listener.local_addr().unwrap().port(),
            document: Arc::new(Mutex::new(document.to_owned())),
            requests: Arc::default(),
        };
        let (config, document, requests) = (
            Arc::new(config),
            server.document.clone(),
            server.requests.clone(),
        );
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let mut stream =
                    StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream);
                // A request fits in one read. Clients that hang up are ignored.
                if stream.read(&mut [0; 4096]).is_ok() {
                    requests.fetch_add(1, Ordering::SeqCst);
                    let body = document.lock().unwrap().clone();
                    let head = format!(
                        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
                        body.len()
                    );
                    let _ = stream.write_all(format!("{head}{body}").as_bytes());
                    let _ = stream.flush();
                }
            }
        });
        server
    }
}

/// The certificates and the key as files that a broker can read, whichever user runs it.
pub(crate) struct TlsFiles {
    _folder: tempfile::TempDir,
    pub(crate) ca: String,
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl TlsFiles {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, content: &[u8]| {
            let path = folder.path().join(name);
            std::fs::write(&path, content).unwrap();
            path.display().to_string()
        };
        Self {
            ca: write("ca.pem", CA.as_bytes()),
            certificate: write("server.pem", CERTIFICATE),
            key: write("key.pem", KEY),
            _folder: folder,
        }
    }
}

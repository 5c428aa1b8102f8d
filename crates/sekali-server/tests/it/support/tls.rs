//! A local TLS server that answers with a handler or a fixed document.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use sekali_http::client::crypto_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::Reply;

/// The CA that signed the certificate for `localhost`.
pub(crate) const CA: &str = include_str!("../../../../../fixtures/tls/ca.pem");
const CERTIFICATE: &[u8] = include_bytes!("../../../../../fixtures/tls/server.pem");
const KEY: &[u8] = include_bytes!("../../../../../fixtures/tls/server.key.pem");

/// A request to a [`TlsServer`].
pub(crate) struct TlsRequest {
    /// The method and the path, such as `GET /events`.
    pub(crate) route: String,
    pub(crate) query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

impl TlsRequest {
    fn read(mut stream: impl BufRead) -> Option<Self> {
        let mut lines = (&mut stream).lines().map_while(Result::ok);
        let first = lines.next()?;
        let (target, _version) = first.rsplit_once(' ')?;
        let (route, query) = target.split_once('?').unwrap_or((target, ""));

        let headers: BTreeMap<_, _> = lines
            .map_while(|line| {
                let (name, value) = line.split_once(':')?;
                Some((name.to_ascii_lowercase(), value.trim().to_owned()))
            })
            .collect();

        let body_len = headers
            .get("content-length")
            .map_or(0, |len| len.parse().unwrap());
        let mut body = vec![0; body_len];
        stream.read_exact(&mut body).ok()?;

        Some(Self {
            route: route.to_owned(),
            query: form_urlencoded::parse(query.as_bytes())
                .into_owned()
                .collect(),
            headers,
            body,
        })
    }

    /// Returns a header by its lowercase name, or an empty text.
    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// Returns a parameter of the query.
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.get(name).map(String::as_str)
    }
}

/// A server that answers one request at a time.
pub(crate) struct TlsServer {
    pub(crate) port: u16,
    /// The answer of a server from [`Self::start`].
    pub(crate) document: Arc<Mutex<String>>,
    pub(crate) requests: Arc<AtomicUsize>,
}

impl TlsServer {
    /// Answers every request with the present document.
    pub(crate) fn start(listener: TcpListener, document: &str) -> Self {
        let document = Arc::new(Mutex::new(document.to_owned()));
        let shared = document.clone();
        let server = Self::answering(listener, move |_| Reply {
            status: 200,
            headers: Vec::new(),
            body: shared.lock().unwrap().clone().into_bytes(),
        });
        Self { document, ..server }
    }

    /// Answers every request with a handler.
    pub(crate) fn answering(
        listener: TcpListener,
        handler: impl Fn(&TlsRequest) -> Reply + Send + 'static,
    ) -> Self {
        let chain = CertificateDer::pem_slice_iter(CERTIFICATE)
            .collect::<Result<Vec<_>, _>>()
            .unwrap();
        let key = PrivateKeyDer::from_pem_slice(KEY).unwrap();
        let config = ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .unwrap();

        let server = Self {
            port: listener.local_addr().unwrap().port(),
            document: Arc::default(),
            requests: Arc::default(),
        };

        let config = Arc::new(config);
        let requests = server.requests.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let _ = stream.set_nodelay(true);
                let mut stream =
                    StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream);
                // Clients that hang up are ignored.
                if let Some(request) = TlsRequest::read(BufReader::new(&mut stream)) {
                    requests.fetch_add(1, Ordering::SeqCst);
                    let _ = stream.write_all(&render(&handler(&request)));
                    let _ = stream.flush();
                }
            }
        });
        server
    }
}

fn render(reply: &Reply) -> Vec<u8> {
    let status = http::StatusCode::from_u16(reply.status).unwrap();
    let len = reply.body.len();
    let mut head = format!("HTTP/1.1 {status}\r\ncontent-length: {len}\r\nconnection: close\r\n");
    for (name, value) in &reply.headers {
        head += &format!("{name}: {value}\r\n");
    }
    [head.as_bytes(), b"\r\n", &reply.body].concat()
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

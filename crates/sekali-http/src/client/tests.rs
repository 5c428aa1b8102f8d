//! The client against a server on this machine, with and without TLS.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::{Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use sekali_testkit::{PATIENCE, free_port};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::*;

const CA: &[u8] = include_bytes!("../../../../fixtures/tls/ca.pem");
const CERTIFICATE: &[u8] = include_bytes!("../../../../fixtures/tls/server.pem");
const KEY: &[u8] = include_bytes!("../../../../fixtures/tls/server.key.pem");

/// A server on a port of its own.
struct Server {
    port: u16,
    /// How many requests it saw.
    requests: Arc<AtomicUsize>,
    connections: Arc<AtomicUsize>,
}

impl Server {
    async fn start(tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let requests = Arc::new(AtomicUsize::new(0));
        let (count, connections) = (requests.clone(), Arc::<AtomicUsize>::default());
        let opened = connections.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                opened.fetch_add(1, Ordering::SeqCst);
                let (tls, count) = (tls.clone(), count.clone());
                tokio::spawn(async move {
                    let answer = service_fn(move |request| {
                        count.fetch_add(1, Ordering::SeqCst);
                        answer(request)
                    });
                    let http = hyper::server::conn::http1::Builder::new();
                    // Some tests make the client drop the connection.
                    let _ = match tls {
                        None => http.serve_connection(TokioIo::new(stream), answer).await,
                        Some(tls) => match tls.accept(stream).await {
                            Ok(stream) => http.serve_connection(TokioIo::new(stream), answer).await,
                            Err(_) => return,
                        },
                    };
                });
            }
        });
        Self {
            port,
            requests,
            connections,
        }
    }

    async fn tls() -> Self {
        let chain = CertificateDer::pem_slice_iter(CERTIFICATE).collect::<Result<_, _>>();
        let key = PrivateKeyDer::from_pem_slice(KEY).unwrap();
        let config = ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain.unwrap(), key)
            .unwrap();
        Self::start(Some(TlsAcceptor::from(Arc::new(config)))).await
    }

    /// Returns a plain HTTP request for a path of this server.
    fn get(&self, path: &str) -> FetchRequest {
        let host = format!("127.0.0.1:{}", self.port);
        let policy = policy(&host).allow_http().allow_private();
        FetchRequest::get(format!("http://{host}{path}"), Arc::new(policy))
    }

    fn get_tls(&self, host: &str) -> FetchRequest {
        let host = format!("{host}:{}", self.port);
        let url = format!("https://{host}/");
        FetchRequest::get(url, Arc::new(policy(&host).allow_private()))
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

fn policy(host: &str) -> FetchPolicy {
    FetchPolicy::hosts([host]).unwrap()
}

async fn answer(request: http::Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let header = |name| {
        head.headers
            .get(name)
            .map_or("-", |value| value.to_str().unwrap())
    };
    let mut answer = Response::new(Full::default());
    match head.uri.path() {
        "/echo" => {
            let said = [
                head.method.as_str(),
                &head.uri.to_string(),
                header(header::CONTENT_TYPE),
            ]
            .join(" ");
            let body = body.collect().await.unwrap().to_bytes();
            *answer.body_mut() = [said.as_bytes(), b" ", &body].concat().into();
        }
        "/bytes" => {
            let len = head.uri.query().unwrap().parse().unwrap();
            *answer.body_mut() = vec![b'x'; len].into();
        }
        "/moved" => {
            *answer.status_mut() = http::StatusCode::FOUND;
            let place = header::HeaderValue::from_static("/echo");
            answer.headers_mut().insert(header::LOCATION, place);
        }
        "/broken" => *answer.status_mut() = http::StatusCode::BAD_GATEWAY,
        "/never" => std::future::pending().await,
        _ => *answer.body_mut() = Bytes::from_static(b"hello").into(),
    }
    Ok(answer)
}

/// Returns the default limits, with timeouts that a busy machine does not reach.
fn patient_limits() -> FetchLimits {
    sekali_model::timings::lengthen_timeouts();
    FetchLimits {
        within: PATIENCE,
        ..FetchLimits::default()
    }
}

fn client() -> FetchClient {
    FetchClient::new(patient_limits(), Some(CA)).unwrap()
}

async fn code(client: &FetchClient, request: FetchRequest) -> &'static str {
    client.fetch(request).await.unwrap_err().code()
}

#[tokio::test]
async fn requests_arrive_unchanged() {
    let server = Server::start(None).await;
    let get = server.get("/echo?a=%2f&b");
    let answer = client().fetch(get.clone()).await.unwrap();
    assert_eq!(answer, "GET /echo?a=%2f&b - ");
    let body = Bytes::from_static(b"{\"secret\":1}");
    let post = FetchRequest::post(get.url, body, get.policy);
    assert!(!format!("{post:?}").contains("secret"), "{post:?}");
    let answer = client().fetch(post).await.unwrap();
    assert_eq!(answer, "POST /echo?a=%2f&b application/json {\"secret\":1}");
}

#[tokio::test]
async fn response_size_is_limited() {
    let server = Server::start(None).await;
    let largest = patient_limits().max_body_bytes;
    let fits = server.get(&format!("/bytes?{largest}"));
    assert_eq!(client().fetch(fits).await.unwrap().len(), largest);
    let more = server.get(&format!("/bytes?{}", largest + 1));
    assert_eq!(code(&client(), more).await, "too_large");
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let server = Server::start(None).await;
    let moved = client().fetch(server.get("/moved")).await.unwrap_err();
    assert!(matches!(moved, FetchError::Status(302)), "{moved:?}");
    assert_eq!(server.requests(), 1);
    let broken = client().fetch(server.get("/broken")).await.unwrap_err();
    assert!(matches!(broken, FetchError::Status(502)), "{broken:?}");
}

#[tokio::test]
async fn an_unresponsive_server_times_out() {
    let server = Server::start(None).await;
    let limits = FetchLimits {
        within: Duration::from_millis(100),
        max_in_flight: 1,
        ..patient_limits()
    };
    let client = FetchClient::new(limits, None).unwrap();
    let (first, second) = (server.get("/never"), server.get("/never"));
    // The second request times out while waiting for a permit.
    let both = tokio::join!(code(&client, first), code(&client, second));
    assert_eq!(both, ("timeout", "timeout"));
    assert_eq!(client.permits.available_permits(), 1);
}

#[tokio::test]
async fn eight_requests_run_at_once() {
    let server = Server::start(None).await;
    let client = Arc::new(client());
    let asked: Vec<_> = (0..8)
        .map(|_| {
            let (client, request) = (client.clone(), server.get("/never"));
            tokio::spawn(async move { client.fetch(request).await })
        })
        .collect();
    while server.requests() < 8 {
        tokio::task::yield_now().await;
    }
    // The ninth has to wait for one of them.
    assert_eq!(client.permits.available_permits(), 0);
    for one in asked {
        one.abort();
        let _ = one.await;
    }
    assert_eq!(client.permits.available_permits(), 8);
}

#[tokio::test]
async fn disallowed_requests_are_not_sent() {
    let server = Server::start(None).await;
    let host = format!("127.0.0.1:{}", server.port);
    let request = |url: String, policy: FetchPolicy| FetchRequest::get(url, Arc::new(policy));
    let http = format!("http://{host}/");
    let no_http = request(http.clone(), policy(&host).allow_private());
    assert_eq!(code(&client(), no_http).await, "host_not_allowed");
    let other_host = request(
        http.clone(),
        policy("example.com").allow_http().allow_private(),
    );
    assert_eq!(code(&client(), other_host).await, "host_not_allowed");
    let private = request(http, policy(&host).allow_http());
    assert_eq!(code(&client(), private).await, "address_not_allowed");
    // Names and other spellings of the address are refused too.
    for host in ["localhost", "[::ffff:127.0.0.1]", "2130706433", "0"] {
        let host = format!("{host}:{}", server.port);
        let hidden = request(format!("http://{host}/"), policy(&host).allow_http());
        assert_eq!(
            code(&client(), hidden).await,
            "address_not_allowed",
            "{host}"
        );
    }
    assert_eq!(server.requests(), 0);
}

#[tokio::test]
async fn server_certificates_are_verified() {
    let server = Server::tls().await;
    let answer = client().fetch(server.get_tls("localhost")).await;
    assert_eq!(answer.unwrap(), "hello");
    let other_name = code(&client(), server.get_tls("127.0.0.1")).await;
    let usual = FetchClient::new(patient_limits(), None).unwrap();
    let other_authority = code(&usual, server.get_tls("localhost")).await;
    assert_eq!((other_name, other_authority), ("tls", "tls"));
    assert_eq!(server.requests(), 1);
    let plain = Server::start(None).await;
    assert_eq!(code(&client(), plain.get_tls("localhost")).await, "tls");
}

#[tokio::test]
async fn a_closed_port_is_a_connection_error() {
    let nobody = Server {
        port: free_port(),
        requests: Arc::default(),
        connections: Arc::default(),
    };
    let error = client().fetch(nobody.get("/")).await.unwrap_err();
    assert_eq!(error.code(), "connection");
    let chain = sekali_model::error::chain(&error);
    assert!(chain.starts_with("connection failed: "), "{chain}");
}

fn keep_alive_client() -> FetchClient {
    let limits = FetchLimits {
        keep_alive: true,
        ..patient_limits()
    };
    FetchClient::new(limits, Some(CA)).unwrap()
}

#[tokio::test]
async fn connections_are_reused_only_with_keep_alive() {
    let (plain, tls) = (Server::start(None).await, Server::tls().await);
    for (client, connections) in [(keep_alive_client(), 1), (client(), 1 + 5)] {
        for _ in 0..5 {
            client.fetch(plain.get("/")).await.unwrap();
            client.fetch(tls.get_tls("localhost")).await.unwrap();
        }
        for server in [&plain, &tls] {
            assert_eq!(server.connections.load(Ordering::SeqCst), connections);
        }
    }
}

#[tokio::test]
async fn a_request_is_resent_if_a_reused_connection_breaks() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = listener.local_addr().unwrap().to_string();
    let serving = tokio::spawn(async move {
        let mut asked = 0;
        for answers in [1, 1] {
            let (mut stream, _) = listener.accept().await.unwrap();
            // The last request on the first connection is read but not answered.
            for number in 0..=answers {
                let mut read = [0; 4096];
                if stream.read(&mut read).await.unwrap_or(0) == 0 {
                    break;
                }
                asked += 1;
                if number < answers {
                    let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi";
                    stream.write_all(answer).await.unwrap();
                }
            }
        }
        asked
    });
    let client = keep_alive_client();
    let policy = Arc::new(policy(&host).allow_http().allow_private());
    for _ in 0..2 {
        let get = FetchRequest::get(format!("http://{host}/"), policy.clone());
        assert_eq!(client.fetch(get).await.unwrap(), "hi");
    }
    drop(client);
    assert_eq!(serving.await.unwrap(), 3);
}

/// Starts a server that answers its first `answers` requests.
/// After reading any other, it closes the connection.
async fn failing_server(answers: usize) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Server {
        port: listener.local_addr().unwrap().port(),
        requests: Arc::default(),
        connections: Arc::default(),
    };
    let (requests, connections) = (server.requests.clone(), server.connections.clone());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            connections.fetch_add(1, Ordering::SeqCst);
            while stream.read(&mut [0; 4096]).await.unwrap_or(0) > 0
                && requests.fetch_add(1, Ordering::SeqCst) < answers
            {
                let answer = b"HTTP/1.1 204 No Content\r\n\r\n";
                stream.write_all(answer).await.unwrap();
            }
        }
    });
    server
}

#[tokio::test]
async fn a_request_is_resent_only_once_and_never_after_a_new_connection() {
    for (answers, requests, connections) in [(0, 1, 1), (1, 3, 2)] {
        let (server, client) = (failing_server(answers).await, keep_alive_client());
        let post = FetchRequest {
            method: Method::Post,
            ..server.get("/")
        };
        for _ in 0..answers {
            client.fetch(post.clone()).await.unwrap();
        }
        let error = client.fetch(post).await.unwrap_err();
        assert_eq!(
            sekali_model::error::chain(&error),
            "connection failed: connection closed before message completed"
        );
        assert_eq!(server.requests(), requests);
        assert_eq!(server.connections.load(Ordering::SeqCst), connections);
    }
}

fn transport() -> Transport {
    let connector = Connector {
        tls: tls_connector(None).unwrap(),
        allows_private: true,
        timeout_per_address: Duration::from_secs(30),
    };
    Transport::new(connector, 100)
}

#[tokio::test]
async fn an_old_connection_is_not_reused() {
    let (server, mut transport) = (Server::start(None).await, transport());
    transport.max_age = Duration::ZERO;
    let get = http::Request::get(server.get("/").url)
        .body(Full::default())
        .unwrap();
    for _ in 0..3 {
        transport.send(get.clone()).await.unwrap();
    }
    assert_eq!(server.connections.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn a_plain_send_is_never_repeated() {
    let (server, transport) = (failing_server(1).await, transport());
    let post = http::Request::post(server.get("/").url)
        .body(Full::default())
        .unwrap();
    transport.send(post.clone()).await.unwrap();
    let error = transport.send(post).await.unwrap_err();
    assert!(matches!(error, FetchError::Exchange(_)), "{error:?}");
    assert_eq!(server.requests(), 2);
    assert_eq!(server.connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_pooled_private_connection_does_not_serve_a_stricter_policy() {
    let (server, client) = (Server::start(None).await, keep_alive_client());
    let allowed = server.get("/");
    client.fetch(allowed.clone()).await.unwrap();
    let strict = policy(&format!("127.0.0.1:{}", server.port)).allow_http();
    let refused = FetchRequest::get(allowed.url, Arc::new(strict));
    assert_eq!(code(&client, refused).await, "address_not_allowed");
    assert_eq!(server.requests(), 1);
    assert_eq!(server.connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_cancelled_request_is_not_sent_to_its_end() {
    /// More than the sockets' buffers hold.
    const LEN: usize = 64 << 20;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = listener.local_addr().unwrap().to_string();
    let policy = Arc::new(policy(&host).allow_http().allow_private());
    let post = FetchRequest::post(format!("http://{host}/"), vec![0; LEN].into(), policy);
    let client = keep_alive_client();
    let first_byte = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream
    };
    let mut stream = tokio::select! {
        stream = first_byte => stream,
        answer = client.fetch(post) => panic!("{answer:?}"),
    };
    let received = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    assert!(received.unwrap() < LEN as u64);
}

#[tokio::test]
async fn a_timeout_closes_the_connection() {
    for answer in ["", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nh"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = listener.local_addr().unwrap().to_string();
        let policy = Arc::new(policy(&host).allow_http().allow_private());
        let get = FetchRequest::get(format!("http://{host}/"), policy);
        let limits = FetchLimits {
            within: Duration::from_millis(500),
            keep_alive: true,
            ..patient_limits()
        };
        let client = FetchClient::new(limits, None).unwrap();
        let serve_until_closed = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            // If the timeout comes early, these fail because the connection is closed already.
            let _ = stream.read_u8().await;
            let _ = stream.write_all(answer.as_bytes()).await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
        };
        let closed = tokio::time::timeout(PATIENCE, serve_until_closed);
        let (code, closed) = tokio::join!(code(&client, get), closed);
        assert_eq!((code, closed), ("timeout", Ok(())), "{answer}");
    }
}

#[test]
fn a_ca_file_must_contain_a_certificate() {
    assert!(FetchClient::new(patient_limits(), Some(b"")).is_err());
    assert!(FetchClient::new(patient_limits(), Some(KEY)).is_err());
}

#[test]
fn an_invalid_port_does_not_become_the_default() {
    let port = |url: &str| port_of(&url.parse().unwrap()).map_err(|error| error.to_string());

    for (url, expected) in [
        ("http://app.test/", 80),
        ("https://app.test:/", 443),
        ("http://app.test:8080/a:b", 8080),
        ("http://user:fake@app.test/", 80),
        ("https://[::1]/", 443),
        ("https://[::1]:8443/", 8443),
    ] {
        assert_eq!(port(url), Ok(expected), "{url}");
    }
    for url in ["http://app.test:80800/", "https://[::1]:80800/"] {
        let problem = "the URL's port 80800 is not a number up to 65535";
        assert_eq!(port(url), Err(problem.to_owned()), "{url}");
    }
}

//! The only way out of a storm: requests to one address on this machine.
//!
//! The host is resolved once, and only loopback addresses are ever connected to. No proxy is used
//! and no redirect is followed. Each request has its own connection, so that it can be held back or
//! cut.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use http::{HeaderValue, Uri, header};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use hyper_util::rt::TokioIo;
use sekali_http::client::tls_connector;
use sekali_node::files;
use sekali_verify::Outgoing;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{Barrier, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

/// A storm never sends more requests than this.
const MAX_REQUESTS: usize = 20_000;
/// How long the endpoint may take to answer. Few providers wait longer.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// A library's answer must fit. It may hold a response of 64 KiB in Base64, and a list of all
/// handlers.
const MAX_ANSWER_BYTES: usize = 256 << 10;
/// How long concurrent requests wait for each other.
/// A server that takes one connection at a time never lets them all in.
const GATHER_TIMEOUT: Duration = Duration::from_millis(250);
/// How long a connection stays open after its last byte before it is cut.
const CUT_AFTER: Duration = Duration::from_millis(2);

pub(super) struct Endpoint {
    addresses: Vec<SocketAddr>,
    /// The host and port, as the URL has them.
    authority: HeaderValue,
    /// The path and query.
    pub(super) path: String,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    requests: AtomicUsize,
}

/// When a connection is cut.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cut {
    /// After the whole request. An answer that comes sooner is lost.
    BeforeAnswer,
    InBody,
}

/// How a request is sent.
#[derive(Clone, Copy)]
pub(super) enum SendMode<'b> {
    Plain,
    /// Like `Plain`, but if no answer comes within this time, the request ends as
    /// [`Answer::TimedOut`] and the storm goes on.
    MayHang(Duration),
    /// Its last byte is held back until the other requests are as far, and then for this long.
    Together(&'b Barrier, Duration),
    Cut(Cut),
}

/// How a request ended.
#[derive(Clone, Debug)]
pub(super) enum Answer {
    /// The status, and the start of the body.
    Status(u16, String),
    /// The storm cut the connection.
    Cut,
    /// The endpoint closed the connection, or did not speak HTTP.
    Broken(String),
    Unreachable(String),
    /// The endpoint kept the connection open for this long, without finishing its answer.
    TimedOut(Duration),
}

/// One request, timed from when it was complete.
pub(super) struct Exchange {
    pub(super) sent: Instant,
    pub(super) ended: Instant,
    pub(super) answer: Answer,
}

impl Answer {
    pub(super) fn is_success(&self) -> bool {
        matches!(self, Self::Status(200..300, _))
    }

    pub(super) fn word(&self) -> String {
        match self {
            Self::Status(status, _) => status.to_string(),
            Self::Cut => "cut".to_owned(),
            Self::Broken(_) | Self::Unreachable(_) | Self::TimedOut(_) => "no answer".to_owned(),
        }
    }
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

impl Endpoint {
    pub(super) async fn new(url: &str, ca_file: Option<&Path>) -> anyhow::Result<Self> {
        const FORM: &str = "write the URL like http://127.0.0.1:3000/webhook";
        let uri: Uri = url.parse().context(FORM)?;
        let authority = uri.authority().context(FORM)?.as_str();
        ensure!(
            !authority.contains('@'),
            "the URL has a login; send it with --header Authorization:…"
        );
        let host = uri.host().context(FORM)?.trim_matches(['[', ']']);

        let (default_port, tls) = match uri.scheme_str() {
            Some("http") => (80, None),
            Some("https") => {
                let read = |path: &Path| {
                    files::read(path).with_context(|| format!("could not read {}", path.display()))
                };
                let roots = ca_file.map(read).transpose()?;
                let connector = tls_connector(roots.as_deref()).map_err(anyhow::Error::msg)?;
                let server = ServerName::try_from(host.to_owned())?;
                (443, Some((connector, server)))
            }
            _ => bail!(FORM),
        };

        // A port that is written but invalid must not fall back to the default.
        let has_port = authority
            .rsplit(']')
            .next()
            .is_some_and(|rest| rest.contains(':'));
        let port = match uri.port_u16() {
            Some(port) => port,
            None if has_port => bail!("the URL's port is invalid"),
            None => default_port,
        };

        // No name is looked up, because its address could change, and the lookup would leave this
        // machine.
        let name = host.to_ascii_lowercase();
        let host_to_reach = if name.ends_with(".localhost") {
            "localhost"
        } else {
            &name
        };
        let is_loopback = |address: std::net::IpAddr| address.to_canonical().is_loopback();
        let names_this_machine =
            host_to_reach == "localhost" || host_to_reach.parse().is_ok_and(is_loopback);

        let mut addresses = Vec::new();
        if names_this_machine {
            let resolved = lookup_host((host_to_reach, port))
                .await
                .with_context(|| format!("could not resolve {host}"))?;
            addresses.extend(resolved);
        }
        let has_only_loopback = addresses.iter().all(|address| is_loopback(address.ip()));
        ensure!(
            !addresses.is_empty() && has_only_loopback,
            "{host} is not a loopback address, and a storm is sent only to this machine; use \
             localhost, 127.0.0.1 or [::1]"
        );

        Ok(Self {
            addresses,
            authority: authority.parse()?,
            path: uri
                .path_and_query()
                .map_or("/", |path| path.as_str())
                .to_owned(),
            tls,
            requests: AtomicUsize::new(0),
        })
    }

    /// Returns how many requests were sent.
    pub(super) fn requests(&self) -> usize {
        self.requests.load(Ordering::Relaxed)
    }

    /// Waits for an endpoint that is starting.
    /// This comes before the first reset, so that a wrong URL destroys nothing.
    pub(super) async fn await_start(&self, within: Duration) -> anyhow::Result<()> {
        let deadline = Instant::now() + within;
        loop {
            let connected = timeout(ANSWER_TIMEOUT, self.connect()).await;
            match connected.context("the endpoint does not accept the connection")? {
                Err(_) if Instant::now() < deadline => sleep(Duration::from_millis(50)).await,
                connected => return connected.map(drop),
            }
        }
    }

    async fn connect(&self) -> anyhow::Result<Box<dyn Socket>> {
        let name = self.authority.to_str()?;
        let socket = TcpStream::connect(&self.addresses[..])
            .await
            .with_context(|| format!("could not connect to {name}; is the endpoint running?"))?;
        socket.set_nodelay(true)?;

        let Some((connector, server)) = &self.tls else {
            return Ok(Box::new(socket));
        };
        let secured = connector
            .connect(server.clone(), socket)
            .await
            .with_context(|| format!("TLS handshake with {name} failed"))?;
        Ok(Box::new(secured))
    }

    /// Sends a signed request to `path`.
    /// Fails if the endpoint hangs, or the storm has used up its requests.
    pub(super) async fn send(
        &self,
        request: &Outgoing,
        path: &str,
        mode: SendMode<'_>,
    ) -> anyhow::Result<Exchange> {
        ensure!(
            self.requests() < MAX_REQUESTS,
            "a storm sends at most {MAX_REQUESTS} requests; use fewer events, or lower --times"
        );
        self.requests.fetch_add(1, Ordering::Relaxed);

        let mut head = http::Request::builder()
            .method(&request.method)
            .uri(path)
            .body(())?;
        let headers = head.headers_mut();
        headers.clone_from(&request.headers);
        headers
            .entry(header::HOST)
            .or_insert_with(|| self.authority.clone());
        headers
            .entry(header::USER_AGENT)
            .or_insert(HeaderValue::from_static("sekali-storm"));
        headers.insert(header::CONTENT_LENGTH, request.body.len().into());
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));

        let mut sent = Instant::now();
        let exchange = async {
            match self.connect().await {
                Ok(socket) => exchange(socket, head, request.body.clone(), mode, &mut sent)
                    .await
                    .unwrap_or_else(|error| Answer::Broken(error.to_string())),
                Err(error) => Answer::Unreachable(format!("{error:#}")),
            }
        };
        let answer = if let SendMode::MayHang(limit) = mode {
            timeout(limit, exchange)
                .await
                .unwrap_or(Answer::TimedOut(limit))
        } else {
            let Ok(answer) = timeout(ANSWER_TIMEOUT, exchange).await else {
                bail!(
                    "the endpoint did not answer within {} s",
                    ANSWER_TIMEOUT.as_secs()
                );
            };
            answer
        };

        Ok(Exchange {
            sent,
            ended: Instant::now(),
            answer,
        })
    }
}

/// Sends a request on a connection, and closes that. `sent` gets the time of the last byte.
async fn exchange(
    socket: Box<dyn Socket>,
    head: http::Request<()>,
    mut body: Bytes,
    mode: SendMode<'_>,
    sent: &mut Instant,
) -> hyper::Result<Answer> {
    // The body is a stream, so that a part of it can be held back or left out.
    let (frames, mut queued) = mpsc::unbounded_channel::<Result<_, Infallible>>();
    let stream = futures_util::stream::poll_fn(move |context| queued.poll_recv(context));
    let (mut sender, connection) = hyper::client::conn::http1::Builder::new()
        .title_case_headers(true)
        .handshake(TokioIo::new(socket))
        .await?;
    let response = sender.send_request(head.map(|()| StreamBody::new(stream)));
    let write = |bytes: Bytes| drop(frames.send(Ok(Frame::data(bytes))));

    let talk = async {
        match mode {
            SendMode::Plain | SendMode::MayHang(_) | SendMode::Cut(Cut::BeforeAnswer) => {}
            SendMode::Cut(Cut::InBody) => body.truncate(body.len() / 2),
            SendMode::Together(others, delay) => {
                write(body.split_to(body.len().saturating_sub(1)));
                // The server gets time to read that much.
                sleep(CUT_AFTER).await;
                let _ = timeout(GATHER_TIMEOUT, others.wait()).await;
                if !delay.is_zero() {
                    sleep(delay).await;
                }
            }
        }

        *sent = Instant::now();
        write(body);
        if let SendMode::Cut(_) = mode {
            sleep(CUT_AFTER).await;
            return Ok(Answer::Cut);
        }

        let (head, mut body) = response.await?.into_parts();
        let mut start = Vec::new();
        while start.len() < MAX_ANSWER_BYTES
            && let Some(Ok(frame)) = body.frame().await
        {
            if let Some(data) = frame.data_ref() {
                start.extend_from_slice(data);
            }
        }
        Ok(Answer::Status(
            head.status.as_u16(),
            String::from_utf8_lossy_owned(start),
        ))
    };

    // No bytes move unless the connection is polled too.
    let drive = async {
        // Its error reaches the response.
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        answer = talk => answer,
        never = drive => never,
    }
}

/// Returns the start of an answer on one line, or the title of a framework's error page.
pub(super) fn gist(body: &str) -> String {
    let title = body
        .split_once("<title>")
        .and_then(|(_, rest)| rest.split_once("</title>"));
    let words = title.map_or(body, |(title, _)| title).split_whitespace();
    Vec::from_iter(words).join(" ").chars().take(200).collect()
}

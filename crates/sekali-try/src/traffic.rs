//! Sends webhooks for `send`, `demo` and `doctor`: keep-alive connections, a rate limit and
//! statistics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderValue, Request, Uri};
use http_body_util::Full;
use indicatif::{ProgressBar, ProgressStyle};
use sekali_http::client::{Connector, FetchError, Transport, port_of, tls_connector};
use tokio::sync::{Mutex, mpsc};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_ANSWER_BYTES: usize = 64 * 1024;
/// If the next request takes longer than this to read, the input has paused.
const INPUT_PAUSE: Duration = Duration::from_millis(2);
/// How many leading bits of a latency are kept. Percentiles are then accurate to 0.1 %.
const TIME_BITS: u32 = 11;

/// Where webhooks are sent.
#[derive(Clone)]
pub struct SendTarget {
    scheme: Scheme,
    /// The host and port to connect to.
    authority: Authority,
    path: String,
    connector: Connector,
}

impl SendTarget {
    /// Returns the path and query.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Parses a URL. With `https`, the usual root certificates are trusted.
    pub fn parse(url: &str) -> anyhow::Result<Self> {
        Self::with_roots(url, None)
    }

    /// Parses a URL. `extra_roots` holds additional certificate authorities to trust, as PEM.
    pub(crate) fn with_roots(url: &str, extra_roots: Option<&[u8]>) -> anyhow::Result<Self> {
        let uri: Uri = url
            .parse()
            .with_context(|| format!("{url} is not a valid URL"))?;
        let host = uri.host().context("the URL has no host")?;
        let (scheme, extra_roots) = match uri.scheme_str() {
            Some("http") => (Scheme::HTTP, None),
            Some("https") => (Scheme::HTTPS, extra_roots),
            _ => bail!("{url}: the URL must start with http:// or https://"),
        };
        let port = port_of(&uri)?;
        let path = uri
            .path_and_query()
            .map_or("/", |path| path.as_str())
            .to_owned();

        Ok(Self {
            scheme,
            authority: format!("{host}:{port}").parse()?,
            path,
            connector: Connector {
                tls: tls_connector(extra_roots).map_err(anyhow::Error::msg)?,
                allows_private: true,
                timeout_per_address: ANSWER_TIMEOUT,
            },
        })
    }

    /// Creates a pool of connections to the target.
    pub fn transport(&self) -> Transport {
        Transport::new(self.connector.clone(), MAX_ANSWER_BYTES)
    }

    /// Formats an error for the report of `send` or `doctor`.
    fn explain(&self, error: FetchError) -> anyhow::Error {
        let server = &self.authority;
        match error {
            FetchError::Connect(cause) => {
                anyhow!(cause).context(format!("could not connect to {server}"))
            }
            FetchError::Tls(cause) => {
                anyhow!(cause).context(format!("TLS handshake with {server} failed"))
            }
            FetchError::Exchange(cause) => anyhow!(cause),
            FetchError::TooLarge => anyhow!("length limit exceeded"),
            other => anyhow!(other),
        }
    }
}

/// One request, signed and ready.
#[derive(Clone, Debug)]
pub struct SignedRequest {
    /// The headers, with the signature.
    pub headers: HeaderMap,
    /// The body that was signed.
    pub body: Bytes,
    /// Overrides the target's path and query.
    pub path: Option<String>,
}

/// The result of sending one request.
#[derive(Clone, Debug)]
pub struct SendReply {
    /// `None` if there was no answer.
    pub status: Option<u16>,
    /// The `outcome` field of the answer, `-` if it has none, or the error if there was no answer.
    pub outcome: String,
    /// The answer's body. It is empty if there was no answer.
    pub body: Bytes,
    /// The time from sending the request to the end of the answer.
    pub took: Duration,
}

/// Limits on concurrency and rate.
#[derive(Clone, Copy, Debug)]
pub struct SendRate {
    /// The number of concurrent connections.
    pub concurrency: usize,
    /// Requests per second across all connections. `None` is unlimited.
    pub per_second: Option<f64>,
}

/// Sends requests in order over concurrent connections, and adds the results to `replies`.
///
/// `requests` may block, and is read ahead by one request per connection. Its first error is
/// returned once all earlier requests are answered. `sign` runs right before a request is sent,
/// because a signed time must be fresh.
pub async fn send<T: Send + 'static>(
    target: &SendTarget,
    requests: impl Iterator<Item = anyhow::Result<T>> + Send + 'static,
    sign: impl Fn(T) -> SignedRequest + Clone + Send + 'static,
    rate: SendRate,
    progress: &ProgressBar,
    replies: &mut (impl Extend<SendReply> + Default + Send + 'static),
) -> anyhow::Result<()> {
    let concurrency = rate.concurrency.max(1);
    let (sender, queue) = mpsc::channel(concurrency);
    let reader = tokio::task::spawn_blocking(move || feed(requests, rate.per_second, &sender));

    let queue = Arc::new(Mutex::new(queue));
    let collected = Arc::new(Mutex::new(std::mem::take(replies)));
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..concurrency {
        let target = target.clone();
        let sign = sign.clone();
        let progress = progress.clone();
        let queue = queue.clone();
        let collected = collected.clone();
        tasks.spawn(async move {
            // A pool per task keeps every connection open, however high the concurrency is.
            let transport = target.transport();
            loop {
                let Some(request) = queue.lock().await.recv().await else {
                    return;
                };
                let request = sign(request);
                let reply = send_one(&transport, &target, &request).await;
                collected.lock().await.extend([reply]);
                progress.inc(1);
            }
        });
    }

    while let Some(task) = tasks.join_next().await {
        task.context("a connection's task failed")?;
    }
    *replies = std::mem::take(&mut *collected.lock().await);
    reader.await.context("the task that reads events failed")?
}

/// Queues each request when it is due.
/// The rate catches up after slow answers, but not after a pause of the input.
fn feed<T>(
    requests: impl Iterator<Item = anyhow::Result<T>>,
    per_second: Option<f64>,
    queue: &mpsc::Sender<T>,
) -> anyhow::Result<()> {
    let mut due = Instant::now();
    let mut read_started = due;
    for request in requests {
        let request = request?;
        if let Some(per_second) = per_second {
            let now = Instant::now();
            if now - read_started > INPUT_PAUSE {
                due = due.max(now);
            }
            std::thread::sleep(due.saturating_duration_since(now));
            due += Duration::from_secs_f64(1.0 / per_second);
        }

        if queue.blocking_send(request).is_err() {
            break;
        }
        read_started = Instant::now();
    }
    Ok(())
}

/// Sends one request, and returns its answer or why there was none.
pub async fn send_one(
    transport: &Transport,
    target: &SendTarget,
    request: &SignedRequest,
) -> SendReply {
    let started = Instant::now();
    let exchange = tokio::time::timeout(ANSWER_TIMEOUT, exchange(transport, target, request)).await;
    let (status, outcome, body) = match exchange {
        Ok(Ok((status, body))) => (Some(status), outcome_of(&body), body),
        Ok(Err(error)) => (None, format!("{error:#}"), Bytes::new()),
        Err(_) => (None, "no answer in time".to_owned(), Bytes::new()),
    };
    SendReply {
        status,
        outcome,
        body,
        took: started.elapsed(),
    }
}

async fn exchange(
    transport: &Transport,
    target: &SendTarget,
    request: &SignedRequest,
) -> anyhow::Result<(u16, Bytes)> {
    let uri = Uri::builder()
        .scheme(target.scheme.clone())
        .authority(target.authority.clone())
        .path_and_query(request.path.as_deref().unwrap_or(&target.path))
        .build()?;
    let mut message = Request::post(uri).body(Full::new(request.body.clone()))?;

    // JSON is the default content type. The request's own headers replace it.
    message.headers_mut().insert(
        http::header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    for name in request.headers.keys() {
        message.headers_mut().remove(name);
    }
    for (name, value) in &request.headers {
        message.headers_mut().append(name, value.clone());
    }

    let explain = |error| target.explain(error);
    let response = transport.send(message).await.map_err(explain)?;
    let status = response.status().as_u16();
    Ok((status, response.into_body().map_err(explain)?))
}

fn outcome_of(body: &[u8]) -> String {
    let answer: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    answer["outcome"].as_str().unwrap_or("-").to_owned()
}

/// Creates a progress bar, which is drawn only on a terminal.
pub fn progress(len: Option<usize>) -> ProgressBar {
    let (bar, template) = match len {
        Some(len) => (
            ProgressBar::new(len as u64),
            "{msg:12} {bar:40} {pos}/{len} {per_sec} {eta}",
        ),
        None => (ProgressBar::new_spinner(), "{pos} sent, {per_sec}"),
    };
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar
}

/// Statistics about replies. Memory use does not grow with the number of replies.
#[derive(Default)]
pub(crate) struct SendStats {
    /// The number of replies for each status and outcome.
    pub(crate) answers: BTreeMap<(Option<u16>, String), usize>,
    /// The number of replies for each latency, in microseconds rounded down to [`TIME_BITS`] bits.
    histogram: BTreeMap<u64, usize>,
    longest: Duration,
}

impl SendStats {
    /// Returns how many requests were sent.
    pub(crate) fn count(&self) -> usize {
        self.answers.values().sum()
    }

    /// Returns the median, 99th percentile and maximum latency.
    pub(crate) fn times(&self) -> [Duration; 3] {
        let percentile = |percent: usize| {
            let rank = self.count() * percent / 100;
            let mut seen = 0;
            for (micros, count) in &self.histogram {
                seen += count;
                if seen > rank {
                    return Duration::from_micros(*micros);
                }
            }
            Duration::ZERO
        };
        [percentile(50), percentile(99), self.longest]
    }
}

impl Extend<SendReply> for SendStats {
    fn extend<I: IntoIterator<Item = SendReply>>(&mut self, replies: I) {
        for reply in replies {
            let micros = reply.took.as_micros() as u64;
            let dropped_bits = (u64::BITS - micros.leading_zeros()).saturating_sub(TIME_BITS);
            let rounded_micros = micros >> dropped_bits << dropped_bits;
            *self.histogram.entry(rounded_micros).or_default() += 1;

            *self
                .answers
                .entry((reply.status, reply.outcome))
                .or_default() += 1;
            self.longest = self.longest.max(reply.took);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_accurate_with_bounded_memory() {
        let mut stats = SendStats::default();
        stats.extend((0..=100_000).map(|micros| SendReply {
            body: Bytes::new(),
            status: Some(202),
            outcome: String::new(),
            took: Duration::from_micros(micros),
        }));
        assert!(stats.histogram.len() < 10_000);
        for (time, exact) in stats.times().iter().zip([50_000, 99_000, 100_000]) {
            assert!(time.as_micros().abs_diff(exact) <= exact / 1000, "{time:?}");
        }
    }

    #[test]
    fn a_pause_of_the_input_causes_no_burst() {
        let pause = Duration::from_millis(100);
        let late = std::iter::once_with(|| std::thread::sleep(pause));
        let (sender, _queue) = mpsc::channel(11);
        let started = Instant::now();
        feed(late.chain([(); 10]).map(Ok), Some(100.0), &sender).unwrap();
        assert!(started.elapsed() >= 2 * pause);
    }
}

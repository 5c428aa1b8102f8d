//! The kinds of destination, each with its own settings and its publisher.
//!
//! To add a kind, write its publisher in `crate::destination` and add a variant to
//! [`DestinationKind`]. Compile errors then show what else is needed. A new key also needs a field
//! in [`DestinationConfig`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use sekali_db::error::Error;
use sekali_http::applications::Applications;
use sekali_model::clock::Clock;
use sekali_sources::forward::{FixedHeaders, ForwardSettings, Forwarder, HeaderEncoding};
use sekali_sources::outbox::{Destination, Endpoint, Handlers, Publisher};
use sekali_verify::Span;
use serde::Deserialize;

use super::DestinationConfig;
use crate::config::Resolver;
use crate::destination::{CaFile, JsonLines, Nats, RabbitMq, Redis};

/// The shortest secret of a pull destination.
const MIN_TOKEN_BYTES: usize = 16;
const BROKER_TIMEOUT: Duration = Duration::from_secs(10);
/// Brokers confirm the messages in flight together, so they get more of them.
const BROKER_CONCURRENCY: usize = 256;

/// The value of `kind`, which selects a variant of [`DestinationTarget`].
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum DestinationKind {
    App,
    Http,
    Rabbitmq,
    Nats,
    Redis,
    File,
    Stdout,
    Sqs,
    Pull,
}

/// The system that receives the messages.
pub(super) enum DestinationTarget {
    /// An application's handlers.
    App(HttpConfig),
    /// An HTTP endpoint.
    Http(HttpConfig),
    /// A RabbitMQ exchange.
    Rabbitmq(RabbitmqConfig),
    /// NATS JetStream.
    Nats(ConnectionSettings),
    /// Redis Streams.
    Redis(RedisConfig),
    /// A file that gets a line of JSON for each message.
    File(FileConfig),
    /// Standard output, with a line of JSON for each message.
    Stdout(SendSettings),
    /// An Amazon SQS queue.
    Sqs(ConnectionSettings),
    /// Workers that fetch their messages over HTTP.
    Pull(PullConfig),
}

pub(super) struct HttpConfig {
    connection: ConnectionSettings,
    /// The secret that signs requests: `env:NAME` or `file:PATH`.
    secret: Option<String>,
    /// How values are written into the headers of a request.
    pub(super) header_encoding: Option<HeaderEncoding>,
    /// Further headers of every request. Each value is `env:NAME` or `file:PATH`.
    headers: BTreeMap<String, String>,
    /// Whether the URL's host may resolve to a private address.
    allow_private: bool,
}

pub(super) struct RabbitmqConfig {
    connection: ConnectionSettings,
    /// The exchange to publish to. If it is empty, the topic names a queue.
    exchange: String,
}

pub(super) struct RedisConfig {
    connection: ConnectionSettings,
    /// The approximate maximum length of a stream. Unlimited if unset.
    keep: Option<u64>,
    /// How many replicas must confirm an entry before its message counts as delivered.
    replicas: u16,
}

pub(super) struct FileConfig {
    /// The output file, relative to the config file.
    path: Option<PathBuf>,
    pace: SendSettings,
}

pub(super) struct PullConfig {
    /// The secret that authenticates workers: `env:NAME` or `file:PATH`.
    secret: Option<String>,
}

/// The settings of every kind that is reached over the network.
pub(super) struct ConnectionSettings {
    /// The URL may be given as `env:NAME`.
    url: Option<String>,
    schemes: Schemes,
    /// The certificates of a private authority, in PEM; relative to the config file.
    ca_file: Option<PathBuf>,
    /// How long an attempt may take (10s).
    timeout: Option<Span>,
    pace: SendSettings,
}

/// What a kind's URLs look like.
#[derive(Clone, Copy)]
struct Schemes {
    /// The scheme that uses TLS.
    tls: &'static str,
    /// The default ports, without TLS and with it.
    ports: (u16, u16),
}

/// The settings of every kind that Sekali pushes messages to, which is all but `pull`.
#[derive(Clone, Copy)]
pub(super) struct SendSettings {
    /// The most messages in flight (16, or 256 for a broker).
    concurrency: Option<usize>,
    /// The most messages sent per second.
    per_second: Option<u32>,
}

/// A key of a destination, and what is wrong with its value.
pub(super) struct InvalidKey {
    pub(super) key: String,
    pub(super) problem: String,
}

impl InvalidKey {
    pub(super) fn new(key: &str, problem: impl Into<String>) -> Self {
        Self {
            key: key.to_owned(),
            problem: problem.into(),
        }
    }
}

impl DestinationTarget {
    /// Moves the keys of a kind out of `keys`.
    pub(super) fn take(kind: DestinationKind, keys: &mut DestinationConfig) -> Self {
        match kind {
            DestinationKind::App => Self::App(HttpConfig::take(keys)),
            DestinationKind::Http => Self::Http(HttpConfig {
                header_encoding: keys.header_encoding.take(),
                ..HttpConfig::take(keys)
            }),
            DestinationKind::Rabbitmq => Self::Rabbitmq(RabbitmqConfig {
                connection: ConnectionSettings::take(keys, "amqps", (5672, 5671)),
                exchange: keys.exchange.take().unwrap_or_default(),
            }),
            DestinationKind::Nats => {
                Self::Nats(ConnectionSettings::take(keys, "tls", (4222, 4222)))
            }
            DestinationKind::Redis => Self::Redis(RedisConfig {
                connection: ConnectionSettings::take(keys, "rediss", (6379, 6379)),
                keep: keys.keep.take(),
                replicas: keys.replicas.take().unwrap_or(0),
            }),
            DestinationKind::File => Self::File(FileConfig {
                path: keys.path.take(),
                pace: SendSettings::take(keys),
            }),
            DestinationKind::Stdout => Self::Stdout(SendSettings::take(keys)),
            DestinationKind::Sqs => Self::Sqs(ConnectionSettings::take(keys, "https", (80, 443))),
            DestinationKind::Pull => Self::Pull(PullConfig {
                secret: keys.secret.take(),
            }),
        }
    }

    /// Returns the host and port, if the destination is reached over the network.
    pub(super) fn address(&self, resolver: &Resolver) -> Option<String> {
        match self {
            Self::App(HttpConfig { connection, .. })
            | Self::Http(HttpConfig { connection, .. })
            | Self::Rabbitmq(RabbitmqConfig { connection, .. })
            | Self::Redis(RedisConfig { connection, .. })
            | Self::Nats(connection)
            | Self::Sqs(connection) => connection.address(resolver),
            Self::File(_) | Self::Stdout(_) | Self::Pull(_) => None,
        }
    }

    /// Validates the settings, reads the secrets and builds the destination.
    pub(super) fn destination(
        &self,
        id: &str,
        resolver: &Resolver,
        forwarder: &Arc<dyn Forwarder>,
    ) -> Result<Destination, InvalidKey> {
        match self {
            Self::App(http) => {
                http.destination(id, resolver, forwarder, |config, secret, forwarder| {
                    Handlers::new(id, config, &secret, forwarder, Clock::System)
                })
            }
            Self::Http(http) => {
                http.destination(id, resolver, forwarder, |config, secret, forwarder| {
                    let endpoint = Endpoint::new(config, secret, forwarder, Clock::System)?;
                    Ok(endpoint.with_header_encoding(http.header_encoding.unwrap_or_default()))
                })
            }
            Self::Rabbitmq(rabbitmq) => {
                rabbitmq
                    .connection
                    .broker(id, resolver, |url, ca, timeout| {
                        RabbitMq::new(url, &rabbitmq.exchange, ca, timeout)
                    })
            }
            Self::Nats(connection) => connection.broker(id, resolver, Nats::new),
            Self::Redis(redis) => redis.connection.broker(id, resolver, |url, ca, timeout| {
                Redis::new(url, redis.keep, redis.replicas, ca, timeout)
            }),
            Self::File(file) => file
                .pace
                .destination(id, JsonLines::to_file(file.path(resolver)?)),
            Self::Stdout(pace) => pace.destination(id, JsonLines::to_stdout()),
            #[cfg(feature = "sqs")]
            Self::Sqs(connection) => connection.broker(id, resolver, crate::destination::Sqs::new),
            #[cfg(not(feature = "sqs"))]
            Self::Sqs(_) => Err(InvalidKey::new(
                "kind",
                "this binary has no SQS; build it with: cargo install --locked --path crates/sekali-server --features sqs",
            )),
            Self::Pull(pull) => pull.token(resolver).map(|_| Destination::fetched(id)),
        }
    }
}

impl HttpConfig {
    fn take(keys: &mut DestinationConfig) -> Self {
        Self {
            connection: ConnectionSettings::take(keys, "https", (80, 443)),
            secret: keys.secret.take(),
            header_encoding: None,
            headers: keys.headers.take().unwrap_or_default(),
            allow_private: std::mem::take(&mut keys.allow_private),
        }
    }

    pub(super) fn headers(&self, resolver: &Resolver) -> Result<FixedHeaders, InvalidKey> {
        FixedHeaders::read(&self.headers, |reference| resolver.secret(reference))
            .map_err(|problem| InvalidKey::new("headers", problem))
    }

    /// Builds the destination. `publisher` gets the settings, the secret and the HTTP client.
    fn destination<P: Publisher + 'static>(
        &self,
        id: &str,
        resolver: &Resolver,
        forwarder: &Arc<dyn Forwarder>,
        publisher: impl FnOnce(&ForwardSettings, Vec<u8>, Arc<dyn Forwarder>) -> Result<P, Error>,
    ) -> Result<Destination, InvalidKey> {
        let timeout = self.connection.timeout()?;
        let forwarder = match self.connection.ca_file(resolver)? {
            Some(ca) => Arc::new(
                Applications::trusting(&ca.pem).map_err(|error| invalid("ca_file", error))?,
            ),
            None => forwarder.clone(),
        };
        let forwarder = self.headers(resolver)?.added_to(forwarder);

        let url = self.connection.url(resolver)?;
        let reference = self.secret.clone().ok_or_else(|| {
            InvalidKey::new("secret", "required to sign requests; write env:NAME")
        })?;
        let secret = resolver
            .secret(&reference)
            .map_err(|problem| InvalidKey::new("secret", problem))?;
        let forward = ForwardSettings {
            url,
            secret: reference,
            timeout,
            allow_private: self.allow_private,
            ..ForwardSettings::default()
        };

        let publisher = publisher(&forward, secret, forwarder).map_err(|error| {
            // A problem of the form "key: problem" names its key. Any other is attributed to `url`.
            let whole = invalid("url", error);
            match whole.problem.split_once(": ") {
                Some((key, problem)) => InvalidKey::new(key, problem),
                None => whole,
            }
        })?;
        self.connection.pace.destination(id, publisher)
    }
}

/// Attributes an error of the engine to one of the destination's keys.
fn invalid(key: &str, error: Error) -> InvalidKey {
    match error {
        Error::Config { problem, .. } => InvalidKey::new(key, problem),
        other => InvalidKey::new(key, other.to_string()),
    }
}

impl FileConfig {
    fn path(&self, resolver: &Resolver) -> Result<PathBuf, InvalidKey> {
        let path = self
            .path
            .as_ref()
            .map(|path| resolver.path(path))
            .ok_or_else(|| InvalidKey::new("path", "a file name is required"))?;
        // A bare file name refers to the current folder.
        match path.parent() {
            Some(parent) if parent != Path::new("") && !parent.is_dir() => Err(InvalidKey::new(
                "path",
                format!("there is no folder {}", parent.display()),
            )),
            _ => Ok(path),
        }
    }
}

impl PullConfig {
    /// Reads the workers' bearer token.
    pub(super) fn token(&self, resolver: &Resolver) -> Result<Vec<u8>, InvalidKey> {
        let invalid = |problem: &str| InvalidKey::new("secret", problem);
        let reference = self.secret.as_deref().ok_or_else(|| {
            invalid("required to authenticate workers that fetch messages; write env:NAME")
        })?;
        let token = resolver
            .secret(reference)
            .map_err(|problem| invalid(&problem))?;
        if token.len() < MIN_TOKEN_BYTES {
            return Err(invalid(
                "too short and could be guessed; generate one with: openssl rand -hex 32",
            ));
        }
        Ok(token)
    }
}

impl ConnectionSettings {
    fn take(keys: &mut DestinationConfig, tls: &'static str, ports: (u16, u16)) -> Self {
        Self {
            url: keys.url.take(),
            schemes: Schemes { tls, ports },
            ca_file: keys.ca_file.take(),
            timeout: keys.timeout.take(),
            pace: SendSettings::take(keys),
        }
    }

    fn url(&self, resolver: &Resolver) -> Result<String, InvalidKey> {
        let url = self
            .url
            .as_deref()
            .ok_or_else(|| InvalidKey::new("url", "a URL is required"))?;
        resolver
            .text(url)
            .map_err(|problem| InvalidKey::new("url", problem))
    }

    fn address(&self, resolver: &Resolver) -> Option<String> {
        let url: http::Uri = self.url(resolver).ok()?.parse().ok()?;
        let (plain, tls) = self.schemes.ports;
        let default_port = if url.scheme_str()? == self.schemes.tls {
            tls
        } else {
            plain
        };
        Some(format!(
            "{}:{}",
            url.host()?,
            url.port_u16().unwrap_or(default_port)
        ))
    }

    fn timeout(&self) -> Result<Option<Span>, InvalidKey> {
        match self.timeout {
            Some(Span(Duration::ZERO)) => Err(InvalidKey::new("timeout", "must be greater than 0")),
            timeout => Ok(timeout),
        }
    }

    fn ca_file(&self, resolver: &Resolver) -> Result<Option<CaFile>, InvalidKey> {
        let Some(path) = &self.ca_file else {
            return Ok(None);
        };
        let tls = format!("{}://", self.schemes.tls);
        if !self.url(resolver)?.starts_with(&tls) {
            return Err(InvalidKey::new(
                "ca_file",
                format!("the url does not use TLS; use {tls}"),
            ));
        }
        CaFile::read(resolver.path(path))
            .map(Some)
            .map_err(|problem| InvalidKey::new("ca_file", problem))
    }

    /// Builds a broker's destination.
    /// The URL may contain a password, so the errors of `connect` must not quote it.
    fn broker<P: Publisher + 'static>(
        &self,
        id: &str,
        resolver: &Resolver,
        connect: impl FnOnce(&str, Option<CaFile>, Duration) -> Result<P, String>,
    ) -> Result<Destination, InvalidKey> {
        let timeout = self.timeout()?.map_or(BROKER_TIMEOUT, Duration::from);
        let publisher = connect(&self.url(resolver)?, self.ca_file(resolver)?, timeout)
            .map_err(|problem| InvalidKey::new("url", problem))?;
        let pace = SendSettings {
            concurrency: self.pace.concurrency.or(Some(BROKER_CONCURRENCY)),
            ..self.pace
        };
        pace.destination(id, publisher)
    }
}

impl SendSettings {
    fn take(keys: &mut DestinationConfig) -> Self {
        Self {
            concurrency: keys.concurrency.take(),
            per_second: keys.per_second.take(),
        }
    }

    fn destination(
        self,
        id: &str,
        publisher: impl Publisher + 'static,
    ) -> Result<Destination, InvalidKey> {
        if self.concurrency == Some(0) {
            return Err(InvalidKey::new("concurrency", "must be at least 1"));
        }
        if self.per_second == Some(0) {
            return Err(InvalidKey::new("per_second", "must be at least 1"));
        }
        let defaults = Destination::new(id, Arc::new(publisher));
        Ok(Destination {
            concurrency: self.concurrency.unwrap_or(defaults.concurrency),
            per_second: self.per_second,
            ..defaults
        })
    }
}

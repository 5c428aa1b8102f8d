//! The `[[destination]]` tables, and the publishers built from them.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sekali::forward::{ForwardConfig, Forwarder, HeaderEncoding};
use sekali::outbox::{Edit, Endpoint, Publisher};
use sekali::receive::Applications;
use sekali::retry::Retry;
use sekali::source::{RetryConfig, Span};
use sekali::{Clock, Destination, Error, Result};
use serde::Deserialize;

use super::{Config, environment, resolve_secret};
use crate::body::without_private;
use crate::destination::{CaFile, JsonLines, Nats, RabbitMq, Redis};

/// The shortest secret of a pull destination.
const MIN_TOKEN_BYTES: usize = 16;

/// The kind of system that receives the messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DestinationKind {
    /// An HTTP endpoint.
    Http,
    /// A RabbitMQ exchange.
    Rabbitmq,
    /// NATS JetStream.
    Nats,
    /// Redis Streams.
    Redis,
    /// A file that gets a line of JSON for each message.
    File,
    /// Standard output, with a line of JSON for each message.
    Stdout,
    /// An Amazon SQS queue.
    Sqs,
    /// Workers that fetch their messages over HTTP.
    Pull,
}

/// Whether the messages of one entity are delivered in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MessageOrder {
    /// Messages are independent of each other.
    #[default]
    None,
    /// Each message waits for the entity's previous one.
    Entity,
}

/// How a dead letter affects the later messages of its entity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OnDead {
    /// They are delivered.
    #[default]
    Continue,
    /// They wait until an operator redrives or discards the dead letter.
    Block,
}

/// The settings of a destination.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DestinationConfig {
    /// The stable id, under which its messages are stored.
    pub(crate) id: String,
    pub(crate) kind: DestinationKind,
    /// The URL of an application or a broker. A broker's URL may be given as `env:NAME`.
    url: Option<String>,
    /// The secret that signs requests, or authenticates pull workers: `env:NAME` or `file:PATH`.
    secret: Option<String>,
    /// The RabbitMQ exchange to publish to. If unset, the topic names a queue.
    exchange: Option<String>,
    /// The approximate maximum length of a Redis stream. Unlimited if unset.
    keep: Option<u64>,
    /// How many Redis replicas must confirm an entry before its message counts as delivered (0).
    replicas: Option<u16>,
    /// The certificates of a private authority, in PEM; relative to the config file.
    ca_file: Option<PathBuf>,
    /// How values are written into the headers of a request.
    pub(super) header_encoding: Option<HeaderEncoding>,
    /// How long an attempt may take (10s).
    timeout: Option<Span>,
    /// Whether the URL's host may resolve to a private address.
    #[serde(default)]
    allow_private: bool,
    /// Whether the values at the paths in `admin.private` are removed from messages.
    #[serde(default)]
    hide_private: bool,
    /// The output file, relative to the config file.
    path: Option<PathBuf>,
    #[serde(default)]
    order: MessageOrder,
    #[serde(default)]
    on_dead: OnDead,
    #[serde(default)]
    retry: RetryConfig,
    /// The most messages in flight (16, or 256 for a broker).
    concurrency: Option<usize>,
    /// The most messages sent per second.
    per_second: Option<u32>,
}

impl DestinationConfig {
    /// Returns the destination's host and port, if it has a URL.
    pub(crate) fn address(&self) -> Option<String> {
        let url: http::Uri = self.url().ok()?.parse().ok()?;
        let default_port = match url.scheme_str()? {
            "https" => 443,
            "amqp" => 5672,
            "amqps" => 5671,
            "nats" | "tls" => 4222,
            "redis" | "rediss" => 6379,
            _ => 80,
        };
        let port = url.port_u16().unwrap_or(default_port);
        Some(format!("{}:{port}", url.host()?))
    }

    fn url(&self) -> Result<String> {
        let url = self
            .url
            .as_deref()
            .ok_or_else(|| self.error("url", "a URL is required"))?;
        match url.strip_prefix("env:") {
            Some(name) => environment(name)
                .ok_or_else(|| self.error("url", format!("the variable {name} is not set"))),
            None => Ok(url.to_owned()),
        }
    }

    fn ca_file(&self, config: &Config) -> Result<Option<CaFile>> {
        let Some(path) = &self.ca_file else {
            return Ok(None);
        };
        if !matches!(
            self.url()?.split_once("://"),
            Some(("https" | "amqps" | "tls" | "rediss", _))
        ) {
            let problem = "the url does not use TLS; use https://, amqps://, tls:// or rediss://";
            return Err(self.error("ca_file", problem));
        }
        CaFile::read(config.folder.join(path))
            .map(Some)
            .map_err(|problem| self.error("ca_file", problem))
    }

    fn error(&self, setting: &str, problem: impl Into<String>) -> Error {
        Error::config(format!("destination.{}.{setting}", self.id), problem)
    }

    fn build(&self, config: &Config, forwarder: &Arc<dyn Forwarder>) -> Result<Destination> {
        self.check()?;
        let ca = self.ca_file(config)?;
        let publisher: Arc<dyn Publisher> = match self.kind {
            DestinationKind::Pull => {
                self.token(config)?;
                return self.with_settings(Destination::fetched(&self.id), config);
            }
            DestinationKind::Http => {
                let forwarder = match ca {
                    Some(ca) => Arc::new(Applications::trusting(&ca.pem)?),
                    None => forwarder.clone(),
                };
                let encoding = self.header_encoding.unwrap_or_default();
                Arc::new(
                    self.endpoint(config, &forwarder)?
                        .with_header_encoding(encoding),
                )
            }
            DestinationKind::Rabbitmq => {
                let exchange = self.exchange.as_deref().unwrap_or_default();
                self.broker(|url, timeout| RabbitMq::new(url, exchange, ca, timeout))?
            }
            DestinationKind::Nats => self.broker(|url, timeout| Nats::new(url, ca, timeout))?,
            DestinationKind::Redis => {
                let replicas = self.replicas.unwrap_or(0);
                self.broker(|url, timeout| Redis::new(url, self.keep, replicas, ca, timeout))?
            }
            DestinationKind::Sqs => self.sqs(ca)?,
            DestinationKind::Stdout => Arc::new(JsonLines::to_stdout()),
            DestinationKind::File => {
                let path = self
                    .path
                    .as_ref()
                    .ok_or_else(|| self.error("path", "a file name is required"))?;
                let path = config.folder.join(path);
                // A bare file name refers to the current folder.
                let folder = path.parent().filter(|folder| *folder != Path::new(""));
                if let Some(folder) = folder.filter(|folder| !folder.is_dir()) {
                    let folder = folder.display();
                    return Err(self.error("path", format!("there is no folder {folder}")));
                }
                Arc::new(JsonLines::to_file(path))
            }
        };
        self.with_settings(Destination::new(&self.id, publisher), config)
    }

    fn with_settings(&self, defaults: Destination, config: &Config) -> Result<Destination> {
        let retry = &self.retry;
        Ok(Destination {
            edit: self.edit(config)?,
            in_order: self.order == MessageOrder::Entity,
            blocks_on_dead: self.on_dead == OnDead::Block,
            retry: Retry {
                base: retry.base.map_or(defaults.retry.base, Duration::from),
                cap: retry.cap.map_or(defaults.retry.cap, Duration::from),
                max_attempts: retry.max_attempts.unwrap_or(defaults.retry.max_attempts),
            },
            concurrency: self.concurrency.unwrap_or(if self.is_broker() {
                // Brokers confirm the messages in flight together.
                256
            } else {
                defaults.concurrency
            }),
            per_second: self.per_second,
            ..defaults
        })
    }

    /// Returns the function that removes private values, if `hide_private` is set.
    fn edit(&self, config: &Config) -> Result<Option<Edit>> {
        let private = config.private().to_vec();
        if !self.hide_private {
            return Ok(None);
        }
        if private.is_empty() {
            return Err(self.error(
                "hide_private",
                "admin.private is empty; list the paths to hide there",
            ));
        }
        Ok(Some(Arc::new(move |body| {
            without_private(&body, &private).into_owned().into()
        })))
    }

    fn check(&self) -> Result<()> {
        let is_http = self.kind == DestinationKind::Http;
        let is_pull = self.kind == DestinationKind::Pull;
        let misplaced = [
            ("url", self.url.is_some(), is_http || self.is_broker()),
            ("secret", self.secret.is_some(), is_http || is_pull),
            ("concurrency", self.concurrency.is_some(), !is_pull),
            ("per_second", self.per_second.is_some(), !is_pull),
            (
                "timeout",
                self.timeout.is_some(),
                is_http || self.is_broker(),
            ),
            (
                "exchange",
                self.exchange.is_some(),
                self.kind == DestinationKind::Rabbitmq,
            ),
            (
                "keep",
                self.keep.is_some(),
                self.kind == DestinationKind::Redis,
            ),
            (
                "replicas",
                self.replicas.is_some(),
                self.kind == DestinationKind::Redis,
            ),
            (
                "ca_file",
                self.ca_file.is_some(),
                is_http || self.is_broker(),
            ),
            ("header_encoding", self.header_encoding.is_some(), is_http),
            ("allow_private", self.allow_private, is_http),
            (
                "path",
                self.path.is_some(),
                self.kind == DestinationKind::File,
            ),
        ];
        let misplaced = misplaced
            .iter()
            .find(|(_, is_set, belongs)| *is_set && !belongs);
        if let Some((name, ..)) = misplaced {
            return Err(self.error(name, "a destination of this kind has no such setting"));
        }
        if self.on_dead == OnDead::Block && self.order == MessageOrder::None {
            return Err(self.error("on_dead", "\"block\" requires order = \"entity\""));
        }
        if self.timeout.is_some_and(|timeout| timeout.0.is_zero()) {
            return Err(self.error("timeout", "must be greater than 0"));
        }
        for (name, number) in [
            ("concurrency", self.concurrency),
            ("per_second", self.per_second.map(|most| most as usize)),
        ] {
            if number == Some(0) {
                return Err(self.error(name, "must be at least 1"));
            }
        }
        Ok(())
    }

    fn is_broker(&self) -> bool {
        use DestinationKind::{Nats, Rabbitmq, Redis, Sqs};
        matches!(self.kind, Rabbitmq | Nats | Redis | Sqs)
    }

    #[cfg(feature = "sqs")]
    fn sqs(&self, ca: Option<CaFile>) -> Result<Arc<dyn Publisher>> {
        self.broker(|url, timeout| crate::destination::Sqs::new(url, ca, timeout))
    }

    #[cfg(not(feature = "sqs"))]
    fn sqs(&self, _: Option<CaFile>) -> Result<Arc<dyn Publisher>> {
        let problem = "this binary has no SQS; build it with: cargo install --locked --path crates/sekali-server --features sqs";
        Err(self.error("kind", problem))
    }

    /// Builds a broker's publisher. The URL may contain a password, so errors must not quote it.
    fn broker<O: Publisher + 'static>(
        &self,
        make: impl FnOnce(&str, Duration) -> Result<O, String>,
    ) -> Result<Arc<dyn Publisher>> {
        let url = self.url()?;
        let timeout = self.timeout.map_or(Duration::from_secs(10), Duration::from);
        let publisher = make(&url, timeout).map_err(|problem| self.error("url", problem))?;
        Ok(Arc::new(publisher))
    }

    /// Reads the bearer token of a pull destination.
    fn token(&self, config: &Config) -> Result<Vec<u8>> {
        let reference = self.secret.as_deref().ok_or_else(|| {
            let problem = "required to authenticate workers that fetch messages; write env:NAME";
            self.error("secret", problem)
        })?;
        let token = resolve_secret(reference, &config.folder)
            .map_err(|problem| self.error("secret", problem))?;
        match token.len() {
            MIN_TOKEN_BYTES.. => Ok(token),
            _ => Err(self.error(
                "secret",
                "too short and could be guessed; generate one with: openssl rand -hex 32",
            )),
        }
    }

    fn endpoint(&self, config: &Config, forwarder: &Arc<dyn Forwarder>) -> Result<Endpoint> {
        let url = self
            .url
            .clone()
            .ok_or_else(|| self.error("url", "a URL is required"))?;
        let reference = self
            .secret
            .clone()
            .ok_or_else(|| self.error("secret", "required to sign requests; write env:NAME"))?;
        let secret = resolve_secret(&reference, &config.folder)
            .map_err(|problem| self.error("secret", problem))?;
        let forward = ForwardConfig {
            url,
            secret: reference,
            timeout: self.timeout,
            allow_private: self.allow_private,
        };
        Endpoint::new(&forward, secret, forwarder.clone(), Clock::System).map_err(|error| {
            match error {
                Error::Config { problem, .. } => {
                    let (setting, problem) = problem.split_once(": ").unwrap_or(("url", &problem));
                    self.error(setting, problem)
                }
                other => other,
            }
        })
    }
}

impl Config {
    /// Returns the bearer tokens of the pull destinations, by id.
    pub(crate) fn pull_tokens(&self) -> Result<HashMap<String, Vec<u8>>> {
        let fetched = self
            .destination
            .iter()
            .filter(|destination| destination.kind == DestinationKind::Pull);
        let token = |destination: &DestinationConfig| {
            Ok((destination.id.clone(), destination.token(self)?))
        };
        fetched.map(token).collect()
    }

    /// Validates and builds the destinations, and reads their secrets.
    pub(crate) fn destinations(
        &self,
        forwarder: &Arc<dyn Forwarder>,
    ) -> anyhow::Result<Vec<Destination>> {
        for (index, destination) in self.destination.iter().enumerate() {
            let id = &destination.id;
            let is_known = self.destination[..index]
                .iter()
                .any(|other| other.id == *id);
            let problem = match id.len() {
                _ if is_known => format!("{id} is used twice"),
                1..=255 => continue,
                _ => "must be 1 to 255 bytes long".to_owned(),
            };
            return Err(self.placed(destination.error("id", problem)).into());
        }
        self.destination
            .iter()
            .map(|destination| destination.build(self, forwarder))
            .collect::<Result<Vec<_>>>()
            .map_err(|error| self.placed(error).into())
    }
}

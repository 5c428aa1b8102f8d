//! Destinations as they stand in the config file, and what sends to them.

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

/// The shortest secret that workers may show.
const MIN_TOKEN_BYTES: usize = 16;

/// What a destination is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DestinationKind {
    /// An application behind an address.
    Http,
    /// An exchange of RabbitMQ.
    Rabbitmq,
    /// Streams of NATS JetStream.
    Nats,
    /// Streams of Redis.
    Redis,
    /// A file that gets a line of JSON for each message.
    File,
    /// The same on standard output.
    Stdout,
    /// A queue of Amazon SQS.
    Sqs,
    /// Workers that fetch their messages over HTTP.
    Pull,
}

/// Whether messages about one entity go one after the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MessageOrder {
    /// They go as they come.
    #[default]
    None,
    /// Each waits for the one before it.
    Entity,
}

/// What becomes of the messages behind one that was given up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OnDead {
    /// They go.
    #[default]
    Continue,
    /// They wait until a person turned to it.
    Block,
}

/// The settings of a destination.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DestinationConfig {
    /// The stable id: the key of the messages that wait for it.
    pub(crate) id: String,
    /// What it is.
    pub(crate) kind: DestinationKind,
    /// The address of an application or a broker; that of a broker may stand in a variable, `env:NAME`.
    url: Option<String>,
    /// The secret that requests are signed with, or that workers show: `env:NAME` or `file:PATH`.
    secret: Option<String>,
    /// The exchange of RabbitMQ that messages are published to; without it the topic names a queue.
    exchange: Option<String>,
    /// How many entries a stream of Redis keeps, about; all of them without.
    keep: Option<u64>,
    /// How many replicas of Redis must have an entry before its message is done (0).
    replicas: Option<u16>,
    /// The certificates of a private authority, in PEM; relative to the config file.
    ca_file: Option<PathBuf>,
    /// How values are written into the headers of a request.
    pub(super) header_encoding: Option<HeaderEncoding>,
    /// How long an attempt may take (10s).
    timeout: Option<Span>,
    /// Whether the name in the address may lead to a private network.
    #[serde(default)]
    allow_private: bool,
    /// Whether the values of private places (`admin.private`) are left out of what it gets.
    #[serde(default)]
    hide_private: bool,
    /// The file; relative to the config file.
    path: Option<PathBuf>,
    /// Whether messages about one entity go one after the other.
    #[serde(default)]
    order: MessageOrder,
    /// What becomes of the messages behind one that was given up.
    #[serde(default)]
    on_dead: OnDead,
    /// How failed attempts are repeated.
    #[serde(default)]
    retry: RetryConfig,
    /// How many messages are on their way at once (16).
    concurrency: Option<usize>,
    /// How many are sent in a second at most.
    per_second: Option<u32>,
}

impl DestinationConfig {
    /// Returns the host and port that it is reached at, where it has any.
    pub(crate) fn address(&self) -> Option<String> {
        let url: http::Uri = self.url().ok()?.parse().ok()?;
        let usual_port = match url.scheme_str()? {
            "https" => 443,
            "amqp" => 5672,
            "amqps" => 5671,
            "nats" | "tls" => 4222,
            "redis" | "rediss" => 6379,
            _ => 80,
        };
        let port = url.port_u16().unwrap_or(usual_port);
        Some(format!("{}:{port}", url.host()?))
    }

    fn url(&self) -> Result<String> {
        let url = self
            .url
            .as_deref()
            .ok_or_else(|| self.error("url", "the address is missing"))?;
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
            let problem =
                "the url does not ask for TLS; use https://, amqps://, tls:// or rediss://";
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
        let outlet: Arc<dyn Publisher> = match self.kind {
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
                let path = self.path.as_ref();
                let path = path.ok_or_else(|| self.error("path", "write the name of the file"))?;
                let path = config.folder.join(path);
                // A bare name is a file of the present folder.
                let folder = path.parent().filter(|folder| *folder != Path::new(""));
                if let Some(folder) = folder.filter(|folder| !folder.is_dir()) {
                    let folder = folder.display();
                    return Err(self.error("path", format!("there is no folder {folder}")));
                }
                Arc::new(JsonLines::to_file(path))
            }
        };
        self.with_settings(Destination::new(&self.id, outlet), config)
    }

    fn with_settings(&self, usual: Destination, config: &Config) -> Result<Destination> {
        let retry = &self.retry;
        Ok(Destination {
            edit: self.edit(config)?,
            in_order: self.order == MessageOrder::Entity,
            blocks_on_dead: self.on_dead == OnDead::Block,
            retry: Retry {
                base: retry.base.map_or(usual.retry.base, Duration::from),
                cap: retry.cap.map_or(usual.retry.cap, Duration::from),
                max_attempts: retry.max_attempts.unwrap_or(usual.retry.max_attempts),
            },
            concurrency: self.concurrency.unwrap_or(if self.is_broker() {
                // What is under way together is confirmed together.
                256
            } else {
                usual.concurrency
            }),
            per_second: self.per_second,
            ..usual
        })
    }

    /// Returns what leaves private values out, where that is wanted.
    fn edit(&self, config: &Config) -> Result<Option<Edit>> {
        let private = config.private().to_vec();
        match self.hide_private {
            false => Ok(None),
            true if private.is_empty() => {
                Err(self.error("hide_private", "admin.private names no place"))
            }
            true => Ok(Some(Arc::new(move |body| {
                without_private(&body, &private).into_owned().into()
            }))),
        }
    }

    fn check(&self) -> Result<()> {
        let is_http = self.kind == DestinationKind::Http;
        let is_fetched = self.kind == DestinationKind::Pull;
        let foreign = [
            ("url", self.url.is_some(), is_http || self.is_broker()),
            ("secret", self.secret.is_some(), is_http || is_fetched),
            ("concurrency", self.concurrency.is_some(), !is_fetched),
            ("per_second", self.per_second.is_some(), !is_fetched),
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
        let foreign = foreign
            .iter()
            .find(|(_, is_set, belongs)| *is_set && !belongs);
        if let Some((name, ..)) = foreign {
            return Err(self.error(name, "a destination of this kind has no such setting"));
        }
        if self.on_dead == OnDead::Block && self.order == MessageOrder::None {
            return Err(self.error("on_dead", "without order = \"entity\" nothing is behind it"));
        }
        if self.timeout.is_some_and(|timeout| timeout.0.is_zero()) {
            return Err(self.error("timeout", "0 would end every attempt"));
        }
        for (name, number) in [
            ("concurrency", self.concurrency),
            ("per_second", self.per_second.map(|most| most as usize)),
        ] {
            if number == Some(0) {
                return Err(self.error(name, "write 1 or more"));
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

    /// Makes what sends to a broker, whose address may hold a password and is in no message.
    fn broker<O: Publisher + 'static>(
        &self,
        make: impl FnOnce(&str, Duration) -> Result<O, String>,
    ) -> Result<Arc<dyn Publisher>> {
        let url = self.url()?;
        let timeout = self.timeout.map_or(Duration::from_secs(10), Duration::from);
        let made = make(&url, timeout).map_err(|problem| self.error("url", problem))?;
        Ok(Arc::new(made))
    }

    /// Reads what workers show to fetch messages.
    fn token(&self, config: &Config) -> Result<Vec<u8>> {
        let reference = self.secret.as_deref().ok_or_else(|| {
            let problem = "it is missing; whoever fetches messages shows it, write env:NAME";
            self.error("secret", problem)
        })?;
        let token = resolve_secret(reference, &config.folder)
            .map_err(|problem| self.error("secret", problem))?;
        match token.len() {
            MIN_TOKEN_BYTES.. => Ok(token),
            _ => Err(self.error(
                "secret",
                "it is short enough to be guessed; make one by: openssl rand -hex 32",
            )),
        }
    }

    fn endpoint(&self, config: &Config, forwarder: &Arc<dyn Forwarder>) -> Result<Endpoint> {
        let url = self.url.clone();
        let url = url.ok_or_else(|| self.error("url", "the address is missing"))?;
        let reference = self.secret.clone().ok_or_else(|| {
            self.error(
                "secret",
                "it is missing; requests are signed, write env:NAME",
            )
        })?;
        let secret = resolve_secret(&reference, &config.folder);
        let secret = secret.map_err(|problem| self.error("secret", problem))?;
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
    /// Returns what workers show to fetch the messages of destinations, by the ids of these.
    pub(crate) fn pull_tokens(&self) -> Result<HashMap<String, Vec<u8>>> {
        let fetched = self
            .destination
            .iter()
            .filter(|of| of.kind == DestinationKind::Pull);
        let token = |of: &DestinationConfig| Ok((of.id.clone(), of.token(self)?));
        fetched.map(token).collect()
    }

    /// Checks the destinations and makes them, secrets included.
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
                _ => "write 1 to 255 bytes".to_owned(),
            };
            return Err(self.placed(destination.error("id", problem)).into());
        }
        self.destination
            .iter()
            .map(|of| of.build(self, forwarder))
            .collect::<Result<Vec<_>>>()
            .map_err(|error| self.placed(error).into())
    }
}

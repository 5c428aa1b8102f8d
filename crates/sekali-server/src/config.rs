//! The configuration: a TOML file, secrets from the environment or from files, checked once at the start.
//!
//! The only file that reads the environment. A key that is not known is refused with its line and the nearest key that
//! is, so that a typing error never switches a protection off in silence.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use sekali::effect::FilterSandbox;
use sekali::lock::Lock;
use sekali::receive::{KeyOptions, PublicUrl, ReceiverOptions};
use sekali::source::{Addresses, RateLimit, Span};
use sekali::{Error, Limits, Source, SourceSettings, Sources};
use sekali_verify::Pointer;
use serde::Deserialize;

mod admin;
mod alerts;
mod destination;
mod explain;
pub(crate) mod files;
mod keys;
mod lock;
mod metrics;
mod place;
mod reload;
mod retention;
mod store;
mod tls;
mod trace;
mod units;
mod warnings;

pub(crate) use admin::AdminConfig;
pub(crate) use alerts::{ALERTS, AlertsConfig};
pub(crate) use destination::DestinationConfig;
use explain::explain;
pub(crate) use keys::KeysConfig;
pub(crate) use lock::LockConfig;
use metrics::MetricsConfig;
use place::line_of;
pub(crate) use retention::RetentionConfig;
pub(crate) use store::StoreConfig;
pub(crate) use tls::TlsConfig;
pub(crate) use trace::{TraceConfig, TraceFormat};
pub(crate) use units::{Keep, Size};
use warnings::CheckConfig;

/// The file that is read unless another is named.
pub(crate) const DEFAULT_FILE: &str = "sekali.toml";

/// What `sekali init` writes.
pub(crate) const TEMPLATE: &str = include_str!("config.default.toml");

/// How requests are taken in.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ServerConfig {
    /// Where webhooks are received.
    pub(crate) listen: SocketAddr,
    /// Where metrics are shown; not for the public.
    pub(crate) internal_listen: Option<SocketAddr>,
    /// Under which address senders know the receiver, where that is fixed.
    pub(crate) public_url: Option<PublicUrl>,
    /// Whose word counts about who sent a request, and where to.
    pub(crate) trusted_proxies: Addresses,
    /// The largest body. Without it, 5 MiB or what a source's provider sends at most.
    pub(crate) max_body: Option<Size>,
    /// How long a body may take to arrive.
    pub(crate) body_timeout: Span,
    /// How long the head of a request may take to arrive.
    pub(crate) header_timeout: Span,
    /// The largest head of a request: its first line and all headers.
    pub(crate) max_head: Size,
    /// How many connections are open at once; one more waits.
    pub(crate) max_connections: usize,
    /// How many bytes of bodies and large heads are held at once.
    pub(crate) max_in_flight: Size,
    /// How long a delivery may wait for the store before it is answered 503.
    pub(crate) answer_within: Span,
    /// How long the end may take.
    pub(crate) drain: Span,
    /// How many deliveries with a wrong signature an address may send before they are only answered 429.
    pub(crate) unverified_rate: RateLimit,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 8686)),
            internal_listen: Some(SocketAddr::from(([127, 0, 0, 1], 8687))),
            public_url: None,
            trusted_proxies: Addresses::default(),
            max_body: None,
            body_timeout: Span(Duration::from_secs(10)),
            header_timeout: Span(Duration::from_secs(10)),
            max_head: Size(32 << 10),
            max_connections: 4096,
            max_in_flight: Size(64 << 20),
            answer_within: Span(Duration::from_secs(10)),
            drain: Span(Duration::from_secs(20)),
            unverified_rate: RateLimit {
                per_second: 50,
                burst: Some(200),
            },
        }
    }
}

/// How events are applied.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WorkerConfig {
    /// How many workers apply events (2); with 0 the process only receives.
    pub(crate) count: Option<usize>,
    /// How long a claim holds without being renewed (30s).
    pub(crate) lease: Option<Span>,
    /// After how long an apply transaction gives way to waiting deliveries (20ms).
    pub(crate) apply_budget: Option<Span>,
    /// After how long the statements of one event are interrupted (1s).
    pub(crate) effect_timeout: Option<Span>,
    /// How long one jq filter may take for one event (2s).
    filter_timeout: Option<Span>,
    /// How much memory it may take (512MiB).
    filter_memory: Option<Size>,
}

impl WorkerConfig {
    pub(crate) fn filter_sandbox(&self) -> FilterSandbox {
        let mut sandbox = FilterSandbox::default();
        sandbox.timeout = self.filter_timeout.map_or(sandbox.timeout, Into::into);
        sandbox.memory = self.filter_memory.map_or(sandbox.memory, |size| size.0);
        sandbox
    }
}

/// How log lines look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LogFormat {
    /// For a person.
    #[default]
    Human,
    /// One JSON object a line.
    Json,
}

/// What is logged.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct LogConfig {
    /// How lines look.
    pub(crate) format: LogFormat,
    /// `error`, `warn`, `info`, `debug`, or directives such as `info,sekali=debug`.
    pub(crate) level: Option<String>,
}

/// The whole configuration.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Config {
    /// How requests are taken in.
    pub(crate) server: ServerConfig,
    /// Where events are stored.
    pub(crate) store: StoreConfig,
    /// How events are applied.
    pub(crate) worker: WorkerConfig,
    /// How long things are kept.
    pub(crate) retention: RetentionConfig,
    /// How keys of senders are fetched.
    pub(crate) keys: KeysConfig,
    /// The lock in Redis, where there is one.
    pub(crate) lock: Option<LockConfig>,
    /// What proves this receiver to those who connect; without it a proxy does.
    pub(crate) tls: Option<TlsConfig>,
    /// The console and the API; without it there are none.
    pub(crate) admin: Option<AdminConfig>,
    /// What people hear of by themselves; without it nothing is told.
    pub(crate) alerts: Option<AlertsConfig>,
    /// Which warnings are accepted.
    pub(crate) check: CheckConfig,
    /// What is logged.
    pub(crate) log: LogConfig,
    /// What `/metrics` shows.
    pub(crate) metrics: MetricsConfig,
    /// Where traces are sent; without it there are none.
    pub(crate) trace: Option<TraceConfig>,
    /// Sources that are not configured any more, although events of theirs may be pending.
    pub(crate) retired: Vec<String>,
    /// The senders.
    pub(crate) source: Vec<SourceSettings>,
    /// Where events are handed on to.
    pub(crate) destination: Vec<DestinationConfig>,
    /// Where the file stands; paths in it are relative to this.
    #[serde(skip)]
    pub(crate) folder: PathBuf,
    /// Its name and its text, to tell where a setting stands.
    #[serde(skip)]
    file: (String, String),
    /// The text by which the process began, where that is another one.
    #[serde(skip)]
    begun: Option<String>,
}

impl Config {
    /// Reads a config file; without one it says how to get one.
    pub(crate) fn load(path: Option<&Path>) -> anyhow::Result<Self> {
        let path = path.unwrap_or(Path::new(DEFAULT_FILE));
        let text = match files::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => bail!(
                "there is no config file {}\n  `sekali init` writes one with comments, `--config FILE` names another, \
                 `sekali demo` shows everything without one",
                path.display()
            ),
            Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                bail!(
                    "{} is not UTF-8; save it as UTF-8, not as UTF-16 or ANSI",
                    path.display()
                )
            }
            Err(error) => {
                return Err(error).with_context(|| format!("could not read {}", path.display()));
            }
        };
        let mut config = Self::parse(&text, &path.display().to_string())?;
        config.folder = path.parent().unwrap_or(Path::new("")).to_owned();
        Ok(config)
    }

    /// Reads the text of a config file.
    pub(crate) fn parse(text: &str, name: &str) -> anyhow::Result<Self> {
        let mut config: Self =
            toml::from_str(text).map_err(|error| anyhow::anyhow!(explain(&error, text, name)))?;
        config.file = (name.to_owned(), text.to_owned());
        config.check()?;
        Ok(config)
    }

    /// Returns whether the file had no bytes at all.
    pub(crate) fn is_empty(&self) -> bool {
        self.file.1.is_empty()
    }

    /// Makes this the configuration of a process that has another one, and lists what can only change with its next start.
    pub(crate) fn after(mut self, former: &Self) -> (Self, Vec<&'static str>) {
        let begun = former.begun.as_ref().unwrap_or(&former.file.1);
        let left = reload::left(&self.file.1, begun);
        self.begun = Some(begun.clone());
        // Its sessions at the database were opened for that, and its listeners for these.
        self.worker.lease = former.worker.lease;
        self.server.drain = former.server.drain;
        self.tls.clone_from(&former.tls);
        (self, left)
    }

    /// Has an error about a setting say the line in which that stands.
    pub(crate) fn placed(&self, error: Error) -> Error {
        let (name, text) = &self.file;
        match error {
            Error::Config { field, problem } => {
                let field = field
                    .strip_prefix(&format!("source.{ALERTS}."))
                    .filter(|_| self.alerts.is_some())
                    .map_or(field.clone(), |rest| format!("alerts.{rest}"));
                let line = line_of(text, &field);
                let place = line.map_or_else(String::new, |line| format!("{name}:{line}: "));
                Error::config(format!("{place}{field}"), problem)
            }
            other => other,
        }
    }

    fn check(&self) -> anyhow::Result<()> {
        self.check_retention()?;
        if self.server.max_head.0 < 8 << 10 {
            bail!("server.max_head: write 8KiB or more");
        }
        let sandbox = self.worker.filter_sandbox();
        if sandbox.timeout.is_zero() {
            bail!("worker.filter_timeout: 0 would end every filter");
        }
        if sandbox.memory < 128 << 20 {
            bail!("worker.filter_memory: write 128MiB or more");
        }
        if self.server.max_connections == 0 {
            bail!("server.max_connections: at least one connection is needed");
        }
        Ok(())
    }

    /// Checks the sources and makes them, secrets included.
    pub(crate) fn sources(&self) -> anyhow::Result<Sources> {
        let resolve = |reference: &str| resolve_secret(reference, &self.folder);
        let sources = self.source.iter().map(|source| {
            let source = Source::new(source.clone(), &resolve)?.hiding(self.private().to_vec());
            Ok(if self.server.max_body.is_some() {
                source
            } else {
                source.with_provider_max_body()
            })
        });
        sources
            .chain(self.alerts_source().transpose())
            .collect::<Result<_, _>>()
            .and_then(Sources::new)
            .map_err(|error| self.placed(error).into())
    }

    /// Lists the places in bodies whose values nobody sees.
    pub(crate) fn private(&self) -> &[Pointer] {
        self.admin.as_ref().map_or(&[], |admin| &admin.private)
    }

    /// Returns the largest body of a source that has no limit of its own.
    fn max_body(&self) -> usize {
        self.server
            .max_body
            .map_or(ReceiverOptions::default().max_body, |size| size.0)
    }

    /// Returns what is taken from whom.
    pub(crate) fn receiver(&self, lock: Option<Lock>) -> anyhow::Result<ReceiverOptions> {
        let (server, keys) = (&self.server, &self.keys);
        Ok(ReceiverOptions {
            public_url: server.public_url.clone(),
            trusted_proxies: server.trusted_proxies.clone(),
            max_body: self.max_body(),
            body_timeout: server.body_timeout.into(),
            max_in_flight: server.max_in_flight.0,
            answer_within: server.answer_within.into(),
            unverified_rate: server.unverified_rate,
            keys: KeyOptions {
                keep: keys.keep.into(),
                refresh: keys.refresh.into(),
                timeout: keys.timeout.into(),
                further_roots: self.further_roots()?,
                allow_private: keys.allow_private,
            },
            lock,
        })
    }

    /// Reads the further root certificates, where there are any.
    fn further_roots(&self) -> anyhow::Result<Option<Vec<u8>>> {
        let Some(path) = &self.keys.ca_file else {
            return Ok(None);
        };
        let path = self.folder.join(path);
        files::read(&path)
            .with_context(|| format!("keys.ca_file: could not read {}", path.display()))
            .map(Some)
    }

    /// Returns the engine's limits.
    pub(crate) fn limits(&self) -> Limits {
        let (worker, default) = (&self.worker, Limits::default());
        Limits {
            lease: worker.lease.map_or(default.lease, Into::into),
            apply_budget: worker.apply_budget.map_or(default.apply_budget, Into::into),
            effect_timeout: worker
                .effect_timeout
                .map_or(default.effect_timeout, Into::into),
            ..default
        }
    }
}

/// Turns `env:NAME` or `file:PATH` into the secret it stands for.
pub(crate) fn resolve_secret(reference: &str, folder: &Path) -> Result<Vec<u8>, String> {
    if let Some(name) = reference.strip_prefix("env:") {
        return environment(name)
            .map(String::into_bytes)
            .ok_or_else(|| format!("the variable {name} is not set"));
    }
    if let Some(path) = reference.strip_prefix("file:") {
        let path = folder.join(path);
        let mut secret = files::read(&path)
            .map_err(|error| format!("could not read {}: {error}", path.display()))?;
        // Editors and most commands end a file with a line end, which is no part of what it holds.
        if let Some(last) = secret.iter().rposition(|byte| !b"\r\n".contains(byte)) {
            secret.truncate(last + 1);
        }
        return Ok(secret);
    }
    Err("a secret stands in the environment (\"env:NAME\") or in a file (\"file:PATH\"), never in the config file".into())
}

/// Reads a variable of the environment.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the file that reads the environment"
)]
pub(crate) fn environment(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(text: &str) -> String {
        Config::parse(text, "sekali.toml").unwrap_err().to_string()
    }

    #[test]
    fn an_unknown_key_is_refused_with_its_line_and_the_nearest_key() {
        let text = "[server]\nlisten = \"127.0.0.1:1\"\nmax_bodi = \"5MiB\"\n";
        assert_eq!(
            problem(text),
            "sekali.toml:3: the key `max_bodi` is unknown; did you mean `max_body`?"
        );
        let text = "[[source]]\nid = \"a\"\nunsinged = true\n";
        assert_eq!(
            problem(text),
            "sekali.toml:3: the key `unsinged` is unknown; did you mean `unsigned`?"
        );
        let text = "[[source]]\nid = \"a\"\nunsigned = true\nequal_version = \"tiebreak\"\n";
        assert_eq!(
            problem(text),
            "sekali.toml:4: the value `tiebreak` is unknown; did you mean `tie_break`?"
        );
    }

    #[test]
    fn secrets_never_stand_in_the_file() {
        let config = "[[source]]\nid = \"a\"\nscheme = \"timestamped\"\nsecrets = [\"not-a-real-secret\"]\n[source.map]\nevent_id = \"/id\"\n";
        let error = Config::parse(config, "x").unwrap().sources().unwrap_err();
        assert!(sekali::chain(&*error).contains("env:NAME"), "{error}");
        assert!(!sekali::chain(&*error).contains("not-a-real-secret"));
    }

    #[test]
    fn the_lines_of_the_template_are_valid_without_their_marks() {
        assert_every_key_is_read(TEMPLATE);
    }

    #[test]
    fn every_key_of_the_last_release_is_still_read() {
        assert_every_key_is_read(include_str!("../../../fixtures/released/every-key.toml"));
    }

    fn assert_every_key_is_read(template: &str) {
        let is_setting =
            |line: &str| line.starts_with("# ") && line.contains(" = ") && !line.contains("{ from");
        let text: Vec<&str> = template
            .lines()
            .map(|line| {
                if is_setting(line) || line.starts_with("# [") {
                    line.trim_start_matches("# ")
                } else {
                    line
                }
            })
            .collect();
        let config = Config::parse(&text.join("\n"), "template").unwrap();
        assert_eq!(config.source.len(), 1);
        assert_eq!(
            config.retention.payloads,
            RetentionConfig::default().payloads
        );
        assert_eq!(config.limits(), Limits::default());
    }

    #[test]
    fn the_template_is_valid() {
        let config = Config::parse(TEMPLATE, "template").unwrap();
        assert_eq!(config.server.listen, ServerConfig::default().listen);
    }

    #[test]
    fn sizes_have_units() {
        assert_eq!("5MiB".parse(), Ok(Size(5 << 20)));
        assert_eq!("10".parse(), Ok(Size(10)));
        for text in ["", "0", "5MB", "-1", "1.5MiB", "99999999999999999999GiB"] {
            assert!(text.parse::<Size>().is_err(), "{text}");
        }
    }
}

//! The `[[destination]]` tables, and the destinations built from them.
//! [`target`] has what depends on the kind.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use sekali_db::error::{Error, Result};
use sekali_model::retry::Retry;
use sekali_sources::RetryConfig;
use sekali_sources::forward::{Forwarder, HeaderEncoding};
use sekali_sources::outbox::{Destination, Edit};
use sekali_status::display::body::without_private;
use sekali_verify::{Preset, Span};
use serde::Deserialize;

use super::Config;

mod target;

use target::{DestinationKind, DestinationTarget, InvalidKey};

/// Whether the messages of one entity are delivered in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MessageOrder {
    /// Messages are independent of each other.
    None,
    /// Each message waits for the entity's previous one.
    Entity,
}

/// How a dead letter affects the later messages of its entity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OnDead {
    /// They are delivered.
    #[default]
    Continue,
    /// They wait until an operator redrives or discards the dead letter.
    Block,
}

/// A `[[destination]]` table as it is written.
/// It is flat, so that the parser can name the line of every wrong key.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DestinationConfig {
    /// The stable id, under which its messages are stored.
    pub id: String,
    kind: DestinationKind,
    /// Whether the values at the paths in `admin.private` are removed from messages.
    #[serde(default)]
    hide_private: bool,
    order: Option<MessageOrder>,
    #[serde(default)]
    on_dead: OnDead,
    #[serde(default)]
    retry: RetryConfig,
    // Only some kinds of destination have the keys below. The types in `target` document them.
    url: Option<String>,
    secret: Option<String>,
    concurrency: Option<usize>,
    per_second: Option<u32>,
    timeout: Option<Span>,
    exchange: Option<String>,
    keep: Option<u64>,
    replicas: Option<u16>,
    ca_file: Option<PathBuf>,
    header_encoding: Option<HeaderEncoding>,
    headers: Option<BTreeMap<String, String>>,
    #[serde(default)]
    allow_private: bool,
    path: Option<PathBuf>,
}

impl DestinationConfig {
    /// Returns the destination's host and port, if it has a URL.
    pub fn address(&self, config: &Config) -> Option<String> {
        self.target().ok()?.address(&config.resolver)
    }

    /// Returns the URL, if it has one. It may contain a password.
    pub(super) fn url(&self, config: &Config) -> Option<String> {
        config.resolver.text(self.url.as_ref()?).ok()
    }

    /// Fails if the values of the destination's `headers` cannot be read.
    pub fn check_headers(&self, config: &Config) -> Result<()> {
        if let Ok(DestinationTarget::App(http) | DestinationTarget::Http(http)) = self.target() {
            http.headers(&config.resolver)
                .map_err(|invalid| self.error(invalid))?;
        }
        Ok(())
    }

    /// Returns whether each entity's messages are sent in order. An application's library orders
    /// events itself.
    fn is_in_order(&self) -> bool {
        match self.order {
            Some(order) => order == MessageOrder::Entity,
            None => !matches!(self.kind, DestinationKind::App),
        }
    }

    /// Returns whether its `kind` is `http`.
    pub(crate) fn is_http(&self) -> bool {
        matches!(self.kind, DestinationKind::Http)
    }

    /// Returns the settings of the destination's kind.
    /// Fails if a key is set that this kind does not have.
    fn target(&self) -> Result<DestinationTarget, InvalidKey> {
        let mut rest = self.clone();
        let target = DestinationTarget::take(self.kind, &mut rest);
        match rest.first_kind_key() {
            Some(key) => Err(InvalidKey::new(
                key,
                "a destination of this kind has no such setting",
            )),
            None => Ok(target),
        }
    }

    /// Returns the name of the first key that is set, among those that only some kinds have.
    fn first_kind_key(&self) -> Option<&'static str> {
        // No `..`, so that a new key cannot be forgotten here.
        let Self {
            id: _,
            kind: _,
            hide_private: _,
            order: _,
            on_dead: _,
            retry: _,
            url,
            secret,
            concurrency,
            per_second,
            timeout,
            exchange,
            keep,
            replicas,
            ca_file,
            header_encoding,
            headers,
            allow_private,
            path,
        } = self;

        let keys = [
            ("url", url.is_some()),
            ("secret", secret.is_some()),
            ("concurrency", concurrency.is_some()),
            ("per_second", per_second.is_some()),
            ("timeout", timeout.is_some()),
            ("exchange", exchange.is_some()),
            ("keep", keep.is_some()),
            ("replicas", replicas.is_some()),
            ("ca_file", ca_file.is_some()),
            ("header_encoding", header_encoding.is_some()),
            ("headers", headers.is_some()),
            ("allow_private", *allow_private),
            ("path", path.is_some()),
        ];
        keys.into_iter()
            .find_map(|(key, is_set)| is_set.then_some(key))
    }

    fn error(&self, InvalidKey { key, problem }: InvalidKey) -> Error {
        Error::config(format!("destination.{}.{key}", self.id), problem)
    }

    fn build(
        &self,
        config: &Config,
        forwarder: &Arc<dyn Forwarder>,
    ) -> Result<Destination, InvalidKey> {
        let target = self.target()?;
        if matches!(self.kind, DestinationKind::App) && self.is_in_order() {
            return Err(InvalidKey::new(
                "order",
                "does not apply to kind = \"app\"; remove this key, and use `latest` handlers to \
                 keep events in order. With this key, a handler that raises Wait would block the \
                 event that it is waiting for",
            ));
        }
        if self.on_dead == OnDead::Block && !self.is_in_order() {
            return Err(InvalidKey::new(
                "on_dead",
                "\"block\" requires order = \"entity\"",
            ));
        }

        let defaults = target.destination(&self.id, &config.resolver, forwarder)?;
        let retry = &self.retry;
        Ok(Destination {
            edit: self.edit(config)?,
            in_order: self.is_in_order(),
            needs_entities: self.order == Some(MessageOrder::Entity),
            blocks_on_dead: self.on_dead == OnDead::Block,
            retry: Retry {
                base: retry.base.map_or(defaults.retry.base, Duration::from),
                cap: retry.cap.map_or(defaults.retry.cap, Duration::from),
                max_attempts: retry.max_attempts.unwrap_or(defaults.retry.max_attempts),
            },
            ..defaults
        })
    }

    /// Returns the function that removes private values, if `hide_private` is set.
    fn edit(&self, config: &Config) -> Result<Option<Edit>, InvalidKey> {
        let private = config.private().to_vec();
        if !self.hide_private {
            return Ok(None);
        }
        let knows_personal = config.written_private().is_none()
            && config
                .source
                .iter()
                .filter_map(|source| Preset::find(source.preset.as_deref()?))
                .any(|preset| !preset.payloads().personal.is_empty());
        if private.is_empty() && !knows_personal {
            return Err(InvalidKey::new(
                "hide_private",
                "admin.private is empty; list the paths to hide there",
            ));
        }
        Ok(Some(Arc::new(move |body| {
            without_private(&body, &private).into_owned().into()
        })))
    }
}

impl Config {
    /// Returns whether a destination is an application's handlers.
    pub fn is_app(&self, id: &str) -> bool {
        self.destination
            .iter()
            .any(|to| to.id == id && matches!(to.kind, DestinationKind::App))
    }

    /// Returns whether a destination answers a message only after processing it, unlike a broker or
    /// a file.
    pub fn is_called(&self, id: &str) -> bool {
        self.destination.iter().any(|to| {
            to.id == id && matches!(to.kind, DestinationKind::App | DestinationKind::Http)
        })
    }

    /// Builds one destination, all of whose requests go through the caller's client.
    /// `client` gets the destination's `ca_file`.
    pub fn destination_through(
        &self,
        id: &str,
        client: impl FnOnce(Option<PathBuf>) -> Arc<dyn Forwarder>,
    ) -> Result<Destination> {
        let found = self.destination.iter().find(|to| to.id == id).cloned();
        let mut to = found.ok_or_else(|| Error::NotFound {
            what: "destination",
            name: id.to_owned(),
        })?;

        // `ca_file` is removed, because a destination with that key would create its own client and
        // ignore the caller's.
        let ca_file = to.ca_file.take().map(|path| self.resolver.path(path));
        to.build(self, &client(ca_file))
            .map_err(|invalid| to.error(invalid))
    }

    /// Returns the bearer tokens of the pull destinations, by id.
    pub fn pull_tokens(&self) -> Result<HashMap<String, Vec<u8>>> {
        let mut tokens = HashMap::new();
        for destination in &self.destination {
            let failed = |invalid| destination.error(invalid);
            if let DestinationTarget::Pull(pull) = destination.target().map_err(failed)? {
                tokens.insert(
                    destination.id.clone(),
                    pull.token(&self.resolver).map_err(failed)?,
                );
            }
        }
        Ok(tokens)
    }

    /// Builds one destination, and reads only its secrets.
    pub(super) fn build_destination(
        &self,
        id: &str,
        forwarder: &Arc<dyn Forwarder>,
    ) -> Result<Option<Destination>> {
        let written = self.destination.iter().find(|to| to.id == id);
        let build = |to: &DestinationConfig| {
            to.build(self, forwarder)
                .map_err(|invalid| self.placed(to.error(invalid)))
        };
        written.map(build).transpose()
    }

    /// Returns the destinations for a process that only queues messages.
    /// They cannot send, and need no secrets.
    pub(super) fn destinations_for_queueing(&self) -> Vec<Destination> {
        let queue = |to: &DestinationConfig| Destination {
            in_order: to.is_in_order(),
            ..Destination::fetched(&to.id)
        };
        self.destination.iter().map(queue).collect()
    }

    /// Validates and builds the destinations, and reads their secrets.
    pub fn destinations(&self, forwarder: &Arc<dyn Forwarder>) -> anyhow::Result<Vec<Destination>> {
        for (index, destination) in self.destination.iter().enumerate() {
            let id = &destination.id;
            let is_duplicate = self.destination[..index]
                .iter()
                .any(|other| other.id == *id);
            let problem = if is_duplicate {
                format!("{id} is used twice")
            } else if !(1..=255).contains(&id.len()) {
                "must be 1 to 255 bytes long".to_owned()
            } else {
                continue;
            };
            return Err(self
                .placed(destination.error(InvalidKey::new("id", problem)))
                .into());
        }

        self.destination
            .iter()
            .map(|destination| {
                destination
                    .build(self, forwarder)
                    .map_err(|invalid| destination.error(invalid))
            })
            .collect::<Result<Vec<_>>>()
            .map_err(|error| self.placed(error).into())
    }
}

//! Decides whether made-up events may go to a source with `fetch_customers`.
//!
//! The config file cannot say that, because a laptop uses production's file, perhaps even with
//! `environment = "live"`. What differs is the values of its variables. So all of this must hold:
//!
//! | condition                               | otherwise                                           |
//! | --------------------------------------- | --------------------------------------------------- |
//! | `api.url` is a loopback address         | the server would ask the real provider              |
//! | each running server has that address    | the same, if only this shell has the variable       |
//! | `api.key` is no live key                | production could read the stand-in, if its address  |
//! |                                         | is that of a local proxy which is down              |

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{bail, ensure};
use http::Uri;
use sekali_db::Store;
use sekali_node::config::Config;
use sekali_sources::Source;
use sekali_status::nodes::ReadNodes;
use tokio::time::{Instant, sleep};

use crate::samples::scenarios;

/// How long a server that has just started or reloaded may take to report.
const REPORT_WITHIN: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(50);

/// The loopback address that a source's `api.url` names.
#[derive(Clone)]
pub(crate) struct StandInAddress {
    /// The host and port, as the URL has them.
    authority: String,
    pub(super) socket: SocketAddr,
    /// The URL's path, without a final slash.
    pub(super) base_path: String,
}

impl StandInAddress {
    /// Fails unless the source's settings are those of a laptop or of CI.
    pub(crate) fn of(config: &Config, source: &Source) -> anyhow::Result<Self> {
        let id = &source.id;
        let definition = config.source_or_only(Some(id))?;

        let url = definition.api.as_ref().and_then(|api| api.url.as_deref());
        let Some(address) = url.and_then(Self::parse) else {
            bail!(
                "source {id} reads its customers from the provider, which does not know made-up \
                 events. On a laptop or in CI, write api.url = \"env:NAME\", and set NAME to a \
                 free local port, such as http://127.0.0.1:8689, for `sekali serve` and for this \
                 command. This command then runs a stand-in of the API there"
            );
        };

        // Only the server needs the key, so it may be unset here.
        let key = config.api_key(definition);
        let prefixes = source.preset.map_or(&[][..], scenarios::live_keys);
        let is_live = |key: Vec<u8>| {
            let key = key.trim_ascii();
            prefixes
                .iter()
                .any(|start| key.starts_with(start.as_bytes()))
        };
        ensure!(
            !key.is_some_and(is_live),
            "source {id} has a live api.key, so this may be a production system, which must not \
             get made-up purchases. On a laptop or in CI, set the key to any made-up text"
        );
        Ok(address)
    }

    /// Returns an address for a stand-in that only this process asks.
    pub(super) fn any_port() -> Self {
        Self {
            authority: String::new(),
            socket: SocketAddr::new(Ipv4Addr::LOCALHOST.into(), 0),
            base_path: String::new(),
        }
    }

    /// Returns `None` unless the URL is plain HTTP to a port of this machine.
    /// No name is resolved, because the server might resolve it differently.
    fn parse(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok()?;
        let host = uri.host()?;
        let ip: IpAddr = if host == "localhost" {
            Ipv4Addr::LOCALHOST.into()
        } else {
            host.trim_matches(['[', ']']).parse().ok()?
        };
        let port = uri.port_u16().filter(|port| *port != 0)?;

        if uri.scheme_str() != Some("http") || !ip.is_loopback() {
            return None;
        }
        Some(Self {
            authority: format!("{host}:{port}"),
            socket: SocketAddr::new(ip, port),
            base_path: uri.path().trim_end_matches('/').to_owned(),
        })
    }

    /// Fails unless a server runs on this store, and all that do read customers at this address.
    pub(crate) async fn check_servers(&self, store: &Store, source: &str) -> anyhow::Result<()> {
        let authority = &self.authority;
        let deadline = Instant::now() + REPORT_WITHIN;
        loop {
            let nodes = store.read(ReadNodes).await?;
            let other = nodes
                .running()
                .find(|node| node.customer_apis.get(source) != Some(authority));
            let problem = match other {
                Some(node) => format!(
                    "the server {} does not read the customers of source {source} at {authority}, \
                     so made-up events could make it call the provider. On a laptop or in CI, \
                     restart it with the api.url that this command has",
                    node.name
                ),
                None if nodes.running().next().is_some() => return Ok(()),
                None => "no server runs on this config file's database; start `sekali serve` first"
                    .to_owned(),
            };
            ensure!(Instant::now() < deadline, problem);
            sleep(POLL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_http_to_a_loopback_port_is_an_address() {
        let socket = |url| StandInAddress::parse(url).map(|found| found.socket.to_string());
        for (url, expected) in [
            ("http://127.0.0.1:8689", Some("127.0.0.1:8689")),
            ("http://localhost:8689/stripe/", Some("127.0.0.1:8689")),
            ("http://[::1]:8689", Some("[::1]:8689")),
            ("https://127.0.0.1:8689", None),
            ("http://127.0.0.1", None),
            ("http://127.0.0.1:0", None),
            ("http://0.0.0.0:8689", None),
            ("http://192.0.2.1:8689", None),
            ("http://127.0.0.1.example:8689", None),
            ("http://127.0.0.1:1@api.example:8689", None),
            ("env:NOT_SET", None),
        ] {
            assert_eq!(socket(url).as_deref(), expected, "{url}");
        }
    }
}

//! The settings that a node reports, so that `status` can tell if another node has different ones.

use std::collections::BTreeMap;

use sekali_model::fingerprint::payload_hash;
use sekali_sources::{SourceDefinition, Sources};
use sekali_status::nodes::SettingName;
use sekali_verify::Environment;

use super::Config;

impl Config {
    /// Lists the settings that decide where events go. Destinations count only if the node sends.
    pub(crate) fn shared_settings(
        &self,
        sources: &Sources,
        sends: bool,
    ) -> Vec<(SettingName, String)> {
        let mut settings = Vec::new();
        for source in sources.received() {
            let environment = match source.only_environment() {
                None => "any",
                Some(Environment::Test) => "test",
                Some(_) => "live",
            };
            let id = source.id.to_string();
            settings.push((SettingName::Environment(id.clone()), environment.to_owned()));

            let forward = source
                .forward()
                .and_then(|forward| comparable(&forward.url));
            settings.extend(forward.map(|address| (SettingName::Forward(id), address)));
        }

        for destination in self.destination.iter().filter(|_| sends) {
            let address = destination.url(self).and_then(|url| comparable(&url));
            settings.extend(
                address.map(|address| (SettingName::Destination(destination.id.clone()), address)),
            );
        }
        settings
    }

    /// Returns the host and port at which each source with `api.url` reads its customers.
    /// `send` and `storm` look at them before they send made-up events.
    pub(crate) fn customer_apis(&self) -> BTreeMap<String, String> {
        let address = |source: &SourceDefinition| {
            let url: http::Uri = source.api.as_ref()?.url.as_ref()?.parse().ok()?;
            let usual_port = if url.scheme_str()? == "http" { 80 } else { 443 };
            let port = url.port_u16().unwrap_or(usual_port);
            Some((source.id.clone(), format!("{}:{port}", url.host()?)))
        };
        let sources = self.source.iter();
        sources
            .filter(|source| source.fetches_customers())
            .filter_map(address)
            .collect()
    }
}

/// Returns a URL's host and port, and a digest of its path. Credentials and the query may well
/// differ between nodes, and some services have a secret in the path.
fn comparable(url: &str) -> Option<String> {
    let url: http::Uri = url.parse().ok()?;
    let usual_port = match url.scheme_str()? {
        "http" => 80,
        "https" => 443,
        "amqp" => 5672,
        "amqps" => 5671,
        "redis" | "rediss" => 6379,
        _ => 4222,
    };
    let (host, port) = (
        url.host()?.to_ascii_lowercase(),
        url.port_u16().unwrap_or(usual_port),
    );
    let [first, second, third, ..] = payload_hash(url.path().as_bytes());
    Some(format!(
        "{host}:{port} (path #{first:02x}{second:02x}{third:02x})"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_the_port_and_the_path_count() {
        let usual = comparable("https://shop.example/sekali");
        assert_eq!(
            usual,
            comparable("https://ada:fake@Shop.example:443/sekali?node=2")
        );
        for other in [
            "https://shop.example/staging",
            "https://shop.example:8443/sekali",
            "https://example/sekali",
        ] {
            assert_ne!(usual, comparable(other));
        }
        assert!(!usual.unwrap().contains("sekali"));
    }
}

//! The host allowlist for outgoing requests, with opt-ins for plain HTTP and private networks.

use http::Uri;
use http::uri::Scheme;
use sekali_verify::matches_label;

use super::FetchError;

/// The longest allowed URL. Providers' URLs are less than a tenth of this.
const MAX_URL_LEN: usize = 2048;

/// Where a request may go.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchPolicy {
    hosts: Vec<HostPattern>,
    allow_http: bool,
    allow_private: bool,
}

impl FetchPolicy {
    /// Allows the hosts that match patterns such as `sns.*.amazonaws.com` or
    /// `keys.example.com:8443`.
    ///
    /// `*` matches any characters within one label, and `?` matches one letter.
    /// A URL may have a port only if the pattern has the same one.
    pub fn hosts<'a>(patterns: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let hosts = patterns.into_iter().map(HostPattern::parse);
        Ok(Self {
            hosts: hosts.collect::<Result<_, _>>()?,
            allow_http: false,
            allow_private: false,
        })
    }

    /// Also allows `http://`. An attacker on the network path can then forge the response.
    pub fn allow_http(self) -> Self {
        Self {
            allow_http: true,
            ..self
        }
    }

    /// Also allows addresses outside of the public internet.
    pub fn allow_private(self) -> Self {
        Self {
            allow_private: true,
            ..self
        }
    }

    pub(super) fn allows_private(&self) -> bool {
        self.allow_private
    }

    /// Parses a URL and checks that the policy allows it.
    pub(crate) fn target(&self, url: &str) -> Result<CheckedUrl, FetchError> {
        self.parse_if_allowed(url).ok_or(FetchError::HostNotAllowed)
    }

    fn parse_if_allowed(&self, url: &str) -> Option<CheckedUrl> {
        let is_plain = url.len() <= MAX_URL_LEN && url.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_plain {
            return None;
        }
        let uri: Uri = url.parse().ok()?;

        let is_tls = uri.scheme() == Some(&Scheme::HTTPS);
        let is_http = self.allow_http && uri.scheme() == Some(&Scheme::HTTP);
        if !is_tls && !is_http {
            return None;
        }

        // The authority must be exactly the host and the port.
        // This refuses user info, an empty port and a port with leading zeros.
        let host = uri.host()?.to_ascii_lowercase();
        let port = uri.port_u16();
        let authority = port.map_or_else(|| host.clone(), |port| format!("{host}:{port}"));
        if !uri.authority()?.as_str().eq_ignore_ascii_case(&authority) {
            return None;
        }

        let is_allowed = self.hosts.iter().any(|pattern| pattern.allows(&host, port));
        if !is_allowed {
            return None;
        }
        Some(CheckedUrl {
            is_tls,
            port: port.unwrap_or(if is_tls { 443 } else { 80 }),
            host,
            authority,
            path: uri
                .path_and_query()
                .map_or("/", |path| path.as_str())
                .to_owned(),
        })
    }
}

/// The parts of an allowed URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CheckedUrl {
    pub(super) is_tls: bool,
    /// The host in lower case. An IPv6 address has its brackets.
    pub(super) host: String,
    pub(super) port: u16,
    /// The host, with the port if the URL has one.
    pub(super) authority: String,
    /// The path and the query.
    pub(super) path: String,
}

impl CheckedUrl {
    /// Builds the URI from the checked parts, so that nothing else in the URL can decide where a
    /// request goes.
    pub(super) fn uri(&self) -> http::Result<Uri> {
        Uri::builder()
            .scheme(if self.is_tls {
                Scheme::HTTPS
            } else {
                Scheme::HTTP
            })
            .authority(format!("{}:{}", self.host, self.port))
            .path_and_query(&self.path)
            .build()
    }
}

/// An allowed host and port. The host's labels may have the wildcards `*` and `?`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct HostPattern {
    host: String,
    port: Option<u16>,
}

impl HostPattern {
    fn parse(text: &str) -> Result<Self, String> {
        let problem = || {
            format!(
                "{text} is not a valid host pattern; write sns.*.amazonaws.com, without https://"
            )
        };

        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !text.ends_with(']') => {
                (host, Some(port.parse::<u16>().map_err(|_| problem())?))
            }
            _ => (text, None),
        };

        let is_name = host.split('.').all(|label| {
            let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-_*?".contains(&byte);
            !label.is_empty() && label.bytes().all(is_part)
        });
        let is_address = host
            .strip_circumfix('[', ']')
            .is_some_and(|host| host.parse::<std::net::Ipv6Addr>().is_ok());

        // A trailing `*` would match domains of other owners.
        if !(is_name || is_address) || host.ends_with('*') || port == Some(0) {
            return Err(problem());
        }

        Ok(Self {
            host: host.to_ascii_lowercase(),
            port,
        })
    }

    fn allows(&self, host: &str, port: Option<u16>) -> bool {
        let (mut wanted, mut labels) = (self.host.split('.'), host.split('.'));
        let is_host = loop {
            match (wanted.next(), labels.next()) {
                (None, None) => break true,
                (Some(wanted), Some(label))
                    if !label.is_empty() && matches_label(wanted.as_bytes(), label.as_bytes()) => {}
                _ => break false,
            }
        };
        is_host && self.port == port
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy() -> FetchPolicy {
        FetchPolicy::hosts([
            "sns.*.amazonaws.com",
            "Keys.example.com:8443",
            "[2606:4700::1]",
        ])
        .unwrap()
    }

    #[test]
    fn hosts_of_the_patterns_are_allowed() {
        for (url, authority, port) in [
            (
                "https://sns.eu-central-1.amazonaws.com/a?b",
                "sns.eu-central-1.amazonaws.com",
                443,
            ),
            ("HTTPS://SNS.x.AmazonAWS.com", "sns.x.amazonaws.com", 443),
            (
                "https://keys.example.com:8443/",
                "keys.example.com:8443",
                8443,
            ),
            ("https://[2606:4700::1]/", "[2606:4700::1]", 443),
        ] {
            let target = policy().target(url).unwrap();
            assert_eq!(
                (target.authority.as_str(), target.port),
                (authority, port),
                "{url}"
            );
        }
        let url = "https://sns.x.amazonaws.com/a//b?c=%2f&d#e";
        assert_eq!(policy().target(url).unwrap().path, "/a//b?c=%2f&d");
    }

    #[test]
    fn everything_else_is_refused() {
        for url in [
            "",
            "sns.x.amazonaws.com",
            "//sns.x.amazonaws.com/",
            "/path",
            "http://sns.x.amazonaws.com/",
            "ftp://sns.x.amazonaws.com/",
            "https://sns.amazonaws.com/",
            "https://sns..amazonaws.com/",
            "https://sns.x.y.amazonaws.com/",
            "https://a.sns.x.amazonaws.com/",
            "https://sns.x.amazonaws.com.evil.example/",
            "https://sns.x.amazonaws.com./",
            "https://evil.example/sns.x.amazonaws.com",
            "https://evil.example#.sns.x.amazonaws.com/",
            "https://evil.example\\.sns.x.amazonaws.com/",
            "https://sns.x.amazonaws.com@evil.example/",
            "https://user@sns.x.amazonaws.com/",
            "https://user:pass@sns.x.amazonaws.com/",
            "https://sns.x.amazonaws.com:443/",
            "https://sns.x.amazonaws.com:8443/",
            "https://sns.x.amazonaws.com:/",
            "https://keys.example.com/",
            "https://keys.example.com:08443/",
            "https://sns.x%2eamazonaws.com/",
            "https://sns.x\u{ff0e}y.amazonaws.com/",
            " https://sns.x.amazonaws.com/",
            "https://sns.x.amazonaws.com/\r\nHost: x",
            "https://[2606:4700::2]/",
        ] {
            let refused = policy().target(url).unwrap_err();
            assert_eq!(refused.code(), "host_not_allowed", "{url}");
        }
        let long = format!("https://sns.x.amazonaws.com/{}", "a".repeat(MAX_URL_LEN));
        assert!(policy().target(&long).is_err());
        assert!(
            FetchPolicy::hosts([])
                .unwrap()
                .target("https://example.com/")
                .is_err()
        );
    }

    #[test]
    fn plain_http_must_be_allowed_explicitly() {
        let policy = policy().allow_http();
        assert_eq!(
            policy.target("http://sns.x.amazonaws.com/").unwrap().port,
            80
        );
        assert!(
            policy
                .target("https://sns.x.amazonaws.com/")
                .unwrap()
                .is_tls
        );
        assert!(policy.target("ftp://sns.x.amazonaws.com/").is_err());
    }

    #[test]
    fn invalid_patterns_are_refused() {
        for text in [
            "",
            "*",
            "example.*",
            "a..b",
            ".a",
            "a.",
            "https://example.com",
            "example.com/a",
            "example.com:0",
            "example.com:x",
            "example.com:",
            "user@example.com",
            "[::1",
            "[x]",
        ] {
            assert!(FetchPolicy::hosts([text]).is_err(), "{text}");
        }
    }
}

//! The addresses that a server listens on.

use std::net::{AddrParseError, Ipv4Addr, SocketAddr};
use std::str::FromStr;

use super::Config;

/// An address as it is written in the file.
/// It may be a bare port, because that is all that hosting platforms provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ListenAddress {
    Port(u16),
    Address(SocketAddr),
}

impl ListenAddress {
    pub(super) fn loopback(port: u16) -> Self {
        Self::Address((Ipv4Addr::LOCALHOST, port).into())
    }

    fn or_on(self, host: Ipv4Addr) -> SocketAddr {
        match self {
            Self::Port(port) => (host, port).into(),
            Self::Address(address) => address,
        }
    }
}

impl FromStr for ListenAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        match text.parse::<i64>() {
            Ok(number) => u16::try_from(number)
                .map(Self::Port)
                .map_err(|_| "a port is a number from 0 to 65535".to_owned()),
            Err(_) => text
                .parse()
                .map(Self::Address)
                .map_err(|error: AddrParseError| format!("not a port, and {error}")),
        }
    }
}

impl Config {
    /// Returns the address that receives webhooks.
    /// A bare port listens on all interfaces, since a platform's proxy is on another host.
    pub fn listen(&self) -> anyhow::Result<SocketAddr> {
        let listen = self.value("server.listen", &self.server.listen)?;
        Ok(listen.or_on(Ipv4Addr::UNSPECIFIED))
    }

    /// Returns the address that serves metrics. A bare port listens only on localhost.
    pub(crate) fn internal_listen(&self) -> anyhow::Result<SocketAddr> {
        let listen = self.value("server.internal_listen", &self.server.internal_listen)?;
        Ok(listen.or_on(Ipv4Addr::LOCALHOST))
    }

    /// Returns the address of the console and the API, if they are enabled.
    /// A bare port listens only on localhost.
    pub(crate) fn admin_listen(&self) -> anyhow::Result<Option<SocketAddr>> {
        let Some(admin) = &self.admin else {
            return Ok(None);
        };
        let listen = self.value("admin.listen", &admin.listen)?;
        Ok(Some(listen.or_on(Ipv4Addr::LOCALHOST)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_port_is_public_only_for_webhooks() {
        let text = "server = { listen = 8080, internal_listen = '8081' }\nadmin.listen = 8082";
        let config = Config::parse(text, "sekali.toml").unwrap();
        assert_eq!(config.listen().unwrap().to_string(), "0.0.0.0:8080");
        assert_eq!(
            config.internal_listen().unwrap().to_string(),
            "127.0.0.1:8081"
        );
        assert_eq!(
            config.admin_listen().unwrap().unwrap().to_string(),
            "127.0.0.1:8082"
        );
    }
}

//! Whether a login or a setting for TLS that was given for one address may be used at another.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::dial::Endpoint;

/// A server's identity as written in a URL or address, without any DNS look-up.
#[derive(Clone, Debug)]
pub struct Server {
    pub(crate) endpoint: Endpoint,
    pub(crate) is_tls: bool,
    /// For a Redis sentinel, the service name of the master to look up.
    pub(crate) service: Option<String>,
}

impl Server {
    /// Whether this server matches one of the `named` servers, and uses TLS if the named server does.
    pub(crate) fn is_among(&self, named: &[Self]) -> bool {
        named.iter().any(|named| {
            canonical(&named.endpoint) == canonical(&self.endpoint)
                && named.service == self.service
                && (self.is_tls || !named.is_tls)
        })
    }
}

/// Normalises an endpoint's spelling for comparison. Never resolves a name: DNS must not decide who gets a password.
fn canonical(endpoint: &Endpoint) -> Endpoint {
    let Endpoint::Tcp { host, port } = endpoint else { return endpoint.clone() };
    let host = match host.parse::<IpAddr>() {
        Ok(address) if address == Ipv4Addr::LOCALHOST || address == Ipv6Addr::LOCALHOST => "localhost".into(),
        Ok(address) => address.to_string(),
        Err(_) => host.to_ascii_lowercase(),
    };
    Endpoint::Tcp { host, port: *port }
}

//! The environment variables that the `consul` command reads.

use percent_encoding::utf8_percent_encode;

use super::layout::ESCAPED;
use crate::net::tls::{TlsChecks, TlsFiles};
use crate::store::endpoints::Endpoints;
use crate::store::own_client::{self, ClientSettings, Login, path, server_name, switch, text};

const ADDRESS: &str = "CONSUL_HTTP_ADDR";
const TOKEN: &str = "CONSUL_HTTP_TOKEN";
const TOKEN_FILE: &str = "CONSUL_HTTP_TOKEN_FILE";
const CA: &str = "CONSUL_CACERT";
const CERT: &str = "CONSUL_CLIENT_CERT";
const KEY: &str = "CONSUL_CLIENT_KEY";
const SERVER_NAME: &str = "CONSUL_TLS_SERVER_NAME";
const VERIFY: &str = "CONSUL_HTTP_SSL_VERIFY";
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// Why the address cannot be used, to complete the sentence "the URL …".
pub(super) fn unusable(why: &str) -> String {
    format!("takes its host from {ADDRESS}, which {why}")
}

fn unreadable(why: &str) -> String {
    format!("is taken from Consul's variables, but {why}")
}

/// Returns the host or socket of `CONSUL_HTTP_ADDR` in URL syntax, and whether the variables ask for TLS.
pub(super) fn address(is_url_tls: bool) -> Result<(String, bool), String> {
    let address = text(ADDRESS).map_err(|why| unreadable(&why))?.unwrap_or("127.0.0.1:8500".into());
    if let Some(socket) = address.strip_prefix("unix://") {
        if !socket.starts_with('/') {
            return Err(unusable("has a relative path; write unix:///PATH"));
        }
        return Ok((utf8_percent_encode(socket, ESCAPED).to_string(), false));
    }
    let (hosts, is_tls) = own_client::hosts(&address).map_err(unusable)?;
    let wants_tls = switch("CONSUL_HTTP_SSL").map_err(|why| unreadable(&why))?;
    let wants_tls = [is_tls, wants_tls].contains(&Some(true));
    // Like the `consul` command, default to the standard HTTP or HTTPS port instead of 8500.
    let port = if wants_tls || is_url_tls { HTTPS_PORT } else { HTTP_PORT };
    let hosts: Vec<_> = hosts.split(',').map(|host| with_port(host, port)).collect();
    Ok((hosts.join(","), wants_tls))
}

fn with_port(host: &str, default: u16) -> String {
    if host.contains(':') && !host.ends_with(']') { host.into() } else { format!("{host}:{default}") }
}

/// The agent that `consul` would use.
fn named_agent(is_url_tls: bool) -> Option<Endpoints> {
    let (address, is_tls) = address(is_url_tls).ok()?;
    Endpoints::parse_or_socket(&address, ("consul", HTTP_PORT), is_tls, |_, _| Ok(false)).ok()
}

pub(super) fn namespace() -> Result<Option<String>, String> {
    text("CONSUL_NAMESPACE").map_err(|why| unreadable(&why))
}

fn tls_checks() -> Result<TlsChecks, String> {
    Ok(TlsChecks {
        server_name: server_name(SERVER_NAME)?,
        is_insecure: switch(VERIFY)?.map(|verifies| !verifies),
        ..TlsChecks::default()
    })
}

/// Reads the ACL token and TLS settings from Consul's variables.
/// An invalid variable is an error only if `url` needs it.
pub(super) fn client_settings(url: &Endpoints) -> Result<ClientSettings, String> {
    if let Err(why) = url.check_named(ADDRESS, named_agent(url.tls.is_some()).as_slice()) {
        return Ok(ClientSettings::without(&[TOKEN, TOKEN_FILE, CA, CERT, KEY, SERVER_NAME, VERIFY], &why));
    }
    let login = Login { user: None, password: text(TOKEN)?.map(|token| (token, TOKEN)) };
    let files = TlsFiles { ca: path(CA), cert: path(CERT), key: path(KEY) };
    let checks = if url.tls.is_some() { tls_checks()? } else { TlsChecks::default() };
    Ok(ClientSettings { login, password_file: path(TOKEN_FILE), files, checks, left_out: None })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::net::url::parse_host;

    proptest! {
        #[test]
        fn only_a_missing_port_is_added(host in r"([a-z.]{1,4}|\[[:1]{1,4}\]?)(:[0-9]{0,5})?") {
            prop_assert_eq!(parse_host(&with_port(&host, 80), "consul", 8500).ok(), parse_host(&host, "consul", 80).ok());
        }
    }
}

//! The variables that `consul` reads.

use percent_encoding::utf8_percent_encode;

use super::layout::ESCAPED;
use crate::net::tls::{TlsChecks, TlsFiles};
use crate::store::own_client::{self, ClientSettings, Login, path, server_name, switch, text};

const ADDRESS: &str = "CONSUL_HTTP_ADDR";
const TOKEN: &str = "CONSUL_HTTP_TOKEN";

/// Why the address cannot be used, to complete the sentence "the URL …".
pub(super) fn unusable(why: &str) -> String {
    format!("takes its host from {ADDRESS}, which {why}")
}

fn unreadable(why: &str) -> String {
    format!("is taken from Consul's variables, but {why}")
}

/// The host or the socket as in a URL, and whether it takes TLS.
pub(super) fn address() -> Result<(String, bool), String> {
    let address = text(ADDRESS).map_err(|why| unreadable(&why))?.unwrap_or("127.0.0.1:8500".into());
    if let Some(socket) = address.strip_prefix("unix://") {
        if !socket.starts_with('/') {
            return Err(unusable("has a relative path; write unix:///PATH"));
        }
        return Ok((utf8_percent_encode(socket, ESCAPED).to_string(), false));
    }
    let (hosts, is_tls) = own_client::hosts(&address).map_err(unusable)?;
    let wants_tls = switch("CONSUL_HTTP_SSL").map_err(|why| unreadable(&why))?;
    Ok((hosts, [is_tls, wants_tls].contains(&Some(true))))
}

pub(super) fn namespace() -> Result<Option<String>, String> {
    text("CONSUL_NAMESPACE").map_err(|why| unreadable(&why))
}

fn tls_checks() -> Result<TlsChecks, String> {
    Ok(TlsChecks {
        server_name: server_name("CONSUL_TLS_SERVER_NAME")?,
        is_insecure: switch("CONSUL_HTTP_SSL_VERIFY")?.map(|verifies| !verifies),
        ..TlsChecks::default()
    })
}

/// Without TLS, a faulty variable for it stops no run.
pub(super) fn client_settings(is_tls: bool) -> Result<ClientSettings, String> {
    let login = Login { user: None, password: text(TOKEN)?.map(|token| (token, TOKEN)) };
    let files =
        TlsFiles { ca: path("CONSUL_CACERT"), cert: path("CONSUL_CLIENT_CERT"), key: path("CONSUL_CLIENT_KEY") };
    let checks = if is_tls { tls_checks()? } else { TlsChecks::default() };
    Ok(ClientSettings { login, password_file: path("CONSUL_HTTP_TOKEN_FILE"), files, checks })
}

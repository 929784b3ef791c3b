//! The variables that `consul` reads.

use percent_encoding::utf8_percent_encode;

use super::url::{ConsulUrl, ESCAPED};
use crate::net::tls::{TlsChecks, TlsFiles};
use crate::store::own_client::{self, ClientSettings, Login, path, server_name, switch, text};

const ADDRESS: &str = "CONSUL_HTTP_ADDR";
const TOKEN: &str = "CONSUL_HTTP_TOKEN";

impl ConsulUrl {
    /// Parses the part after a bare `consul:`. The error completes the sentence "the URL …".
    pub(crate) fn parse_bare(query: &str) -> Result<Self, String> {
        let unreadable = |why| format!("is taken from Consul's variables, but {why}");
        let unusable = |why: &str| format!("takes its host from {ADDRESS}, which {why}");
        let address = text(ADDRESS).map_err(unreadable)?.unwrap_or("127.0.0.1:8500".into());
        let (place, is_tls) = if let Some(socket) = address.strip_prefix("unix://").filter(|path| path.starts_with('/'))
        {
            (utf8_percent_encode(socket, ESCAPED).to_string(), false)
        } else {
            let (hosts, is_tls) = own_client::hosts(&address).map_err(unusable)?;
            (hosts, is_tls == Some(true) || switch("CONSUL_HTTP_SSL").map_err(unreadable)? == Some(true))
        };
        Self::parse(&place, is_tls).map_err(|why| unusable(&why))?;
        let mut url = Self::parse(&(place + query), is_tls)?;
        url.namespace = url.namespace.or(text("CONSUL_NAMESPACE").map_err(unreadable)?);
        Ok(url)
    }
}

pub(super) fn client_settings() -> Result<ClientSettings, String> {
    let login = Login { user: None, password: text(TOKEN)?.map(|token| (token, TOKEN)) };
    let files =
        TlsFiles { ca: path("CONSUL_CACERT"), cert: path("CONSUL_CLIENT_CERT"), key: path("CONSUL_CLIENT_KEY") };
    let checks = TlsChecks {
        server_name: server_name("CONSUL_TLS_SERVER_NAME")?,
        is_insecure: switch("CONSUL_HTTP_SSL_VERIFY")?.map(|verifies| !verifies),
        ..TlsChecks::default()
    };
    Ok(ClientSettings { login, password_file: path("CONSUL_HTTP_TOKEN_FILE"), files, checks })
}

//! The variables that `etcdctl` reads.

use crate::net::tls::{TlsChecks, TlsFiles};
use crate::store::own_client::{self, ClientSettings, Login, path, switch, text};

const ENDPOINTS: &str = "ETCDCTL_ENDPOINTS";
const USER: &str = "ETCDCTL_USER";
const PASSWORD: &str = "ETCDCTL_PASSWORD";

/// Why the address cannot be used, to complete the sentence "the URL …".
pub(super) fn unusable(why: &str) -> String {
    format!("takes its hosts from {ENDPOINTS}, which {why}")
}

/// The hosts as in a URL, and whether they take TLS.
pub(super) fn address() -> Result<(String, bool), String> {
    let addresses = text(ENDPOINTS).map_err(|_| unusable("is not valid UTF-8"))?;
    let (hosts, is_tls) = own_client::hosts(addresses.as_deref().unwrap_or("127.0.0.1")).map_err(unusable)?;
    Ok((hosts, is_tls.unwrap_or_else(|| tls_files() != TlsFiles::default())))
}

fn tls_files() -> TlsFiles {
    TlsFiles { ca: path("ETCDCTL_CACERT"), cert: path("ETCDCTL_CERT"), key: path("ETCDCTL_KEY") }
}

/// Without TLS, a faulty variable for it stops no run.
pub(super) fn client_settings(is_tls: bool) -> Result<ClientSettings, String> {
    let given = text(USER)?;
    let mut parts = given.iter().flat_map(|given| given.splitn(2, ':')).map(String::from);
    let user = parts.next();
    let password = text(PASSWORD)?.map(|password| (password, PASSWORD)).or(parts.next().map(|own| (own, USER)));
    let login = Login { user, password };
    let is_insecure = if is_tls { switch("ETCDCTL_INSECURE_SKIP_TLS_VERIFY")? } else { None };
    let checks = TlsChecks { is_insecure, ..TlsChecks::default() };
    Ok(ClientSettings { login, password_file: None, files: tls_files(), checks })
}

//! The environment variables that `etcdctl` reads.

use super::SCHEME_AND_PORT;
use crate::net::tls::{TlsChecks, TlsFiles};
use crate::store::endpoints::Endpoints;
use crate::store::own_client::{self, ClientSettings, Login, path, switch, text};

const ENDPOINTS: &str = "ETCDCTL_ENDPOINTS";
const USER: &str = "ETCDCTL_USER";
const PASSWORD: &str = "ETCDCTL_PASSWORD";
const CA: &str = "ETCDCTL_CACERT";
const CERT: &str = "ETCDCTL_CERT";
const KEY: &str = "ETCDCTL_KEY";
const INSECURE: &str = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY";
const DISCOVERY: &str = "ETCDCTL_DISCOVERY_SRV";

/// Why the address cannot be used, to complete the sentence "the URL …".
pub(super) fn unusable(why: &str) -> String {
    format!("takes its hosts from {ENDPOINTS}, which {why}")
}

/// Returns the hosts of `ETCDCTL_ENDPOINTS` in URL syntax, and whether they use TLS.
pub(super) fn address() -> Result<(String, bool), String> {
    let addresses = text(ENDPOINTS).map_err(|_| unusable("is not valid UTF-8"))?;
    let (hosts, is_tls) = own_client::hosts(addresses.as_deref().unwrap_or("127.0.0.1")).map_err(unusable)?;
    Ok((hosts, is_tls.unwrap_or_else(|| tls_files() != TlsFiles::default())))
}

fn tls_files() -> TlsFiles {
    TlsFiles { ca: path(CA), cert: path(CERT), key: path(KEY) }
}

/// Returns the members that `etcdctl` would use. Each is parsed separately, so that a bad entry hides no others.
fn named_members() -> Vec<Endpoints> {
    let addresses = text(ENDPOINTS).ok().flatten().unwrap_or_default();
    let is_tls_by_default = address().map_or(true, |(_, is_tls)| is_tls);
    let member = |address| {
        let (host, is_tls) = own_client::hosts(address).ok()?;
        Endpoints::parse(&host, SCHEME_AND_PORT, is_tls.unwrap_or(is_tls_by_default), |_, _| Ok(false)).ok()
    };
    addresses.split(',').filter_map(member).collect()
}

fn check_address(url: &Endpoints) -> Result<(), String> {
    if path(ENDPOINTS).is_none() && path(DISCOVERY).is_some() {
        return Err(format!("{DISCOVERY} names servers that rlock does not look up: name this one in {ENDPOINTS}"));
    }
    url.check_named(ENDPOINTS, &named_members())
}

/// Reads the login and TLS settings from `etcdctl`'s variables. An invalid variable is an error only if `url` needs it.
pub(super) fn client_settings(url: &Endpoints) -> Result<ClientSettings, String> {
    if let Err(why) = check_address(url) {
        return Ok(ClientSettings::without(&[USER, PASSWORD, CA, CERT, KEY, INSECURE], &why));
    }
    let given = text(USER)?;
    let mut parts = given.iter().flat_map(|given| given.splitn(2, ':')).map(String::from);
    let user = parts.next();
    let password = text(PASSWORD)?.map(|password| (password, PASSWORD)).or(parts.next().map(|own| (own, USER)));
    let login = Login { user, password };
    let is_insecure = if url.tls.is_some() { switch(INSECURE)? } else { None };
    let checks = TlsChecks { is_insecure, ..TlsChecks::default() };
    Ok(ClientSettings { login, password_file: None, files: tls_files(), checks, left_out: None })
}

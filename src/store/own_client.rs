//! The environment variables of a store's own client, `etcdctl` or `consul`. They never choose the store.

use std::env;
use std::fmt;
use std::path::PathBuf;

use crate::net::tls::{TlsChecks, TlsFiles, is_server_name};

/// The login and TLS settings from the variables of `etcdctl` or `consul`. rlock's own settings take precedence.
#[derive(Clone, Debug, Default)]
pub struct ClientSettings {
    pub(crate) login: Login,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) files: TlsFiles,
    pub(crate) checks: TlsChecks,
    /// A hint for a failed login, which names the variables that were ignored because they are for another store.
    pub(crate) left_out: Option<String>,
}

impl ClientSettings {
    /// Returns empty settings, with a hint that the `variables` were ignored because they are for another store.
    pub(super) fn without(variables: &[&str], why: &str) -> Self {
        let set: Vec<_> = variables.iter().copied().filter(|name| path(name).is_some()).collect();
        let left_out = (!set.is_empty()).then(|| format!("rlock left out {}, since {why}", set.join(", ")));
        Self { left_out, ..Self::default() }
    }
}

/// A user, a password or both. `Debug` shows neither.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Login {
    pub(crate) user: Option<String>,
    /// The password, and the variable that it is in.
    pub(crate) password: Option<(String, &'static str)>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login")
    }
}

/// Reads the environment variable `name` as a path. An empty value counts as unset, as in `etcdctl` and `consul`.
pub(super) fn path(name: &str) -> Option<PathBuf> {
    env::var_os(name).filter(|value| !value.is_empty()).map(Into::into)
}

pub(super) fn text(name: &str) -> Result<Option<String>, String> {
    let text = |value: PathBuf| value.into_os_string().into_string();
    path(name).map(text).transpose().map_err(|_| format!("{name} is not valid UTF-8; write it in UTF-8"))
}

/// Reads the environment variable `name` as a boolean, in the spellings that Go accepts.
pub(super) fn switch(name: &str) -> Result<Option<bool>, String> {
    match text(name)?.map(|word| word.to_ascii_lowercase()).as_deref() {
        None => Ok(None),
        Some("1" | "t" | "true") => Ok(Some(true)),
        Some("0" | "f" | "false") => Ok(Some(false)),
        Some(_) => Err(format!("{name} is neither true nor false; correct it")),
    }
}

pub(super) fn server_name(name: &str) -> Result<Option<String>, String> {
    match text(name)? {
        Some(host) if !is_server_name(&host) => Err(format!("{name} is no DNS name or IP address; correct it")),
        host => Ok(host),
    }
}

/// Parses addresses such as `https://a:2379,b:2379`. Returns the hosts, and whether TLS is used (`None` without a
/// scheme). The error completes a sentence that begins with the variable's name.
pub(super) fn hosts(addresses: &str) -> Result<(String, Option<bool>), &'static str> {
    let mut hosts = Vec::new();
    let mut is_tls = None;
    for address in addresses.split(',').map(str::trim) {
        let (scheme, host) = address.split_once("://").unwrap_or(("", address));
        let wants_tls = match scheme.to_ascii_lowercase().as_str() {
            "" => None,
            "http" => Some(false),
            "https" => Some(true),
            _ => return Err("has a scheme other than http and https"),
        };
        if wants_tls.is_some() && is_tls.is_some() && wants_tls != is_tls {
            return Err("mixes http and https");
        }
        is_tls = is_tls.or(wants_tls);
        let host = host.trim_end_matches('/');
        if host.is_empty() || host.contains(['/', '?', '#', '@', ' ', ';']) {
            return Err("is no list like HOST:PORT,HOST:PORT");
        }
        hosts.push(host);
    }
    Ok((hosts.join(","), is_tls))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn addresses_are_read_as_their_clients_read_them() {
        assert_eq!(hosts("a:1, https://[::1]:2/"), Ok(("a:1,[::1]:2".into(), Some(true))));
        assert_eq!(hosts("a"), Ok(("a".into(), None)));
        for bad in ["http://a,https://b", "unix:///a", "a,", "a b", "http://u:secret@a", "a/path"] {
            assert!(hosts(bad).is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn an_address_adds_no_login_path_or_parameter(addresses in "(https?://|[a:,/?@# ]|.){0,12}") {
            prop_assert!(!hosts(&addresses).is_ok_and(|(hosts, _)| hosts.contains(['/', '?', '@', '#'])));
        }
    }
}

//! The settings that say whose certificate a server must present.

use rustls::pki_types::ServerName;

use super::TlsFiles;
use crate::text::decode;

/// How a server's certificate is checked. By default it must be for the host that is dialled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsChecks {
    /// The name to send in SNI and to require in the certificate, in place of the host's name.
    pub(crate) server_name: Option<String>,
    /// Whether any certificate is accepted; `None` if not configured.
    pub(crate) is_insecure: Option<bool>,
    /// Whether to skip the host name check, and require only a trusted issuer.
    pub(crate) accepts_any_name: bool,
    pub(crate) needs_tls13: bool,
    pub(crate) omits_sni: bool,
    /// Further names to accept in the certificate. A server whose address rlock has learnt from another server may
    /// present a certificate for a host in the store's URL.
    pub(crate) aliases: Vec<String>,
    /// A hint to append to handshake errors: which settings were not applied, and why.
    pub(crate) left_out: Option<String>,
}

impl TlsChecks {
    /// Applies a URL query parameter if `name` is `prefix` plus `tls-server-name` or `tls-insecure`. Returns whether
    /// the name matched. The error completes the sentence "the URL …".
    pub(crate) fn set(&mut self, prefix: &str, name: &str, value: &str) -> Result<bool, String> {
        let is_repeated = match (name.strip_prefix(prefix), value) {
            (Some("tls-server-name"), _) => {
                let host = decode(value).filter(|host| is_server_name(host));
                let host = host.ok_or_else(|| format!("has a `{name}` that is no DNS name or IP address"))?;
                self.server_name.replace(host).is_some()
            }
            (Some("tls-insecure"), "yes" | "no") => self.is_insecure.replace(value == "yes").is_some(),
            (Some("tls-insecure"), _) => return Err(format!("has a `{name}` that is neither yes nor no")),
            _ => return Ok(false),
        };
        if is_repeated { Err(format!("has `{name}` twice; remove one")) } else { Ok(true) }
    }

    /// Turns certificate verification on if `files` names a CA and `tls-insecure` is unset, so that no default can turn
    /// it off. `files` must come from the same source as these settings, such as the same URL.
    pub(crate) fn verify_if_ca(&mut self, files: &TlsFiles) {
        if files.ca.is_some() {
            self.is_insecure.get_or_insert(false);
        }
    }

    /// Returns these settings, with unset values taken from `defaults`.
    pub(crate) fn or(&self, defaults: &Self) -> Self {
        Self {
            server_name: self.server_name.clone().or(defaults.server_name.clone()),
            is_insecure: self.is_insecure.or(defaults.is_insecure),
            left_out: defaults.left_out.clone(),
            ..self.clone()
        }
    }

    /// Returns the names to accept in `host`'s certificate. The first is used for SNI, so IP addresses come last.
    pub(super) fn names(&self, host: &str) -> Vec<ServerName<'static>> {
        if let Some(name) = &self.server_name {
            return Vec::from_iter(parse(name));
        }
        let hosts = [host].into_iter().chain(self.aliases.iter().map(String::as_str));
        let mut names: Vec<_> = hosts.filter_map(parse).collect();
        names.sort_by_cached_key(|name| matches!(name, ServerName::IpAddress(_)));
        names
    }
}

/// Whether `text` is a valid DNS name or IP address for a certificate.
pub(crate) fn is_server_name(text: &str) -> bool {
    ServerName::try_from(text).is_ok()
}

fn parse(host: &str) -> Option<ServerName<'static>> {
    // Strip the zone of an IPv6 address (`%eth0`), which has a meaning only on this host.
    ServerName::try_from(host.split('%').next()?.to_owned()).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names(checks: &TlsChecks, host: &str) -> String {
        checks.names(host).iter().map(ServerName::to_str).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn an_announced_address_is_asked_for_the_name_in_the_url() {
        let mut checks = TlsChecks { aliases: vec!["10.0.0.1".into(), "db".into()], ..TlsChecks::default() };
        assert_eq!(names(&checks, "10.0.0.2"), "db 10.0.0.2 10.0.0.1");
        assert_eq!(names(&checks, "db2"), "db2 db 10.0.0.1");
        assert_eq!(checks.set("", "tls-server-name", "cache"), Ok(true));
        assert_eq!(names(&checks, "db2"), "cache");
    }

    proptest! {
        #[test]
        fn only_the_word_yes_turns_verification_off(
            name in "(tls-insecure|tls-server-name|.{0,12})",
            value in "(yes|no|[a-z.%0-9]{0,9}|.{0,9})",
        ) {
            let mut checks = TlsChecks::default();
            let is_taken = checks.set("", &name, &value) == Ok(true);
            prop_assert_eq!(checks.is_insecure == Some(true), name == "tls-insecure" && value == "yes");
            prop_assert_eq!(is_taken, checks != TlsChecks::default());
            prop_assert_eq!(checks.names("db").len(), 1);
        }
    }
}

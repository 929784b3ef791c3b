//! The settings that say whose certificate a server must present.

use rustls::pki_types::ServerName;

use super::TlsFiles;
use crate::text::decode;

/// How a server's certificate is checked. By default it must be for the host that is dialled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsChecks {
    /// The name to ask for and to accept, instead of any other.
    pub(crate) server_name: Option<String>,
    /// Whether any certificate is accepted; `None` if nothing says.
    pub(crate) is_insecure: Option<bool>,
    /// Whether a trusted issuer is enough.
    pub(crate) accepts_any_name: bool,
    pub(crate) needs_tls13: bool,
    pub(crate) omits_sni: bool,
    /// Further names to accept: for a server that another has announced, those in the URL.
    pub(crate) aliases: Vec<String>,
    /// For the message if either side refuses the other: which settings were left out, and why.
    pub(crate) left_out: Option<String>,
}

impl TlsChecks {
    /// Takes a pair from a URL's query if `name` is `prefix` and an option's name, and returns whether it is. The error
    /// completes the sentence "the URL …".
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

    /// Whoever names a CA wants it checked, so no default may then turn verification off. `files` must have the same
    /// source as these settings.
    pub(crate) fn verify_if_ca(&mut self, files: &TlsFiles) {
        if files.ca.is_some() {
            self.is_insecure.get_or_insert(false);
        }
    }

    /// These settings, and those of `defaults` where there is none.
    pub(crate) fn or(&self, defaults: &Self) -> Self {
        Self {
            server_name: self.server_name.clone().or(defaults.server_name.clone()),
            is_insecure: self.is_insecure.or(defaults.is_insecure),
            left_out: defaults.left_out.clone(),
            ..self.clone()
        }
    }

    /// The names that a certificate of `host` may have. The first is sent to the server, which an address never is.
    pub(super) fn names(&self, host: &str) -> Vec<ServerName<'static>> {
        if let Some(name) = &self.server_name {
            return Vec::from_iter(parse(name));
        }
        let hosts = [host].into_iter().chain(self.aliases.iter().map(String::as_str));
        let mut names: Vec<_> = hosts.filter_map(parse).collect();
        names.sort_by_key(|name| matches!(name, ServerName::IpAddress(_)));
        names
    }
}

/// Whether a certificate can have this name.
pub(crate) fn is_server_name(text: &str) -> bool {
    ServerName::try_from(text).is_ok()
}

fn parse(host: &str) -> Option<ServerName<'static>> {
    // The zone of an IPv6 address means something only on this host.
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

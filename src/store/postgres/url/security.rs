//! What the URL demands of a connection: its encryption, the server's certificate, and the kind of login.

use std::path::{Path, PathBuf};

use super::parameters::Parameters;
use crate::net::tls::{TlsChecks, TlsFiles};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::store::postgres) enum SslMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

const MODES: [(&str, SslMode); 6] = [
    ("disable", SslMode::Disable),
    ("allow", SslMode::Allow),
    ("prefer", SslMode::Prefer),
    ("require", SslMode::Require),
    ("verify-ca", SslMode::VerifyCa),
    ("verify-full", SslMode::VerifyFull),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store::postgres) enum Binding {
    Disable,
    Prefer,
    Require,
}

const BINDINGS: [(&str, Binding); 3] =
    [("disable", Binding::Disable), ("prefer", Binding::Prefer), ("require", Binding::Require)];
const LOGINS: [&str; 7] = ["none", "password", "md5", "scram-sha-256", "gss", "sspi", "oauth"];

#[derive(Clone)]
pub(in crate::store::postgres) struct Security {
    pub(in crate::store::postgres) mode: SslMode,
    pub(in crate::store::postgres) binding: Binding,
    /// The user that must serve a unix socket.
    pub(in crate::store::postgres) peer: Option<String>,
    pub(super) in_url: TlsFiles,
    /// Those that psql would use. They serve where rlock's own options name none.
    of_libpq: TlsFiles,
    needs_tls13: bool,
    omits_sni: bool,
    logins: Vec<&'static str>,
}

impl Security {
    /// The default files are in `directory`.
    pub(super) fn of(given: &Parameters, directory: &Path) -> Result<Self, String> {
        let trusts_system = given.get("sslrootcert") == Some("system");
        let default = if given.get("requiressl") == Some("1") { SslMode::Require } else { SslMode::Prefer };
        let mode = if trusts_system || given.get("sslaccept") == Some("strict") {
            given.choice("sslmode", &MODES[2..]).map(|_| SslMode::VerifyFull)?
        } else {
            given.choice("sslmode", &MODES)?.unwrap_or(default)
        };
        let sends_certificate = given.choice("sslcertmode", &[("allow", true), ("disable", false)])? != Some(false);
        let path = |name, default| given.get(name).map_or_else(|| directory.join(default), PathBuf::from);
        // libpq does without a file that is missing, unless it has to verify.
        let needs_ca = mode >= SslMode::VerifyCa && given.get("sslrootcert").is_some();
        let ca = Some(path("sslrootcert", "root.crt")).filter(|ca| !trusts_system && (needs_ca || ca.exists()));
        let cert = Some(path("sslcert", "postgresql.crt")).filter(|cert| sends_certificate && cert.exists());
        let key = cert.as_ref().map(|_| path("sslkey", "postgresql.key"));
        let has_revocations = given.get("sslcrldir").is_some() || path("sslcrl", "root.crl").exists();
        if has_revocations && ca.is_some() && mode != SslMode::Disable {
            return Err("comes with a revocation list (sslcrl, sslcrldir or root.crl), which rlock cannot check; \
                        to go without it, give sslcrl=none&sslcrldir="
                .into());
        }
        given.choice("gssencmode", &[("disable", ()), ("prefer", ())])?;
        let versions = [("TLSv1", false), ("TLSv1.1", false), ("TLSv1.2", false), ("TLSv1.3", true)];
        given.choice("ssl_max_protocol_version", &versions[2..])?;
        let own = |name, file: &Option<PathBuf>| {
            file.clone().filter(|_| given.get(name).is_some() && given.outside_source(name).is_none())
        };
        Ok(Self {
            mode,
            binding: given.choice("channel_binding", &BINDINGS)?.unwrap_or(Binding::Prefer),
            peer: given.get("requirepeer").map(Into::into),
            in_url: TlsFiles { ca: own("sslrootcert", &ca), cert: own("sslcert", &cert), key: own("sslkey", &key) },
            of_libpq: TlsFiles { ca, cert, key },
            needs_tls13: given.choice("ssl_min_protocol_version", &versions)? == Some(true),
            omits_sni: given.get("sslsni").is_some_and(|value| !value.starts_with('1')),
            logins: logins(given)?,
        })
    }

    /// Whoever gives rlock's own options for TLS expects what they do on other stores.
    pub(super) fn raised_by(&self, files: &TlsFiles, checks: &TlsChecks) -> Self {
        let wants_checks = (files.ca.is_some() || checks.server_name.is_some()) && checks.is_insecure != Some(true);
        let mode = match self.mode {
            SslMode::Disable => SslMode::Disable,
            // Anybody can get a certificate from the host's authorities.
            SslMode::VerifyCa if self.files(files).ca.is_none() => SslMode::VerifyFull,
            mode if mode < SslMode::VerifyCa && wants_checks => SslMode::VerifyFull,
            mode if files.cert.is_some() || checks.is_insecure.is_some() => mode.max(SslMode::Require),
            mode => mode,
        };
        Self { mode, ..self.clone() }
    }

    pub(in crate::store::postgres) fn files(&self, options: &TlsFiles) -> TlsFiles {
        // A key belongs to its certificate.
        let key = self.of_libpq.key.clone().filter(|_| self.in_url.cert.is_some() || options.cert.is_none());
        self.in_url.or(options).or(&TlsFiles { key, ..self.of_libpq.clone() })
    }

    /// Whether a certificate is checked, if the connection is encrypted.
    pub(in crate::store::postgres) fn verifies(&self) -> bool {
        self.mode >= SslMode::VerifyCa || self.of_libpq.ca.is_some()
    }

    pub(in crate::store::postgres) fn checks(&self, options: &TlsChecks) -> TlsChecks {
        TlsChecks {
            is_insecure: Some(!self.verifies()),
            accepts_any_name: self.mode != SslMode::VerifyFull,
            needs_tls13: self.needs_tls13,
            omits_sni: self.omits_sni,
            ..options.clone()
        }
    }

    /// Call it before a password is sent. The error follows the server's name.
    pub(in crate::store::postgres) fn check_login(&self, method: &str, binds: bool) -> Result<(), String> {
        if self.binding == Binding::Require && !binds {
            Err("offers no channel binding, which needs TLS and SCRAM; enable those, or remove channel_binding".into())
        } else if self.logins.contains(&method) {
            Ok(())
        } else {
            Err(format!("wants the login `{method}`, which require_auth forbids; change that or pg_hba.conf"))
        }
    }
}

/// Those that `require_auth` allows. It lists them, or else the others with a `!` each.
fn logins(given: &Parameters) -> Result<Vec<&'static str>, String> {
    let Some(list) = given.get("require_auth") else { return Ok(LOGINS.into()) };
    let prefix = if list.starts_with('!') { "!" } else { "" };
    let named: Option<Vec<_>> =
        list.split(',').map(|it| it.strip_prefix(prefix).filter(|it| LOGINS.contains(it))).collect();
    let named = named.ok_or_else(|| given.error("require_auth", &format!("is no list of {}", LOGINS.join(", "))))?;
    Ok(LOGINS.into_iter().filter(|login| named.contains(login) == prefix.is_empty()).collect())
}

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

pub(super) const MODES: [(&str, SslMode); 6] = [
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
    /// Whether `mode` was meant for another server, so that it must not keep rlock's options from checking more.
    pub(super) is_mode_a_minimum: bool,
    pub(in crate::store::postgres) binding: Binding,
    /// The `requirepeer` parameter: the user that the server behind a Unix socket must run as.
    pub(in crate::store::postgres) peer: Option<String>,
    pub(super) in_url: TlsFiles,
    /// The TLS files that psql would use. They are the fallback for rlock's own TLS options.
    of_libpq: TlsFiles,
    needs_tls13: bool,
    omits_sni: bool,
    logins: Vec<&'static str>,
}

impl Security {
    /// Reads the security settings from `given`. `directory` holds libpq's default certificate files.
    pub(super) fn of(given: &Parameters, directory: &Path) -> Result<Self, String> {
        let trusts_system = given.get("sslrootcert") == Some("system");
        let default = if given.get("requiressl") == Some("1") { SslMode::Require } else { SslMode::Prefer };
        let mode = if implies_verification(given) {
            given.choice("sslmode", &MODES[2..]).map(|_| SslMode::VerifyFull)?
        } else {
            given.choice("sslmode", &MODES)?.unwrap_or(default)
        };
        let sends_certificate = given.choice("sslcertmode", &[("allow", true), ("disable", false)])? != Some(false);
        let path = |name, default| given.get(name).map_or_else(|| directory.join(default), PathBuf::from);
        // Like libpq, ignore a missing CA file unless verification needs it.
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
            if given.get(name).is_some() && given.outside_source(name).is_none() { file.clone() } else { None }
        };
        Ok(Self {
            mode,
            is_mode_a_minimum: false,
            binding: given.choice("channel_binding", &BINDINGS)?.unwrap_or(Binding::Prefer),
            peer: given.get("requirepeer").map(Into::into),
            in_url: TlsFiles { ca: own("sslrootcert", &ca), cert: own("sslcert", &cert), key: own("sslkey", &key) },
            of_libpq: TlsFiles { ca, cert, key },
            needs_tls13: given.choice("ssl_min_protocol_version", &versions)? == Some(true),
            omits_sni: given.get("sslsni").is_some_and(|value| !value.starts_with('1')),
            logins: logins(given)?,
        })
    }

    /// Returns these settings with `sslmode` raised so that rlock's own TLS options act as they do on other stores.
    pub(super) fn raised_by(&self, files: &TlsFiles, checks: &TlsChecks) -> Self {
        let wants_checks = (files.ca.is_some() || checks.server_name.is_some()) && checks.is_insecure != Some(true);
        let mode = match self.mode {
            SslMode::Disable => SslMode::Disable,
            // Without a private CA, check the name too: anybody can get a certificate from the system's CAs.
            SslMode::VerifyCa if self.files(files).ca.is_none() => SslMode::VerifyFull,
            mode if (mode < SslMode::VerifyCa || self.is_mode_a_minimum) && wants_checks => SslMode::VerifyFull,
            mode if files.cert.is_some() || checks.is_insecure.is_some() => mode.max(SslMode::Require),
            mode => mode,
        };
        Self { mode, ..self.clone() }
    }

    pub(in crate::store::postgres) fn files(&self, options: &TlsFiles) -> TlsFiles {
        // Never pair libpq's private key with a certificate from rlock's own options.
        let key = if self.in_url.cert.is_some() || options.cert.is_none() { self.of_libpq.key.clone() } else { None };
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

    /// Checks that the URL allows the login `method`.
    /// Call it before sending a password. The error is printed after the server's name.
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

/// Whether a parameter other than `sslmode` asks for `verify-full`.
pub(super) fn implies_verification(given: &Parameters) -> bool {
    given.get("sslrootcert") == Some("system") || given.get("sslaccept") == Some("strict")
}

/// Returns the login methods that `require_auth` allows. It lists either allowed methods, or forbidden ones with `!`.
fn logins(given: &Parameters) -> Result<Vec<&'static str>, String> {
    let Some(list) = given.get("require_auth") else { return Ok(LOGINS.into()) };
    let prefix = if list.starts_with('!') { "!" } else { "" };
    let named: Option<Vec<_>> =
        list.split(',').map(|it| it.strip_prefix(prefix).filter(|it| LOGINS.contains(it))).collect();
    let named = named.ok_or_else(|| given.error("require_auth", &format!("is no list of {}", LOGINS.join(", "))))?;
    Ok(LOGINS.into_iter().filter(|login| named.contains(login) == prefix.is_empty()).collect())
}

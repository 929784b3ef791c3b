//! Explains the TLS errors that no retry will fix.

use std::time::{Duration, SystemTime};
use std::{fmt, io};

use rustls::pki_types::UnixTime;
use rustls::{AlertDescription as Alert, CertificateError, Error};

use super::TlsFiles;

const TRUST_IT: &str = "give that very certificate with --tls-ca";

/// A TLS failure that a retry would not fix, wrapped in an [`io::Error`]. Its text is printed after the server's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TlsFailure {
    /// The server's certificate or name fails verification.
    Untrusted(String),
    /// The server uses a kind of key, certificate or cipher that rlock lacks, though other clients may accept it.
    Unsupported(String),
    /// The server rejects the client's certificate, or demands one.
    Refused(String),
    /// The server speaks another protocol.
    NotTls,
}

impl TlsFailure {
    pub(crate) fn of(err: &io::Error) -> Option<&Self> {
        err.get_ref()?.downcast_ref()
    }

    /// Classifies `err` as a permanent failure; `None` if it may be transient.
    pub(super) fn explain(err: &Error, files: &TlsFiles, is_handshaking: bool) -> Option<Self> {
        match err {
            Error::InvalidCertificate(flaw) => Some(of_certificate(flaw, files)),
            Error::InvalidMessage(_) if is_handshaking => Some(Self::NotTls),
            Error::PeerIncompatible(_) | Error::AlertReceived(Alert::ProtocolVersion | Alert::InsufficientSecurity) => {
                Some(Self::incompatible())
            }
            Error::AlertReceived(Alert::UnrecognisedName) => Some(Self::Untrusted(
                "does not serve this host name (SNI); correct the URL or --tls-server-name".into(),
            )),
            Error::AlertReceived(alert) => refused(*alert, files).map(Self::Refused),
            _ => None,
        }
    }

    pub(super) fn incompatible() -> Self {
        let what = "shares no TLS version or cipher with rlock, or has a key of another type, such as P-521";
        let advice = "enable TLS 1.3, or 1.2 with ECDHE and GCM, and use a key of RSA, P-256, P-384 or Ed25519";
        Self::Unsupported(format!("{what}; {advice}"))
    }
}

impl fmt::Display for TlsFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Untrusted(text) | Self::Unsupported(text) | Self::Refused(text) => f.write_str(text),
            Self::NotTls => f.write_str("does not speak TLS"),
        }
    }
}

impl std::error::Error for TlsFailure {}

fn of_certificate(flaw: &CertificateError, files: &TlsFiles) -> TlsFailure {
    let unsupported = |what: &str| TlsFailure::Unsupported(format!("has a certificate {what}, or {TRUST_IT}"));
    let date = |at: &UnixTime| humantime::format_rfc3339(SystemTime::UNIX_EPOCH + Duration::from_secs(at.as_secs()));
    let what = match flaw {
        // A bad signature also means an unknown issuer: one with the same name as a trusted CA.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            let roots = files.ca.as_ref().map_or("this host's root certificates".into(), |ca| ca.to_string_lossy());
            format!("from an unknown issuer, not in {roots}; give the issuer's certificate or its own with --tls-ca")
        }
        CertificateError::NotValidForNameContext { expected, presented } if presented.is_empty() => {
            format!("without a subjectAltName; reissue it with one for {}, or {TRUST_IT}", expected.to_str())
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<_> = presented.iter().take(5).map(|name| bare_name(name)).collect();
            let advice = "use its name in the URL or in --tls-server-name, or reissue it";
            format!("for {}, not for {}; {advice}", names.join(", "), expected.to_str())
        }
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("that expired at {}; renew it, or correct this host's clock", date(not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("that is not valid before {}; check this host's clock", date(not_before))
        }
        CertificateError::Other(why) => {
            let reissue = "reissue it as version 3, with CA:FALSE and a subjectAltName";
            return unsupported(&format!("that is unfit for a server ({why}); {reissue}"));
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            return unsupported("whose signature rlock cannot check; sign it by plain RSA or P-256, with SHA-256");
        }
        other => format!("that is not valid: {other}; reissue it"),
    };
    TlsFailure::Untrusted(format!("has a certificate {what}"))
}

/// `db1` for `DnsName("db1")`, which is how rustls lists a name.
fn bare_name(listed: &str) -> &str {
    listed.split_once('(').map_or(listed, |(_, name)| name.trim_matches(['"', ')']))
}

fn refused(alert: Alert, files: &TlsFiles) -> Option<String> {
    let why = match alert {
        Alert::CertificateExpired => "it has expired; renew it",
        Alert::CertificateRevoked => "it was revoked; get a new one",
        Alert::UnknownCA | Alert::DecryptError => "unknown issuer; get one from a CA that the server trusts",
        Alert::CertificateRequired
        | Alert::HandshakeFailure
        | Alert::BadCertificate
        | Alert::UnsupportedCertificate
        | Alert::CertificateUnknown
        | Alert::AccessDenied => &format!("{alert:?}; see the server's log"),
        _ => return None,
    };
    Some(match &files.cert {
        Some(cert) => format!("refuses the client certificate {}: {why}", cert.display()),
        None => "wants a client certificate; pass --tls-cert and --tls-key".into(),
    })
}

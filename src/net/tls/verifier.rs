//! Decides whether a server's certificate is accepted.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

/// The DER tag of a sequence, and the bit which says that its length takes further bytes.
const SEQUENCE: u8 = 0x30;
const LONG_LENGTH: u8 = 0x80;

/// The certificates that are trusted.
#[derive(Debug)]
pub(super) struct Trusted {
    /// The certificates that are trusted as issuers.
    pub(super) roots: Arc<RootCertStore>,
    /// Pinned server certificates, which are accepted whatever their names and issuer.
    pub(super) own: Vec<CertificateDer<'static>>,
}

/// Verifies the server's certificate for one connection.
#[derive(Debug)]
pub(super) struct Verifier {
    /// The trusted certificates; `None` accepts any certificate.
    pub(super) trusted: Option<Arc<Trusted>>,
    /// The names to accept in the certificate, in addition to the requested server name.
    pub(super) names: Vec<ServerName<'static>>,
    pub(super) accepts_any_name: bool,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn verify_chain(
        &self,
        roots: &RootCertStore,
        (leaf, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, now, self.algorithms.all)?;
        let has_other_name = self.names.iter().any(|other| verify_server_name(&leaf, other).is_ok());
        if has_other_name || self.accepts_any_name { Ok(()) } else { verify_server_name(&leaf, name) }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.trusted else { return Ok(ServerCertVerified::assertion()) };
        match self.verify_chain(&trusted.roots, (leaf, intermediates), name, now) {
            Err(error) if is_out_of_date(&error) || !trusted.own.iter().any(|own| own == leaf) => Err(error),
            _ => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(leaf)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        // In TLS 1.2 a signature scheme does not determine the curve, so try every algorithm of the scheme.
        let rows = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = rows.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(leaf)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Whether the certificate has expired or is not valid yet. rustls checks dates before the issuer and the names, so
/// those errors cannot hide a bad date.
fn is_out_of_date(error: &Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        Error::InvalidCertificate(Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. })
    )
}

/// Extracts the certificate's public key. Parses it as a CA certificate, the only kind that rustls accepts in X.509
/// version 1, which OpenSSL before 3.2 issues by default.
fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    let anchor = webpki::anchor_from_trusted_cert(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let content = &*anchor.subject_public_key_info;
    let length = u16::try_from(content.len()).map_err(|_| CertificateError::BadEncoding)?;
    let header = match length.to_be_bytes() {
        [0, short @ ..LONG_LENGTH] => vec![SEQUENCE, short],
        [0, low] => vec![SEQUENCE, LONG_LENGTH + 1, low],
        [high, low] => vec![SEQUENCE, LONG_LENGTH + 2, high, low],
    };
    Ok([&header, content].concat().into())
}

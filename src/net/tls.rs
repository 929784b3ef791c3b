//! TLS for a client: which files it uses, and the configuration made from them.

mod checks;
mod failure;
mod session;
mod verifier;

use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, InconsistentKeys, RootCertStore};

pub(crate) use self::checks::{TlsChecks, is_server_name};
pub(crate) use self::failure::TlsFailure;
pub(crate) use self::session::TlsSession;
use self::verifier::{Trusted, Verifier};
use super::cancel::Cancel;
use super::reread::Rereader;
use crate::clock::BootInstant;
use crate::file::{LoadError, Text, read_text, variable_naming};
use crate::text::decode_path;

/// The largest PEM file, in bytes: twenty times a bundle of all public CAs (200 KiB).
const LARGEST_PEM: u64 = 4 << 20;
const HOST_ROOTS: &str = "this host's root certificates";

/// The PEM files of a TLS client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate authorities to trust; `None` for the system's.
    pub ca: Option<PathBuf>,
    /// The client certificate, followed by any intermediate ones.
    pub cert: Option<PathBuf>,
    /// The client certificate's private key; `None` if it is in the same file.
    pub key: Option<PathBuf>,
}

impl TlsFiles {
    /// The file that the option `name` sets: `tls-ca`, `tls-cert` or `tls-key`.
    pub(crate) fn named(&mut self, name: &str) -> Option<&mut Option<PathBuf>> {
        match name {
            "tls-ca" => Some(&mut self.ca),
            "tls-cert" => Some(&mut self.cert),
            "tls-key" => Some(&mut self.key),
            _ => None,
        }
    }

    /// Applies a URL query parameter if `name` is `prefix` plus a TLS file option. Returns whether the name matched.
    /// The error completes the sentence "the URL …".
    pub(crate) fn set(&mut self, prefix: &str, name: &str, value: &str) -> Result<bool, String> {
        let Some(file) = name.strip_prefix(prefix).and_then(|name| self.named(name)) else { return Ok(false) };
        if value.is_empty() {
            return Err(format!("has `{name}` without a file; write {name}=/path/file.pem"));
        }
        match file.replace(decode_path(value)?) {
            Some(_) => Err(format!("has `{name}` twice; remove one")),
            None => Ok(true),
        }
    }

    /// Returns these files, with each unset file taken from `defaults`.
    pub(crate) fn or(&self, defaults: &Self) -> Self {
        let own = self.clone();
        let defaults = defaults.clone();
        Self { ca: own.ca.or(defaults.ca), cert: own.cert.or(defaults.cert), key: own.key.or(defaults.key) }
    }

    /// Lists all the files, joined by "or", for an error that could concern any of them.
    fn names(&self) -> String {
        let named = |option, path: &Option<PathBuf>| Some(format!("{option} {}", path.as_ref()?.display()));
        let ca = named("tls-ca", &self.ca).unwrap_or_else(|| HOST_ROOTS.into());
        let all = [Some(ca), named("tls-cert", &self.cert), named("tls-key", &self.key)];
        all.into_iter().flatten().collect::<Vec<_>>().join(" or ")
    }

    fn load(&self, is_insecure: bool) -> Result<Loaded, LoadError> {
        let trusted = match &self.ca {
            _ if is_insecure => None,
            Some(path) => Some(own_roots(path)?),
            None => Some(Trusted { roots: system_roots()?, own: Vec::new() }),
        };
        let identity = match (&self.cert, &self.key) {
            (None, None) => None,
            (None, Some(key)) => {
                return Err(format!("tls-key {} has no certificate; add --tls-cert", key.display()).into());
            }
            (Some(cert), key) => Some(identity(cert, key.as_ref().unwrap_or(cert))?),
        };
        Ok(Loaded { trusted: trusted.map(Arc::new), identity })
    }
}

/// The certificates and key that were read from a TLS client's PEM files.
#[derive(Clone)]
struct Loaded {
    /// The trusted certificates; `None` if any certificate is accepted.
    trusted: Option<Arc<Trusted>>,
    identity: Option<Arc<SingleCertAndKey>>,
}

/// Starts TLS sessions with one set of files.
pub(crate) struct TlsClient {
    files: TlsFiles,
    checks: TlsChecks,
    reader: Rereader<Loaded>,
}

impl TlsClient {
    pub(crate) fn new(files: TlsFiles, checks: TlsChecks, cancel: &Cancel) -> Self {
        let reader = Rereader::new(&(&files, checks.is_insecure), cancel);
        Self { files, checks, reader }
    }

    /// Creates a session with `host`. Rereads the files each time, since a run may outlive its certificate, and uses
    /// their last good content if they are being replaced or hang. The error is as for [`Rereader::read`].
    pub(crate) fn session(&mut self, host: &str, deadline: BootInstant) -> io::Result<TlsSession> {
        let files = self.files.clone();
        let is_insecure = self.checks.is_insecure == Some(true);
        let loaded = match self.reader.read(&self.files.names(), deadline, move || files.load(is_insecure)) {
            Err(err) if matches!(err.kind(), ErrorKind::InvalidInput | ErrorKind::QuotaExceeded) => {
                self.reader.last_good().ok_or(err)?
            }
            loaded => loaded?,
        };
        let unusable = |why: String| io::Error::new(ErrorKind::InvalidInput, why);
        let names = self.checks.names(host);
        let name = names.first().cloned().ok_or_else(|| {
            unusable(format!("no certificate can have the name `{host}`; use the server's DNS name or address"))
        })?;
        let provider = provider();
        let algorithms = provider.signature_verification_algorithms;
        let verifier =
            Verifier { trusted: loaded.trusted, names, accepts_any_name: self.checks.accepts_any_name, algorithms };
        let connection = config(provider, verifier, loaded.identity, &self.checks)
            .and_then(|config| ClientConnection::new(Arc::new(config), name))
            .map_err(|err| unusable(format!("cannot set up TLS: {err}")))?;
        Ok(TlsSession::new(connection, self.files.clone(), self.checks.left_out.clone()))
    }
}

fn provider() -> CryptoProvider {
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but is small and quick to build")]
    let mut provider = ring::default_provider();
    // Put X25519 first. The ClientHello has a key share only for the first group, and OpenSSL 3.5 would spend a round
    // trip to ask for X25519.
    provider.kx_groups.sort_by_cached_key(|group| group.name() != rustls::NamedGroup::X25519);
    provider
}

fn config(
    provider: CryptoProvider,
    verifier: Verifier,
    identity: Option<Arc<SingleCertAndKey>>,
    checks: &TlsChecks,
) -> Result<ClientConfig, rustls::Error> {
    let only_tls13 = [&rustls::version::TLS13];
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(if checks.needs_tls13 { &only_tls13 } else { rustls::DEFAULT_VERSIONS })?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity),
        None => builder.with_no_client_auth(),
    };
    // Each configuration is used for one connection, so a session ticket would never be used.
    config.resumption = Resumption::disabled();
    config.enable_sni = !checks.omits_sni;
    Ok(config)
}

/// Returns the host's root certificates. They are cached for all threads, since loading them takes milliseconds.
fn system_roots() -> Result<Arc<RootCertStore>, LoadError> {
    static ROOTS: Mutex<Option<Arc<RootCertStore>>> = Mutex::new(None);
    let mut roots = ROOTS.lock().unwrap_or_else(PoisonError::into_inner);
    if roots.is_none() {
        let found = rustls_native_certs::load_native_certs();
        // Fail if the host ran out of resources, or an arbitrary subset of the roots would be cached for good. Other
        // errors lose only the certificates of one file.
        let causes = found.errors.iter().filter_map(|error| error.source()?.downcast_ref::<io::Error>());
        let mut failures = causes.map(|cause| LoadError::unreadable(HOST_ROOTS, cause, ""));
        if let Some(failure) = failures.find(|failure| matches!(failure, LoadError::HostExhausted(_))) {
            return Err(failure);
        }
        *roots = root_store(found.certs);
    }
    let none = "this host has no root certificates; install ca-certificates, or pass --tls-ca";
    roots.clone().ok_or_else(|| LoadError::Unusable(none.into()))
}

fn own_roots(path: &Path) -> Result<Trusted, LoadError> {
    let own = certificates("tls-ca", path)?;
    let invalid = || format!("tls-ca {} has no valid certificate; copy it again from the CA", path.display());
    Ok(Trusted { roots: root_store(own.clone()).ok_or_else(invalid)?, own })
}

fn root_store(certificates: Vec<CertificateDer<'static>>) -> Option<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    (!roots.is_empty()).then(|| Arc::new(roots))
}

fn identity(cert: &Path, key: &Path) -> Result<Arc<SingleCertAndKey>, LoadError> {
    let chain = certificates("tls-cert", cert)?;
    let shown = key.display();
    // Discard the parser's error, which could quote a line of the private key.
    let key = PrivateKeyDer::from_pem_slice(&read("tls-key", key)?)
        .map_err(|_| format!("{shown} has no private key in PEM without a passphrase; name one with --tls-key"))?;
    let key = ring::sign::any_supported_type(&key).map_err(|_| {
        format!("the key in {shown} is not supported; use RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519")
    })?;
    let identity = CertifiedKey::new(chain, key);
    // Reject only a key mismatch, and leave other flaws to the server: OpenSSL issues and accepts X.509 version 1,
    // which rustls cannot parse.
    if identity.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
        let why = format!("the key in {shown} does not belong to tls-cert {}; correct --tls-key", cert.display());
        return Err(why.into());
    }
    Ok(Arc::new(identity.into()))
}

fn certificates(option: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, LoadError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(option, path)?).collect();
    parsed.ok().filter(|all| !all.is_empty()).ok_or_else(|| {
        format!("{option} {} has no certificate in PEM; name a file with BEGIN CERTIFICATE in it", path.display())
            .into()
    })
}

/// Reads a PEM file and strips any indentation, as left by pasting from YAML.
fn read(option: &str, path: &Path) -> Result<Vec<u8>, LoadError> {
    let unindented =
        |text: Text| text.content.split('\n').map(str::trim_ascii).collect::<Vec<_>>().join("\n").into_bytes();
    read_text(path, LARGEST_PEM).map(unindented).map_err(|err| {
        let advice = if err.kind() == ErrorKind::FileTooLarge {
            "name a PEM file"
        } else {
            "check the path and its permissions"
        };
        let setting = variable_naming(path).unwrap_or(option.into());
        LoadError::unreadable(format_args!("{setting} {}", path.display()), &err, advice)
    })
}

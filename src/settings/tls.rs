//! Resolves `--tls-ca`, `--tls-cert` and `--tls-key`. The store reads the files when it connects.

use super::sources::Sources;
use crate::cli::Global;
use crate::exit::Error;
use crate::net::tls::TlsFiles;
use crate::registry::Url;

/// The files to use where `url` names none. An option that would have no effect is refused (64): whoever types it
/// believes that it protects the connection.
pub(super) fn files(global: &Global, url: &Url, sources: Sources<'_>) -> Result<TlsFiles, Error> {
    let mut in_url = url.tls();
    let mut file = |name, on_cli| {
        let Some(given) = sources.get(name, on_cli) else { return Ok(None) };
        if given.is_from_cli() && in_url.is_empty() {
            let advice = "use a URL with TLS, such as rediss://host";
            return Err(given.error(&format!("would not be used: {} is not encrypted; {advice}", url.name())));
        }
        if given.is_from_cli() && in_url.iter_mut().all(|files| files.named(name).is_some_and(|file| file.is_some())) {
            return Err(given.error(&format!("would not be used: the URL has its own `{name}`; remove one of them")));
        }
        // A file that is made from a template may have empty settings for a store without TLS.
        if in_url.is_empty() && given.text.is_empty() {
            return Ok(None);
        }
        given.input_path().map(Some)
    };
    Ok(TlsFiles {
        ca: file("tls-ca", global.tls_ca.as_ref())?,
        cert: file("tls-cert", global.tls_cert.as_ref())?,
        key: file("tls-key", global.tls_key.as_ref())?,
    })
}

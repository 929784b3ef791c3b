//! Resolves the options for TLS. The store reads the files when it connects.

use super::given::Given;
use super::sources::Sources;
use super::table::{self, SettingSpec};
use crate::cli::Global;
use crate::exit::{Error, ExitKind};
use crate::net::tls::{TlsChecks, TlsFiles, is_server_name};
use crate::registry::Url;

/// Resolves the TLS settings that apply where `url` has none. If the config file has a `url`, the file's TLS settings
/// apply only to the servers in that URL.
pub(super) fn resolve(global: &Global, url: &Url, sources: &Sources) -> Result<(TlsFiles, TlsChecks), Error> {
    let is_file_for_url =
        sources.in_file(table::URL).is_none() || sources.own_url().is_some_and(|own| url.is_within(&own));
    let left_out = if is_file_for_url || url.tls().is_empty() { None } else { left_out(sources) };
    let no_file = Sources::default();
    let sources = if is_file_for_url { sources } else { &no_file };
    let files = files(global, url, sources)?;
    let mut checks = TlsChecks { left_out, ..checks(global, url, sources)? };
    checks.verify_if_ca(&files);
    Ok((files, checks))
}

fn left_out(sources: &Sources) -> Option<String> {
    let url = sources.in_file(table::URL)?.name;
    let set: Vec<_> = table::FOR_TLS.iter().filter(|it| sources.in_file(it).is_some()).map(|it| it.name()).collect();
    let why = format!("{url} names other servers: name these there, or give the options");
    (!set.is_empty()).then(|| format!("rlock left out the config file's {}, since {why}", set.join(", ")))
}

/// Resolves the CA, certificate and key files that apply where `url` names none. Rejects an option that would have no
/// effect (64), because the user believes that it protects the connection.
fn files(global: &Global, url: &Url, sources: &Sources) -> Result<TlsFiles, Error> {
    let mut in_url = url.tls();
    let mut file = |setting: &SettingSpec, on_cli| {
        let Some(given) = sources.get(setting, on_cli) else { return Ok(None) };
        let name = setting.name();
        let is_overridden = in_url.iter_mut().all(|files| files.named(name).is_some_and(|file| file.is_some()));
        check_use(&given, name, url, is_overridden)?;
        // Allow an empty value if the store has no TLS, as in a config file generated from a template.
        if in_url.is_empty() && given.text.is_empty() {
            return Ok(None);
        }
        given.input_path().map(Some)
    };
    Ok(TlsFiles {
        ca: file(table::TLS_CA, global.tls_ca.as_ref())?,
        cert: file(table::TLS_CERT, global.tls_cert.as_ref())?,
        key: file(table::TLS_KEY, global.tls_key.as_ref())?,
    })
}

/// Resolves `--tls-server-name` and `--tls-insecure`, which apply where `url` does not set them.
fn checks(global: &Global, url: &Url, sources: &Sources) -> Result<TlsChecks, Error> {
    let in_url = url.tls_access();
    let mut checks = TlsChecks::default();
    if let Some(given) = sources.get(table::TLS_SERVER_NAME, global.tls_server_name.as_ref()) {
        check_use(&given, "tls-server-name", url, in_url.iter().all(|access| access.tls.server_name.is_some()))?;
        if !in_url.is_empty() {
            let why = "is no DNS name or IP address; give the name in the server's certificate, without a port";
            checks.server_name = Some(given.parse(|name| is_server_name(name).then(|| name.into()), why)?);
        }
    }
    if global.tls_insecure {
        let is_overridden = in_url.iter().all(|access| access.tls.is_insecure.is_some());
        let name = if url.tls().iter().any(|files| files.ca.is_some()) { "tls-ca" } else { "tls-insecure" };
        check_use(&Given::from_cli("--tls-insecure", &""), name, url, is_overridden)?;
    }
    let is_insecure_by_file = sources.is_on(table::TLS_INSECURE) && global.tls_ca.is_none();
    checks.is_insecure = (global.tls_insecure || is_insecure_by_file).then_some(true);
    Ok(checks)
}

/// Refuses `--tls-ca` if `url`, with all its settings, verifies no server.
pub(super) fn check_ca_is_used(global: &Global, url: &Url) -> Result<(), Error> {
    if global.tls_ca.is_some() && url.tls_access().iter().all(|access| access.tls.is_insecure == Some(true)) {
        return Err(
            ExitKind::Usage.error("--tls-ca would not be used: verification is turned off; remove tls-insecure")
        );
    }
    Ok(())
}

/// Refuses the option `name` on the command line if `url` is not encrypted, or overrides it for every server.
fn check_use(given: &Given<'_>, name: &str, url: &Url, is_overridden: bool) -> Result<(), Error> {
    let why = if url.tls().is_empty() {
        format!("{} is not encrypted; use a URL with TLS (see: man rlock-stores, TLS)", url.name())
    } else {
        format!("the URL has its own `{name}`; remove one of them")
    };
    if given.is_from_cli() && is_overridden { Err(given.error(&format!("would not be used: {why}"))) } else { Ok(()) }
}

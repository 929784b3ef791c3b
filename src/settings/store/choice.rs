//! Works out the options with which a suggested command reaches the store that this process uses.

use std::env;
use std::path::{self, Path};

use super::login;
use crate::cli::Global;
use crate::registry::{self, Url};
use crate::settings::sources::Sources;
use crate::settings::{DEFAULT_PATH, table};
use crate::suggestion::StoreChoice;

/// Returns the options that a suggested rlock command needs to reach the same store. Settings from the environment are
/// included, because the user's shell lacks the variables of a crontab or a service.
pub(in crate::settings) fn choice(global: &Global, sources: &Sources) -> StoreChoice {
    let config = global.config.as_ref().filter(|path| *path != Path::new(DEFAULT_PATH));
    let mut access_settings = table::FOR_TLS.iter().chain(table::FOR_PASSWORD);
    let has_access_settings = access_settings.any(|setting| sources.in_file(setting).is_some());
    let may_use_files_url = global.url.as_ref().is_none_or(|url| login::is_hidden(&url.to_string_lossy()));
    let (for_store, for_jobs) = if may_use_files_url || has_access_settings { (config, None) } else { (None, config) };
    let files = [
        ("config", for_store),
        ("password-file", global.password_file.as_ref()),
        ("tls-ca", global.tls_ca.as_ref()),
        ("tls-cert", global.tls_cert.as_ref()),
        ("tls-key", global.tls_key.as_ref()),
    ];
    let absolute = |file: &Path| path::absolute(file).as_deref().unwrap_or(file).to_string_lossy().into_owned();
    let mut options: Vec<_> = files.into_iter().filter_map(|(name, file)| Some((name, absolute(file?)))).collect();
    options.extend(global.tls_server_name.clone().map(|name| ("tls-server-name", name)));
    // Print a placeholder for the password command: it may contain a secret, and messages end up in logs.
    options.extend(global.password_command.as_ref().map(|_| ("password-command", "CMD".into())));
    StoreChoice {
        url: Some(printable_url(global, sources)),
        is_default: global.url.is_none() && config.is_none(),
        options,
        config_for_jobs: for_jobs.map(|file| absolute(file)),
        switches: Vec::from_iter(global.tls_insecure.then_some("tls-insecure")),
    }
}

/// The store's URL without a secret, in a form that means the same in every shell.
fn printable_url(global: &Global, sources: &Sources) -> String {
    let in_file = sources.in_file(table::URL).map(|given| given.text);
    let text = global.url.as_deref().or(in_file).map_or("local:".into(), |text| text.to_string_lossy());
    let text = registry::with_address(&text).unwrap_or(text.into_owned());
    // Every user can read `--url` anyway.
    let is_public = global.url.is_some() && !global.url_from_environment;
    // What stands before an `@` may be a misplaced password, except on PostgreSQL or beside another source of one.
    let names_user = text.starts_with("postgres")
        || global.password_file.is_some()
        || global.password_command.is_some()
        || global.url.is_none() && table::FOR_PASSWORD.iter().any(|setting| sources.in_file(setting).is_some());
    match (!is_public).then(|| Url::parse(&text)) {
        Some(Err(_)) => "URL".into(),
        Some(Ok(url)) if is_partial(&text) || login::has_secret(&url, &text) || text.contains('@') && !names_user => {
            login::hidden(&url)
        }
        _ => text,
    }
}

/// Whether variables complete the address in this PostgreSQL URL. Another shell may have other variables.
fn is_partial(text: &str) -> bool {
    let address = text.split('?').next().and_then(|url| url.rsplit('@').next()?.rsplit("://").next());
    let is_whole =
        address.and_then(|it| it.split_once('/')).is_some_and(|(host, name)| !host.is_empty() && !name.is_empty());
    let variables = ["PGHOST", "PGHOSTADDR", "PGPORT", "PGDATABASE", "PGSERVICE"];
    text.starts_with("postgres") && !is_whole && variables.iter().any(|name| env::var_os(name).is_some())
}

//! Resolves the options that select and reach the store.

mod choice;
mod login;

use std::time::Duration;

pub(super) use self::choice::choice;
use super::given::Given;
use super::password::{self, Password};
use super::sources::Sources;
use super::{StoreSettings, monitoring, table, tls};
use crate::cli::{Cli, Global, TaskArgs};
use crate::exit::{Error, ExitKind};
use crate::net::password_command::PasswordCommand;
use crate::net::tls::TlsFiles;
use crate::registry::Url;
use crate::store::{Access, ClientSettings, Options};
use crate::text::{placeholder, stray};
use crate::timing;

const DEFAULT_STORE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum length of the store's URL in bytes: enough for a quorum with an access token in each URL.
const LONGEST_URL: usize = 32 << 10;

pub(super) fn store_timeout(global: &Global, sources: &Sources) -> Result<Duration, Error> {
    let given = sources.value(table::STORE_TIMEOUT, global.store_timeout.as_ref())?;
    Ok(given.unwrap_or(DEFAULT_STORE_TIMEOUT))
}

pub(super) fn store(Cli { global, task }: &Cli, sources: &Sources) -> Result<StoreSettings, Error> {
    let timeout = store_timeout(global, sources)?;
    let given = given_url(global, sources);
    let url = given.as_ref().map(|given| url(given, global.url_from_environment)).transpose()?;
    // A user without a lock directory gets an error instead of the notice about locking locally.
    let (url, unconfigured) = url.map_or_else(Url::local, |url| (url, false));

    let (files, checks) = tls::resolve(global, &url, sources)?;
    let mut options = Options { tls: files, ..Options::default() };
    let mut access = Access { tls: checks, store_timeout: Some(timeout), ..Access::default() };

    let fallback = url.client_settings().map_err(|why| ExitKind::Config.error(why))?;
    match password::resolve(global, &url, given.as_ref(), sources)? {
        Password::File(path) => options.password_file = Some(path),
        Password::Command(line) => access.password_command = Some(PasswordCommand { line, limit: timeout }),
        Password::NotApplied { hint } => options.login_hint = Some(hint),
        Password::None => {}
    }

    let left_out = joined([access.tls.left_out.take(), fallback.left_out.clone()]);
    fall_back(&fallback, &url, &mut options, &mut access);
    options.login_hint = joined([options.login_hint, left_out.clone()]);
    access.tls.left_out = left_out;
    let url = url.or_access(&access);
    tls::check_ca_is_used(global, &url)?;

    options.log = monitoring::retention(global, sources)?;
    let on_cli = match task {
        TaskArgs::Run(run) => run.wait_replicas.as_ref(),
        TaskArgs::Hold(hold) => hold.wait_replicas.as_ref(),
        TaskArgs::Doctor(doctor) => doctor.wait_replicas.as_ref(),
        _ => None,
    };
    let replicas = sources.value(table::WAIT_REPLICAS, on_cli)?;
    if let TaskArgs::Run(_)
    | TaskArgs::Hold(_)
    | TaskArgs::Acquire(_)
    | TaskArgs::Renew(_)
    | TaskArgs::Freeze(_)
    | TaskArgs::Doctor(_) = task
    {
        options.replicas = replicas.unwrap_or_default();
    }

    let confirms_master = replicas != Some(0);
    let chosen_grace = recovery_grace(global, sources)?;
    let recovery_grace = chosen_grace.unwrap_or(timing::RECOVERY_GRACE);
    let grace_with_past = chosen_grace.is_none().then(|| timing::grace_with_past(timing::DEFAULT_TTL));
    Ok(StoreSettings { url, unconfigured, options, timeout, recovery_grace, grace_with_past, confirms_master })
}

fn joined(hints: [Option<String>; 2]) -> Option<String> {
    hints.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"))
}

/// Fills in missing login and TLS settings from those of the store's native client, such as etcdctl.
fn fall_back(client: &ClientSettings, url: &Url, options: &mut Options, access: &mut Access) {
    if !url.has_password() && options.password_file.is_none() && access.password_command.is_none() {
        options.password_file.clone_from(&client.password_file);
    }
    access.fallback = client.login.clone();
    let Some(own) = url.tls().first().map(|in_url| in_url.or(&options.tls)) else { return };
    // Never pair the native client's private key with a certificate from rlock's own settings.
    let key = if own.cert.is_none() { client.files.key.clone() } else { None };
    access.tls = access.tls.or(&client.checks);
    options.tls = options.tls.or(&TlsFiles { key, ..client.files.clone() });
}

pub(super) fn given_url<'a>(global: &'a Global, sources: &'a Sources) -> Option<Given<'a>> {
    let given = global.url.as_ref().map(|url| Given::global(table::URL.name(), url, global.url_from_environment));
    given.map(|given| login::revealed(&given, sources).unwrap_or(given)).or_else(|| sources.in_file(table::URL))
}

fn recovery_grace(global: &Global, sources: &Sources) -> Result<Option<Duration>, Error> {
    let from_environment = global.recovery_grace_from_environment;
    let given =
        global.recovery_grace.as_ref().map(|text| Given::global(table::RECOVERY_GRACE.name(), text, from_environment));
    let given = given.or_else(|| sources.in_file(table::RECOVERY_GRACE));
    given.map(|given| table::RECOVERY_GRACE.read(&given)).transpose()
}

fn url(given: &Given<'_>, from_environment: bool) -> Result<Url, Error> {
    let text = given.utf8()?;
    if given.checked(LONGEST_URL)?.is_empty() {
        let or = if from_environment { ", or unset it to use the file" } else { "" };
        return Err(given.error(&format!("is empty; give a URL, as in redis://db1{or}")));
    }
    if login::is_hidden(text) {
        return Err(ExitKind::Config.error(format!(
            "{} has *** for its login, but neither RLOCK_URL nor the config file has a login for that store; set \
             RLOCK_URL to its whole URL",
            given.name
        )));
    }
    let url = Url::parse(text).map_err(|why| {
        let why = stray(text).map(|what| format!("{what}; remove it")).or_else(|| wrong_variable(text)).unwrap_or(why);
        given.code.error(format!("{}: the URL {why}", given.name))
    })?;
    if url.has_password() && given.is_from_cli() {
        let advice = "put the URL in RLOCK_URL or the file, or the password in a --password-file";
        return Err(given.error(&format!("with a password would show it to every user of this host; {advice}")));
    }
    Ok(url)
}

/// Explains an invalid URL by a variable that was not expanded, or by Kubernetes's variable for a service. It quotes
/// nothing, and skips passwords, which may have a `$`.
fn wrong_variable(url: &str) -> Option<String> {
    let is_password =
        |part: &str| part.split_once('=').is_some_and(|(name, _)| name.contains("pass") && !name.contains(':'));
    // Whatever follows a password in the query may be its rest.
    let before_password: String = url.split_inclusive(['?', '&']).take_while(|part| !is_password(part)).collect();
    let why = if placeholder(before_password.rsplit('@').next()?).is_some() {
        "has an unexpanded placeholder; rlock expands nothing, so write the value itself, or check the quotes and \
         the variable"
    } else if url.starts_with("tcp://") {
        "has no known scheme; for Redis, write redis:// in place of tcp://"
    } else if [":tcp://", "/tcp://", "@tcp://"].iter().any(|inner| url.contains(inner)) {
        "has tcp://… in place of a port or host; Kubernetes sets variables such as REDIS_PORT to that, so use \
         REDIS_SERVICE_PORT or the like, or write the number"
    } else {
        return None;
    };
    Some(why.into())
}

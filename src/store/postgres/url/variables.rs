//! Decides whether libpq's variables complete a URL. They are often set for the job's command, and not for rlock.
//!
//! A URL without a host takes everything from them. A URL with a host means the same store with and without them, and
//! takes their login and other settings only if they name no other server. What they demand of a connection applies
//! even then: they may name the URL's server in another way, and its password must not go out unprotected.

use std::path::Path;

use super::parameters::{Parameters, VARIABLES};
use super::security::implies_verification;
use super::{UrlHost, hosts, user};
use crate::store::ClientSettings;

/// The parameters of a URL, with what the environment adds.
#[derive(Default)]
pub(super) struct Completed {
    pub(super) given: Parameters,
    /// A hint at the variables that were left out, since they are for another server.
    pub(super) left_out: Option<String>,
    /// The parameters that were taken from such variables all the same.
    pub(super) demands: Vec<&'static str>,
}

pub(super) fn complete(in_url: Parameters, home: &Path) -> Result<Completed, String> {
    let mut own = in_url.with_service(home)?;
    let merged = own.clone().with_environment(home)?;
    if !own.has_host() {
        return Ok(Completed { given: merged, ..Completed::default() });
    }
    let own_hosts = hosts(&own)?;
    if let Some((part, parameter)) = moved_part(&own, &own_hosts, &merged)? {
        let source = merged.outside_source(parameter).unwrap_or("PGSERVICE");
        return Err(format!(
            "gets its {part} from {source}, so jobs without that would lock elsewhere; write the {part} into the URL"
        ));
    }
    if Parameters::default().with_environment(home).is_ok_and(|variables| !names_another_server(&variables, &own_hosts))
    {
        return Ok(Completed { given: merged, ..Completed::default() });
    }

    let mut demands = demands(&own, &own_hosts, &merged);
    demands.retain(|name| own.take_from(&merged, name));
    let ignored: Vec<_> = VARIABLES.iter().filter(|(name, _)| !demands.contains(name)).map(|it| it.1).collect();
    let why = "PGHOST, PGPORT or PGSERVICE names another server: give rlock its own settings in the URL";
    Ok(Completed { given: own, left_out: ClientSettings::without(&ignored, why).left_out, demands })
}

/// Says where the `demands` among the `given` parameters come from.
pub(super) fn hint(given: &Parameters, demands: &[&str]) -> Option<String> {
    let with_source = |name: &&str| Some(format!("{name} from {}", given.outside_source(name)?));
    let taken: Vec<_> = demands.iter().filter_map(with_source).collect();
    (!taken.is_empty()).then(|| format!("rlock took {}, which the URL can override", taken.join(", ")))
}

/// Names the parameters of `merged` that protect a connection to `own_hosts`. None of them weakens it, or is a login.
fn demands(own: &Parameters, own_hosts: &[UrlHost], merged: &Parameters) -> Vec<&'static str> {
    let mut names = Vec::from_iter(own_hosts.iter().any(UrlHost::is_socket).then_some("requirepeer"));
    if own_hosts.iter().all(UrlHost::is_socket) {
        return names;
    }
    names.push("require_auth");
    if !is_among(merged, "channel_binding", &["disable", "prefer"]) && !is_among(own, "sslmode", &["disable"]) {
        names.push("channel_binding");
    }
    // Where TLS is optional, a failed check of it would only lead to a connection without any.
    if requires_tls(merged) {
        names.push("ssl_min_protocol_version");
    }

    let has_own_mode = own.get("sslmode").is_some() || implies_verification(own);
    if !has_own_mode && requires_tls(merged) {
        names.extend(["sslmode", "requiressl", "sslrootcert", "sslcrl", "sslcrldir"]);
    }
    if !has_own_mode && is_among(merged, "gssencmode", &["require"]) {
        names.push("gssencmode");
    }
    names
}

/// Whether `given` allows no connection without TLS. A misspelled `sslmode` allows none at all.
fn requires_tls(given: &Parameters) -> bool {
    let is_required = match given.get("sslmode") {
        Some(_) => !is_among(given, "sslmode", &["disable", "allow", "prefer"]),
        None => given.get("requiressl") == Some("1"),
    };
    is_required || implies_verification(given)
}

fn is_among(given: &Parameters, name: &str, values: &[&str]) -> bool {
    given.get(name).is_some_and(|value| values.iter().any(|it| it.eq_ignore_ascii_case(value)))
}

/// Returns the part of the store's name that the variables change, and the parameter through which they do.
fn moved_part(
    own: &Parameters,
    own_hosts: &[UrlHost],
    merged: &Parameters,
) -> Result<Option<(&'static str, &'static str)>, String> {
    let database = |given: &Parameters| given.get("dbname").map(String::from).or_else(|| user(given));
    let merged_hosts = hosts(merged)?;
    let ports = |hosts: &[UrlHost]| hosts.iter().map(|host| host.port).collect::<Vec<_>>();
    let endpoints = |hosts: &[UrlHost]| hosts.iter().map(UrlHost::endpoint).collect::<Vec<_>>();
    Ok(if database(own) != database(merged) {
        Some(("database", if merged.get("dbname").is_some() { "dbname" } else { "user" }))
    } else if ports(own_hosts) != ports(&merged_hosts) {
        Some(("port", "port"))
    } else {
        (endpoints(own_hosts) != endpoints(&merged_hosts)).then_some(("hostaddr", "hostaddr"))
    })
}

/// Whether the `variables` name a server, or only a port, that is not among `own`.
fn names_another_server(variables: &Parameters, own: &[UrlHost]) -> bool {
    let Ok(named) = hosts(variables) else { return true };
    let is_own = |named: &UrlHost| {
        own.iter().any(|host| if variables.has_host() { host.is_same_server(named) } else { host.port == named.port })
    };
    (variables.has_host() || variables.get("port").is_some()) && !named.iter().any(is_own)
}

//! Decides whether libpq's variables complete a URL. They are often set for the job's command, and not for rlock.
//!
//! A URL without a host takes everything from them. A URL with a host means the same store with and without them, and
//! takes their login and TLS settings only if they name no other server.

use std::path::Path;

use super::parameters::{Parameters, VARIABLES};
use super::{UrlHost, hosts, user};
use crate::store::ClientSettings;

/// Completes the parameters of a URL. Also returns a hint at any variables that were left out.
pub(super) fn complete(in_url: Parameters, home: &Path) -> Result<(Parameters, Option<String>), String> {
    let own = in_url.with_service(home)?;
    let merged = own.clone().with_environment(home)?;
    if !own.has_host() {
        return Ok((merged, None));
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
        return Ok((merged, None));
    }
    let why = "PGHOST, PGPORT or PGSERVICE names another server: give rlock its own settings in the URL";
    Ok((own, ClientSettings::without(&VARIABLES.map(|(_, variable)| variable), why).left_out))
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

//! `rlock doctor`: what is unsafe about the store, and how to fix it.

mod command;
mod config;
mod slips;

use serde::Serialize;

use super::client::RetryingClient;
use crate::ci;
use crate::claim::ClaimId;
use crate::exit::{Error, Exit, ExitKind};
use crate::key::Key;
use crate::net::connect_time;
use crate::registry;
use crate::report::{DoctorView, TimelineView, no_store};
use crate::settings::{DoctorSettings, Settings};
use crate::store::doctor::{CHECKS, DoctorRequest, Finding, INCOMPLETE};

const SCRATCH_KEY: &str = "rlock:doctor";

/// What `doctor --acl --json` prints.
#[derive(Serialize)]
struct AclView<'a> {
    /// The format version.
    v: u8,
    /// The command for the server, quoted for a shell or redis-cli.
    acl: &'a str,
}

/// Diagnoses the store. Exits 1 if there are problems; fails if the store cannot be judged.
pub(crate) fn doctor(settings: &Settings, doctor: &DoctorSettings) -> anyhow::Result<Exit> {
    let keeps_log = settings.store.options.log.entries > 0;
    // Turn the log off, so that the test lock does not appear in the statistics.
    let mut settings = settings.clone();
    settings.store.options.log.entries = 0;
    let mut client = RetryingClient::open(&settings)?;
    let random = getrandom::u64().map_err(|error| ExitKind::Os.error(format!("cannot get random numbers: {error}")))?;
    let scratch = Key::parse(SCRATCH_KEY).map_err(|why| ExitKind::Software.error(why))?;
    let id = ClaimId::from_bits(random.into());
    let request = DoctorRequest {
        key: doctor.key.clone(),
        scratch,
        id,
        ttl: doctor.ttl,
        kill_delay: doctor.kill_delay,
        sit_out: None,
        keeps_log,
    };
    let refusal = registry::run_refusal(client.store.as_ref(), doctor.ttl, settings.store.options.replicas);
    let mut in_file = config::findings(&settings.audit, client.store.as_ref(), refusal.as_deref());
    in_file.extend(doctor.key.iter().flat_map(|key| command::findings(&settings, key)));
    let diagnosis = client.request(|store, deadline| store.diagnose(&request, deadline.left()));
    let mut diagnosis = diagnosis.inspect_err(|_| config::log_problems(&client.logger, &in_file))?;
    diagnosis.findings.extend(in_file);
    diagnosis.findings.extend(slips::findings(&mut client, &settings.audit, doctor.key.as_ref()));
    if let Some(refusal) = refusal {
        let what = "the store cannot provide these settings";
        diagnosis.findings.push(Finding::problem("settings", what, "every run exits 78", refusal));
    }
    if settings.store.unconfigured {
        let why = if ci::is_disposable() {
            "this runner is thrown away after the job, so a lock excludes no other job"
        } else {
            "locks exclude only this user's commands on this host or in this container"
        };
        diagnosis.findings.push(Finding::problem("settings", "no store is configured", why, no_store::remedy()));
    }
    if settings.store.url.tls_access().iter().any(|access| access.tls.is_insecure == Some(true)) {
        let why = "anyone on the network's path can pose as the server, learn the login, and grant a lock twice";
        let fix = "remove tls-insecure, and pass the server's certificate or its issuer's with --tls-ca";
        diagnosis.findings.push(Finding::problem(
            "tls_verification",
            "the server's certificate is not verified",
            why,
            fix,
        ));
    }
    diagnosis.conclude(doctor.ttl);
    debug_assert!(diagnosis.findings.iter().all(|finding| CHECKS.split(' ').any(|name| name == finding.check)));
    let slowest = diagnosis.nodes.iter().filter_map(|node| node.round_trip).max();
    let view =
        DoctorView::new(client.store.name(), &diagnosis, TimelineView::new(doctor.ttl, doctor.kill_delay, slowest));
    let view = view.accepting(&doctor.accepted).with_settings(&doctor.in_force);
    let view = view.with_connect_time(connect_time::longest());
    client.print([&view], || view.text(doctor.shows_timeline))?;
    let code = if view.safe { ExitKind::Ok } else { ExitKind::No };
    let blind = if doctor.accepted.iter().any(|name| name == INCOMPLETE) { None } else { diagnosis.blind };
    blind.map_or(Ok(code.exit()), |error| Err(Error::from(error).into()))
}

/// Prints the command that grants what `subcommands` (all, if empty) need on the keys that match `pattern`.
pub(crate) fn acl(settings: &Settings, pattern: &str, subcommands: &[String]) -> anyhow::Result<Exit> {
    // Work without a configured store too: the server's account is often created before any host is set up.
    let url = if settings.store.unconfigured { registry::Url::any_server()? } else { settings.store.url.clone() };
    let acl = &url.acl(pattern, subcommands, &settings.store.options)?;
    RetryingClient::open(settings)?.print([AclView { v: 1, acl }], || format!("{acl}\n"))?;
    Ok(ExitKind::Ok.exit())
}

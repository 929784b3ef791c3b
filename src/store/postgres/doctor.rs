//! `doctor` on PostgreSQL. It writes nothing, and needs no special rights.

use std::time::Duration;

use serde::Deserialize;

use super::acl::RIGHTS;
use super::client::Client;
use super::layout::Schema;
use super::sql;
use super::url::security::{Binding, SslMode};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::store::doctor::{DoctorReport, Finding, Offset, ServerReport};
use crate::store::{StoreError, StoreResult};

/// What one long queue takes, and a few other jobs.
const LEAST_CONNECTIONS: u32 = 20;

/// What a server says of itself and of the role.
#[derive(Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct Survey {
    version: String,
    /// Tells two servers from two poolers of one.
    started: String,
    is_standby: bool,
    is_read_only: bool,
    fsync: bool,
    autovacuum: bool,
    synchronous_names: String,
    /// All that are connected, and those of them that could be promoted.
    receivers: u32,
    standbys: u32,
    connection_limit: Option<u32>,
    may_lock: bool,
}

fn survey_statement(schema: &Schema) -> String {
    let namespace = format!("(SELECT oid FROM pg_namespace WHERE nspname = '{}')", schema.name());
    let rights = RIGHTS.iter().flat_map(|(table, all)| all.split(", ").map(move |one| format!("('{table}', '{one}')")));
    format!(
        "SELECT to_json(survey) FROM (SELECT current_setting('server_version') AS version, \
           pg_postmaster_start_time() AS started, \
           pg_is_in_recovery() AS is_standby, current_setting('transaction_read_only')::bool AS is_read_only, \
           current_setting('fsync')::bool AS fsync, current_setting('autovacuum')::bool AS autovacuum, \
           current_setting('synchronous_standby_names') AS synchronous_names, \
           (SELECT count(*) FROM pg_stat_replication) AS receivers, \
           (SELECT count(*) FROM pg_stat_replication JOIN pg_stat_activity USING (pid) WHERE datid IS NULL) AS standbys, \
           (SELECT nullif(rolconnlimit, -1) FROM pg_roles WHERE rolname = session_user AND NOT rolsuper) \
             AS connection_limit, \
           coalesce(has_schema_privilege({namespace}, 'USAGE') AND coalesce( \
             (SELECT bool_and(has_table_privilege(oid, needed) AND NOT row_security_active(oid)) FROM pg_class \
               JOIN (VALUES {}) rights (name, needed) ON relname = name AND relnamespace = {namespace}), \
             has_schema_privilege({namespace}, 'CREATE')), \
           has_database_privilege(current_database(), 'CREATE')) AS may_lock) survey",
        sql::list(rights)
    )
}

pub(super) fn diagnose(client: &mut Client, request_timeout: Duration) -> StoreResult<DoctorReport> {
    match client.read("", BootInstant::now() + request_timeout) {
        // The login has worked, and the survey finds what else is missing.
        Err(StoreError::Refused(_)) if client.connection().is_some() => {}
        result => drop(result?),
    }
    let mut report = DoctorReport::default();
    let mut surveys = Vec::new();
    for mut host in client.for_each_host() {
        match examine(&mut host, BootInstant::now() + request_timeout) {
            Ok((survey, node)) => {
                report
                    .findings
                    .extend(verification(&host).into_iter().chain(pooler(&host)).map(|finding| finding.on(&node.name)));
                surveys.push((survey, node.name.clone()));
                report.nodes.push(node);
            }
            Err(error) => report.add(host.url.to_string(), Err(&error)),
        }
    }
    let names_standby = surveys.iter().any(|(survey, _)| survey.is_standby);
    surveys.retain(|(survey, _)| !survey.is_standby);
    for (survey, name) in &surveys {
        let findings = durability(survey, names_standby).into_iter().chain(role(survey));
        report.findings.extend(findings.map(|finding| finding.on(name)));
    }
    if surveys.iter().any(|(survey, _)| survey.started != surveys[0].0.started) {
        let why = "each grants the same key to another holder";
        let fix = "stop the one that was replaced, or remove it from the URL";
        report.findings.push(Finding::problem("role", "the URL names several primaries", why, fix));
    }
    if client.url.is_partial {
        let what = "the URL leaves its host, port or database to the environment or the user's name";
        let why = "jobs that get another database do not exclude each other";
        report.findings.push(Finding::note("settings", what, why, format!("write it out: {}", client.url)));
    }
    Ok(report)
}

fn examine(client: &mut Client, deadline: BootInstant) -> StoreResult<(Survey, ServerReport)> {
    let name = client.url.to_string();
    let rows = client.survey(&survey_statement(&client.url.schema), deadline)?;
    let survey: Survey = serde_json::from_str(rows.first().map_or("", |row| row.text(0)))
        .map_err(|why| StoreError::Config(format!("{name} does not describe itself as PostgreSQL does: {why}")))?;
    let time = client.survey(&format!("SELECT {} / 1000", sql::NOW_US), deadline)?;
    let round_trip = client.state().round_trip;
    let clock = time.first().and_then(|row| row.parse::<i64>(0).ok()).map(|now_ms| Offset {
        ahead_ms: now_ms.saturating_sub_unsigned(wall_ms()),
        error_ms: ms(round_trip.unwrap_or_default()) + 1,
    });
    let facts = vec![
        ("version", survey.version.split(' ').next().into()),
        ("role", if survey.is_standby { "standby" } else { "primary" }.into()),
        ("pooler", client.connection().is_some_and(|connection| !connection.is_direct).into()),
        ("tls", client.connection().is_some_and(|connection| connection.stream.certificate().is_some()).into()),
    ];
    Ok((survey, ServerReport { name, round_trip, clock, facts, ..ServerReport::default() }))
}

fn verification(client: &Client) -> Option<Finding> {
    let address = client.connection()?.stream.peer()?;
    let security = &client.url.security;
    let is_verified = security.mode >= SslMode::Require && security.verifies() || security.binding == Binding::Require;
    let why = "anyone on the network's path can pose as the server, learn the login, and grant a lock twice";
    let fix = "add sslmode=verify-full to the URL, with sslrootcert=FILE for a private CA";
    let finding = Finding::problem("tls_verification", "the server is not verified", why, fix);
    (!is_verified).then(|| Finding { is_problem: !address.is_loopback(), ..finding })
}

/// Only its administrator can read a pooler's settings.
fn pooler(client: &Client) -> Option<Finding> {
    let what = "after a restart or a failover, PgBouncer by default refuses all clients for 15s";
    let why = "holders may lose their leases in that time, and cannot reclaim them within the grace";
    let fix = "set its server_login_retry = 1, or else give --ttl 60s and --recovery-grace 20s";
    (!client.connection()?.is_direct).then(|| Finding::note("failover_time", what, why, fix))
}

fn durability(survey: &Survey, names_standby: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !survey.fsync {
        let why = "a power failure can lose grants, and the records of --once";
        findings.push(Finding::problem("fsync", "fsync is off", why, "set fsync = on"));
    }
    if survey.synchronous_names.is_empty() && (survey.standbys > 0 || names_standby) {
        let why = "a promotion can lose records of --once, and a primary that is cut off goes on granting";
        let fix = "set synchronous_standby_names, and promote only a synchronous standby";
        findings.push(Finding::problem("replication", "no standby is synchronous", why, fix));
    }
    if !survey.synchronous_names.is_empty() && survey.receivers == 0 {
        let fix = "start it, or empty synchronous_standby_names";
        findings.push(Finding::problem("writes", "the synchronous standby is away", "every commit hangs", fix));
    }
    if !survey.autovacuum {
        let why = "rlock's tables keep growing with the rows that it has deleted";
        findings.push(Finding::problem("sweep", "autovacuum is off", why, "set autovacuum = on"));
    }
    findings
}

fn role(survey: &Survey) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !survey.may_lock {
        let fix = "have an administrator run the SQL that `rlock doctor --acl '*'` prints, and leave row security off";
        findings.push(Finding::problem("permissions", "this role cannot lock", "every run exits 77", fix));
    }
    if survey.is_read_only {
        let fix = "set default_transaction_read_only = off";
        findings.push(Finding::problem("writes", "transactions are read-only", "every run exits 69", fix));
    }
    if let Some(limit) = survey.connection_limit.filter(|limit| *limit < LEAST_CONNECTIONS) {
        let what = format!("this role may have only {limit} connections");
        let why = "without a pooler, the waiters of one key can keep all other runs out";
        let fix = "allow one for each job that runs, and 12 for each key with a long queue";
        findings.push(Finding::note("clients", what, why, fix));
    }
    if survey.connection_limit.is_none() {
        let why = "many runs that start at once can take the connections that the application needs";
        let fix = "give rlock a role of its own with a CONNECTION LIMIT, or use a pooler";
        findings.push(Finding::note("clients", "this role has no connection limit", why, fix));
    }
    findings
}

//! `doctor` on PostgreSQL. It writes nothing, and needs no special rights.

use std::time::Duration;

use serde::Deserialize;

use super::acl::RIGHTS;
use super::catalog::{Blocker, Catalog, init_advice};
use super::client::Client;
use super::creation::{self, DATABASE_OWNER, SEQUENCE};
use super::layout::Schema;
use super::standbys::{self, RECEIVERS};
use super::url::security::{Binding, SslMode};
use super::{Postgres, sql};
use crate::clock::{BootInstant, ms, wall_ms};
use crate::key::Key;
use crate::store::StoreErrorKind::{Config, Refused};
use crate::store::doctor::{DoctorReport, DoctorRequest, Finding, Offset, ServerReport};
use crate::store::{Reason, StoreError, StoreResult};
use crate::text::short;
use crate::timing;

/// The lowest connection limit that `doctor` accepts without a note: enough for one long queue and a few other jobs.
const LEAST_CONNECTIONS: u32 = 20;
/// The longest that a failover typically takes on RDS, by its manual.
const RDS_FAILOVER: Duration = Duration::from_secs(120);

/// The server's settings and the role's privileges, as `doctor` reads them.
#[derive(Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
struct Survey {
    version: String,
    /// The server's start time, which distinguishes two servers from two poolers in front of the same server.
    started: String,
    is_standby: bool,
    is_read_only: bool,
    fsync: bool,
    autovacuum: bool,
    track_activities: bool,
    synchronous_names: String,
    /// The names of the connected replication clients that are not known to lag.
    receivers: Vec<String>,
    /// The number of physical standbys, which could be promoted.
    standbys: u32,
    connection_limit: Option<u32>,
    may_lock: bool,
    /// Whether a commit that this role can see has waited over 10 s for a standby.
    has_hung_commit: bool,
    owner_may_dump: bool,
    is_on_rds: bool,
}

fn survey_statement(schema: &Schema) -> String {
    let namespace = creation::namespace(schema);
    let rights = RIGHTS.iter().flat_map(|(table, all)| all.split(", ").map(move |one| format!("('{table}', '{one}')")));
    format!(
        "SELECT to_json(survey) FROM (SELECT current_setting('server_version') AS version, \
           pg_postmaster_start_time() AS started, \
           pg_is_in_recovery() AS is_standby, current_setting('transaction_read_only')::bool AS is_read_only, \
           current_setting('fsync')::bool AS fsync, current_setting('autovacuum')::bool AS autovacuum, \
           current_setting('track_activities')::bool AS track_activities, \
           current_setting('synchronous_standby_names') AS synchronous_names, \
           ARRAY({RECEIVERS}) AS receivers, \
           EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query_start < now() - interval '10 s') \
             AS has_hung_commit, \
           coalesce((SELECT bool_and(has_table_privilege({DATABASE_OWNER}, oid, 'SELECT') \
               AND has_schema_privilege({DATABASE_OWNER}, relnamespace, 'USAGE')) FROM pg_class \
             WHERE relnamespace = {namespace} AND relname IN ('rlock_records', '{SEQUENCE}')), true) AS owner_may_dump, \
           EXISTS (SELECT FROM pg_roles WHERE rolname = 'rdsadmin') AS is_on_rds, \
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

pub(super) fn diagnose(
    store: &mut Postgres,
    request: &DoctorRequest,
    request_timeout: Duration,
) -> StoreResult<DoctorReport> {
    let mut report = if let Some(blocker) = store.client.lasting_blocker(request_timeout)? {
        // Leave the tables alone, since a read could wait for that transaction too.
        let why = "runs that need what it has locked exit 69 or lose their leases";
        let findings = vec![Finding::problem("writes", blocker.what(), why, blocker.fix())];
        DoctorReport { findings, ..DoctorReport::default() }
    } else {
        examine_tables(store, request, request_timeout)?
    };
    examine_servers(&mut store.client, request, request_timeout, &mut report);
    Ok(report)
}

fn examine_tables(
    store: &mut Postgres,
    request: &DoctorRequest,
    request_timeout: Duration,
) -> StoreResult<DoctorReport> {
    match store.client.read("", BootInstant::now() + request_timeout) {
        // Ignore a refusal after a successful login: the survey below reports the missing privileges.
        Err(StoreError { kind: Refused, .. }) if store.client.connection().is_some() => {}
        Err(StoreError { reason: Some(Reason::NoTables), .. }) => {}
        result => drop(result?),
    }
    let mut report = DoctorReport::default();
    let catalog = store.client.catalog(BootInstant::now() + request_timeout)?;
    report.findings.extend(publication(&catalog));
    report.findings.extend((!catalog.has_tables()).then(missing_tables));
    report.findings.extend(restore(store, &request.scratch, BootInstant::now() + request_timeout));
    Ok(report)
}

fn examine_servers(client: &mut Client, request: &DoctorRequest, request_timeout: Duration, report: &mut DoctorReport) {
    client.make_room();
    let mut surveys = Vec::new();
    for mut host in client.for_each_host() {
        match examine(&mut host, BootInstant::now() + request_timeout) {
            Ok((survey, node)) => {
                let findings = verification(&host).into_iter().chain(pooler(&host)).chain(untracked(&host, &survey));
                let findings = findings.chain(session_mode(&mut host));
                report.findings.extend(findings.map(|finding| finding.on(&node.name)));
                surveys.push((survey, node.name.clone()));
                report.nodes.push(node);
            }
            Err(error) => report.add(host.url.to_string(), Err(&error)),
        }
    }
    let names_standby = surveys.iter().any(|(survey, _)| survey.is_standby);
    surveys.retain(|(survey, _)| !survey.is_standby);
    for (survey, name) in &surveys {
        let findings = durability(survey, names_standby).into_iter().chain(role(survey)).chain(hosted(survey, request));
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
}

fn examine(client: &mut Client, deadline: BootInstant) -> StoreResult<(Survey, ServerReport)> {
    let name = client.url.to_string();
    let rows = client.survey(&survey_statement(&client.url.schema), deadline)?;
    let survey: Survey = serde_json::from_slice(rows.first().map_or("", |row| row.text(0)).as_bytes())
        .map_err(|why| Config.error(format!("{name} does not describe itself as PostgreSQL does: {why}")))?;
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

/// Returns a note on how long PgBouncer by default refuses clients after an outage. Every pooler gets the note, since
/// only its administrator can read its settings.
fn pooler(client: &Client) -> Option<Finding> {
    let what = "after a restart or a failover, PgBouncer by default refuses all clients for 15s";
    let why = "a holder with a ttl under 30s can lose its lease in that time, and the grace lasts at least 18s";
    let fix = "set its server_login_retry = 1, or else keep --ttl at 30s or more";
    (!client.connection()?.is_direct).then(|| Finding::note("failover_time", what, why, fix))
}

/// Notes that rlock cannot find its own requests behind a pooler, and so cannot cancel them.
fn untracked(client: &Client, survey: &Survey) -> Option<Finding> {
    let what = "track_activities is off, and there is a pooler";
    let why = "while a synchronous standby is away, each run that gives up leaves a connection waiting for it";
    let finding = Finding::note("clients", what, why, "set track_activities = on");
    (client.is_pooled() && !survey.track_activities).then_some(finding)
}

fn publication(catalog: &Catalog) -> Option<Finding> {
    let names = catalog.publication_names()?;
    let fix = "give rlock a database of its own, or run what `rlock doctor --acl '*'` prints on each subscriber";
    Some(if catalog.has_tables() {
        let why = "a subscriber that lacks them stops replicating at the next run";
        Finding::note("publication", format!("the publication {names} sends rlock's tables"), why, fix)
    } else {
        let why = "`rlock init` does not create them, since subscribers would stop replicating";
        let what = format!("the publication {names} would send rlock's tables");
        Finding::problem("publication", what, why, format!("{fix} and then here"))
    })
}

fn missing_tables() -> Finding {
    Finding::problem("layout", "rlock's tables are missing", "every run exits 78", init_advice())
}

/// Finds a session that keeps runs from beginning their grace.
fn restore(store: &mut Postgres, key: &Key, deadline: BootInstant) -> Option<Finding> {
    let snapshot = store.snapshot(key, None, 0, deadline).ok()?;
    let Blocker { what, fix } = store.client.blocker_of_epoch(&snapshot, deadline).ok()??;
    Some(Finding::problem("writes", what, "runs wait for that session, and then exit 69", fix))
}

/// Notes a ttl that is too short to survive a failover on RDS. Its standby loses no commit, so a longer ttl is enough.
fn hosted(survey: &Survey, request: &DoctorRequest) -> Option<Finding> {
    let survived = timing::survived_outage(request.ttl, request.kill_delay, None);
    let [takes, ttl, outage] = [RDS_FAILOVER, request.ttl, survived].map(short);
    let what = format!("a failover on RDS can take {takes}, and a ttl of {ttl} survives an outage of {outage}");
    let why = "when the primary fails, commands are stopped (79)";
    let fix = format!("pass --ttl {0}s and --store-timeout {0}s or more", request.ttl_surviving(ms(RDS_FAILOVER))?);
    (survey.is_on_rds && survived < RDS_FAILOVER).then(|| Finding::note("failover_time", what, why, fix))
}

fn session_mode(client: &mut Client) -> Option<Finding> {
    let what = "the pooler seems to be in session mode";
    let why = "commands are stopped (79) if they or other clients keep all the pool's connections";
    let fix = "use transaction mode, or give rlock a role of its own, which has its own pool, and add --accept session";
    match client.pools_sessions() {
        Some(is_so) => is_so.then(|| Finding::problem("session", what, why, fix)),
        None => Some(Finding::note("session", what, why, fix)),
    }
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
    if survey.has_hung_commit || !standbys::suffice(&survey.synchronous_names, &survey.receivers) {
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
        findings.push(Finding::problem("permissions", "this role cannot lock", "every run fails", fix));
    }
    if !survey.owner_may_dump {
        let what = "the database's owner may not read rlock's tables";
        let fix = "have an administrator run the SQL that `rlock doctor --acl '*'` prints";
        findings.push(Finding::note("backup", what, "its pg_dump of the whole database fails", fix));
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

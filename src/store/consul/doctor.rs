//! `doctor` on Consul.

use std::time::Duration;

use serde_json::Value;

use super::Consul;
use super::client::sessions::NODE;
use super::client::{Client, TTLS_TO_EXPIRY};
use super::url::{ConsulUrl, LONGEST_DELAY};
use crate::clock::BootInstant;
use crate::key::Key;
use crate::store::StoreErrorKind::Unavailable;
use crate::store::StoreResult;
use crate::store::doctor::{DoctorReport, DoctorRequest, Finding, ServerReport, trial};
use crate::text::short;

/// The name of `doctor`'s scratch key, in characters that every Consul version accepts.
const SCRATCH: &str = "rlock-doctor";

pub(super) fn diagnose(
    store: &mut Consul,
    request: &DoctorRequest,
    request_timeout: Duration,
) -> StoreResult<DoctorReport> {
    // Put the scratch key below the user's key, so that the same ACL rule covers it.
    let scratch = request.key.as_ref().map_or(SCRATCH.into(), |key| format!("{}/{SCRATCH}", key.as_str()));
    let scratch = Key::parse(&scratch).unwrap_or_else(|_| request.scratch.clone());
    trial(store, &DoctorRequest { scratch, ..request.clone() }, false, request_timeout)?;
    let client = &mut store.client;
    let mut report = DoctorReport { findings: servers(client, request_timeout)?, ..DoctorReport::default() };
    report.findings.push(lock_delay(&client.url, request.ttl));
    if client.is_node_denied {
        let what = format!("this ACL token cannot put its sessions on the node {NODE}");
        let why = "when an agent leaves the cluster, the commands that began there are stopped (79)";
        let fix = format!(
            r#"add to its policy: node "{NODE}" {{ policy = "write" }} session "{NODE}" {{ policy = "write" }}"#
        );
        report.findings.push(Finding::note("session", what, why, fix));
    }
    let mut clusters = Vec::new();
    for host in &client.url.endpoints.hosts {
        let mut one = client.url.clone();
        one.endpoints.hosts = vec![host.clone()];
        let name = one.endpoints.to_string();
        let mut agent = Client::new(one, &client.options, &client.cancel);
        let found = member(&mut agent, &name, request_timeout);
        clusters.extend(found.as_ref().ok().and_then(|_| peers(&mut agent, request_timeout).ok()));
        report.add(name, found.as_ref().cloned());
    }
    if clusters.iter().any(|peers| !peers.iter().any(|peer| clusters[0].contains(peer))) {
        let what = "the URL names agents of different datacenters";
        let why = "each grants the same key to another holder";
        report.findings.push(Finding::problem("members", what, why, "name the agents of one datacenter"));
    }
    Ok(report)
}

/// Fetches `path` and returns its JSON or null, whatever the status.
/// These endpoints need permissions that locking does not, and bad health is reported with HTTP 429.
fn optional(client: &mut Client, path: &str, request_timeout: Duration) -> StoreResult<Value> {
    Ok(serde_json::from_slice(&client.send("GET", (path, ""), "", BootInstant::now() + request_timeout)?.body)
        .unwrap_or_default())
}

fn member(client: &mut Client, name: &str, request_timeout: Duration) -> StoreResult<DoctorReport> {
    let own = optional(client, "agent/self", request_timeout)?;
    let leader = client
        .get::<String>("status/leader", "", BootInstant::now() + request_timeout)?
        .filter(|leader| !leader.is_empty());
    let leader = leader.ok_or_else(|| Unavailable.error(format!("{name} knows no leader")))?;
    let fields = [("version", "Version"), ("node", "NodeName"), ("datacenter", "Datacenter"), ("server", "Server")];
    let facts = fields.into_iter().filter_map(|(fact, field)| Some((fact, own["Config"].get(field)?.clone())));
    let facts = facts.chain([("leader", leader.into())]).collect();
    let node =
        ServerReport { name: name.into(), round_trip: client.http.round_trip(), facts, ..ServerReport::default() };
    let mut report = DoctorReport { nodes: vec![node], ..DoctorReport::default() };
    if own["DebugConfig"]["DevMode"] == true {
        let why = "a restart forgets every lock while its command still runs, and tokens start over";
        let fix = "run it with -server and a -data-dir";
        report.findings.push(Finding::problem("persistence", "the agent runs with -dev", why, fix).on(name));
    }
    Ok(report)
}

/// The addresses of the servers that vote. Any token may read them.
fn peers(client: &mut Client, request_timeout: Duration) -> StoreResult<Vec<String>> {
    Ok(client.get("status/peers", "", BootInstant::now() + request_timeout)?.unwrap_or_default())
}

fn servers(client: &mut Client, request_timeout: Duration) -> StoreResult<Vec<Finding>> {
    let mut findings = Vec::new();
    let why = "without a majority of the servers, every running command is stopped";
    let peers = peers(client, request_timeout)?.len();
    if peers < 3 {
        let what = format!("a cluster of {peers} survives the loss of no server");
        findings.push(Finding::note("quorum", what, why, "run three or five servers"));
    }
    let health = optional(client, "operator/autopilot/health", request_timeout)?;
    if health.is_null() {
        let fix = r#"examine with a token that has operator = "read""#;
        findings.push(Finding::note("health", "the health of the servers cannot be seen", why, fix));
    }
    for server in health["Servers"].as_array().into_iter().flatten().filter(|server| server["Healthy"] == false) {
        let what = format!("the server {} is not healthy", server["Name"]);
        findings.push(Finding::problem("health", what, why, "restart or replace it; see: consul members"));
    }
    Ok(findings)
}

fn lock_delay(url: &ConsulUrl, ttl: Duration) -> Finding {
    let delay = url.lock_delay(ttl);
    if url.node.is_none() && delay < ttl {
        let what = format!("the lock delay of {} is shorter than the ttl of {}", short(delay), short(ttl));
        let why = "when an agent leaves the cluster its sessions end at once, so the key may pass while a command runs";
        let first = if ttl > LONGEST_DELAY { "pass --ttl 60s or less" } else { "omit ?lock-delay=" };
        return Finding::problem("lock-delay", what, why, format!("{first}, or pass ?node= (see: man rlock-consul)"));
    }
    let what = format!("a dead holder blocks its key for up to {}", short(ttl * TTLS_TO_EXPIRY + delay));
    let why = "Consul ends a session after twice its ttl, and then keeps the key locked for the lock delay";
    Finding::note("lock-delay", what, why, "if that is too long, pass a shorter --ttl, or ?node= with ?lock-delay=0s")
}

//! Judges what `doctor.rs` has gathered about a server. No I/O.

use std::time::Duration;

use super::survey::{Survey, THIS_HOST};
use crate::store::StoreError;
use crate::store::StoreErrorKind::{Config, Refused};
use crate::store::doctor::{DoctorReport, DoctorRequest, Finding};
use crate::store::redis::acl::{self, rights};
use crate::store::redis::client::errors::{BYPASS_PROXY, CommandObstacle};
use crate::text::{quoted, short, size};
use crate::{suggestion, timing};

/// Memory or client slots are nearly used up when less than one part in this many is left.
const RESERVE: u64 = 10;
/// The longest outage that a provider's documentation states for routine work.
const LONGEST_MAINTENANCE: Duration = Duration::from_secs(30);

/// How jobs use the store.
pub(in crate::store::redis) struct Usage<'a> {
    pub(in crate::store::redis) request: &'a DoctorRequest,
    pub(in crate::store::redis) user: Option<String>,
    /// The value of `--wait-replicas`.
    pub(in crate::store::redis) replicas: u32,
    /// Whether runs check that the server that replied is still the master. `--wait-replicas 0` turns that off.
    pub(in crate::store::redis) confirms: bool,
    /// The value of `--recovery-grace`.
    pub(in crate::store::redis) recovery_grace: Duration,
    /// The commands with which rlock finds the master; `None` if the URL names this server directly.
    pub(in crate::store::redis) routing: Option<&'static str>,
}

impl Usage<'_> {
    /// Whether an answer counts only with evidence that it came from the current master.
    pub(super) fn confirms_master(&self) -> bool {
        self.confirms && self.routing.is_some()
    }

    pub(in crate::store::redis) fn grant(&self, rules: &str) -> String {
        format!("ACL SETUSER {} {rules}", quoted(self.user.as_deref().unwrap_or("default")))
    }
}

impl Survey {
    /// Returns advice on how to apply `setting` on this server. Managed servers have no CONFIG.
    pub(in crate::store::redis) fn set(&self, setting: &str) -> String {
        match self.get("appendfsync") {
            Some(_) => format!("CONFIG SET {setting}, and the same in the server's configuration file"),
            None if self.is_hosted() => format!("set `{setting}` in the provider's console, if it offers that"),
            None => format!("set `{setting}` in the server's configuration, or in the provider's console"),
        }
    }

    /// Returns advice on how to enable a command that the server lacks.
    pub(super) fn enable(&self) -> String {
        if self.is_kvrocks() {
            "none on Kvrocks; Redis and Valkey have it".into()
        } else if self.is_hosted() {
            format!("none, unless the provider offers it; {BYPASS_PROXY}")
        } else {
            format!("have it enabled under its own name, if you can; {BYPASS_PROXY}")
        }
    }

    /// The finding about a node of a cluster that gave `error` instead of naming the masters.
    pub(in crate::store::redis) fn unknown_masters(&self, error: &StoreError, usage: &Usage<'_>) -> Finding {
        let what = "the server is a node of a cluster, but CLUSTER SLOTS cannot be used";
        let why =
            "if there are other masters, `list`, `stats` and `metrics` miss their keys, and no failover is followed";
        let grant = usage.grant(&acl::grants(rights::CLUSTER.split(' ')));
        let fix = if error.kind == Refused { grant } else { self.enable() };
        Finding::note("commands", what, why, fix).on(&self.name)
    }

    pub(in crate::store::redis) fn diagnose(&self, usage: &Usage<'_>) -> DoctorReport {
        let sit_out = usage.request.sit_out.filter(|time| !time.is_zero());
        let findings = [
            self.version(),
            self.role(usage).or_else(|| self.writes()),
            self.lacking(),
            self.denied(usage),
            self.key_denied(usage),
            // A quorum server needs no persistence if it abstains for the longest lease after a restart.
            sit_out.map_or_else(|| self.persistence(usage), |time| self.restart(time)),
            if sit_out.is_none() { self.fsync(usage) } else { None },
            self.eviction(usage),
            self.replication(usage),
            if usage.request.sit_out.is_none() { self.split_brain(usage) } else { None },
            self.replicas()
                .filter(|_| usage.request.sit_out.is_none())
                .and_then(|have| self.demands_every_replica(have)),
            self.confirmation(usage),
            sit_out.and_then(|_| self.steady_clock(usage)),
            self.memory(usage),
            self.clients(),
            self.encryption(),
            self.maintenance(usage),
        ];
        let findings = findings.into_iter().flatten().chain(self.missing_protections(usage));
        let findings = findings.map(|finding| finding.on(&self.name)).collect();
        DoctorReport { nodes: vec![self.node()], findings, blind: self.unchecked_settings(usage) }
    }

    fn unchecked_settings(&self, usage: &Usage<'_>) -> Option<StoreError> {
        let fields = [("role", "role"), ("aof_enabled", "persistence"), ("maxmemory_policy", "eviction policy")];
        let fields = if self.is_kvrocks() { &fields[..1] } else { &fields };
        let unknown: Vec<_> = fields.iter().filter(|(field, _)| self.get(field).is_none()).map(|one| one.1).collect();
        let what = format!("{}: cannot check the {}", self.name, unknown.join(", "));
        (!unknown.is_empty()).then(|| {
            if self.is_info_denied {
                Refused.error(format!("{what}: INFO is denied; grant it with: {}", usage.grant("+info")))
            } else {
                Config.error(format!("{what}: INFO is missing or incomplete; ask the provider or, {BYPASS_PROXY}"))
            }
        })
    }

    fn version(&self) -> Option<Finding> {
        let (flavour, version) = self.flavour()?;
        let why = match flavour {
            "Redis" if version.split('.').next()?.parse::<u32>().ok()? < 6 => {
                "it cannot wake waiters, so a key passes up to 1s late"
            }
            "Redis" | "Valkey" | "Kvrocks" => return None,
            "Garnet" => "by default it does not run a script atomically, so it can grant a lock twice",
            _ => "rlock is not tested with it, and relies on how Redis runs scripts and persists their writes",
        };
        let what = format!("the server is {flavour} {version}");
        Some(Finding::problem("version", what, why, "use Redis 6.0 or Valkey 7.2, or newer"))
    }

    fn role(&self, usage: &Usage<'_>) -> Option<Finding> {
        let (what, why, fix) = if usage.routing.is_some() && self.get("master_link_status") == Some("down") {
            (
                "the replica is not in sync with its master",
                "a failover to it forgets the latest grants",
                "unless it has just started, see its log",
            )
        } else if usage.routing.is_some() {
            return None;
        } else if self.mode() == Some("cluster") && usage.request.sit_out.is_some() {
            (
                "the server is a node of a cluster",
                "keys in the other nodes' slots cannot be locked",
                "make a quorum of servers without cluster mode, or name the cluster alone",
            )
        } else if self.is_replica() {
            (
                "the server is a replica",
                "it refuses every lock or, if it is writable, grants locks that its master knows nothing of",
                "name the master, or its sentinels with redis+sentinel://HOST,HOST/SERVICE",
            )
        } else if self.get("role") == Some("active-replica") {
            (
                "the server is one of several masters of the same data",
                "each of them can grant the same key",
                "use a server with a single master",
            )
        } else {
            return None;
        };
        Some(Finding::problem("role", what, why, fix))
    }

    fn writes(&self) -> Option<Finding> {
        if self.is_replica() {
            return None;
        }
        let what = format!("a trial write failed: {}", self.write_error.as_ref()?);
        Some(Finding::problem("writes", what, "taking a lock is a write", "remove the cause; see the server's log"))
    }

    fn lacking(&self) -> Option<Finding> {
        let names = self.commands(CommandObstacle::Lacking);
        let fix = self.enable();
        if names.contains(&"blpop") && names.iter().all(|name| *name == "blpop" || acl::is_read_only(name)) {
            let why = "`run` works, but waiters must poll, so keys pass later; `list` needs SCAN";
            return Some(Finding::note(
                "commands",
                format!("the server lacks {}", names.join(", ").to_uppercase()),
                why,
                fix,
            ));
        }
        unusable("commands", "the server lacks", &names, fix)
    }

    fn denied(&self, usage: &Usage<'_>) -> Option<Finding> {
        let names = self.commands(CommandObstacle::Denied);
        unusable("permissions", "the user may not run", &names, usage.grant(&acl::grants(names.clone())))
    }

    fn key_denied(&self, usage: &Usage<'_>) -> Option<Finding> {
        if self.commands(CommandObstacle::KeyDenied).is_empty() {
            return None;
        }
        Some(if let Some(key) = &usage.request.key {
            let what = format!("the user may not read and write `{key}` and its side keys");
            Finding::problem("keys", what, "every run on this key exits 77", usage.grant(&rights::key_rules(key)))
        } else {
            let why = "doctor does not know which, so it tried no write";
            let fix = format!("name one: {}", suggestion::command("doctor -k KEY", &[]));
            Finding::note("keys", "the user may touch only some keys", why, fix)
        })
    }

    fn restart(&self, sit_out: Duration) -> Option<Finding> {
        // As in `vote.lua`, the uptime may be a second too large.
        let by_wall_clock = || Some(Duration::from_secs(self.number("uptime_in_seconds")?.saturating_sub(1)));
        let uptime = self.steady_age.and_then(Result::ok).or_else(by_wall_clock)?;
        let what = format!("the server started less than {} ago", short(sit_out));
        let why = "it has no vote until the leases that it may have forgotten are over";
        (uptime < sit_out)
            .then(|| Finding::problem("restart", what, why, "wait, and restart no other server meanwhile"))
    }

    fn encryption(&self) -> Option<Finding> {
        let why = "whoever can read the traffic learns the login, and can take locks away";
        let finding =
            Finding::note("tls", "the connection is not encrypted", why, "use TLS (rediss://), or a trusted network");
        (!self.is_tls && self.machine != THIS_HOST).then_some(finding)
    }

    fn maintenance(&self, usage: &Usage<'_>) -> Option<Finding> {
        let DoctorRequest { ttl, kill_delay, sit_out, .. } = *usage.request;
        let survived = timing::survived_outage(ttl, kill_delay, None);
        let what =
            format!("the server seems hosted, and a ttl of {} survives an outage of {}", short(ttl), short(survived));
        let why = "a provider's maintenance or repair can take 30s, and then commands are stopped (79)";
        let finding = Finding::note("maintenance", what, why, "pass --ttl 2m and --store-timeout 1m");
        (self.is_hosted() && sit_out.is_none() && survived < LONGEST_MAINTENANCE).then_some(finding)
    }

    fn memory(&self, usage: &Usage<'_>) -> Option<Finding> {
        let left = self.memory_left()?;
        let most = self.number("maxmemory")?;
        let what = format!("{} of the maxmemory of {} is left", size(left), size(most));
        let why = "a full server evicts keys or refuses writes";
        let finding = Finding::problem("memory", what, why, "raise maxmemory, or remove data");
        // If locks have copies that cannot be evicted, low memory is only a note: a cache is meant to be full.
        // The test write of `doctor` detects a server that has nothing left to evict.
        (left <= most / RESERVE).then_some(Finding { is_problem: !self.has_pins(usage), ..finding })
    }

    fn clients(&self) -> Option<Finding> {
        let used = self.number("connected_clients")?;
        let most = self.number("maxclients")?;
        let what = format!("{used} of the {most} connections of maxclients are in use");
        let why = "each waiter needs a connection, and each holder two";
        (most.saturating_sub(used) <= most / RESERVE)
            .then(|| Finding::problem("clients", what, why, "raise maxclients"))
    }
}

/// Returns a finding about the unusable commands in `names`. It is only a note if `run` needs none of them.
fn unusable(check: &'static str, start: &str, names: &[&str], fix: String) -> Option<Finding> {
    if names.is_empty() {
        return None;
    }
    let what = format!("{start} {}", names.join(", ").to_uppercase());
    Some(if names.iter().all(|name| acl::is_read_only(name)) {
        Finding::note(check, what, "`run` works, but other subcommands may not; `man rlock-redis` says which", fix)
    } else {
        Finding::problem(check, what, "locks cannot be taken, awaited, logged or released as they should", fix)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAFE: &str = "redis_version:7.2.4\nrole:master\nconnected_slaves:0\naof_enabled:1\nappendfsync:always\n\
                        maxmemory:1000\nused_memory:899\nmaxmemory_policy:noeviction\nmaxclients:100";

    fn survey(changes: &str) -> Survey {
        let mut survey = Survey { is_tls: true, ..Survey::default() };
        survey.add_info(SAFE);
        survey.add_info(&changes.replace(',', "\r\n"));
        survey
    }

    /// The names of the findings; notes are in parentheses.
    fn found(survey: &Survey, replicas: u32, grace_seconds: u64) -> String {
        let recovery_grace = Duration::from_secs(grace_seconds);
        let usage = Usage {
            request: &DoctorRequest::example(),
            user: None,
            replicas,
            confirms: true,
            recovery_grace,
            routing: None,
        };
        let name = |one: &Finding| if one.is_problem { one.check.into() } else { format!("({})", one.check) };
        survey.diagnose(&usage).findings.iter().map(name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_fact_leads_to_its_finding() {
        for (changes, replicas, expected) in [
            ("", 0, ""),
            ("redis_version:5.0.14", 0, "version"),
            ("redis_version:10.0.0", 0, ""),
            ("# KeyDB,role:active-replica", 0, "version role"),
            ("server_mode:cluster", 0, ""),
            ("kvrocks_version:2.14.0,redis_version:4.0.0,rocksdb.write_options.sync:no", 0, "fsync"),
            ("no-appendfsync-on-rewrite:yes", 0, "fsync"),
            ("maxmemory_policy:allkeys-lru,maxmemory:0", 0, "(eviction)"),
            ("maxmemory_policy:allkeys-lru,maxmemory:", 0, "eviction"),
            ("maxmemory_policy:volatile-lru,used_memory:1000", 0, "(eviction) (memory)"),
            ("used_memory:900", 0, "memory"),
            ("connected_clients:89", 0, ""),
            ("connected_clients:90", 0, "clients"),
            ("connected_slaves:2", 0, "replication min_replicas"),
            ("connected_slaves:2,min_slaves_good_slaves:2", 0, "replication min_replicas"),
            ("connected_slaves:2", 1, "(replication)"),
            ("connected_slaves:2", 2, "(replication)"),
            ("connected_slaves:1,min_slaves_good_slaves:1", 0, "replication min_replicas (min_replicas)"),
            ("connected_slaves:2,min_slaves_good_slaves:2,min-replicas-to-write:2", 1, "(replication) (min_replicas)"),
            ("connected_slaves:2", 3, "replication"),
        ] {
            assert_eq!(found(&survey(changes), replicas, 3), expected, "{changes}");
        }
    }

    #[test]
    fn a_grace_as_long_as_the_ttl_and_the_pins_count_only_with_info() {
        let mut lossy = survey("aof_enabled:0,appendfsync:no,maxmemory_policy:volatile-lru,connected_slaves:2");
        assert_eq!(found(&lossy, 1, 29), "persistence fsync (eviction) (replication)");
        assert_eq!(found(&lossy, 1, 30), "(persistence) (fsync) (eviction)");
        lossy.script_info = Some(CommandObstacle::Lacking);
        assert_eq!(found(&lossy, 1, 30), "persistence fsync eviction (replication) (recovery)");
    }

    #[test]
    fn a_server_is_called_what_it_calls_itself() {
        assert_eq!(survey("").flavour(), Some(("Redis", "7.2.4")));
        assert_eq!(survey("valkey_version:9.1.0").flavour(), Some(("Valkey", "9.1.0")));
        assert_eq!(survey("dragonfly_version:df-v1.27.1").flavour(), Some(("Dragonfly", "1.27.1")));
        assert_eq!(survey("# KeyDB,redis_version:6.3.4").flavour(), Some(("KeyDB", "6.3.4")));
    }
}

//! Judges what `examine.rs` has gathered about a server. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::errors::{BYPASS_PROXY, Obstacle};
use super::{acl, rights};
use crate::store::StoreError;
use crate::store::exam::{Checkup, Exam, Examined, Finding, Offset};
use crate::text::{quoted, size};

/// Memory or client slots are nearly used up when less than one part in this many is left.
const RESERVE: u64 = 10;

/// How jobs use the store.
pub(super) struct Usage<'a> {
    pub(super) exam: &'a Exam,
    pub(super) user: Option<String>,
    /// `--wait-replicas`.
    pub(super) replicas: u32,
}

impl Usage<'_> {
    fn grant(&self, rules: &str) -> String {
        format!("ACL SETUSER {} {rules}", quoted(self.user.as_deref().unwrap_or("default")))
    }
}

/// What a server has revealed.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) name: String,
    pub(super) round_trip: Duration,
    pub(super) clock: Option<Offset>,
    /// The fields of INFO, and settings from CONFIG GET.
    pub(super) info: BTreeMap<String, String>,
    pub(super) is_info_denied: bool,
    /// The commands that cannot be used.
    pub(super) obstacles: BTreeMap<&'static str, Obstacle>,
    /// Why a permitted write failed.
    pub(super) write_error: Option<String>,
}

impl Survey {
    pub(super) fn add_info(&mut self, reply: &str) {
        let fields = reply.lines().map(|line| line.split_once(':').unwrap_or((line, "")));
        self.info.extend(fields.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    pub(super) fn get(&self, field: &str) -> Option<&str> {
        self.info.get(field).map(String::as_str)
    }

    fn number(&self, field: &str) -> Option<u64> {
        self.get(field)?.parse().ok()
    }

    pub(super) fn mode(&self) -> Option<&str> {
        self.get("server_mode").or(self.get("redis_mode"))
    }

    fn is_replica(&self) -> bool {
        matches!(self.get("role"), Some("slave" | "replica"))
    }

    /// The product and its version. All the others also give the version of Redis that they imitate.
    fn flavour(&self) -> Option<(&'static str, &str)> {
        let plain = if self.get("# KeyDB").is_some() { "KeyDB" } else { "Redis" };
        let fields = [("Valkey", "valkey_version"), ("Dragonfly", "dragonfly_version"), (plain, "redis_version")];
        fields.into_iter().find_map(|(name, field)| Some((name, self.get(field)?.trim_start_matches("df-v"))))
    }

    /// Bytes until `maxmemory`, if there is one.
    fn memory_left(&self) -> Option<u64> {
        Some(self.number("maxmemory").filter(|most| *most > 0)?.saturating_sub(self.number("used_memory")?))
    }

    fn commands(&self, wanted: Obstacle) -> Vec<&'static str> {
        self.obstacles.iter().filter(|(_, found)| **found == wanted).map(|(name, _)| *name).collect()
    }

    /// How to change a setting. Managed servers have no CONFIG.
    fn set(&self, setting: &str) -> String {
        match self.get("appendfsync") {
            Some(_) => format!("CONFIG SET {setting}, and the same in the server's configuration file"),
            None => format!("set `{setting}` in the server's configuration, or in the provider's console"),
        }
    }

    pub(super) fn checkup(&self, usage: &Usage<'_>) -> Checkup {
        let findings = [
            self.version(),
            self.role().or_else(|| self.writes()),
            self.lacking(),
            self.denied(usage),
            self.key_denied(usage),
            self.persistence(),
            self.fsync(),
            self.eviction(),
            self.replication(usage),
            self.split_brain(usage),
            self.memory(),
            self.clients(),
        ];
        let findings = findings.into_iter().flatten().map(|finding| finding.on(&self.name)).collect();
        Checkup { nodes: vec![self.node()], findings, blind: self.blindness(usage) }
    }

    pub(super) fn node(&self) -> Examined {
        let text = |field| self.get(field).map(Value::from);
        let number = |field| self.number(field).map(Value::from);
        let facts = [
            ("flavour", self.flavour().map(|(name, _)| name.into())),
            ("version", self.flavour().map(|(_, version)| version.into())),
            ("role", if self.is_replica() { Some("replica".into()) } else { text("role") }),
            ("replicas", self.replicas().map(Value::from)),
            ("min_replicas_to_write", number("min-replicas-to-write")),
            ("appendonly", self.number("aof_enabled").map(|flag| (flag == 1).into())),
            ("appendfsync", text("appendfsync").filter(|_| self.number("aof_enabled") != Some(0))),
            ("maxmemory_policy", text("maxmemory_policy")),
            ("memory_used_bytes", number("used_memory")),
            ("memory_left_bytes", self.memory_left().map(Value::from)),
        ];
        let fate = [("process", self.get("run_id")), ("data set", self.get("master_replid"))];
        Examined {
            name: self.name.clone(),
            round_trip: Some(self.round_trip),
            clock: self.clock,
            facts: facts.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
            fate: fate.into_iter().filter_map(|(kind, value)| Some((kind, value?.to_owned()))).collect(),
        }
    }

    fn blindness(&self, usage: &Usage<'_>) -> Option<StoreError> {
        let fields = [("role", "role"), ("aof_enabled", "persistence"), ("maxmemory_policy", "eviction policy")];
        let unknown: Vec<_> = fields.iter().filter(|(field, _)| self.get(field).is_none()).map(|one| one.1).collect();
        let what = format!("{}: cannot check the {}", self.name, unknown.join(", "));
        (!unknown.is_empty()).then(|| {
            if self.is_info_denied {
                StoreError::Refused(format!("{what}: INFO is denied; grant it with: {}", usage.grant("+info")))
            } else {
                StoreError::Config(format!(
                    "{what}: INFO is missing or incomplete; ask the provider or, {BYPASS_PROXY}"
                ))
            }
        })
    }

    fn version(&self) -> Option<Finding> {
        let (flavour, version) = self.flavour()?;
        let why = match flavour {
            "Redis" if version.split('.').next()?.parse::<u32>().ok()? < 6 => {
                "it cannot wake waiters, so a key passes up to 1s late"
            }
            "Redis" | "Valkey" => return None,
            _ => "rlock is not tested with it, and relies on how Redis runs scripts and persists their writes",
        };
        let what = format!("the server is {flavour} {version}");
        Some(Finding::problem("version", what, why, "use Redis 6.0 or Valkey 7.2, or newer"))
    }

    fn role(&self) -> Option<Finding> {
        let (what, why, fix) = match () {
            () if self.mode() == Some("cluster") => (
                "the server is a node of a cluster",
                "keys in the other nodes' slots cannot be locked",
                "write redis+cluster://HOST,HOST",
            ),
            () if self.is_replica() => (
                "the server is a replica",
                "it refuses every lock or, if it is writable, grants locks that its master knows nothing of",
                "name the master, or its sentinels with redis+sentinel://HOST,HOST/SERVICE",
            ),
            () if self.get("role") == Some("active-replica") => (
                "the server is one of several masters of the same data",
                "each of them can grant the same key",
                "use a server with a single master",
            ),
            () => return None,
        };
        Some(Finding::problem("role", what, why, fix))
    }

    fn writes(&self) -> Option<Finding> {
        let what = format!("a trial write failed: {}", self.write_error.as_ref()?);
        Some(Finding::problem("writes", what, "taking a lock is a write", "remove the cause; see the server's log"))
    }

    fn lacking(&self) -> Option<Finding> {
        let names = self.commands(Obstacle::Lacking);
        let fix = format!("remove the `rename-command` or, {BYPASS_PROXY}");
        unusable("commands", "the server lacks", &names, fix)
    }

    fn denied(&self, usage: &Usage<'_>) -> Option<Finding> {
        let names = self.commands(Obstacle::Denied);
        unusable("permissions", "the user may not run", &names, usage.grant(&acl::grants(names.clone())))
    }

    fn key_denied(&self, usage: &Usage<'_>) -> Option<Finding> {
        self.commands(Obstacle::KeyDenied).first()?;
        Some(if let Some(key) = &usage.exam.key {
            let what = format!("the user may not read and write `{key}` and its side keys");
            Finding::problem("keys", what, "every run on this key exits 77", usage.grant(&rights::key_rules(key)))
        } else {
            let why = "doctor does not know which, so it tried no write";
            Finding::note("keys", "the user may touch only some keys", why, "name one: rlock doctor -k KEY")
        })
    }

    fn persistence(&self) -> Option<Finding> {
        let why = "a restart forgets who holds a key, so a second command can start beside the first";
        let finding = Finding::problem("persistence", "appendonly is off", why, self.set("appendonly yes"));
        (self.number("aof_enabled")? == 0).then_some(finding)
    }

    fn fsync(&self) -> Option<Finding> {
        let why = "unless each write is synced, a power cut forgets the latest grants, and a second command can start";
        let always = self.set("appendfsync always");
        Some(match (self.get("appendfsync"), self.get("no-appendfsync-on-rewrite")) {
            (None, _) => Finding::note("fsync", "appendfsync cannot be checked without CONFIG GET", why, always),
            (Some("always"), Some("yes")) => {
                let fix = self.set("no-appendfsync-on-rewrite no");
                Finding::problem("fsync", "no-appendfsync-on-rewrite is on", why, fix)
            }
            (Some("always"), _) => return None,
            (Some(other), _) => Finding::problem("fsync", format!("appendfsync is {other}"), why, always),
        })
    }

    fn eviction(&self) -> Option<Finding> {
        let policy = self.get("maxmemory_policy").filter(|policy| *policy != "noeviction")?;
        let why = "a full server evicts held locks (they expire, so volatile-* too), and a second command can start";
        let (what, fix) = (format!("maxmemory-policy is {policy}"), self.set("maxmemory-policy noeviction"));
        Some(match self.number("maxmemory") {
            Some(0) => Finding::note("eviction", what + ", though there is no maxmemory yet", why, fix),
            _ => Finding::problem("eviction", what, why, fix),
        })
    }

    /// How many replicas a master has.
    fn replicas(&self) -> Option<u64> {
        self.number("connected_slaves").filter(|_| !self.is_replica())
    }

    fn replication(&self, usage: &Usage<'_>) -> Option<Finding> {
        let (have, awaited) = (self.replicas()?, u64::from(usage.replicas));
        let what = format!("--wait-replicas is {awaited}, and the master has {have}");
        let why = "a failover to a replica that has not seen a grant lets a second command start";
        Some(match () {
            () if awaited == have => return None,
            () if awaited > have => {
                let fix = "bring the replicas back, or lower --wait-replicas";
                Finding::problem("replication", what, "no grant can be confirmed, so every run exits 69", fix)
            }
            () if awaited == 0 => {
                Finding::problem("replication", what, why, "give --wait-replicas 1 or more, best in the config file")
            }
            () => {
                let fix = format!("--wait-replicas {have} rules that out, but stops all jobs while a replica is down");
                Finding::note("replication", what, why, fix)
            }
        })
    }

    /// With `--wait-replicas`, a master without its replicas confirms nothing anyway.
    fn split_brain(&self, usage: &Usage<'_>) -> Option<Finding> {
        let why = "a master that is cut off goes on granting and renewing after a replica has replaced it";
        let fix = self.set("min-replicas-to-write 1");
        // INFO has this field only while the setting is in force.
        let is_open = self.replicas()? > 0 && usage.replicas == 0 && self.get("min_slaves_good_slaves").is_none();
        is_open.then(|| Finding::problem("min_replicas", "min-replicas-to-write is off", why, fix))
    }

    fn memory(&self) -> Option<Finding> {
        let (left, most) = (self.memory_left()?, self.number("maxmemory")?);
        let what = format!("{} of the maxmemory of {} is left", size(left), size(most));
        let why = "a full server evicts keys or refuses writes";
        (left <= most / RESERVE).then(|| Finding::problem("memory", what, why, "raise maxmemory, or remove data"))
    }

    fn clients(&self) -> Option<Finding> {
        let (used, most) = (self.number("connected_clients")?, self.number("maxclients")?);
        let what = format!("{used} of the {most} connections of maxclients are in use");
        let why = "each waiter needs a connection, and each holder two";
        (most.saturating_sub(used) <= most / RESERVE)
            .then(|| Finding::problem("clients", what, why, "raise maxclients"))
    }
}

/// A user who only locks may well lack the commands that only look.
fn unusable(check: &'static str, start: &str, names: &[&str], fix: String) -> Option<Finding> {
    names.first()?;
    let what = format!("{start} {}", names.join(", ").to_uppercase());
    Some(if names.iter().all(|name| acl::only_looks(name)) {
        Finding::note(check, what, "`run` works, but other subcommands may not; `man rlock-redis` says which", fix)
    } else {
        Finding::problem(check, what, "locks cannot be taken, awaited, logged or released as they should", fix)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::ClaimId;
    use crate::key::Key;

    const SAFE: &str = "redis_version:7.2.4\nrole:master\nconnected_slaves:0\naof_enabled:1\nappendfsync:always\n\
                        maxmemory:1000\nused_memory:899\nmaxmemory_policy:noeviction\nmaxclients:100";

    fn survey(changes: &str) -> Survey {
        let mut survey = Survey::default();
        survey.add_info(SAFE);
        survey.add_info(&changes.replace(',', "\r\n"));
        survey
    }

    #[test]
    fn each_fact_leads_to_its_finding() {
        let (scratch, id) = (Key::parse("k").unwrap(), ClaimId::from_bits(1));
        let exam = &Exam { key: None, scratch, id, ttl: Duration::from_secs(30) };
        // Notes are in parentheses.
        for (changes, replicas, expected) in [
            ("", 0, ""),
            ("redis_version:5.0.14", 0, "version"),
            ("redis_version:10.0.0", 0, ""),
            ("# KeyDB,role:active-replica", 0, "version role"),
            ("server_mode:cluster", 0, "role"),
            ("no-appendfsync-on-rewrite:yes", 0, "fsync"),
            ("maxmemory_policy:volatile-lru,maxmemory:0", 0, "(eviction)"),
            ("maxmemory_policy:volatile-lru,maxmemory:", 0, "eviction"),
            ("used_memory:900", 0, "memory"),
            ("connected_clients:89", 0, ""),
            ("connected_clients:90", 0, "clients"),
            ("connected_slaves:2", 0, "replication min_replicas"),
            ("connected_slaves:2,min_slaves_good_slaves:2", 0, "replication"),
            ("connected_slaves:2", 1, "(replication)"),
            ("connected_slaves:2", 2, ""),
            ("connected_slaves:2", 3, "replication"),
        ] {
            let found = survey(changes).checkup(&Usage { exam, user: None, replicas }).findings;
            let name = |one: &Finding| if one.is_problem { one.check.into() } else { format!("({})", one.check) };
            assert_eq!(found.iter().map(name).collect::<Vec<_>>().join(" "), expected, "{changes}");
        }
    }

    #[test]
    fn a_server_is_called_what_it_calls_itself() {
        assert_eq!(survey("").flavour(), Some(("Redis", "7.2.4")));
        assert_eq!(survey("valkey_version:9.1.0").flavour(), Some(("Valkey", "9.1.0")));
        assert_eq!(survey("dragonfly_version:df-v1.27.1").flavour(), Some(("Dragonfly", "1.27.1")));
        assert_eq!(survey("# KeyDB,redis_version:6.3.4").flavour(), Some(("KeyDB", "6.3.4")));
    }
}

//! Judges how a server can lose locks, and how much of that rlock's recovery makes up for. No I/O.

use std::time::Duration;

use super::findings::Usage;
use super::survey::{KVROCKS_SYNC, Survey};
use crate::store::doctor::Finding;
use crate::store::redis::acl;
use crate::store::redis::client::errors::CommandObstacle;

/// The margin in the suggested `--store-timeout`, beyond a recovery grace and a failover of up to one ttl each.
const SPARE_SECONDS: u64 = 10;

/// How far the recovery grace makes up for a restart or a failover that loses locks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    None,
    /// The grace protects only holders that reclaim their locks in time.
    Reclaims,
    /// The grace outlasts every holder's lease.
    Leases,
}

/// Builds the text that explains the risk of a data-loss `event` under a [`Coverage`]. This is a macro because a
/// finding's reason must be a constant.
macro_rules! why {
    ($coverage:expr, $event:literal) => {
        match $coverage {
            Coverage::None => concat!($event, ", so a second command can start beside the first"),
            Coverage::Reclaims => concat!(
                $event,
                "; `run` reclaims its lock, but a second command can start if it is cut off for longer than the \
                 recovery grace, or after `acquire` or --hold-at-least; no grace saves the records of --once"
            ),
            Coverage::Leases => concat!(
                $event,
                "; the recovery grace outlasts the ttl, so only a longer lease or --hold-at-least can be cut short, \
                 but records of --once are lost too, so a finished job can run again"
            ),
        }
    };
}

impl Survey {
    /// Whether the grace and the eviction-proof copies of claims work on this server.
    /// A quorum relies on its other servers instead.
    fn recovers(&self, usage: &Usage<'_>) -> bool {
        usage.request.sit_out.is_none() && self.script_info.is_none()
    }

    fn coverage(&self, usage: &Usage<'_>) -> Coverage {
        match usage.recovery_grace {
            grace if grace.is_zero() || !self.recovers(usage) => Coverage::None,
            grace if grace < usage.request.ttl => Coverage::Reclaims,
            _ => Coverage::Leases,
        }
    }

    /// Whether claims are copied to a key that this server's policy cannot evict.
    pub(in crate::store::redis) fn has_pins(&self, usage: &Usage<'_>) -> bool {
        self.recovers(usage) && self.get("maxmemory_policy").is_some_and(|policy| policy.starts_with("volatile"))
    }

    /// Adjusts a finding about data loss: downgrades it to a note if the grace outlasts the ttl, and otherwise suggests
    /// a longer grace where recovery works.
    fn loss(&self, usage: &Usage<'_>, mut finding: Finding) -> Finding {
        if self.coverage(usage) == Coverage::Leases {
            finding.is_problem = false;
        } else if self.recovers(usage) && self.is_hosted() {
            finding.fix = format!("{}; or {}", longer_grace(usage.request.ttl), finding.fix);
        } else if self.recovers(usage) {
            finding.fix = format!("{}; or {}", finding.fix, longer_grace(usage.request.ttl));
        }
        finding
    }

    pub(super) fn persistence(&self, usage: &Usage<'_>) -> Option<Finding> {
        let why = why!(self.coverage(usage), "a restart forgets who holds a key");
        let finding = Finding::problem("persistence", "appendonly is off", why, self.set("appendonly yes"));
        (self.number("aof_enabled")? == 0).then(|| self.loss(usage, finding))
    }

    pub(super) fn fsync(&self, usage: &Usage<'_>) -> Option<Finding> {
        let why = why!(self.coverage(usage), "unless each write is synced, a power cut forgets the latest grants");
        let always = self.set("appendfsync always");
        let finding = match (self.get("appendfsync"), self.get("no-appendfsync-on-rewrite")) {
            _ if self.get(KVROCKS_SYNC) == Some("yes") => return None,
            _ if self.is_kvrocks() => {
                let fix = format!("set `{KVROCKS_SYNC} yes` in the server's configuration file");
                Finding::problem("fsync", format!("{KVROCKS_SYNC} is off"), why, fix)
            }
            // With appendonly off, the persistence finding already covers this risk.
            (None, _) if self.number("aof_enabled") == Some(0) => return None,
            (None, _) => Finding::note("fsync", "appendfsync cannot be checked without CONFIG GET", why, always),
            (Some("always"), Some("yes")) => {
                let fix = self.set("no-appendfsync-on-rewrite no");
                Finding::problem("fsync", "no-appendfsync-on-rewrite is on", why, fix)
            }
            (Some("always"), _) => return None,
            (Some(other), _) => Finding::problem("fsync", format!("appendfsync is {other}"), why, always),
        };
        Some(self.loss(usage, finding))
    }

    pub(super) fn eviction(&self, usage: &Usage<'_>) -> Option<Finding> {
        let policy = self.get("maxmemory_policy").filter(|policy| *policy != "noeviction")?;
        let evicted = self.number("evicted_keys").filter(|count| *count > 0);
        let evictions = evicted.map(|count| format!(", and the server has evicted keys ({count} so far)"));
        let what = format!("maxmemory-policy is {policy}{}", evictions.unwrap_or_default());
        let mut finding = if self.has_pins(usage) {
            let why = "locks are pinned against it, as is the state of failing and expected jobs, but a full server \
                       evicts their logs, other jobs, and the locks of other programs and of rlock 0.1";
            Finding::note("eviction", what, why, "if those matter, use a server that is no cache, with noeviction")
        } else if self.recovers(usage)
            && let Some(order) = policy.strip_prefix("allkeys-")
        {
            let why = "a full server evicts held locks; `run` reclaims its lock and waiters let it, but a second command \
                       can start if it arrives just then, or after `acquire` or --hold-at-least";
            // Suggest a volatile policy: under noeviction, a cache would fill up and then refuse new entries.
            let fix = self.set(&format!("maxmemory-policy volatile-{order}")) + " (a cache's entries must then expire)";
            Finding::problem("eviction", what, why, fix)
        } else {
            let why =
                "a full server evicts held locks (they expire, so volatile-* too), and a second command can start";
            let fix = self.set("maxmemory-policy noeviction") + " (once full, it then refuses other programs' writes)";
            Finding::problem("eviction", what, why, fix)
        };
        if self.number("maxmemory") == Some(0) {
            finding.what +=
                if evicted.is_some() { "; it has no maxmemory now" } else { ", though there is no maxmemory yet" };
            finding.is_problem = false;
        }
        Some(finding)
    }

    /// Checks `--wait-replicas` against the number of replicas. A failover uses up a replica, so jobs continue only if
    /// they do not require every replica.
    pub(super) fn replication(&self, usage: &Usage<'_>) -> Option<Finding> {
        let have = self.replicas()?;
        let awaited = u64::from(usage.replicas);
        let what = format!("--wait-replicas is {awaited}, but the number of replicas is {have}");
        let why = why!(self.coverage(usage), "a failover to a replica that lags forgets the latest grants");
        let fewer = format!("pass --wait-replicas {}", have.saturating_sub(1));
        Some(if have == 0 && (awaited == 0 || usage.request.sit_out.is_some()) {
            return None;
        } else if usage.request.sit_out.is_some() {
            let why = why!(Coverage::None, "a failover to a replica that lags forgets the latest grants");
            let fix = "remove them: a promoted replica votes at once, without sitting out";
            Finding::problem("replication", "a server of the quorum has replicas", why, fix)
        } else if awaited > have {
            let fix = format!("bring the replicas back; or {fewer}");
            Finding::problem("replication", what, "no grant can be confirmed, so every run exits 69", fix)
        } else if awaited == have {
            let what = format!("--wait-replicas is {awaited}, which needs every replica");
            let why = "after a failover, or while a replica is down, commands are stopped (79) and none starts (69)";
            Finding::note("replication", what, why, format!("add a replica; or {fewer}"))
        } else if usage.confirms_master() {
            let what = "grants go on while a replica is down or lags";
            self.loss(
                usage,
                Finding::note("replication", what, why, "use fencing tokens, in case that one is promoted"),
            )
        } else if awaited == 0 {
            let fix = match have {
                _ if self.lacks_wait => "use fencing tokens, since the server has no WAIT for --wait-replicas",
                1 => "add a second replica, and only then pass --wait-replicas 1",
                _ => "pass --wait-replicas 1, provided that every master has two replicas",
            };
            self.loss(usage, Finding::problem("replication", what, why, fix))
        } else if self.coverage(usage) == Coverage::Leases {
            return None;
        } else {
            let fix = "use fencing tokens, in case another replica is promoted than the ones that had a grant";
            self.loss(usage, Finding::note("replication", what, why, fix))
        })
    }

    /// Returns a finding if `min-replicas-to-write` requires all `have` replicas. Also used for a replica, whose
    /// setting takes effect when it is promoted.
    pub(super) fn demands_every_replica(&self, have: u64) -> Option<Finding> {
        let why = "after a failover, or while a replica is down, the master refuses every write, and all jobs stop";
        let fix =
            format!("add a replica; or {}", self.set(&format!("min-replicas-to-write {}", have.saturating_sub(1))));
        let finding = Finding::note("min_replicas", "min-replicas-to-write needs every replica", why, fix);
        (self.least_replicas() >= have.max(1)).then_some(finding)
    }

    /// A lower bound of `min-replicas-to-write`. INFO has its field only while the setting is in force.
    fn least_replicas(&self) -> u64 {
        self.get("min_slaves_good_slaves").map_or(0, |_| self.number("min-replicas-to-write").unwrap_or(1))
    }

    /// The parts of the recovery that do not work with this server and user. Locks work without them.
    pub(super) fn missing_protections(&self, usage: &Usage<'_>) -> Vec<Finding> {
        if let Some(sit_out) = usage.request.sit_out {
            return Vec::from_iter(
                self.script_info.filter(|_| !sit_out.is_zero()).map(|found| no_uptime(found, usage)),
            );
        }
        let sweep = if self.has_pins(usage) { self.obstacles.get("scan").copied() } else { None };
        let protections = [
            (
                "recovery",
                self.script_info,
                acl::INFO,
                "rlock's script cannot call INFO",
                "there is no recovery grace after a restart or a failover, and locks are not pinned against volatile-* \
                 eviction",
            ),
            (
                "tracking",
                self.tracking,
                acl::TRACKING,
                "HELLO 3 or CLIENT TRACKING cannot be used",
                "a holder notices that the server has lost its lock within a second instead of at once",
            ),
            (
                "sweep",
                sweep,
                acl::SWEEP,
                "SCAN cannot be used",
                "the pins of a killed run, and old failing or expected jobs, are not swept: they block nothing, but \
                 stay until their key is used again",
            ),
        ];
        let finding = |(check, obstacle, commands, what, why): (_, Option<CommandObstacle>, &str, &str, _)| {
            let fix = match obstacle? {
                CommandObstacle::Lacking => self.enable(),
                CommandObstacle::Denied | CommandObstacle::KeyDenied => usage.grant(&acl::grants(commands.split(' '))),
            };
            Some(Finding::note(check, what, why, fix))
        };
        protections.into_iter().filter_map(finding).collect()
    }
}

/// The finding about a quorum's server on which rlock's Lua script cannot read the uptime.
fn no_uptime(obstacle: CommandObstacle, usage: &Usage<'_>) -> Finding {
    let fix = match obstacle {
        CommandObstacle::Lacking => {
            "use another server or, if all sync every write, add ?quorum-max-ttl=0 to a URL".into()
        }
        CommandObstacle::Denied | CommandObstacle::KeyDenied => usage.grant("+info"),
    };
    Finding::problem(
        "restart",
        "rlock's script cannot call INFO",
        "the server never votes, since it may have restarted",
        fix,
    )
}

/// The advice that makes a grace outlast every lease. New runs wait for it, within their `--store-timeout`.
fn longer_grace(ttl: Duration) -> String {
    let grace = ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0);
    format!("pass --recovery-grace {grace}s and --store-timeout {}s on every host", grace * 2 + SPARE_SECONDS)
}

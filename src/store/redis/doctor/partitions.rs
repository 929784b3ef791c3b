//! Judges whether locks hold when a server is cut off, or its clock is stepped. No I/O.

use super::findings::Usage;
use super::survey::Survey;
use crate::store::doctor::Finding;
use crate::store::redis::acl;
use crate::store::redis::client::errors::CommandObstacle;

impl Survey {
    /// Returns a finding if nothing prevents a split brain. `min-replicas-to-write` and a cluster's own timeout stop a
    /// partitioned master only after many seconds.
    pub(super) fn split_brain(&self, usage: &Usage<'_>) -> Option<Finding> {
        let have = self.replicas()?;
        if have == 0 || usage.replicas > 0 || usage.confirms_master() {
            return None;
        }
        let what = "nothing confirms that the master is still the master";
        let why = "a master that is cut off goes on granting and renewing after a replica has replaced it";
        let fix = match have {
            _ if usage.routing.is_some() => "omit --wait-replicas 0",
            _ if self.lacks_wait => "use a URL with +sentinel or +cluster, or fencing tokens",
            1 => "add a second replica, and only then pass --wait-replicas 1; or use a URL with +sentinel or +cluster",
            _ => "pass --wait-replicas 1; or use a URL with +sentinel or +cluster",
        };
        Some(Finding::problem("min_replicas", what, why, fix))
    }

    /// Returns a finding about missing or denied commands that speed up the check that a server is still the master.
    pub(super) fn confirmation(&self, usage: &Usage<'_>) -> Option<Finding> {
        let names: Vec<_> = self.confirmation_obstacles.keys().copied().collect();
        let fix = match self.confirmation_obstacles.values().next()? {
            CommandObstacle::Lacking => self.enable(),
            CommandObstacle::Denied | CommandObstacle::KeyDenied => usage.grant(&acl::grants(names.clone())),
        };
        let what = format!("{} cannot be used", names.join(", ").replace('|', " ").to_uppercase());
        let why = if self.confirmation_obstacles.contains_key("cluster|nodes") {
            "while a replica is silent, runs wait, and holders cannot tell that from a master that is cut off"
        } else {
            "it takes longer to confirm the master, above all while a replica is silent"
        };
        Some(Finding::note("partition", what, why, fix))
    }

    /// Returns a finding if a quorum server has no monotonic uptime, only an uptime based on its wall clock.
    pub(super) fn steady_clock(&self, usage: &Usage<'_>) -> Option<Finding> {
        let fix = match self.steady_age?.err()? {
            CommandObstacle::Lacking => "use a build with jemalloc, or start it only once the clock is set".into(),
            CommandObstacle::Denied | CommandObstacle::KeyDenied => usage.grant("'+memory|malloc-stats'"),
        };
        let why = "if the clock steps forward after a restart, as at boot, the server votes too soon";
        Some(Finding::note("restart_clock", "MEMORY MALLOC-STATS does not tell the server's age", why, fix))
    }
}

//! Checks a process tree for work that KILL would not stop: remote clients, and processes that we may not signal.

use nix::unistd::Pid;

use super::{SurvivalReason, Tree, send};
use crate::clock::BootInstant;
use crate::sys::proc::{Stat, listed_children};

/// Client programs whose work continues on a server or in a daemon after they are killed.
const CLIENTS: [&str; 9] =
    ["docker", "docker-compose", "kubectl", "mariadb", "mysql", "podman-remote", "psql", "ssh", "systemd-run"];

/// Returns `name` if it names a program such as ssh, whose remote work survives a kill ([`CLIENTS`]).
pub(crate) fn remote_client(name: &str) -> Option<&'static str> {
    CLIENTS.into_iter().find(|client| *client == name)
}

/// The work in a process tree that KILL would not stop.
#[derive(Debug, Default)]
pub(crate) struct TreeSurvey {
    /// The `(parent, child)` pairs in which we may signal the parent, such as sudo, but not its live child.
    pub(super) relays: Vec<(Pid, Pid)>,
    /// The name of a remote client such as ssh ([`CLIENTS`]) that is in the tree, dead or alive.
    pub(crate) client: Option<&'static str>,
    pub(crate) is_complete: bool,
}

impl Tree {
    /// Scans the tree for work that KILL would not stop. A small tree is scanned even after the `deadline`.
    pub(crate) fn survey(&self, deadline: BootInstant) -> TreeSurvey {
        let is_out_of_reach = |pid| send(pid, 0) == Some(SurvivalReason::NotPermitted);
        let roots = self.listed([]);
        let mut survey = TreeSurvey::default();
        survey.is_complete = self.visit(listed_children, deadline, |parent, pid| {
            let Some(stat) = Stat::of(pid) else { return };
            survey.client = survey.client.or(remote_client(&stat.comm));
            if is_out_of_reach(pid) && !stat.is_dead() && !roots.contains(parent) && !is_out_of_reach(parent) {
                survey.relays.push((parent, pid));
            }
        });
        survey
    }
}

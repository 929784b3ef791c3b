//! A cluster of three as a world's store, with a proxy from each host to each member.

use std::path::Path;

use kit::{Ensemble, Proxy, send, until};
use nix::sys::signal::Signal;

use crate::plan::{HOSTS, ServerFault};

pub(crate) struct Cluster {
    members: Box<dyn Ensemble>,
    /// By host. Each host lists another member first.
    pub(crate) proxies: Vec<Vec<Proxy>>,
    /// The member that the current fault has hit.
    victim: usize,
}

impl Cluster {
    pub(crate) fn start(scheme: &str, dir: &Path) -> Self {
        // Whatever runs in the world's own directory at the end counts as left behind.
        let dir = dir.join("cluster");
        std::fs::create_dir(&dir).unwrap();
        let cluster = kit::ensemble(scheme, &dir);
        let proxies =
            (0..HOSTS).map(|host| cluster.ports().into_iter().cycle().skip(host).take(3).map(Proxy::before).collect());
        Self { proxies: proxies.collect(), members: cluster, victim: 0 }
    }

    /// The URL for a host, or for an observer, which bypasses the proxies.
    pub(crate) fn url(&self, host: Option<usize>) -> String {
        let proxies = host.map(|host| self.proxies[host].iter().map(Proxy::port).collect());
        self.members.url_of(&proxies.unwrap_or_else(|| self.members.ports()))
    }

    pub(crate) fn begin(&mut self, how: ServerFault) {
        self.victim = (self.leader() + usize::from(how == ServerFault::FollowerKilled)) % 3;
        match how {
            ServerFault::Freeze => kit::freeze_server(&self.members.pid(self.victim).to_string()),
            ServerFault::Restart => (0..3).for_each(|member| self.members.kill(member)),
            ServerFault::LeaderCutOff => self.members.isolate(self.victim, true),
            _ => self.members.kill(self.victim),
        }
    }

    /// The fault lasts until there is a leader again.
    pub(crate) fn end(&mut self, how: ServerFault) {
        match how {
            ServerFault::Freeze => send(&self.members.pid(self.victim).to_string(), Signal::SIGCONT),
            ServerFault::Restart => (0..3).for_each(|member| self.members.restart(member)),
            ServerFault::LeaderCutOff => self.members.isolate(self.victim, false),
            _ => self.members.restart(self.victim),
        }
        self.leader();
    }

    fn leader(&self) -> usize {
        until("the cluster has a leader", || self.members.leader())
    }
}

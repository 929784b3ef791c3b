//! What the fault worlds need from a store that elects a leader.

use std::path::Path;

/// A cluster of three on this host. Members are numbered from 0.
pub trait Ensemble: Send {
    /// Starts the members with their files in `dir`, and waits until they serve.
    fn start_three(dir: &Path) -> Self
    where
        Self: Sized;

    /// The URL for clients that reach the members at these ports, which may be those of proxies.
    fn url_of(&self, ports: &[u16]) -> String;

    /// Each member's port for clients.
    fn ports(&self) -> Vec<u16>;

    /// The process of a running member.
    fn pid(&self, member: usize) -> u32;

    /// Kills a member, if it runs, and waits for its end.
    fn kill(&mut self, member: usize);

    /// Starts a killed member with its data and ports. Does not wait, since it may need the others.
    fn restart(&mut self, member: usize);

    /// The leader, if there is one now. Must not hang on a frozen member.
    fn leader(&self) -> Option<usize>;

    /// Cuts a member off from its peers but not from its clients, or ends that.
    fn isolate(&mut self, member: usize, is_isolated: bool);
}

/// Starts a cluster of the store with this scheme.
pub fn ensemble(scheme: &str, dir: &Path) -> Box<dyn Ensemble> {
    match scheme {
        "etcd" => Box::new(crate::EtcdCluster::start_three(dir)),
        "consul" => Box::new(crate::ConsulCluster::start_three(dir)),
        "zk" => Box::new(crate::ZkEnsemble::start_three(dir)),
        other => panic!("no cluster of three is called {other}"),
    }
}

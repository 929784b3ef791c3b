//! Three Consul servers that keep their data.
//!
//! Each listens for its peers on one loopback address and announces another, where a relay can cut it off.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use serde_json::json;

use crate::{ConsulAgent, Ensemble, consul_url, free_port, until};

const OPTIONS: [&str; 3] = ["-server", "-bootstrap-expect=3", "-data-dir=data"];

type Isolated = Arc<[AtomicBool; 3]>;

pub struct ConsulCluster {
    pub agents: [ConsulAgent; 3],
    peer_ports: [u16; 3],
    isolated: Isolated,
}

/// The address that a member listens on, and calls its peers from.
fn bound(member: usize) -> IpAddr {
    format!("127.0.1.1{member}").parse().unwrap()
}

fn announced(member: usize) -> String {
    format!("127.0.2.1{member}")
}

fn relay(member: usize, port: u16, isolated: &Isolated) {
    let listener = TcpListener::bind((announced(member), port)).unwrap();
    let isolated = Arc::downgrade(isolated);
    thread::spawn(move || {
        for caller in listener.incoming().flatten() {
            let Some(isolated) = isolated.upgrade() else { return };
            let Ok(source) = caller.peer_addr() else { continue };
            let Ok(server) = TcpStream::connect((bound(member), port)) else { continue };
            let peer = (0..3).find(|peer| bound(*peer) == source.ip()).unwrap_or(member);
            for (mut from, mut to) in [(caller.try_clone().unwrap(), server.try_clone().unwrap()), (server, caller)] {
                let isolated = Arc::clone(&isolated);
                thread::spawn(move || {
                    let mut buffer = [0; 8192];
                    let _ = to.set_nodelay(true);
                    while let Ok(count @ 1..) = from.read(&mut buffer)
                        && !(isolated[member].load(Relaxed) || isolated[peer].load(Relaxed))
                        && to.write_all(&buffer[..count]).is_ok()
                    {}
                    to.shutdown(Shutdown::Both)
                });
            }
        }
    });
}

impl Ensemble for ConsulCluster {
    fn start_three(dir: &Path) -> Self {
        let [peer_ports, gossip] = [(); 2].map(|()| [(); 3].map(|()| free_port()));
        let isolated = Isolated::default();
        let all = [0, 1, 2].map(|member| format!("{}:{}", announced(member), gossip[member]));
        let agents = [0, 1, 2].map(|member| {
            let config = json!({
                "bind_addr": bound(member), "advertise_addr": announced(member), "serf_lan": announced(member),
                "ports": {"server": peer_ports[member], "serf_lan": gossip[member]},
                "retry_join": all, "retry_interval": "1s", "performance": {"raft_multiplier": 1},
                "autopilot": {"cleanup_dead_servers": false},
            });
            relay(member, peer_ports[member], &isolated);
            let mut agent = ConsulAgent::configured(dir, &config);
            agent.spawn(&OPTIONS);
            agent
        });
        until("all three serve", || agents.iter().all(ConsulAgent::serves));
        Self { agents, peer_ports, isolated }
    }

    fn url_of(&self, ports: &[u16]) -> String {
        consul_url(ports, "")
    }

    fn ports(&self) -> Vec<u16> {
        self.agents.iter().map(|agent| agent.port).collect()
    }

    fn pid(&self, member: usize) -> u32 {
        self.agents[member].pid()
    }

    fn kill(&mut self, member: usize) {
        self.agents[member].process = None;
    }

    fn restart(&mut self, member: usize) {
        self.agents[member].spawn(&OPTIONS);
    }

    fn leader(&self) -> Option<usize> {
        (0..3).find(|member| {
            let named = self.agents[*member].try_call("GET", "status/leader", "", Duration::from_millis(300));
            named.is_some_and(|named| named == format!("{}:{}", announced(*member), self.peer_ports[*member]))
        })
    }

    fn isolate(&mut self, member: usize, is_isolated: bool) {
        self.isolated[member].store(is_isolated, Relaxed);
    }
}

impl Drop for ConsulCluster {
    /// Wakes the relays, which end once nothing else refers to their flags.
    fn drop(&mut self) {
        (0..3).for_each(|member| self.kill(member));
        let flags = Arc::downgrade(&std::mem::take(&mut self.isolated));
        crate::within(Duration::from_secs(1), || flags.strong_count() == 0);
        (0..3).for_each(|member| drop(TcpStream::connect((announced(member), self.peer_ports[member]))));
    }
}

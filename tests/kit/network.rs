//! Hosts with a network namespace each, and a router between them that can lose their packets. Needs root.

use std::fs;
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, unshare};

use crate::{Cmd, Killed, until};

/// The calling thread becomes the router, which reaches every host and nothing else. So give it a thread of its own.
pub struct Network {
    /// For each host, a process that keeps its namespace.
    hosts: Vec<Killed>,
}

impl Network {
    pub fn of(count: usize) -> Self {
        unshare(CloneFlags::CLONE_NEWNET).expect("only root can create a network");
        // A check of the way back would turn a loss in one direction into one in both.
        for (setting, value) in [("ip_forward", "1"), ("conf/all/rp_filter", "0"), ("conf/default/rp_filter", "0")] {
            fs::write(format!("/proc/sys/net/ipv4/{setting}"), value).unwrap();
        }
        let mut network = Self { hosts: Vec::new() };
        (0..count).for_each(|host| network.add(host));
        network
    }

    fn add(&mut self, host: usize) {
        let keeper = Killed(Command::new("unshare").args(["--net", "cat"]).stdin(Stdio::piped()).spawn().unwrap());
        let pid = keeper.0.id();
        until("the host has its namespace", || fs::read_to_string(format!("/proc/{pid}/comm")).unwrap() == "cat\n");
        self.hosts.push(keeper);
        let gateway = format!("10.0.{host}.1");
        ip(&format!("link add to{host} up type veth peer name eth0 netns {pid}")).done().code(0);
        ip(&format!("address add {gateway}/24 dev to{host}")).done().code(0);
        let address = format!("address add {}/24 dev eth0", Self::address(host));
        for line in ["link set lo up", "link set eth0 up", &address, &format!("route add default via {gateway}")] {
            self.on(host, ip(line)).done().code(0);
        }
    }

    pub fn address(host: usize) -> String {
        format!("10.0.{host}.2")
    }

    /// Moves `command` to this host. The wrapper execs it, so the pid is the command's.
    pub fn on(&self, host: usize, command: Cmd) -> Cmd {
        command.under(&["nsenter", &format!("--net=/proc/{}/ns/net", self.hosts[host].0.id())])
    }

    /// Loses every packet from the first host of each pair to the second, in silence.
    pub fn cut(&self, links: &[(usize, usize)]) {
        for (from, to) in links {
            assert!(*from.max(to) < self.hosts.len());
            ip(&format!("rule add iif to{from} to {} table 7", Self::address(*to))).done().code(0);
        }
        // This makes all the rules take effect at once.
        ip("route add blackhole default table 7").done().code(0);
    }

    pub fn heal(&self) {
        ip("route flush table 7").done().code(0);
    }
}

fn ip(line: &str) -> Cmd {
    let mut command = Command::new("ip");
    command.args(line.split(' '));
    Cmd(command)
}

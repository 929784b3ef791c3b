//! A private etcd server.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::{free_port, until};

/// An etcd server, killed on drop.
pub struct Etcd {
    child: Child,
    pub port: u16,
}

impl Etcd {
    /// `None` if etcd is not installed. Retries with new ports if another process took them first.
    pub fn start(dir: &Path) -> Option<Self> {
        for _ in 0..5 {
            let mut etcd = Self::begin(dir)?;
            let is_up = until("etcd is healthy or ends", || match etcd.child.try_wait().unwrap() {
                Some(_) => Some(false),
                None => etcd.is_healthy().then_some(true),
            });
            if is_up {
                return Some(etcd);
            }
        }
        panic!("etcd keeps exiting at startup");
    }

    /// etcd listens long before it has elected itself.
    fn is_healthy(&self) -> bool {
        let words = ["--endpoints", &format!("http://127.0.0.1:{}", self.port), "endpoint", "health"];
        Command::new("etcdctl").args(words).output().expect("etcdctl is installed").status.success()
    }

    fn begin(dir: &Path) -> Option<Self> {
        let (port, peers) = (free_port(), free_port());
        let [client, peer] = [port, peers].map(|port| format!("http://127.0.0.1:{port}"));
        let mut command = Command::new("etcd");
        command.arg("--data-dir").arg(dir.join("etcd"));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        command.args(["--initial-cluster", &format!("default={peer}")]);
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()?;
        Some(Self { child, port })
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

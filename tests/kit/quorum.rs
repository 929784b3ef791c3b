//! A quorum of real servers.

use std::thread;

use crate::{Server, TestStore};

/// `N` independent servers.
pub struct Quorum<const N: usize>([Server; N]);

impl<const N: usize> Quorum<N> {
    pub fn servers(&self) -> &[Server] {
        &self.0
    }

    pub fn servers_mut(&mut self) -> &mut [Server] {
        &mut self.0
    }

    /// The URLs alone, with which the servers sit out their first five minutes.
    pub fn bare_url(&self) -> String {
        self.0.each_ref().map(Server::url).join(" ")
    }
}

impl<const N: usize> TestStore for Quorum<N> {
    fn start() -> Self {
        let mut servers = [(); N].map(|()| thread::spawn(Server::start)).map(|started| started.join().unwrap());
        // The order in which rlock shows them.
        servers.sort_by_key(Server::url);
        Self(servers)
    }

    fn url(&self) -> String {
        self.bare_url() + "?quorum-max-ttl=0"
    }
}

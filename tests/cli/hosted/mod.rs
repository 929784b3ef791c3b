//! Hosted and shared servers. No service is contacted: real servers are set up as the providers describe theirs.

mod certificates;
mod clusters;
mod load;
mod logins;
mod refusals;
mod services;

use std::any::Any;

use kit::{Cmd, Server, TestStore};

/// A store at a URL, and the servers and proxies behind it.
struct Service {
    url: String,
    _parts: Box<dyn Any>,
}

impl TestStore for Service {
    fn start() -> Self {
        let server = Server::start();
        Self { url: server.url(), _parts: Box::new(server) }
    }

    fn url(&self) -> String {
        self.url.clone()
    }
}

type Fixture = kit::Fixture<Service>;

/// A fixture at `url` that keeps `parts` alive.
fn serving(url: String, parts: impl Any) -> Fixture {
    Fixture::at(Service { url, _parts: Box::new(parts) })
}

/// rlock with the arguments in `line`.
fn rlock<P: TestStore>(fixture: &kit::Fixture<P>, line: &str) -> Cmd {
    fixture.rlock(line.split_whitespace())
}

/// The configuration lines, in one string, that remove these commands.
fn without(commands: &str) -> String {
    commands.split(' ').map(|name| format!("rename-command {name} ''")).collect::<Vec<_>>().join("\n")
}

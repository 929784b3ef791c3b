//! A Redis server on which a test makes claims through the library.

use std::io::Write as _;
use std::process::{Child, Command, Stdio};

use kit::{Calls as _, Cmd, Done, Watchdog, ample, key};
use rlock::claim::{AcquireRequest, AcquireResult};
use rlock::store::{Backend, KeyStatus};

use crate::cli::program;

/// A server reached over its unix socket. Unlike a fixture, threads can share it.
pub(crate) struct Server(pub(crate) kit::Server);

impl Server {
    pub(crate) fn start() -> Self {
        Self(kit::Server::start())
    }

    pub(crate) fn url(&self) -> String {
        self.0.unix_url()
    }

    pub(crate) fn open(&self) -> Box<dyn Backend> {
        kit::open(&self.url()).0
    }

    /// Runs redis-cli and returns its output.
    pub(crate) fn cli(&self, args: &[&str]) -> String {
        let mut cli = Command::new("redis-cli");
        cli.arg("-s").arg(self.0.socket()).args(args);
        Cmd(cli).done().stdout.trim().to_owned()
    }

    /// Takes a key, or a place in its queue.
    pub(crate) fn acquire(&self, name: &str, id: u128, ttl_ms: u64, metadata: &str) -> AcquireResult {
        self.open()
            .send_acquire(
                &key(name),
                &AcquireRequest { ttl_ms, metadata: metadata.into(), ..kit::acquire_request(id, true) },
                ample(),
            )
            .unwrap()
    }

    pub(crate) fn status(&self, name: &str) -> KeyStatus {
        self.open().inspect(&key(name), ample()).unwrap()
    }

    pub(crate) fn rlock(&self, args: &[&str]) -> Done {
        Cmd(self.command(args)).done()
    }

    /// rlock in a session without a terminal.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = kit::rlock(args).under(&["setsid", "--wait"]).0;
        command.env("RLOCK_URL", self.url());
        command
    }

    /// Starts rlock on a terminal whose keyboard and screen are the child's stdin and stdout.
    pub(crate) fn start_on_terminal(&self, args: &[&str]) -> Child {
        let line = [program()].iter().chain(args).map(kit::quoted).collect::<Vec<_>>().join(" ");
        let mut script = kit::isolated("script");
        script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
        script.env("RLOCK_URL", self.url()).env("SHELL", "/bin/sh").env("TERM", "xterm");
        script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
    }

    /// Runs rlock on a terminal and types `typed`.
    pub(crate) fn on_terminal(&self, args: &[&str], typed: &str) -> Done {
        let mut child = self.start_on_terminal(args);
        child.stdin.as_mut().unwrap().write_all(typed.as_bytes()).unwrap();
        let _watchdog = Watchdog::on(&child);
        child.wait_with_output().unwrap().into()
    }
}

//! A PostgreSQL that keeps crashing, and whose own settings would lose its latest commits.

use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use kit::{PgServer, TestStore};

const UPTIME: Duration = Duration::from_millis(700);

pub(crate) struct CrashingPostgres {
    url: String,
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl TestStore for CrashingPostgres {
    fn start() -> Self {
        let mut server = PgServer::start();
        server.set("synchronous_commit", "off");
        let url = server.url();
        let (stop, stopped) = channel();
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(UPTIME).is_err() {
                server.crash_and_restart();
            }
        });
        Self { url, stop, thread: Some(thread) }
    }

    fn url(&self) -> String {
        self.url.clone()
    }
}

impl Drop for CrashingPostgres {
    fn drop(&mut self) {
        self.stop.send(()).unwrap();
        self.thread.take().unwrap().join().unwrap();
    }
}

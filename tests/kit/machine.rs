//! Several hosts on one kernel, each with its own default local store.

use crate::{Cmd, Fixture, TestStore, rlock};

/// Root's default local store on a host that has its own `/run`. Each command has an empty `/var/lib`.
pub struct Machine(tempfile::TempDir);

impl TestStore for Machine {
    fn detects_death() -> bool {
        true
    }

    fn start() -> Self {
        Self(crate::tempdir())
    }

    fn url(&self) -> String {
        format!("local:{}/rlock", self.0.path().display())
    }
}

impl Fixture<Machine> {
    /// A new host; `None` if mounting is not allowed.
    pub fn boot() -> Option<Self> {
        let host = Self::new();
        host.hosting(rlock(["--version"])).done().status.success().then_some(host)
    }

    /// Moves `command` to this host. The wrappers exec it, so the pid is the command's.
    pub fn hosting(&self, command: Cmd) -> Cmd {
        let line = r#"mount -n --bind "$0" /run && mount -n -t tmpfs -o mode=755 none /var/lib && exec "$@""#;
        let run = self.store.0.path().to_str().unwrap();
        command.under(&["unshare", "--mount", "--propagation", "private", "sh", "-c", line, run])
    }
}

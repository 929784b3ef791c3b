//! Runs the recipes of docs/reference/fencing.md against the real resources.

use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use kit::{Cmd, Done, Etcd, Fixture, Redis, Running, binary, dies, send, state, until};
use nix::sys::signal::Signal;
use nix::unistd::{User, geteuid};

use crate::docs::{markdown, read};

/// The setup and the script under a heading.
fn blocks(heading: &str) -> [String; 2] {
    let blocks =
        markdown::blocks(&read("docs/reference/fencing.md")).into_iter().filter(|block| block.heading == heading);
    blocks.map(|block| block.text).collect::<Vec<_>>().try_into().unwrap()
}

/// One example, set up in a directory of its own.
struct Example {
    fixture: Fixture<Redis>,
    /// Shell variables that lead to the resource.
    variables: String,
}

impl Example {
    fn new(heading: &str, variables: &str) -> Self {
        let [setup, script] = blocks(heading);
        let example = Self { fixture: Fixture::new(), variables: variables.into() };
        example.fixture.write("set-version", script);
        example.shell(&setup).done().code(0);
        example
    }

    fn shell(&self, line: &str) -> Cmd {
        let line = format!("export PATH=\"$BIN:$PATH\" {}\n{line}", self.variables);
        self.fixture.through("sh", &["-ec", &line]).env("BIN", binary().parent().unwrap())
    }

    fn write(&self, token: u64, version: u64) -> Running {
        self.shell(&format!("RLOCK_TOKEN={token} sh set-version {version}")).start()
    }

    /// `query` prints the resource's version, and `refusal` is part of what a stale writer prints.
    fn check(&self, query: &str, refusal: &str) {
        let has = |version: u64| self.shell(query).done().is(0, &format!("{version}\n"));
        // As text, 9 sorts after 10.
        for (token, version, is_accepted, now) in
            [(9, 1, true, 1), (10, 2, true, 2), (10, 3, true, 3), (9, 4, false, 3)]
        {
            let done = self.write(token, version).done();
            assert_eq!((done.status.success(), done.stderr.contains(refusal)), (is_accepted, !is_accepted), "{done:?}");
            has(now);
        }
        for no_token in ["", "RLOCK_TOKEN=", "RLOCK_TOKEN='11\n12'"] {
            assert!(!self.shell(&format!("{no_token} sh set-version 5")).done().status.success(), "{no_token}");
        }
        has(3);
        for writer in [23, 21, 26, 27, 22, 25, 24].map(|token| self.write(token, token)) {
            let done = writer.done();
            assert!(done.status.success() || done.stderr.contains(refusal), "{done:?}");
        }
        has(27);

        // A paused machine cannot kill its command in time. `--on-lost warn` has the same effect.
        let job = "sh set-version 100; echo $? > early; echo $$ > pid; kill -STOP $$; sh set-version 102";
        let holder = self.shell(&format!("exec rlock run -k job:deploy --ttl 6s --on-lost warn -c '{job}'")).start();
        let pid = self.fixture.written("pid");
        until("the command is frozen", || state(&pid) == Some('T'));
        holder.signal(Signal::SIGSTOP);
        assert_eq!(self.fixture.written("early"), "0");
        self.shell("rlock run -k job:deploy -- sh set-version 101").done().code(0);
        send(&pid, Signal::SIGCONT);
        dies(&pid);
        holder.signal(Signal::SIGCONT);
        let late = holder.done();
        assert!(!late.status.success() && late.stderr.contains(refusal), "{late:?}");
        has(101);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_host_rejects_a_frozen_holder() {
    Example::new("A host", "").check("cat app/version", "is too old");
}

#[test]
#[ignore = "needs sqlite3"]
fn sqlite_rejects_a_frozen_holder() {
    Example::new("SQLite", "").check("sqlite3 app.db 'SELECT version FROM app'", "stale_token");
}

#[test]
#[ignore = "needs etcd"]
fn etcd_rejects_a_frozen_holder() {
    let dir = kit::tempdir();
    let etcd = Etcd::start_in(dir.path()).expect("etcd");
    let variables = format!("ETCDCTL_ENDPOINTS=127.0.0.1:{} ETCDCTL_COMMAND_TIMEOUT=30s", etcd.port);
    Example::new("etcd", &variables).check("etcdctl get --print-value-only app/version", "stale token");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgresql_rejects_a_frozen_holder() {
    let server = Postgres::start();
    let variables = format!("PGHOST={} PGPORT=5432 PGUSER=app PGDATABASE=postgres", kit::quoted(server.0.path()));
    let example = Example::new("PostgreSQL", &variables);
    example.check("psql -XAtc 'SELECT version FROM app'", "stale_token");

    // A stale write that begins before the newer token is committed must fail too.
    let is_seen = |condition: &str| {
        let query = format!("psql -XAtc \"SELECT count(*) FROM pg_stat_activity WHERE {condition}\"");
        example.shell(&query).done().stdout == "1\n"
    };
    let (reader, mut session) = std::io::pipe().unwrap();
    let _newer = example.shell("exec psql -Xq").stdin(reader).start();
    writeln!(session, "BEGIN; UPDATE fence SET token = {};", i64::MAX).unwrap();
    until("the row is locked", || is_seen("state = 'idle in transaction' AND backend_xid IS NOT NULL"));
    let stale = example.write(1 << 62, 200);
    until("the stale write waits", || is_seen("wait_event_type = 'Lock'"));
    writeln!(session, "COMMIT;").unwrap();
    assert!(stale.done().code(3).stderr.contains("stale_token"));
}

/// A private server with a unix socket in this directory, stopped on drop.
struct Postgres(tempfile::TempDir);

impl Postgres {
    fn start() -> Self {
        let server = Self(kit::tempdir());
        fs::set_permissions(server.0.path(), Permissions::from_mode(0o1777)).unwrap();
        server.pg_ctl("init -o '--no-sync --no-locale -A trust -U app'").code(0);
        server.pg_ctl("start -l log -o \"-F -h '' -p 5432 -k '$PWD'\"").code(0);
        server
    }

    fn pg_ctl(&self, arguments: &str) -> Done {
        // Debian keeps the server's programs out of PATH.
        let line =
            format!("for bin in /usr/lib/postgresql/*/bin; do PATH=$bin:$PATH; done; pg_ctl -D data {arguments}");
        let mut command = Command::new("sh");
        command.args(["-c", &line]).current_dir(self.0.path());
        // The server refuses to run as root.
        if geteuid().is_root() {
            let user = User::from_name("nobody").unwrap().unwrap();
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        }
        Cmd(command).done()
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.pg_ctl("stop -m immediate");
    }
}

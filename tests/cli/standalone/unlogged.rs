//! A store that is full, and so cannot log.

use std::fs;

use kit::{Cmd, Directory, Done, Etcd, Fixture, Redis, Running, Server, TestStore, until};

const NOT_LOGGED: &str = "the end of this run was not logged";

/// Asserts that each way to monitor the store reports that it cannot log because of `cause`, and blames no run.
#[track_caller]
pub(super) fn assert_reported(rlock: impl Fn(&[&str]) -> Done, cause: &str) {
    let checks = [&["check"][..], &["check", "good"], &["check", "good", "--max-age=1h"], &["check", "--max-held=1h"]];
    for args in [&["status", "-q"][..], &["status", "good"], &["metrics"]].into_iter().chain(checks) {
        let out = rlock(args).code((args[0] != "metrics").into()).stdout;
        assert!(out.contains("cannot log") && out.contains(cause) && !out.contains("lost the lock"), "{args:?}: {out}");
    }
    assert!(rlock(&["metrics"]).stdout.contains(r#"rlock_problem{key="*""#));
}

/// Starts a run on `key` whose command exits with `code` once [`finish`] is called.
fn begin<P: TestStore>(fixture: &Fixture<P>, run: impl Fn(&[&str]) -> Cmd, key: &str, code: u8) -> Running {
    fixture.fifo(key);
    let script = format!("echo in > {key}.in; read x < {key}; exit {code}");
    let running = run(&["run", "-k", key, "--skip", "-c", &script]).start();
    fixture.written(&format!("{key}.in"));
    running
}

fn finish<P: TestStore>(fixture: &Fixture<P>, key: &str, running: Running) -> Done {
    fixture.write(key, "x\n");
    running.done()
}

/// A small disk for the local store, mounted for one test.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount() -> Self {
        let dir = kit::tempdir();
        let mut mount = std::process::Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=8m,mode=700", "rlock-test"]).arg(dir.path());
        Cmd(mount).done().code(0);
        Self(dir)
    }

    fn url(&self) -> String {
        format!("local:{}/locks", self.0.path().display())
    }

    fn remount(&self, options: &str) {
        let mut mount = std::process::Command::new("mount");
        mount.args(["-o", &format!("remount,{options}")]).arg(self.0.path());
        Cmd(mount).done().code(0);
    }

    fn fill(&self) {
        fs::write(self.0.path().join("filler"), vec![1; 8 << 20]).unwrap_err();
    }

    fn clear(&self) {
        fs::remove_file(self.0.path().join("filler")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_is_reported_by_runs_and_by_monitoring() {
    let disk = SmallDisk::mount();
    let fixture = Fixture::<Directory>::new();
    let rlock = |args: &[&str]| fixture.rlock(args).env("RLOCK_URL", disk.url()).done();
    let run = |command| rlock(&["run", "-k", "good", "--skip", command]);
    run("true").is(0, "");
    rlock(&["status", "-q"]).is(0, "");

    disk.fill();
    // The log's last block has room for a few runs.
    let first = (0..30).map(|_| run("true")).find(|done| !done.stderr.is_empty()).expect("no run has warned");
    first.assert_message(0, &["`good`", NOT_LOGGED, "the disk is full"]);
    run("false").assert_message(1, &[NOT_LOGGED]);
    assert_reported(rlock, "is full");
    assert!(rlock(&["doctor"]).code(1).stdout.contains("cannot log"));
    // The row of the store is no job.
    rlock(&["freeze", "other*", "--for=1h"]).assert_message(1, &["nothing was frozen"]);

    disk.clear();
    rlock(&["status", "-q"]).is(0, "");
    run("true").is(0, "");
}

#[test]
#[ignore = "needs root"]
fn a_read_only_file_system_is_reported_but_not_a_read_only_mount() {
    let disk = SmallDisk::mount();
    let fixture = Fixture::<Directory>::new();
    let rlock = |args: &[&str]| fixture.rlock(args).env("RLOCK_URL", disk.url()).done();
    rlock(&["run", "-k", "good", "true"]).is(0, "");
    disk.remount("bind,ro");
    rlock(&["status", "-q"]).is(0, "");
    disk.remount("ro");
    rlock(&["run", "-k", "good", "true"]).code(78);
    assert_reported(rlock, "is read-only");
}

#[test]
#[ignore = "needs root"]
fn a_disk_that_fills_up_during_a_run_still_takes_its_end() {
    // The log's end lies at another place in its last block each time.
    for earlier in 0..6 {
        let disk = SmallDisk::mount();
        let fixture = Fixture::<Directory>::new();
        let rlock = |args: &[&str]| fixture.rlock(args).env("RLOCK_URL", disk.url());
        for key in ["good", "bad"].repeat(earlier) {
            rlock(&["run", "-k", key, "true"]).done().is(0, "");
        }
        let good = begin(&fixture, rlock, "good", 0);
        let bad = begin(&fixture, rlock, "bad", 3);
        disk.fill();
        // Skips must not use up the room.
        for key in ["good", "bad"].repeat(12) {
            rlock(&["run", "-k", key, "--skip", "true"]).done().code(0);
        }
        finish(&fixture, "good", good).is(0, "");
        finish(&fixture, "bad", bad).is(3, "");
        disk.clear();
        rlock(&["status", "-q", "good"]).done().is(0, "");
        assert!(rlock(&["status", "bad"]).done().code(1).stdout.contains("exit 3"));
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_full_etcd_is_reported_by_runs_and_by_monitoring() {
    let fixture = Fixture::at(Etcd::with(|_| vec!["--quota-backend-bytes=1000000".into()]));
    let rlock = |args: &[&str]| fixture.rlock(args);
    fixture.run("good", &["true"]).done().is(0, "");
    // A start that a compaction has stored cannot be taken back.
    let heads = || fixture.store.etcdctl("get --prefix :rlock1:/log2/good/head --write-out=json");
    let good = until("the start of a run is not compacted", || {
        let before = heads();
        let good = begin(&fixture, rlock, "good", 0);
        if heads().split("kvs").nth(1) == before.split("kvs").nth(1) {
            return Some(good);
        }
        finish(&fixture, "good", good).is(0, "");
        for name in ["good", "good.in"] {
            fs::remove_file(fixture.path(name)).unwrap();
        }
        None
    });
    let bad = begin(&fixture, rlock, "bad", 3);
    rlock(&["status", "-q"]).done().is(0, "");

    until("it is full", || !fixture.store.client(&["put", "data", &"x".repeat(100_000)]).done().status.success());
    finish(&fixture, "good", good).assert_message(0, &["`good`", NOT_LOGGED, "NOSPACE"]);
    finish(&fixture, "bad", bad).assert_message(3, &["`bad`", NOT_LOGGED, "NOSPACE"]);
    assert_reported(|args| rlock(args).done(), "NOSPACE");
    assert!(rlock(&["doctor"]).done().code(1).stdout.contains("no run is logged"));

    fixture.store.etcdctl("alarm disarm");
    rlock(&["status", "-q", "good"]).done().is(0, "");
    let bad = rlock(&["status", "bad"]).done().code(1).stdout;
    assert!(bad.contains("failing") && bad.contains("could not log its end"), "{bad}");
}

#[test]
#[ignore = "needs Redis"]
fn redis_logs_without_memory_and_is_reported_without_a_disk() {
    let fixture = Fixture::<Redis>::on(Server::with(&["maxmemory-policy noeviction"]));
    let rlock = |args: &[&str]| fixture.rlock(args).done();
    fixture.redis::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    fixture.run("good", &["false"]).done().is(1, "");
    assert!(rlock(&["status"]).code(1).stdout.contains("exit 1"));
    fixture.run("good", &["true"]).done().is(0, "");
    rlock(&["status", "-q"]).is(0, "");
    fixture.redis::<()>(&["CONFIG", "SET", "maxmemory", "0"]);

    // A folder in the place of its snapshot keeps the server from saving.
    let (_, dir): (String, String) = fixture.redis(&["CONFIG", "GET", "dir"]);
    fs::create_dir(format!("{dir}/dump.rdb")).unwrap();
    fixture.redis::<()>(&["CONFIG", "SET", "save", "3600 1000000"]);
    fixture.redis::<()>(&["BGSAVE"]);
    until("it has failed", || fixture.redis::<String>(&["INFO", "persistence"]).contains("bgsave_status:err"));
    assert_reported(rlock, "MISCONF");
    for (name, right) in [("informed", "+info"), ("connected", "+@connection")] {
        let url = super::unwritable::monitor(fixture.server(), name, right);
        assert_reported(|args| fixture.rlock(args).env("RLOCK_URL", &url).done(), "MISCONF");
    }
    assert!(rlock(&["doctor"]).code(1).stdout.contains("MISCONF"));

    fixture.redis::<()>(&["CONFIG", "SET", "stop-writes-on-bgsave-error", "no"]);
    rlock(&["status", "-q"]).is(0, "");
}

//! Exclusion both ways with the lock recipes of other clients. Each client reads `KIND PATH` from its input, takes that
//! lock, prints a line, and releases the lock at the next line.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{ChildStdout, Command, Stdio};
use std::thread;

use kit::{Killed, until};

use super::Fixture;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/store/zk");
/// Fails if another section is running.
const SECTION: &str = "mkdir inside && echo $RLOCK_TOKEN >> tokens && rmdir inside";

struct OtherClient {
    fixture: Fixture,
    process: Killed,
    output: BufReader<ChildStdout>,
}

impl OtherClient {
    fn start(command: &mut Command) -> Self {
        let fixture = Fixture::new();
        command.arg(format!("127.0.0.1:{}", fixture.store.port)).current_dir(SOURCES);
        let mut process = Killed(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        Self { fixture, output: BufReader::new(process.0.stdout.take().unwrap()), process }
    }

    /// Asks for the lock of this kind, on the key of the same name.
    fn request(&self, kind: &str) {
        writeln!(self.process.0.stdin.as_ref().unwrap(), "{kind} {}/{kind}", self.fixture.store.chroot).unwrap();
    }

    fn holds(&mut self) {
        assert!(self.output.read_line(&mut String::new()).unwrap() > 0, "the client has ended");
    }

    fn release(&self) {
        writeln!(self.process.0.stdin.as_ref().unwrap()).unwrap();
    }

    fn excludes(&mut self, kind: &str, layout: &str, called: &str) {
        let url = format!("--url={}?layout={layout}", self.fixture.url());
        self.request(kind);
        self.holds();
        self.fixture.run(kind, &[&url, "-n", "--", "true"]).done().assert_message(75, &[called]);
        self.fixture.run(kind, &[&url, "-ns", "--", "true"]).done().code(if kind == "read" { 0 } else { 75 });
        for args in [["inspect", kind, &url], ["list", kind, &url]] {
            let shown = self.fixture.rlock(args).done().code(0).stdout;
            assert!(shown.contains(called), "{shown}");
        }
        let shown = self.fixture.rlock(["inspect", "-v", kind, &url]).done().code(0).stdout;
        assert!(shown.contains(", session 0x"), "{shown}");
        self.release();
        let sections = std::env::var("RLOCK_SECTIONS").map_or(20, |count| count.parse().unwrap());
        let starter = self.fixture.starter();
        let mut theirs = 0;
        self.fixture.write("tokens", "");
        thread::scope(|scope| {
            let ours = scope.spawn(|| {
                for _ in 0..sections {
                    starter.run(kind, &[&url, "-c", SECTION]).done().code(0);
                }
            });
            while theirs < sections || !ours.is_finished() {
                self.request(kind);
                self.holds();
                let done = self.fixture.through("sh", &["-c", SECTION]).done();
                self.release();
                done.code(0);
                theirs += 1;
            }
        });
        let tokens: Vec<u64> = self.fixture.lines("tokens").iter().filter_map(|line| line.parse().ok()).collect();
        assert!(tokens.len() == sections && tokens.is_sorted_by(|a, b| a < b), "{kind}: {tokens:?}");
    }
}

#[test]
#[ignore = "needs ZooKeeper, Curator and javac"]
fn curator_and_rlock_exclude_each_other() {
    let dir = kit::tempdir();
    let mut curator = OtherClient::start(kit::isolated("java").args(kit::ZooKeeper::curator(dir.path())));
    curator.excludes("mutex", "curator", "a Curator or go-zookeeper lock");
    curator.excludes("write", "curator-rw", "a Curator write lock");
    curator.excludes("read", "curator-rw", "a Curator read lock");
    curator.excludes("semaphore", "curator-semaphore", "a Curator semaphore");
}

#[test]
#[ignore = "needs ZooKeeper and python3-kazoo"]
fn kazoo_and_rlock_exclude_each_other() {
    let mut kazoo = OtherClient::start(Command::new("/usr/bin/python3").arg("locker.py"));
    kazoo.excludes("mutex", "kazoo", "a kazoo lock");
    kazoo.excludes("write", "kazoo", "a kazoo lock");
    kazoo.excludes("read", "kazoo", "a kazoo read lock");
    // In another layout rlock still waits, but says that kazoo would not.
    kazoo.request("mutex");
    kazoo.holds();
    let fixture = &kazoo.fixture;
    assert!(fixture.run("mutex", &["-w", "2", "--", "true"]).done().code(75).stderr.contains("add ?layout=kazoo"));
    assert!(fixture.rlock(["doctor", "-k", "mutex"]).done().code(1).stdout.contains("?layout=kazoo"));
    assert!(fixture.rlock(["list", "--all", "*utex*"]).done().code(0).stdout.contains("kazoo"));
    fixture.rlock(["force-release", "mutex", "--yes"]).done().assert_message(1, &["--now"]);
    fixture.rlock(["force-release", "mutex", "--yes", "--now"]).done().code(0);
    assert!(fixture.rlock(["history", "mutex"]).done().code(0).stdout.contains("another program's key, by "));
    assert!(!fixture.is_held("mutex"));
    kazoo.release();
    let _holder = fixture.holder("mutex", &["--url", &format!("{}?layout=kazoo", fixture.url()), "--", "sleep", "60"]);
    kazoo.request("mutex");
    assert_eq!(until("kazoo waits", || fixture.inspect("mutex").foreign_queue.pop()), (1, "a kazoo lock".into()));
}

#[test]
#[ignore = "long: needs ZooKeeper, and builds a Go module"]
fn long_go_zookeeper_and_rlock_exclude_each_other() {
    let dir = kit::tempdir();
    fs::copy(format!("{SOURCES}/locker.go"), dir.path().join("locker.go")).unwrap();
    let build = "go mod init locker && go get github.com/go-zookeeper/zk@v1.0.4 && go build";
    assert!(Command::new("sh").args(["-c", build]).current_dir(&dir).status().unwrap().success());
    let mut go = OtherClient::start(&mut Command::new(dir.path().join("locker")));
    go.excludes("mutex", "curator", "a Curator or go-zookeeper lock");
}

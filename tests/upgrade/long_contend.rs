//! The latest release and the present build use the same keys at once, on every store.

use std::thread;

use kit::{Cluster, ConsulPrefix, Directory, Etcd, Fixture, Postgres, Quorum, Redis, Sentinel, TestStore, ZooKeeper};
use nix::sys::signal::Signal;
use rlock::exit::ExitKind;
use rlock::job::LogEntry;

use crate::cli::support::github_job::GitHubJob;
use crate::upgrade::Build::{self, Latest, Present};

const ROUNDS: usize = 10;
/// Together more than a local record has room for, so that the queue file is used.
const WORKERS: usize = 4;
const RUNS: usize = 5;

const WRITER: &str = "mkdir inside || echo writer >> overlaps; [ -z \"$(ls readers)\" ] || echo reader >> overlaps; \
    echo $BUILD $RLOCK_TOKEN >> $RLOCK_KEY; sleep 0.01; rmdir inside";
const READER: &str = "touch readers/$$; sleep 0.01; [ ! -d inside ] || echo writer >> overlaps; rm readers/$$";
const HOLDER: &str = "echo $RLOCK_TOKEN > $RLOCK_KEY; read -r _ < go";

/// Each build takes each part.
const PAIRS: [(Build, Build); 2] = [(Latest, Present), (Present, Latest)];

fn upgrade<P: TestStore>(store: &str) {
    let fixture = Fixture::<P>::new();
    fixture.fifo("go");
    contend(&fixture, store);
    for (one, other) in PAIRS {
        hand_over(&fixture, one, other);
        force_release(&fixture, one, other);
        once(&fixture, one, other);
        monitoring(&fixture, one, other);
        transfer(&fixture, one, other);
        named_jobs(&fixture, one, other);
        dismissal(&fixture, one, other);
        if fixture.features().supersede {
            shared_options(&fixture, one, other);
        }
        if fixture.features().detached {
            steps(&fixture, one, other);
            own_ci_job(&fixture, one, other);
            freeze(&fixture, one, other);
        }
        if P::detects_death() {
            suspended_holder(&fixture, one, other);
            many_readers(&fixture, one, other);
        }
    }
    unfolded_runs(&fixture);
    if fixture.features().detached {
        same_boot(&fixture);
    }
}

/// `other` respects the freeze of `one`, and ends it.
fn freeze(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    one.on(fixture, "freeze frozen --for 1h --reason upgrade").done().code(0);
    other.on(fixture, "run -n -k frozen true").done().assert_message(75, &["upgrade", "frozen until"]);
    other.on(fixture, "unfreeze frozen").done().code(0);
    one.on(fixture, "run -n -k frozen true").done().code(0);

    // The latest release's freeze outlasts the end of this build's, whichever came first.
    for build in [one, other] {
        let length = if matches!(build, Latest) { "2h" } else { "1h" };
        build.on(fixture, &format!("freeze frozen --for {length}")).done().code(0);
    }
    Present.on(fixture, "unfreeze frozen").done().code(0);
    assert!(fixture.left("frozen").as_secs() > 7000);
    Present.on(fixture, "unfreeze frozen").done().code(0);
}

/// A suspended run of `one` keeps its key against `other`, whose `force-release` frees it.
fn suspended_holder(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    let key = format!("suspended-{}", one.name());
    let _holder = one.run(fixture, &format!("-k {key} --ttl 2s"), "echo $$ > $RLOCK_KEY; exec sleep 600").start();
    let command = fixture.written(&key);
    let rlock = fixture.held(&key).owner().pid.unwrap();
    crate::cli::support::suspend::stop_between_operations(&rlock.to_string());
    other.on(fixture, &format!("run -w 4s -k {key} true")).done().code(75);
    other.on(fixture, &format!("force-release --yes {key}")).done().code(0);
    assert!(!kit::is_alive(&command));
}

/// More readers of both builds than an operation parses keep out a writer of `one`, until the last is killed.
fn many_readers(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    let key = format!("readers-{}", one.name());
    let mut readers = Vec::new();
    for build in [one, other].repeat(20) {
        readers.push(build.on(fixture, &format!("run -k {key} --shared --ttl 6s sleep 600")).start());
        kit::until("it holds", || fixture.inspect(&key).holders.len() == readers.len());
    }
    let expiries = || fixture.inspect(&key).holders.iter().map(|held| held.until_ms).collect::<Vec<_>>();
    let latest_ms = expiries().into_iter().max().unwrap();
    kit::until("all have renewed", || expiries().iter().filter(|ms| **ms > latest_ms + 100).count() == readers.len());

    let last = readers.remove(35);
    for reader in readers {
        reader.signal(Signal::SIGKILL);
        reader.ended();
    }
    kit::until("one reader is left", || fixture.inspect(&key).holders.len() == 1);
    one.on(fixture, &format!("run -n -k {key} true")).done().code(75);
    last.signal(Signal::SIGKILL);
    one.on(fixture, &format!("run -w 20s -k {key} true")).done().code(0);
}

/// Every round has a new key, so that the builds also race to create it.
fn contend<P: TestStore>(fixture: &Fixture<P>, store: &str) {
    std::fs::create_dir(fixture.path("readers")).unwrap();
    let mut builds = Vec::new();
    for round in 0..ROUNDS {
        let key = format!("round{round}");
        if round % 2 == 1 {
            Latest.token(fixture, &key);
        }
        let worker = |build: Build, kind: &str, script| {
            let run = |_| build.run(fixture, &format!("-q {kind} -k {key}"), script).env("BUILD", build.name());
            (build, (0..RUNS).map(run).collect::<Vec<_>>())
        };
        let both = [Latest, Present];
        let writers = both.repeat(WORKERS).into_iter().map(|build| worker(build, "-x", WRITER));
        let readers = both.into_iter().filter(|_| fixture.takes("-s"));
        let workers = writers.chain(readers.map(|build| worker(build, "-s", READER)));
        let mut threads = Vec::new();
        for (build, runs) in workers {
            threads.push((build, thread::spawn(|| runs.into_iter().map(kit::Cmd::done).collect::<Vec<_>>())));
        }
        for (build, thread) in threads {
            for done in thread.join().unwrap() {
                assert!(done.status.success(), "{build:?}: {done:?}");
            }
        }
        let lines = fixture.lines(&key);
        let grants: Vec<_> = lines.iter().map(|line| line.split_once(' ').unwrap()).collect();
        assert!(grants.iter().map(|(_, token)| token.parse::<u64>().unwrap()).is_sorted_by(|a, b| a < b), "{lines:?}");
        builds.extend(grants.iter().map(|(build, _)| *build == Latest.name()));
    }
    assert_eq!(fixture.lines("overlaps"), [""; 0]);
    assert_eq!(builds.len(), ROUNDS * 2 * WORKERS * RUNS);
    let old = builds.iter().filter(|is_old| **is_old).count();
    let changes = builds.windows(2).filter(|two| two[0] != two[1]).count();
    assert!(changes > 0);
    let new = builds.len() - old;
    println!("{store}, {}: {old} old runs, {new} new, {changes} changes, 0 overlaps", Latest.name());
}

/// `one` holds and renews while `other` waits.
fn hand_over<P: TestStore>(fixture: &Fixture<P>, one: Build, other: Build) {
    let key = format!("held-by-{}", one.name());
    let holder = one.run(fixture, &format!("-k {key} --ttl 6s"), HOLDER).start();
    let token: u64 = fixture.written(&key).parse().unwrap();
    other.on(fixture, &format!("run -n -k {key} touch ran")).done().code(75);
    assert_eq!(other.on(fixture, &format!("inspect --json {key}")).done().code(0).json()[0]["token"], token);
    let waiter = other.run(fixture, &format!("-q -k {key}"), "echo $RLOCK_TOKEN; touch ran").start();
    if fixture.features().ordered {
        fixture.waiting(&key, 1);
    }
    // Longer than a lease.
    thread::sleep(std::time::Duration::from_secs(7));
    assert!(!fixture.path("ran").exists());
    fixture.go();
    holder.done().code(0);
    assert!(waiter.done().code(0).stdout.trim().parse::<u64>().unwrap() > token);
    std::fs::remove_file(fixture.path("ran")).unwrap();
}

/// `other` ends a run of `one`, politely and at once.
fn force_release(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    // On etcd, the tombstone of a key with a slash has two possible places.
    std::fs::create_dir_all(fixture.path("a")).unwrap();
    for (folder, option) in [("", "--yes"), ("", "--now"), ("a/", "--now")] {
        let key = format!("{folder}forced-{}{option}", one.name());
        let holder = one.run(fixture, &format!("-k {key} --ttl 6s"), HOLDER).start();
        let token: u64 = fixture.written(&key).parse().unwrap();
        let options = if option == "--now" { "--yes --now" } else { option };
        let done = other.on(fixture, &format!("force-release {options} {key}")).done();
        assert!(done.status.success(), "{done:?}");
        holder.done().code(79);
        assert!(other.token(fixture, &key) > token);
    }
}

/// `one` acquires, and `other` does the rest.
fn steps(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    let key = format!("steps-{}", one.name());
    let acquire = || {
        let acquired = one.on(fixture, &format!("acquire --json -k {key} --ttl 1m")).done().code(0).json().remove(0);
        (acquired["claim"].as_str().unwrap().to_owned(), acquired["token"].as_u64().unwrap())
    };
    let (claim, first) = acquire();
    other.on(fixture, &format!("run -n -k {key} true")).done().code(75);
    other.with(fixture, &["renew", &claim]).done().code(0);
    let step = other.run(fixture, &format!("-n -k {key}"), "echo $RLOCK_TOKEN").env("RLOCK_CLAIM", &claim).done();
    assert_eq!(step.code(0).stdout, format!("{first}\n"));
    for build in [other, one] {
        build.with(fixture, &["release", &claim]).done().code(0);
        assert!(!fixture.is_held(&key));
    }
    let (claim, second) = acquire();
    assert!(second > first);
    other.on(fixture, &format!("force-release --yes --now {key}")).done().code(0);
    one.with(fixture, &["renew", &claim]).done().code(79);
    let [own, others] = [one, other].map(|build| {
        let entries = build.on(fixture, &format!("history --json {key}")).done().code(0).json();
        entries.iter().map(|entry| format!("{} {}", entry["event"], entry["token"])).collect::<Vec<_>>()
    });
    assert!(own.contains(&"\"finished\" null".to_owned()), "no skip in {own:?}");
    assert_eq!(own, others);
    for (event, token) in [("acquired", first), ("finished", first), ("acquired", second), ("condemned", second)] {
        assert!(others.contains(&format!("\"{event}\" {token}")), "no {event} {token} in {others:?}");
    }
}

/// `other` counts the attempt of `one`, and `one` sees the success of `other`.
fn once(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    let options = format!("-k once --once by-{}", one.name());
    one.run(fixture, &options, "false").done().code(1);
    other.run(fixture, &format!("{options} --attempts 1"), "true").done().code(75);
    assert_eq!(other.run(fixture, &options, "echo ran").done().code(0).stdout, "ran\n");
    assert_eq!(one.run(fixture, &options, "echo ran").done().code(0).stdout, "");
    // Two jobs share a key and an ID, and the first one fails.
    let [first, second] = ["x", "y"].map(|key| format!("-k {key} {options}-sets"));
    one.run(fixture, &first, "false").done().code(1);
    for options in [second, first] {
        for (build, printed) in [(one, "ran\n"), (other, ""), (one, "")] {
            assert_eq!(build.run(fixture, &options, "echo ran").done().code(0).stdout, printed, "{options}");
        }
    }
}

/// `other` shows what `one` expects of a job and how it has failed, and retires the job.
fn monitoring(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    let key = format!("watched-{}", one.name());
    let status = |build: Build| build.on(fixture, &format!("status {key}")).done();
    one.run(fixture, &format!("-k {key} --expect 1h"), "true").done().code(0);
    other.run(fixture, &format!("-k {key}"), "true").done().code(0);
    assert!(status(other).code(0).stdout.contains("expected every 1h"));
    one.run(fixture, &format!("-k {key} --keep-stderr"), "echo disk full >&2; exit 2").done().code(2);
    assert!(status(other).code(1).stdout.contains("disk full"));
    other.on(fixture, &format!("retire {key}")).done().code(0);
    let retired = status(one).stdout;
    assert!(!retired.contains("failing") && !retired.contains("expected"), "{retired}");
}

/// `other` tells apart two jobs that `one` has named, and retires the job that has failed.
fn named_jobs(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    let key = format!("named-{}", one.name());
    one.run(fixture, &format!("-k {key} --expect day --name prune"), "false").done().code(1);
    one.run(fixture, &format!("-k {key} --expect week --name backup"), "true").done().code(0);
    assert!(other.on(fixture, &format!("status {key}")).done().code(1).stdout.contains("prune"));
    other.on(fixture, &format!("retire --job prune {key}")).done().code(0);
    assert!(one.on(fixture, &format!("status {key}")).done().code(0).stdout.contains("backup: next due"));
}

/// The latest release sees the runs that this build has left in Redis's queue, and loses none by logging its own.
fn unfolded_runs(fixture: &Fixture<impl TestStore>) {
    let both_exit = |code| {
        for build in [Latest, Present] {
            build.on(fixture, "status queued").done().code(code);
        }
    };
    Present.run(fixture, "-k queued --name dump", "true").done().code(0);
    Latest.on(fixture, "check queued --name dump --max-age 1h").done().code(0);
    Latest.run(fixture, "-k queued --name dump", "false").done().code(1);
    both_exit(1);
    Present.run(fixture, "-k queued --name dump", "true").done().code(0);
    both_exit(0);

    // A store that is never closed stands for a run that is killed between its release and its fold.
    let mut store = kit::open(&fixture.url()).0;
    let metadata = r#""host":"web1","cmd":"sh","once_name":"dump""#.into();
    let failure = LogEntry { id: Some(kit::id(1)), metadata, ..LogEntry::finished(ExitKind::Ok, 1) };
    store.append(&kit::key("queued"), &failure, kit::ample()).result.unwrap();
    std::mem::forget(store);
    both_exit(1);
    Latest.run(fixture, "-k queued --name prune", "true").done().code(0);
    both_exit(1);
    Present.run(fixture, "-k queued --name prune", "true").done().code(0);
    both_exit(1);
}

/// `other` dismisses the failure of a run of `one`, and `one` still expects the job.
fn dismissal(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    let key = format!("dismissed-{}", one.name());
    one.run(fixture, &format!("-k {key} --once-per week"), "false").done().code(1);
    other.on(fixture, &format!("retire --dismiss {key}")).done().code(0);
    let status = one.on(fixture, &format!("status --json {key}")).done().code(0).json().remove(0);
    assert!(status["due_at"].is_string(), "{status}");
}

/// `other` refuses to wait for the lock that `one` holds for the same CI job.
fn own_ci_job(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    let key = format!("followed-{}", one.name());
    let mut job = GitHubJob::start(fixture, &key);
    job.step(&format!("{} acquire -k {key} --follow-job", kit::quoted(one.program())), 0);
    let refusal = job.step(&format!("{} run -k {key} true", kit::quoted(other.program())), 64);
    assert!(refusal.contains("held by this CI job itself"), "{refusal}");
    job.finish();
    fixture.freed(&key);
}

/// Both builds store the same digests of the machine and its boot, by which each recognises a reboot.
fn same_boot(fixture: &Fixture<impl TestStore>) {
    let [old, new] = [Latest, Present].map(|build| {
        let key = format!("booted-{}", build.name());
        build.on(fixture, &format!("acquire --ttl=30s -k {key}")).done().code(0);
        let record: serde_json::Value = serde_json::from_str(&format!("{{{}}}", fixture.held(&key).metadata)).unwrap();
        ["machine", "boot"].map(|name| record[name].as_u64())
    });
    assert_eq!(old, new);
}

/// `other` imports what `one` has exported.
fn transfer(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    let old = Fixture::<Directory>::new();
    let options = format!("-k moved-by-{} --once id", one.name());
    one.run(&old, &options, "true").done().code(0);
    fixture.write("export", one.on(&old, "export").done().code(0).stdout);
    other.on(fixture, "import export").done().code(0);
    for build in [one, other] {
        assert_eq!(build.run(fixture, &options, "echo ran").done().code(0).stdout, "");
    }
}

/// Both builds know the queue options, and each obeys those of the other, as far as the store has them.
fn shared_options(fixture: &Fixture<impl TestStore>, one: Build, other: Build) {
    let key = format!("options-{}", one.name());
    let order = format!("{key}-order");
    let run = |build: Build, option: &str| {
        build.run(fixture, &format!("-k {key} {option}"), &format!("echo {option} $RLOCK_SLOT >> {order}"))
    };
    let kind = if fixture.features().slots { "--permits=2" } else { "-x" };
    let mut runs = vec![one.run(fixture, &format!("-k {key} {kind}"), HOLDER).start()];
    fixture.written(&key);
    let mut expected = Vec::new();
    if fixture.features().slots {
        run(other, kind).done().code(0);
        expected.push("--permits=2 2");
    }
    let displaced = run(one, "--supersede=1").start();
    fixture.waiting(&key, 1);
    runs.push(run(other, "--supersede=2").start());
    assert!(displaced.done().code(75).stderr.contains("by build 2"));
    if fixture.features().next {
        runs.push(run(one, "--next").start());
        fixture.waiting(&key, 2);
        expected.push("--next");
    }
    fixture.go();
    for run in runs {
        run.done().code(0);
    }
    expected.push("--supersede=2");
    assert_eq!(fixture.lines(&order), expected);
    run(one, "--supersede=1").done().assert_message(75, &["by build 2"]);
}

macro_rules! on {
    ($($name:ident: $place:ty;)*) => {$(
        #[test]
        #[ignore = "long: runs the latest release, which scripts/upgrades.sh builds"]
        fn $name() {
            upgrade::<$place>(stringify!($name));
        }
    )*};
}

on! {
    local: Directory;
    redis: Redis;
    sentinel: Sentinel;
    cluster: Cluster;
    quorum: Quorum<3>;
    postgres: Postgres;
    etcd: Etcd;
    zookeeper: ZooKeeper;
    consul: ConsulPrefix;
}

#[test]
#[ignore = "long: runs the latest release, which scripts/upgrades.sh builds"]
fn redis_is_flushed_and_a_waiter_of_one_build_protects_a_holder_of_the_other() {
    for (one, other) in PAIRS {
        let fixture = Fixture::single();
        fixture.fifo("go");
        let holder = one.run(&fixture, "-k job --ttl 1h", HOLDER).start();
        let token: u64 = fixture.written("job").parse().unwrap();
        let waiter = other.run(&fixture, "-q -k job", "echo $RLOCK_TOKEN; touch ran").start();
        fixture.waiting("job", 1);
        holder.signal(Signal::SIGSTOP);
        kit::until("the holder is stopped", || kit::state(&holder.pid().to_string()) == Some('T'));
        fixture.redis::<()>(&["FLUSHALL"]);
        fixture.waiting("job", 1);
        one.on(&fixture, "run -n -k job true").done().code(75);
        holder.signal(Signal::SIGCONT);
        assert!(!fixture.path("ran").exists());
        fixture.go();
        holder.done().code(0);
        assert!(waiter.done().code(0).stdout.trim().parse::<u64>().unwrap() > token);
    }
}

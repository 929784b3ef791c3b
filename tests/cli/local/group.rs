//! A directory that a group shares.

use std::fs::{self, File, Permissions};
use std::io::Read as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};

use kit::group::{self, GROUP};
use kit::{Calls as _, Cmd, Running, copied, until};
use nix::sys::signal::Signal;
use nix::unistd::geteuid;

use super::Fixture;
use crate::cli::program;

const USERS: [&str; 3] = ["daemon", "bin", "root"];

/// A group's store, and a copy of rlock that everybody can reach.
fn shared() -> Fixture {
    assert!(geteuid().is_root(), "only root can act as other users");
    let fixture = Fixture::new();
    if !fixture.store.path().exists() {
        group::create(&fixture.store.path());
    }
    copied(program(), &fixture.path("rlock"));
    fixture
}

/// A shell line as `user`, with the strictest umask. The group is a supplementary one, which root and nobody lack.
/// `$S` is the store's directory.
fn shell(fixture: &Fixture, user: &str, line: &str) -> Cmd {
    let groups = if ["root", "nobody"].contains(&user) { "--clear-groups".into() } else { format!("--groups={GROUP}") };
    let args = ["--reuid", user, "--regid=65534", &groups, "bash", "-ec", &format!("umask 777; {line}")];
    fixture.through("setpriv", &args).env("S", fixture.store.path())
}

fn rlock(fixture: &Fixture, user: &str, args: &str) -> Cmd {
    shell(fixture, user, &format!("exec ./rlock {args}"))
}

fn holder(fixture: &Fixture, user: &str) -> Running {
    let run = rlock(fixture, user, "run -k job --ttl 1h sleep 1000").start();
    until("the command runs", || fixture.is_held("job") && run.command().is_some());
    run
}

#[test]
#[ignore = "needs root"]
fn members_and_root_exclude_see_stop_and_outlive_each_other() {
    for (first, second) in [("daemon", "bin"), ("root", "daemon"), ("bin", "root")] {
        let fixture = shared();
        let run = holder(&fixture, first);
        let who = format!("{first}@");
        rlock(&fixture, second, "run -k job -n true").done().assert_message(75, &[&who]);
        for args in ["inspect job", "list"] {
            assert!(rlock(&fixture, second, args).done().code(0).stdout.contains(&who));
        }
        rlock(&fixture, second, "force-release --yes job").done().code(0);
        run.done().assert_own_message(79, &["force-release"]);

        let run = holder(&fixture, first);
        let waiter = rlock(&fixture, second, "run -q -k job whoami").start();
        fixture.waiting("job", 1);
        run.signal(Signal::SIGKILL);
        waiter.done().is(0, &format!("{second}\n"));
        assert!(rlock(&fixture, second, "inspect job").done().code(1).stdout.contains("in group users's directory"));
    }
}

#[test]
#[ignore = "needs root"]
fn every_entry_of_a_long_queue_is_the_groups_and_sixteen_descriptors_are_enough() {
    let fixture = shared();
    let run = holder(&fixture, "root");
    let line = "for fd in {3..15}; do exec {fd}>&-; done; ulimit -n 16; exec ./rlock run -qk job printenv RLOCK_TOKEN";
    let waiters = (1..=7).map(|position| {
        let waiter = shell(&fixture, USERS[position % 3], line).start();
        fixture.waiting("job", position);
        waiter
    });
    let waiters: Vec<_> = waiters.collect();
    let modes = || shell(&fixture, "bin", "find $S -printf '%y %m %g\\n' | sort -u").done();
    let is_aged = ["/tmp", "/var/tmp"].iter().any(|place| fixture.store.path().starts_with(place));
    let mode = if is_aged { 1660 } else { 660 };
    modes().is(0, &format!("d 2770 users\nf {mode} users\np {mode} users\n"));
    run.signal(Signal::SIGTERM);
    assert!(waiters.into_iter().map(|waiter| waiter.done().code(0).stdout).is_sorted());
    run.ended();
    modes().is(0, &format!("d 2770 users\nf {mode} users\n"));
}

#[test]
#[ignore = "needs root and strace"]
fn a_member_that_is_killed_while_it_creates_entries_locks_nobody_out() {
    let fixture = shared();
    for call in ["fchmodat", "fchmod", "renameat2"] {
        for nth in 1.. {
            let line =
                format!("exec strace -fqqq -o/dev/null --inject={call}:signal=KILL:when={nth} ./rlock run -kjob true");
            let done = shell(&fixture, "daemon", &line).done();
            rlock(
                &fixture,
                "bin",
                "run -qk job -- find $S/claims -type p -user bin -perm -660 ! -perm /117 -printf ok",
            )
            .done()
            .is(0, "ok");
            shell(&fixture, "root", "find $S -mindepth 1 -delete").done().is(0, "");
            if done.status.code().is_some() {
                assert!(nth > 1, "{call}: {done:?}");
                break;
            }
        }
    }
}

#[test]
#[ignore = "needs root"]
fn a_directory_that_is_not_quite_a_groups_is_refused_with_the_way_out() {
    let fixture = shared();
    let run = |owner, mode, user| {
        chown(fixture.store.path(), Some(owner), None).unwrap();
        fs::set_permissions(fixture.store.path(), Permissions::from_mode(mode)).unwrap();
        rlock(&fixture, user, "run -k job true").done()
    };
    for (mode, user) in [(0o770, "root"), (0o770, "bin"), (0o2777, "root"), (0o2777, "bin")] {
        run(0, mode, user).assert_message(78, &["one for a group needs mode 2770"]);
    }
    run(0, 0o2775, "nobody").assert_message(78, &["for the group users", "add nobody to it"]);
    run(1, 0o2770, "root").assert_message(78, &["belongs to daemon", "use one that belongs to root"]);
    run(1, 0o2770, "daemon").is(0, "");
    run(0, 0o3775, "bin").is(0, "");
    // What is left of a private store is not opened up.
    shell(&fixture, "root", "rm -r $S/*").done().is(0, "");
    run(0, 0o700, "root").is(0, "");
    for user in USERS {
        run(0, 0o2770, user).assert_message(78, &["not the group's", "remove it when nobody holds a lock", "ls -lR"]);
    }
}

/// Root makes the hard links here, as a member can where `fs.protected_hardlinks` is off.
#[test]
#[ignore = "needs root"]
fn nothing_that_a_member_plants_makes_root_touch_another_store() {
    let fixture = shared();
    let other = kit::tempdir();
    let victim = other.path().join("locks");
    let line = |user, line: &str| shell(&fixture, user, line).env("V", &victim).done();
    line("root", "./rlock --url local:$V run -k job true; chgrp users $V/keys/job/b").is(0, "");
    let snapshot = || line("root", "find $V -printf '%p %m %g %s %T@\\n'; cksum $V/keys/job/*").code(0).stdout;
    let before = snapshot();
    for (user, plant, code) in [
        ("bin", "rm -r keys; ln -s $V/keys keys", 78),
        ("bin", "rm -r claims; ln -s $V/claims claims", 75),
        ("bin", "rm -r keys/job; ln -s $V/keys/job keys/job", 78),
        ("bin", "ln -sf $V/keys/job/a keys/job/a", 78),
        ("bin", "ln -s $V/new keys/job/queue", 78),
        ("bin", "ln -sf $V/keys/job/a logs/job", 75),
        ("bin", "rm -r logs; ln -s $V/logs logs", 75),
        ("bin", "rm logs/job; mkfifo -m 660 logs/job", 75),
        ("bin", "rm keys/job/b; mkfifo -m 660 keys/job/b", 78),
        ("bin", "mkfifo -m 660 keys/job/queue", 78),
        ("root", "ln -f $V/keys/job/a keys/job/a", 78),
        ("root", "ln -f $V/keys/job/b keys/job/queue", 78),
        ("root", "ln -f $V/keys/job/b logs/job", 75),
    ] {
        // The next waiter needs the queue file.
        let mut store = kit::open(&fixture.url()).0;
        store.register(kit::id(1));
        for claim in 1..=5 {
            kit::Calls::send_acquire(&mut *store, &kit::key("job"), &kit::acquire_request(claim, true), kit::ample())
                .unwrap();
        }
        line(user, &format!("cd $S; {plant}")).is(0, "");
        let mut done = rlock(&fixture, "root", "run -qk job -w 0.05 true").done();
        if plant.contains(" logs") {
            let (warning, rest) = done.stderr.split_once('\n').unwrap_or_default();
            assert!(warning.contains("was not logged"), "{plant}: {done:?}");
            done.stderr = rest.to_owned();
        }
        done.assert_message(code, &[]);
        rlock(&fixture, "root", "force-release --now --yes job").done();
        assert_eq!(snapshot(), before, "{plant}");
        line("root", "rm -r $S/*").is(0, "");
    }
}

#[test]
#[ignore = "needs root"]
fn a_wake_up_is_written_only_to_a_fifo_of_the_group() {
    let fixture = shared();
    shell(&fixture, "root", "mkfifo -m 600 fifo; touch file; chmod 600 file").done().is(0, "");
    for (name, how) in [("file", "ln -sf"), ("file", "ln -f"), ("fifo", "ln -sf"), ("fifo", "ln -f"), ("fifo", "mv")] {
        let mut victim = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(fixture.path(name)).unwrap();
        let _run = holder(&fixture, "bin");
        shell(&fixture, "root", &format!("{how} $PWD/{name} $S/claims/{}", fixture.held("job").id)).done().is(0, "");
        rlock(&fixture, "root", "force-release --now --yes job").done().code(0);
        assert_eq!((victim.read(&mut [0]).unwrap(), victim.metadata().unwrap().mode() & 0o777), (0, 0o600), "{how}");
    }
}

//! Who may read a claim, and what those see who may not.

use kit::{Cmd, Running, until};

use super::Fixture;

/// Runs `line` as `login`, with `chroot` below the fixture's.
fn as_user(fixture: &Fixture, login: &str, chroot: &str, line: &str) -> Cmd {
    let url = fixture.url().replace("://", &format!("://{login}@")) + chroot;
    fixture.rlock(line.split(' ')).env("RLOCK_URL", url)
}

/// Starts `run`, whose command is `sh stay`, and waits for that. The command ends with [`Fixture::go`].
fn holding(fixture: &Fixture, run: Cmd) -> Running {
    fixture.write("stay", "echo $RLOCK_CLAIM > up; read x < go; rm up");
    let holder = run.start();
    fixture.written("up");
    holder
}

/// Creates or changes `path`, so that only root and these logins have rights, as kazoo's `make_digest_acl` names them.
fn allow(fixture: &Fixture, path: &str, logins: &[(&str, &str)]) {
    let entry = |(login, rights): &(&str, &str)| format!("make_digest_acl(*'{login}'.split(':'), {rights})");
    let acl = logins.iter().chain(&[("root:pw", ALL)]).map(entry).collect::<Vec<_>>().join(", ");
    fixture
        .store
        .kazoo(&format!("zk.add_auth('digest', 'root:pw')\nzk.ensure_path('{path}')\nzk.set_acls('{path}', [{acl}])"));
}

/// Says for each node below `path` whether a client without a login can read it.
fn open_to_strangers(fixture: &Fixture, path: &str) -> String {
    fixture.store.kazoo(&format!(
        "def is_open(node):\n try: return bool(zk.get(node))\n except kazoo.exceptions.NoAuthError: return False\n\
         print([is_open('{path}/' + name) for name in zk.get_children('{path}')])"
    ))
}

const ALL: &str = "all=True";
const CDRW: &str = "read=True, write=True, create=True, delete=True";

#[test]
#[ignore = "needs ZooKeeper"]
fn a_claim_is_no_more_open_than_the_chroot() {
    let fixture = Fixture::new();
    fixture.fifo("go");
    allow(&fixture, "/sec", &[("ann:pw", ALL)]);
    allow(&fixture, "/plain", &[("ann:pw", CDRW)]);
    for (chroot, key, open) in [
        ("/sec", "a/job", "[False, False]\n"),
        ("/plain", "a/job", "[False, False]\n"),
        ("/sec/made/by/rlock", "job", "[False, False]\n"),
        ("", "sec/b/job", "[False, False]\n"),
        ("/open", "a/job", "[True, True]\n"),
    ] {
        // This leaves the paths, which everybody may read.
        as_user(&fixture, "ann:pw", chroot, &format!("run -k {key} true")).done().is(0, "");
        fixture.write("nested", format!("{} run -k {key} sh stay", kit::quoted(kit::binary())));
        let holder =
            holding(&fixture, as_user(&fixture, "ann:pw", chroot, &format!("run -k {key} --label=hush sh nested")));
        assert_eq!(open_to_strangers(&fixture, &format!("{chroot}/{key}")), open, "{chroot} {key}");
        let seen_by = |login| as_user(&fixture, login, chroot, &format!("inspect {key}")).done().code(0).stdout;
        assert!(seen_by("ann:pw").contains("hush"));
        assert_eq!(seen_by("eve:pw").contains("hush"), chroot == "/open");
        fixture.go();
        holder.done().is(0, "");
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_reader_who_is_added_to_the_chroot_sees_new_claims_on_old_paths() {
    let fixture = Fixture::new();
    fixture.fifo("go");
    allow(&fixture, "/sec", &[("ann:pw", ALL)]);
    as_user(&fixture, "ann:pw", "/sec", "run -k a/job true").done().is(0, "");
    allow(&fixture, "/sec", &[("ann:pw", ALL), ("monitor:pw", "read=True")]);
    let _holder = holding(&fixture, as_user(&fixture, "ann:pw", "/sec", "run -k a/job --label=hush sh stay"));
    assert!(as_user(&fixture, "monitor:pw", "/sec", "list").done().code(0).stdout.contains("hush"));
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_claim_of_the_old_password_still_holds() {
    let fixture = Fixture::new();
    fixture.fifo("go");
    let change_to = |logins: &[_]| ["/sec", "/sec/job"].map(|path| allow(&fixture, path, logins));
    let new = |line: &str| as_user(&fixture, "ann:new", "/sec", line);
    let hold = |options: &str| {
        change_to(&[("ann:old", ALL)]);
        let line = format!("run -q --log-entries=0 -k job {options} sh stay");
        let holder = holding(&fixture, as_user(&fixture, "ann:old", "/sec", &line));
        change_to(&[("ann:old", ALL), ("ann:new", ALL)]);
        holder
    };

    let holder = hold("--label=hush");
    for kind in ["--label=new", "--shared", "--permits=2"] {
        new(&format!("run -n -k job {kind} true")).done().assert_message(75, &["is held by", "may not read the claim"]);
    }
    new("run -k job true").env("RLOCK_CLAIM", fixture.written("up")).done().assert_message(77, &["denies access"]);
    assert!(new("list").done().code(0).stdout.contains("exclusive"));
    let check = |most: &str| new(&format!("check job --max-held={most}")).done().status.code();
    assert_eq!([check("1h"), check("1ms")], [Some(0), Some(1)]);
    let waiter = new("run -q -k job test ! -e up").start();
    until("it waits", || new("inspect --json job").done().json()[0]["waiters"] == 1);
    fixture.go();
    holder.done().is(0, "");
    waiter.done().is(0, "");

    // The node's name says what kind of lock it is.
    let holder = hold("--shared");
    new("run -n -k job true").done().code(75);
    new("run -n -k job --shared true").done().is(0, "");
    new("force-release -y job").done().assert_message(77, &["denies access"]);
    new("force-release -y --now job").done().code(0);
    holder.done().code(79);
}

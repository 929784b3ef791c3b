//! A store directory that is missing, locked, deleted, or somebody else's.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kit::{Calls as _, acquire_request, ample, id, key, open, promptly, record, renew_request};
use nix::fcntl::{Flock, FlockArg};
use rlock::claim::{AcquireResult, RenewRequest, RenewResult};
use rlock::clock::BootInstant;
use rlock::store::StoreError;
use rlock::store::StoreErrorKind::Unavailable;

use super::LocalDir;
use crate::store::support::{StoreExt as _, assume_an_idle_machine, is_misconfigured, runs, tolerance};

#[test]
fn reading_creates_no_directory() {
    let local = LocalDir::missing();
    let mut store = local.open();
    assert!(store.status("job").is_free() && store.names(None).is_empty());
    assert!(!local.root().exists());
    assert!(store.acquire("job", 1) > 1_000_000_000_000_000, "the first token is the time in microseconds");
}

#[test]
fn the_wait_for_a_locked_directory_times_out() {
    let local = LocalDir::new();
    let (mut store, cancel) = open(&local.url());
    store.acquire("job", 1);
    let lock = |kind| Flock::lock(File::open(local.folder("job")).expect("the directory"), kind).expect("a lock");
    let guard = lock(FlockArg::LockExclusive);
    let began = BootInstant::now();
    let late = store.send_renew(&key("job"), &renew_request(1), began + Duration::from_millis(200));
    expect!(&late, Err(StoreError { kind: Unavailable, text, .. }) if text.contains("stopped"));
    assert!(BootInstant::now().since(began) < tolerance());
    cancel.fire();
    assert_eq!(store.try_renew("job", 1), Err(StoreError::cancelled()));
    drop(guard);
    assert_eq!(store.try_renew("job", 1), Err(StoreError::cancelled()));
    cancel.clear();
    expect!(store.try_renew("job", 1), Ok(RenewResult::Renewed { .. }));
    let others_read = lock(FlockArg::LockShared);
    assert!(!store.status("job").is_free());
    drop(others_read);
}

#[test]
fn a_try_that_times_out_keeps_its_place_for_the_next() {
    let local = LocalDir::new();
    let mut store = local.open();
    store.acquire("job", 1);
    let folder = local.folder("job");
    let lock = || Flock::lock(File::open(&folder).expect("the directory"), FlockArg::LockExclusive).expect("a lock");
    let guard = lock();
    let inode = format!(":{} ", guard.metadata().unwrap().ino());
    let is_waiter = |line: &&str| line.contains("->") && line.contains(&inode);
    let waiters = || fs::read_to_string("/proc/locks").unwrap().lines().filter(is_waiter).count();

    store.send_renew(&key("job"), &renew_request(1), BootInstant::now()).unwrap_err();
    promptly("the store waits", || waiters() == 1);
    std::thread::scope(|scope| {
        // This one keeps the lock until the test ends.
        let behind = scope.spawn(lock);
        promptly("another waits behind it", || waiters() == 2);

        // A try that sees no progress sets the directory's time.
        guard.set_modified(std::time::UNIX_EPOCH).unwrap();
        let next_try = scope.spawn(|| store.try_renew("job", 1));
        promptly("the next try waits", || guard.metadata().unwrap().mtime() != 0);
        drop(guard);
        expect!(next_try.join().unwrap(), Ok(RenewResult::Renewed { .. }));
        drop(behind.join());
    });
}

#[test]
fn a_busy_directory_is_not_called_stuck() {
    let local = LocalDir::new();
    let mut store = local.open();
    store.acquire("job", 1);
    let _guard = Flock::lock(File::open(local.folder("job")).unwrap(), FlockArg::LockExclusive).expect("a lock");
    std::thread::scope(|scope| {
        let late = scope.spawn(|| store.send_renew(&key("job"), &renew_request(1), kit::after(3000)));
        while !late.is_finished() {
            local.advance("job", 1);
            std::thread::sleep(Duration::from_millis(20));
        }
        expect!(late.join().unwrap(), Err(StoreError { kind: Unavailable, text, .. }) if text.contains("too many runs"));
    });
}

#[test]
fn a_process_stopped_in_the_middle_of_an_operation_is_resumed() {
    for kind in ["-x", "-s"] {
        let local = LocalDir::new();
        let mut store = local.open();
        store.acquire("job", 1);
        let mut stopped = Command::new("flock");
        stopped.args([kind, "-F"]).arg(local.folder("job")).args(["sh", "-c", "kill -STOP $$; exit 7"]);
        let mut stopped = stopped.spawn().expect("flock");
        promptly("flock has stopped", || kit::state(&stopped.id().to_string()) == Some('T'));
        let renewed = store.send_renew(&key("job"), &renew_request(1), BootInstant::now() + tolerance());
        assert!(matches!(renewed, Ok(RenewResult::Renewed { .. })), "{kind}: {renewed:?}");
        assert_eq!(stopped.wait().expect("its end").code(), Some(7), "flock was resumed");
    }
}

#[test]
fn a_directory_deleted_during_the_wait_for_its_lock_is_opened_again() {
    let local = LocalDir::new();
    local.open().acquire("job", 1);
    let guard = Flock::lock(File::open(local.folder("job")).expect("the directory"), FlockArg::LockExclusive);
    let guard = guard.expect("a lock");
    let mut store = local.open();
    let acquiring = std::thread::spawn(move || store.acquire("job", 2));
    // The store waits for the lock as soon as it has opened the directory.
    let inode = guard.metadata().unwrap().ino();
    let is_it = |fd: &fs::DirEntry| fs::metadata(fd.path()).is_ok_and(|meta| meta.ino() == inode);
    promptly("the store waits", || fs::read_dir("/proc/self/fd").unwrap().flatten().filter(is_it).count() > 1);
    fs::remove_dir_all(local.folder("job")).expect("rm -rf");
    drop(guard);
    acquiring.join().expect("a grant");
    assert_eq!(record::state(&local.folder("job")).holders[0].id, id(2), "the grant went to the deleted directory");
}

#[test]
fn a_directory_that_is_not_ours_alone_is_refused() {
    let local = LocalDir::missing();
    fs::create_dir(local.root()).expect("a directory");
    let mode = |mode| fs::set_permissions(local.root(), fs::Permissions::from_mode(mode)).expect("chmod");
    mode(0o775);
    local.refuses(&["mode 775"]);
    fs::write(local.root().join("of another program"), "").expect("a file");
    mode(0o755);
    local.refuses(&["mode 755", "directory in it, as in local:"]);
    mode(0o710);
    local.refuses(&["mode 710"]);
    mode(0o700);
    local.open().acquire("job", 1);

    let local = LocalDir::missing();
    let real = local.dir.path().join("real");
    fs::create_dir(&real).expect("a directory");
    symlink(&real, local.root()).expect("a link");
    local.refuses(&["`locks` is a symbolic link"]);
    fs::remove_file(local.root()).expect("the link");
    symlink("/proc/nonexistent", local.root()).expect("a link");
    local.refuses(&["`locks` is a symbolic link"]);
    fs::remove_file(local.root()).expect("the link");
    fs::write(local.root(), "").expect("a file");
    local.refuses(&["`locks` is not a directory"]);
    assert_eq!(fs::read_dir(real).expect("the directory").count(), 0);

    let link = local.dir.path().join("link");
    symlink(local.dir.path(), &link).expect("a link");
    let url = format!("local:{}/below", link.display());
    is_misconfigured(open(&url).0.inspect(&key("job"), ample()), "`link` is a symbolic link");
}

#[test]
#[ignore = "needs root"]
fn a_directory_of_another_user_is_refused() {
    let local = LocalDir::missing();
    local.open().acquire("job", 1);
    std::os::unix::fs::chown(local.root(), Some(65534), None).expect("only root can give a directory away");
    local.refuses(&["belongs to nobody, not to root"]);
}

#[test]
fn a_directory_that_changes_while_it_is_open_is_checked_again() {
    let local = LocalDir::missing();
    let mode = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("chmod");
    let mut store = local.open();
    store.acquire("job", 1);
    fs::rename(local.root(), local.dir.path().join("moved")).expect("mv");
    local.open().acquire("next", 2);
    expect!(store.try_acquire("next", 3), Ok(AcquireResult::Busy { .. }));

    mode(&local.root(), 0o775);
    is_misconfigured(store.try_acquire("job", 4), "mode 775");
    mode(&local.root(), 0o700);
    store.acquire("job", 4);
    mode(local.dir.path(), 0o777);
    is_misconfigured(store.try_renew("job", 4), "everybody may write");
}

#[test]
fn another_keys_record_is_left_alone() {
    let local = LocalDir::new();
    local.open().acquire("job", 1);
    record::change(&local.folder("job"), |record| record["key"] = "other".into());
    local.refuses(&["the key `other` collides with `job`"]);
}

#[test]
fn after_the_directory_is_deleted_the_holder_gets_its_key_back_first() {
    let local = LocalDir::new();
    let [mut holder, mut waiter] = runs(&local.url());
    let token = holder.acquire("job", 1);
    assert_eq!(waiter.enqueue("job", 2), 1);
    fs::remove_dir_all(local.root()).expect("rm -rf");
    let spared = waiter.send_acquire(&key("job"), &acquire_request(2, true), ample());
    expect!(&spared, Err(StoreError { kind: Unavailable, text, .. }) if text.contains("was removed"));
    assert!(holder.wakes("job", 1) < Duration::from_secs(1) + tolerance());
    let again = holder.send_renew(&key("job"), &RenewRequest { token: Some(token), ..renew_request(1) }, ample());
    expect!(again, Ok(RenewResult::Renewed { restored: true, .. }));
    assert_eq!(waiter.enqueue("job", 2), 1);
    // The holder's FIFO is gone, so it polls once a second.
    assert!(holder.wakes("job", 1) < Duration::from_secs(1) + tolerance());
    drop(holder);
    assert_eq!(waiter.enqueue("job", 2), 1, "its keeper may live, and only the lease counts");
}

#[test]
fn a_waiter_gets_a_deleted_key_if_the_holder_does_not_come_back() {
    let local = LocalDir::new();
    let mut holder = local.open();
    let mut waiter = local.open();
    holder.acquire("job", 1);
    assert_eq!(waiter.enqueue("job", 2), 1);
    fs::remove_dir_all(local.folder("job")).expect("rm -rf");
    promptly("the key is granted", || match waiter.send_acquire(&key("job"), &acquire_request(2, true), ample()) {
        Err(StoreError { kind: Unavailable, .. }) => false,
        result => expect!(result, Ok(AcquireResult::Granted { .. }) => true),
    });
    expect!(
        holder.send_renew(&key("job"), &RenewRequest { token: Some(1), ..renew_request(1) }, ample()),
        Ok(RenewResult::Gone)
    );
}

/// A holder that is not woken does not restore its claim, and a waiter takes the key two seconds later.
#[test]
fn every_claim_of_a_store_is_woken_when_the_directory_is_deleted() {
    let local = LocalDir::new();
    let mut store = local.open();
    for (name, claim) in [("a", 1), ("b", 2), ("b", 2)] {
        assert!(store.register(id(claim)), "enrolling again must not close the FIFO");
        store.acquire(name, claim);
    }
    fs::remove_dir_all(local.root()).expect("a removal");
    let woken = [(); 2].map(|()| store.wait(&[(&key("a"), id(1)), (&key("b"), id(2))], ample()));
    assert_eq!(woken, [Ok(Some(id(1))), Ok(Some(id(2)))]);
}

#[test]
#[ignore = "long: needs an idle machine"]
fn long_a_stopped_process_and_a_deleted_directory_are_noticed_in_time() {
    assume_an_idle_machine();
    a_process_stopped_in_the_middle_of_an_operation_is_resumed();
    after_the_directory_is_deleted_the_holder_gets_its_key_back_first();
}

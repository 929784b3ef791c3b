//! Damage to the directory: a full disk, limits, removal, corrupt records.

use std::fs::{self, File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::thread::JoinHandle;
use std::thread::sleep;
use std::time::Duration;

use kit::{Cmd, Done, pasted, until};
use nix::fcntl::{Flock, FlockArg};
use nix::sys::signal::Signal;

use rlock::clock::BootInstant;

use super::Fixture;
use super::dead_processes::fixture_with_go;
use crate::cli::program;

/// A small file system mounted for one test.
struct Disk(tempfile::TempDir);

impl Disk {
    fn mount() -> Self {
        let dir = kit::tempdir();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=256k,mode=700", "rlock-test"]).arg(dir.path());
        Cmd(mount).done().code(0);
        Self(dir)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Uses up all free space.
    fn fill(&self) {
        let mut file = fs::File::create(self.path().join("filler")).unwrap();
        while std::io::Write::write_all(&mut file, &[b'x'; 512]).is_ok() {}
    }

    fn remount(&self, how: &str) {
        let how = format!("remount,{how}");
        assert!(Command::new("mount").args(["-o", &how]).arg(self.path()).status().unwrap().success());
    }

    fn clear(&self) {
        fs::remove_file(self.path().join("filler")).unwrap();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.path()).status();
    }
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_stops_no_running_command_and_wedges_no_key() {
    let disk = Disk::mount();
    let fixture = fixture_with_go();
    let url = format!("local:{}", disk.path().join("locks").display());
    let run = |key: &str, args: &[&str]| fixture.run(key, args).env("RLOCK_URL", &url);
    let holder =
        run("job", &["--ttl", "6s", "--report", "report", "--", "sh", "-c", "echo in > in; read x < go"]).start();
    fixture.written("in");
    disk.fill();
    let full = |command: Cmd| command.done().assert_message(69, &["the disk is full", &url]);
    full(run("other", &["--store-timeout", "300ms", "-n", "--", "touch", "ran"]));
    sleep(Duration::from_secs(13)); // More than two leases.
    run("job", &["-n", "--", "touch", "ran"]).done().code(75);
    // A release needs no disk space.
    fixture.go();
    holder.done().is(0, "");
    fixture.rlock(["inspect", "job"]).env("RLOCK_URL", &url).done().code(1);
    run("job", &["-n", "--", "true"]).done().is(0, "");
    disk.clear();
    run("other", &["-n", "--", "true"]).done().is(0, "");
    assert!(!fixture.path("ran").exists());
}

#[test]
fn a_directory_that_is_removed_while_it_is_held_and_waited_for_changes_nothing() {
    let fixture = fixture_with_go();
    let judge = |name: &str| {
        format!("mkdir inside || echo OVERLAP; echo {name} $RLOCK_TOKEN >> order; read x < go; rmdir inside")
    };
    let holder = fixture.run("job", &["-v", "--ttl", "1h", "--", "sh", "-c", &judge("first")]).start();
    let held = fixture.held("job");
    let waiter = fixture.waiter("job", 1, &["-q", "--", "sh", "-c", &judge("second")]);
    until("the first is inside", || fixture.lines("order").len() == 1);
    for _ in 0..3 {
        fs::remove_dir_all(fixture.store.path()).unwrap();
        let removed = BootInstant::now();
        let again = fixture.held("job");
        let took = BootInstant::now().since(removed);
        println!("taken again after {took:?}");
        assert_eq!((again.id, again.token), (held.id, held.token));
        fixture.waiting("job", 1);
    }
    fixture.go();
    until("the second is inside", || fixture.lines("order").len() == 2);
    fixture.go();
    let done = holder.done().code(0);
    assert!(done.stderr.contains("taken again") && done.stdout.is_empty(), "{done:?}");
    waiter.done().is(0, "");
    let order = fixture.lines("order");
    assert!(order[0].starts_with("first ") && order[1].starts_with("second "), "{order:?}");
}

/// Corrupts both copies of a record in place, as a user, another program or a power failure might.
fn corrupt(folder: &Path, how: &str) {
    corrupt_files(folder, how, &["a", "b"]);
}

fn corrupt_files(folder: &Path, how: &str, names: &[&str]) {
    for name in names {
        let path = folder.join(name);
        match how {
            "removed" => fs::remove_file(path).unwrap(),
            "empty" => fs::write(path, "").unwrap(),
            "zeros" => fs::write(path, [0; 4096]).unwrap(),
            _ => fs::write(path, (0..=255_u8).rev().cycle().take(4096).collect::<Vec<_>>()).unwrap(),
        }
    }
}

const CORRUPTIONS: [&str; 4] = ["removed", "empty", "zeros", "noise"];

#[test]
fn a_corrupt_record_is_not_a_free_key() {
    for how in CORRUPTIONS {
        let fixture = Fixture::new();
        let holder = fixture.holder_until_go(&["--ttl", "1h"]);
        let waiter = fixture.waiter("job", 1, &["-q", "--", "touch", "ran"]);
        let folder = fixture.store.path().join("keys/job");
        corrupt(&folder, how);
        let words = [&folder.display().to_string(), "is gone or broken", "fuser -v"];
        waiter.done().assert_message(78, &words);
        for args in [&["run", "-k", "job", "-n", "--", "touch", "ran"][..], &["inspect", "job"], &["list"]] {
            fixture.rlock(args).done().assert_message(78, &words);
        }
        fixture.rlock(["force-release", "job", "--yes"]).done().assert_message(78, &words);
        // The holder knows that it is the only one, so it can still release.
        fixture.go();
        holder.done().is(0, "");
        fixture.run("job", &["-n", "--", "true"]).done().is(0, "");
        assert!(!fixture.path("ran").exists(), "{how}");
    }
}

#[test]
#[ignore = "slow: takes 9 s"]
fn a_corrupt_record_is_78_however_short_the_timeouts() {
    for how in CORRUPTIONS {
        let fixture = Fixture::new();
        let claim = fixture.rlock(["acquire", "-k", "job", "--ttl", "1h", "--json"]).done().code(0).json().remove(0);
        let claim = claim["claim"].as_str().unwrap();
        corrupt(&fixture.store.path().join("keys/job"), how);
        let lines = [
            "run -k job -w 1 -- touch ran",
            "run -k job -w 10ms -- touch ran",
            "run -k free -k job -w 1 -- touch ran",
            "run -k job --store-timeout 900ms -- touch ran",
            "run -k job --store-timeout 900ms -n -- touch ran",
            "acquire --ttl=30s -k job -w 1",
            "inspect job --store-timeout 900ms",
            "ttl job --store-timeout 900ms",
            "list --store-timeout 900ms",
            "force-release job --yes --store-timeout 900ms",
            &format!("renew {claim} --store-timeout 900ms"),
            &format!("release {claim} --store-timeout 900ms"),
        ];
        for line in lines {
            fixture.rlock(line.split(' ')).done().assert_message(78, &["is gone or broken"]);
        }
        assert!(!fixture.path("ran").exists(), "{how}");
    }
}

#[test]
fn a_record_that_is_found_corrupt_as_the_wait_ends_is_78() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&["--ttl", "1h"]);
    let waiter = fixture.waiter("job", 1, &["-q", "-w6", "--", "true"]);
    let folder = fixture.store.path().join("keys/job");
    let between_operations = Flock::lock(File::open(&folder).unwrap(), FlockArg::LockExclusive).unwrap();
    waiter.signal(Signal::SIGSTOP);
    corrupt(&folder, "zeros");
    sleep(Duration::from_secs(6));
    drop(between_operations);
    waiter.signal(Signal::SIGCONT);
    waiter.done().assert_message(78, &["is gone or broken"]);
}

#[test]
fn a_record_survives_one_corrupt_copy() {
    for how in CORRUPTIONS {
        for name in ["a", "b"] {
            let fixture = Fixture::new();
            let holder = fixture.holder_until_go(&["--ttl", "1h"]);
            let held = fixture.held("job");
            corrupt_files(&fixture.store.path().join("keys/job"), how, &[name]);
            fixture.run("job", &["-n", "--", "touch", "ran"]).done().code(75);
            assert_eq!(fixture.held("job").id, held.id, "{how} {name}");
            fixture.go();
            holder.done().is(0, "");
            assert!(!fixture.path("ran").exists(), "{how} {name}");
        }
    }
}

#[test]
fn a_holder_rewrites_a_corrupt_record_at_its_next_renewal() {
    for how in CORRUPTIONS {
        let fixture = Fixture::new();
        let holder = fixture.holder_until_go(&["-v", "--ttl", "6s"]);
        let held = fixture.held("job");
        corrupt(&fixture.store.path().join("keys/job"), how);
        until("the record is intact", || fixture.rlock(["inspect", "job"]).done().status.code() == Some(0));
        fixture.run("job", &["-n", "--", "touch", "ran"]).done().code(75);
        let again = fixture.held("job");
        assert_eq!((again.id, again.token), (held.id, held.token));
        fixture.go();
        let done = holder.done().code(0);
        assert!(done.stderr.contains("taken again"), "{how}: {done:?}");
        assert!(!fixture.path("ran").exists(), "{how}");
    }
}

#[test]
fn the_advice_for_a_corrupt_record_works() {
    let fixture = Fixture::new();
    for how in CORRUPTIONS {
        fixture.run("job", &["--", "true"]).done().is(0, "");
        let folder = fixture.store.path().join("keys/job");
        corrupt(&folder, how);
        let place = format!("in {}", kit::quoted(&folder));
        let refused = fixture.run("job", &["--", "touch", "ran"]).done();
        refused.assert_message(78, &[&place, "when nobody holds it"]);
        fixture.run("other", &["-n", "--", "true"]).done().is(0, "");
        assert!(!fixture.path("ran").exists());
        let diagnosis = fixture.rlock(["doctor"]).done().code(1).stdout;
        assert!(diagnosis.contains("gone or broken") && diagnosis.contains("force-release"), "{diagnosis}");
        let advice = pasted(refused.stderr.split_once("clear it: rlock ").unwrap().1.trim());
        fixture.rlock(&advice).done().assert_message(64, &["a damaged record", "--yes"]);
        fixture.rlock(advice.iter().chain([&"--yes".into()])).done().assert_message(0, &["removed"]);
        fixture.rlock(["doctor"]).done().code(0);
    }
    fixture.run("job", &["-n", "true"]).done().is(0, "");
}

#[test]
fn a_corrupt_record_of_a_live_holder_is_held_even_if_its_release_notes_no_boot() {
    let fixture = Fixture::new();
    let _holder = fixture.holder_until_go(&["--ttl", "1h", "--shared"]);
    let folder = fixture.store.path().join("keys/job");
    let between_operations = Flock::lock(File::open(&folder).unwrap(), FlockArg::LockExclusive).unwrap();
    for file in fs::read_dir(&folder).unwrap() {
        fs::remove_file(file.unwrap().path()).unwrap();
    }
    corrupt(&folder, "zeros");
    drop(between_operations);
    fixture.run("job", &["-n", "true"]).done().assert_message(78, &["is gone or broken"]);
}

#[test]
fn damaged_records_of_once_and_builds_stop_only_their_runs_and_doctor_names_them() {
    for (option, file) in [("--once=a", "once/job"), ("--supersede=1", "builds/job")] {
        let fixture = Fixture::new();
        fixture.run("job", &[option, "true"]).done().is(0, "");
        let path = fixture.store.path().join(file);
        fs::write(&path, "junk").unwrap();
        fixture.run("job", &["true"]).done().is(0, "");
        fixture.run("job", &[option, "echo"]).done().assert_only_message(78, &format!("rm {}", kit::quoted(&path)));
        if file == "once/job" {
            let failure = fixture.rlock(["history", "--failed", "job"]).done().code(0).stdout;
            assert!(failure.contains("the records of --once are damaged") && !failure.contains("rm "), "{failure}");
        }
        assert!(fixture.rlock(["doctor"]).done().code(1).stdout.contains(file));
        fs::remove_file(path).unwrap();
        fixture.run("job", &[option, "echo"]).done().is(0, "\n");
    }
}

/// A key's directory appears atomically with its record.
#[test]
#[ignore = "slow: takes 3 s"]
fn a_kill_while_a_key_is_created_leaves_no_corrupt_record() {
    let fixture = Fixture::new();
    for at in 0..100_u64 {
        let key = format!("key{at}");
        let run = fixture.run(&key, &["--", "true"]).start();
        let wait = Duration::from_micros(at * 60);
        let end = BootInstant::now() + wait;
        while BootInstant::now() < end {}
        run.signal(Signal::SIGKILL);
        run.ended();
        fixture.run(&key, &["-q", "-w", "20s", "--", "true"]).done().is(0, "");
    }
    let keys = fs::read_dir(fixture.store.path().join("keys")).unwrap().count();
    println!("{} killed before a directory had its name", keys - 100);
}

#[test]
fn a_directory_that_rlock_may_not_use_is_78_and_one_line() {
    let fixture = Fixture::new();
    let root = fixture.store.path();
    fs::create_dir_all(root.join("of another program")).unwrap();
    fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
    let name = fixture.url();
    fixture.run("job", &["--", "touch", "ran"]).done().assert_message(78, &[&name, "directory in it, as in local:"]);
    fixture.rlock(["list"]).done().assert_message(78, &[&name, "directory in it, as in local:"]);
    fs::remove_dir_all(&root).unwrap();
    std::os::unix::fs::symlink(fixture.dir.path(), &root).unwrap();
    fixture.run("job", &["--", "touch", "ran"]).done().assert_message(78, &[&name, "symbolic link"]);
    assert!(!fixture.path("ran").exists());
}

#[test]
fn a_file_size_limit_is_one_line_and_corrupts_no_record() {
    let fixture = Fixture::new();
    let limited = |wait: &[&str]| {
        let run = [&["--fsize=512", program(), "run", "-k", "job"], wait, &["--", "touch", "ran"]].concat();
        fixture.through("prlimit", &run).done()
    };
    limited(&["-n"]).assert_message(71, &[&fixture.url(), "File too large", "ulimit -f"]);
    let holder = fixture.holder_until_go(&[]);
    let held = fixture.held("job");
    // With a waiter the record exceeds the limit, so the write is truncated.
    for _ in 0..3 {
        limited(&["-w", "20s"]).assert_message(71, &["ulimit -f"]);
        assert_eq!(fixture.held("job").id, held.id);
    }
    let busy = limited(&["-n"]).code(75).stderr;
    let [unlogged, held_by] = busy.lines().collect::<Vec<_>>()[..] else { panic!("not two lines: {busy}") };
    assert!(unlogged.contains("not logged") && unlogged.contains("ulimit -f") && held_by.contains("`job`"), "{busy}");
    // Adding a mark to the holder's long record exceeds the limit too.
    fixture
        .through("prlimit", &["--fsize=512", program(), "force-release", "job", "--yes"])
        .done()
        .assert_message(71, &["ulimit -f"]);
    fixture.go();
    holder.done().is(0, "");
    fixture.run("job", &["-n", "--", "true"]).done().is(0, "");
    assert!(!fixture.path("ran").exists());
}

#[test]
fn too_few_descriptors_are_one_line_and_sixteen_are_enough() {
    let fixture = Fixture::new();
    let mut codes = Vec::new();
    for most in 9..=16 {
        // Close the descriptors inherited from the test runner.
        let line = format!(
            "for fd in $(seq 3 15); do eval \"exec $fd>&-\"; done; ulimit -n {most}; exec \"$R\" run -q -k job --store-timeout 2s -n -- echo in"
        );
        let done = fixture.through("bash", &["-c", &line]).done();
        let code = done.status.code().unwrap();
        codes.push(code);
        if code == 0 {
            done.is(0, "in\n");
        } else {
            done.assert_message(code, &["(os error 24)", "ulimit"]);
        }
        assert!(!fixture.is_held("job"));
    }
    assert!(codes.iter().all(|code| [0, 71, 78].contains(code)) && codes.ends_with(&[0]), "{codes:?}");
}

#[test]
#[ignore = "needs root"]
fn after_a_read_only_remount_inspect_works_and_the_command_ends_with_its_lease() {
    let disk = Disk::mount();
    let fixture = Fixture::new();
    let url = format!("local:{}", disk.path().join("locks").display());
    let rlock = |args: &[&str]| fixture.rlock(args).env("RLOCK_URL", &url);
    let holder = rlock(&["run", "-k", "job", "--ttl", "6s", "--", "sh", "-c", "echo in > in; exec sleep 100"]).start();
    fixture.written("in");
    disk.remount("ro");
    rlock(&["run", "-k", "job", "-n", "--", "touch", "ran"])
        .done()
        .assert_message(78, &[&url, "Read-only", "its mount"]);
    let done = rlock(&["inspect", "job"]).done().code(0);
    assert!(done.stdout.contains("held by"), "{done:?}");
    holder.done().after_a_warning().assert_message(79, &["`job`", "lease", "Read-only"]);
    disk.remount("rw");
    rlock(&["run", "-k", "job", "-n", "--", "true"]).done().is(0, "");
    assert!(!fixture.path("ran").exists());
}

/// An empty FUSE file system.
struct Fuse {
    dir: tempfile::TempDir,
    serving: Option<JoinHandle<()>>,
}

impl Fuse {
    fn mount(kind: &str) -> Self {
        let dir = kit::tempdir();
        let device = OpenOptions::new().read(true).write(true).open("/dev/fuse").expect("/dev/fuse");
        let mut mount = Command::new("mount");
        mount.args(["-i", "-t", kind, "-o", "fd=0,rootmode=40700,user_id=0,group_id=0", "none"]).arg(dir.path());
        Cmd(mount).stdin(device.try_clone().unwrap()).done().code(0);
        let serving = std::thread::spawn(move || serve(device));
        Self { dir, serving: Some(serving) }
    }
}

impl Drop for Fuse {
    fn drop(&mut self) {
        // Forcing it ends the connection, and so the thread, even if a process still uses the mount.
        let _ = Command::new("umount").args(["--force", "--lazy"]).arg(self.dir.path()).status();
        self.serving.take().unwrap().join().unwrap();
    }
}

/// Serves an empty root directory until it is unmounted.
fn serve(mut device: File) {
    const GETATTR: u32 = 3;
    const STATFS: u32 = 17;
    const INIT: u32 = 26;
    const NO_ANSWER: [u32; 2] = [2, 42];
    let mut buffer = vec![0; 1 << 17];
    loop {
        let length = match device.read(&mut buffer) {
            Ok(length) => length,
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => return,
            Err(_) => continue,
        };
        let word = |at: usize| u32::from_ne_bytes(buffer[at..at + 4].try_into().unwrap());
        assert!(length >= 40);
        let mut body = Vec::new();
        let mut error = 0;
        match word(4) {
            INIT => body.extend([7_u32, 31].into_iter().flat_map(u32::to_ne_bytes).chain([0; 56])),
            // Cache timeout 0; then inode, size, blocks, three times and their nanoseconds, mode, links, owner.
            GETATTR => {
                body.extend([0; 16]);
                body.extend([1_u64, 0, 0, 0, 0, 0].into_iter().flat_map(u64::to_ne_bytes));
                body.extend([0_u32, 0, 0, 0o40700, 2, 0, 0, 0, 4096, 0].into_iter().flat_map(u32::to_ne_bytes));
            }
            STATFS => body.extend([0; 80]),
            code if NO_ANSWER.contains(&code) => continue,
            _ => error = -libc::ENOENT,
        }
        let total = u32::try_from(16 + body.len()).unwrap();
        let head = [total.to_ne_bytes(), error.to_ne_bytes()].concat();
        // Fails if the caller was killed.
        let _ = device.write(&[&head, &buffer[8..16], &body].concat());
    }
}

#[test]
#[ignore = "needs root"]
fn a_network_file_system_is_refused() {
    let fuse = Fuse::mount("fuse.sshfs");
    let fixture = Fixture::new();
    let url = format!("local:{}", fuse.dir.path().display());
    for args in [&["run", "-k", "job", "--", "touch", "ran"][..], &["list"], &["inspect", "job"]] {
        fixture
            .rlock(args)
            .env("RLOCK_URL", &url)
            .done()
            .assert_message(78, &[&url, "fuse.sshfs", "local disk, or a server"]);
    }
    assert!(!fixture.path("ran").exists());
}

#[test]
fn an_unusable_path_fails_at_once_with_one_line() {
    let fixture = Fixture::new();
    let long = format!("/{}", "x".repeat(300));
    for (path, words) in [
        ("/dev/null/locks", "`null` is not a directory"),
        (&long, "use a shorter path"),
        ("/proc/1/root/tmp/locks", "`root` is a symbolic link"),
    ] {
        let url = format!("local:{path}");
        fixture.run("job", &["--", "touch", "ran"]).env("RLOCK_URL", &url).done().assert_message(78, &[words]);
    }
    fixture.run("job", &["--", "true"]).done().is(0, "");
    let folder = fixture.store.path().join("keys/job");
    fs::remove_dir_all(&folder).unwrap();
    for is_link in [false, true] {
        if is_link {
            symlink("/tmp", &folder).unwrap();
        } else {
            fs::write(&folder, "").unwrap();
        }
        fixture
            .run("job", &["--", "touch", "ran"])
            .done()
            .assert_message(78, &["cannot open keys/job", "is not rlock's"]);
        fs::remove_file(&folder).unwrap();
    }
    fixture.run("job", &["--", "true"]).done().is(0, "");
    assert!(!fixture.path("ran").exists());
}

#[test]
fn the_suggested_fuser_commands_name_the_directory() {
    let fixture = Fixture::new();
    let dir = fixture.path("it's; a $HOME #~\u{200b}");
    let url = format!(
        "local:{}",
        dir.display().to_string().replace('#', "%23").replace('$', "%24").replace('\u{200b}', "%E2%80%8B")
    );
    fixture.rlock(["--url", &url, "run", "-k", "k", "--", "true"]).done().is(0, "");
    let run = ["--url", &url, "--store-timeout", "500ms", "run", "-k", "k", "-n", "--", "true"];
    let folder = dir.join("keys/k");
    let named = |done: &Done, before: &str, at: &Path| {
        let line = done.stderr.split_once(before).unwrap().1.split_once("/*)").unwrap().0.to_owned() + "/*";
        let args = pasted(&line);
        let seen = |entry: std::io::Result<fs::DirEntry>| entry.unwrap().path().display().to_string();
        let mut wanted: Vec<_> = fs::read_dir(at).unwrap().map(seen).collect();
        wanted.sort();
        assert_eq!(args, [vec!["fuser".to_owned(), "-v".into()], wanted].concat(), "{line}");
    };
    fs::create_dir_all(dir.join("claims")).unwrap();
    fs::create_dir_all(&folder).unwrap();
    fs::write(dir.join("claims/0"), "").unwrap();
    let frozen = Flock::lock(File::open(&folder).unwrap(), FlockArg::LockExclusive).unwrap();
    named(&fixture.rlock(run).done().code(69), "(", &dir.join("keys"));
    drop(frozen);
    corrupt(&folder, "zeros");
    named(&fixture.rlock(run).done(), "(see: ", &dir.join("claims"));
}

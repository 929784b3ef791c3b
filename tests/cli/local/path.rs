//! The directory's path: who could tamper with it, and the modes of new files.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::symlink;

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;

use super::Fixture;
use crate::cli::support::sandbox::in_sandbox;

/// Runs rlock on each of these store paths in a sandbox; returns each exit code and output.
fn at_each(set_up: &str, paths: &[&str]) -> Vec<(String, String)> {
    let mut script = format!(
        "set -e; {set_up}set +e; try() {{ RLOCK_URL=local:$PWD/$1 \"$2\" ./rlock run -k job -n -- true 2>&1; echo $?; }}; \
         as_root() {{ \"$@\"; }}; "
    );
    for path in paths {
        let (path, who) = path.split_once(' ').unwrap_or((path, "as_root"));
        let _ = write!(script, "try {path} {who}; ");
    }
    let (_, out, err) = in_sandbox(&script);
    assert_eq!(err, "", "{out}");
    let mut told = Vec::new();
    let mut text = String::new();
    for line in out.lines() {
        if line.parse::<i32>().is_ok() {
            told.push((line.to_owned(), std::mem::take(&mut text)));
        } else {
            text += line;
        }
    }
    assert_eq!(told.len(), paths.len(), "{out}");
    told
}

#[test]
#[ignore = "needs root"]
fn a_path_that_others_can_change_is_refused_and_names_who_could() {
    let set_up = "mkdir -m 777 all; mkdir -m 755 toms; chown 54321 toms; mkdir -m 775 groups; chgrp daemon groups; \
                  mkdir -m 755 all/mine toms/mine groups/mine; mkdir -m 1777 sticky; mkdir sticky/mine sticky/toms; \
                  chown 54321 sticky/toms; mkdir -m 1775 both; chgrp daemon both; mkdir -m 775 roots; ";
    let refused = [
        ("all/n", "everybody may write /all (mode 777)"),
        ("all/mine/n", "everybody may write /all (mode 777)"),
        ("all/mine", "everybody may write /all (mode 777)"),
        ("toms/n", "tom, the owner, may write /toms (mode 755)"),
        ("toms/mine/n", "tom, the owner, may write /toms"),
        ("groups/n", "the group daemon may write /groups (mode 775)"),
        ("groups/mine/n", "the group daemon may write /groups"),
        ("sticky/toms/n", "tom, the owner, may write /sticky/toms"),
        ("all/n as_tom", "everybody may write /all"),
    ];
    let fine = ["sticky/n", "sticky/mine/n", "both/n", "sticky/tom as_tom", "toms/n as_tom", "sticky/toms/m as_tom"];
    let paths: Vec<_> = refused.iter().map(|(path, _)| *path).chain(fine).collect();
    let told = at_each(set_up, &paths);
    for ((path, words), (code, line)) in refused.iter().zip(&told) {
        assert_eq!(code, "78", "{path}: {line}");
        assert!(line.contains(words) && line.contains("RLOCK_URL=local:/path"), "{path}: {line}");
    }
    for (path, (code, line)) in fine.iter().zip(&told[refused.len()..]) {
        assert_eq!((code.as_str(), line.as_str()), ("0", ""), "{path}");
    }
}

/// Distributions with per-user groups make homes and their contents group-writable.
#[test]
#[ignore = "needs root"]
fn a_home_is_accepted_only_if_no_other_user_can_change_it() {
    let script = "cp /etc/group group; echo tom:x:54321: >> group; cp group group.shared; \
        sed -i 's/^tom:.*/tom:x:54321:daemon/' group.shared; mount --bind group /etc/group; export RLOCK_URL=local:; \
        n() { as_tom ./rlock run -k job -n -- echo $1; echo $?; }; \
        chmod 775 tom; n private; chmod 770 tom/.local tom/.local/state; n private; \
        umount /etc/group; mount --bind group.shared /etc/group; n WRONG; chmod 755 tom tom/.local tom/.local/state; n own; \
        mkdir -p real; mv tom real/tom; ln -s real/tom tom; n linked; \
        chmod 777 real; n WRONG; chmod 755 real; mkdir -m 1777 open; ln -s $PWD/real/tom open/tom; \
        sed -i \"s#^tom:.*#tom:x:54321:54321::$PWD/open/tom:/bin/sh#\" passwd; umount /etc/passwd; mount --bind passwd /etc/passwd; n by-roots-link; \
        chown -h 1 open/tom; n WRONG; find real -name keys";
    let (_, out, err) = in_sandbox(script);
    let expected =
        "private\n0\nprivate\n0\n78\nown\n0\nlinked\n0\n78\nby-roots-link\n0\n78\nreal/tom/.local/state/rlock/keys\n";
    assert_eq!(out, expected, "{err}");
    let lines: Vec<_> = err.lines().collect();
    let [group, all, link] = lines[..] else { panic!("{err}") };
    assert!(group.contains("the group tom may write /tom (mode 775)"), "{group}");
    assert!(all.contains("everybody may write /real (mode 777)"), "{all}");
    assert!(link.contains("a link in /open belongs to"), "{link}");
}

#[test]
#[ignore = "needs root"]
fn new_files_have_the_right_mode_under_every_umask() {
    let script = "\
        for as in as_tom env; do for u in 000 022 077 0277 0777; do at=$as$u; mkdir -m 755 $at; \
        [ $as = env ] || chown 54321 $at; \
        (umask $u; RLOCK_URL=local:$PWD/$at/a/b $as ./rlock run -k job --report $at/report -- sh -c \"umask\"); stat -c %a $at/report; rm -f $at/report; \
        (umask 022; RLOCK_URL=local:$PWD/$at/a/b $as ./rlock run -k job -- find $PWD/$at/a -printf '%m %y\\n' | LC_ALL=C sort | uniq -c); \
        done; done";
    let (_, out, err) = in_sandbox(script);
    assert_eq!(err, "");
    // Two path components, claims/ with its FIFO, logs/ with its file, keys/, and the key's directory with three files.
    let made = "      4 1600 f\n      1 1600 p\n      6 700 d\n";
    let reports = [("0000", "666"), ("0022", "644"), ("0077", "600"), ("0277", "600"), ("0777", "600")];
    let once = reports.map(|(umask, report)| format!("{umask}\n{report}\n{made}")).concat();
    assert_eq!(out, once.repeat(2));
}

#[test]
#[ignore = "needs root"]
fn a_store_that_was_made_under_a_strict_umask_works_later() {
    let script = "export RLOCK_URL=local:; n() { as_tom ./rlock run -k job -n -- echo $1; echo $?; }; \
        mkdir -m 0 tom/.local; chown 54321 tom/.local; n empty; \
        for m in 0 500 300 400; do find tom/.local/state/rlock -depth -exec chmod $m {} +; n $m; done; \
        as_tom ./rlock run -k job -- sh -c 'find tom/.local/state/rlock -depth -exec chmod 0 {} +; echo held > tom/held; read x < tom/go' & \
        until [ -s tom/held ]; do sleep 0.01; done; n WRONG; as_tom ./rlock inspect job | grep -c 'held by'; echo > tom/go; wait; n after; \
        find tom/.local -printf '%m %y\\n' | sort -u; \
        mkdir -p tom/archive/old; chown -R 54321 tom/archive; chmod 500 tom/archive; \
        for at in archive archive/n; do RLOCK_URL=local:$PWD/tom/$at n WRONG; stat -c %a tom/archive; done";
    let script = format!("mkfifo tom/go; chmod 666 tom/go; {script}");
    let (_, out, err) = in_sandbox(&script);
    let expected = "empty\n0\n0\n0\n500\n0\n300\n0\n400\n0\n75\n1\nafter\n0\n1600 f\n700 d\n78\n500\n78\n500\n";
    assert_eq!(out, expected, "{err}");
    let lines: Vec<_> = err.lines().collect();
    let [busy, itself, below] = lines[..] else { panic!("{err}") };
    assert!(busy.contains("`job` is held by tom@"), "{busy}");
    // The directory is not rlock's, so the message must not suggest changing it.
    for line in [itself, below] {
        assert!(line.contains("Permission denied") && !line.contains("chmod"), "{line}");
    }
}

#[test]
fn an_impossible_parent_is_reported_at_once() {
    let fixture = Fixture::new();
    for (path, words) in [
        ("/proc/rlock/locks", "no directory can be made in /proc;"),
        ("/proc/self/task/locks", "`self` is a symbolic link"),
        ("/proc/1/locks", "no directory can be made in /proc/1;"),
        ("/dev/null/locks", "`null` is not a directory"),
    ] {
        let url = format!("local:{path}");
        let run = fixture.run("job", &["--store-timeout", "1h", "--", "touch", "ran"]);
        run.env("RLOCK_URL", &url).done().assert_message(78, &[&url, words]);
        assert!(!fixture.path("ran").exists());
    }
}

#[test]
fn a_record_must_be_a_regular_file() {
    refuses_as_a_record(&["FIFO", "directory", "link"]);
}

#[test]
#[ignore = "needs root"]
fn a_record_must_not_be_a_device() {
    refuses_as_a_record(&["device"]);
}

fn refuses_as_a_record(kinds: &[&str]) {
    let fixture = Fixture::new();
    fixture.run("job", &["--", "true"]).done().is(0, "");
    let folder = fixture.store.path().join("keys/job");
    let null = std::path::Path::new("/dev/null");
    for name in ["a", "b"] {
        let path = folder.join(name);
        let whole = fs::read(&path).unwrap();
        let mode = fs::metadata(&path).unwrap().permissions();
        for &kind in kinds {
            fs::remove_file(&path).unwrap();
            match kind {
                "FIFO" => mkfifo(&path, Mode::S_IRWXU).unwrap(),
                "directory" => fs::create_dir(&path).unwrap(),
                "link" => symlink(null, &path).unwrap(),
                _ => {
                    let device = fs::metadata(null).map(|null| std::os::unix::fs::MetadataExt::rdev(&null)).unwrap();
                    nix::sys::stat::mknod(&path, nix::sys::stat::SFlag::S_IFCHR, Mode::S_IRWXU, device).unwrap();
                }
            }
            for args in [&["run", "-k", "job", "--store-timeout", "1h", "--", "touch", "ran"][..], &["inspect", "job"]]
            {
                fixture.rlock(args).done().assert_message(78, &["a record", "it is not rlock's"]);
            }
            if kind == "directory" { fs::remove_dir(&path) } else { fs::remove_file(&path) }.unwrap();
            fs::write(&path, &whole).unwrap();
            fs::set_permissions(&path, mode.clone()).unwrap();
        }
    }
    fixture.run("job", &["-n", "--", "true"]).done().is(0, "");
    assert!(!fixture.path("ran").exists());
}

#[test]
#[ignore = "needs root"]
fn a_pods_volume_is_refused_with_a_way_out_that_needs_no_privilege() {
    for (code, line) in at_each("mkdir -m 2777 volume; ", &["volume", "volume as_tom", "volume/locks as_tom"]) {
        assert!(code == "78" && line.contains("emptyDir, use local:/dev/shm/rlock"), "{line}");
    }
    let advised = "mount -t tmpfs shm /dev/shm; as_tom ./rlock run --url local:/dev/shm/rlock -k job echo ran";
    let (_, out, err) = in_sandbox(advised);
    assert_eq!((&*out, &*err), ("ran\n", ""));
}

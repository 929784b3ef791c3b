//! What a reboot, a power cut and systemd leave of a store. `store/local/power_cut_tests.rs` tries every state of the disk.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::Fixture;
use crate::cli::support::sandbox::in_sandbox;

/// `reboot` empties /run and changes the boot id. `cut` first fills the files of the keys and logs below $1 with zeros.
const HOST: &str = r"
    export RLOCK_URL=local:
    reboot() {
        rm -rf /run/rlock; boot=$(mktemp -p .); cat /proc/sys/kernel/random/uuid > $boot; chmod 644 $boot
        mount --bind $boot /proc/sys/kernel/random/boot_id
    }
    cut() { for file in $1/keys/*/? $1/logs/*; do head -c 4096 /dev/zero > $file; done; reboot; }
    ";

#[track_caller]
fn on_host(script: &str) -> (String, String) {
    let (_, out, err) = in_sandbox(&format!("{HOST}{script}"));
    (out, err)
}

#[test]
#[ignore = "needs root"]
fn after_a_power_cut_every_job_runs_but_no_older_build() {
    let (out, err) = on_host(
        "as_tom ./rlock run -k job true; as_tom ./rlock run -k deploy --supersede=9 true; cut tom/.local/state/rlock
         as_tom ./rlock doctor > seen; echo $?; as_tom ./rlock run -k job -n echo ran; as_tom ./rlock status -q; echo $?
         as_tom ./rlock run -k deploy --supersede=7 echo WRONG; echo $?",
    );
    assert_eq!(out, "0\nran\n0\n75\n", "{err}");
    assert!(err.lines().count() == 1 && err.contains("build 9"), "{err}");
}

#[test]
#[ignore = "needs root"]
fn roots_records_and_log_survive_a_reboot_and_its_locks_stay_in_run() {
    let (out, err) = on_host(
        "job() { ./rlock run -k job --skip --once=today echo ran; }; job; ./rlock run -k deploy --supersede=9 true
         ./rlock run -k broken false; ls /run/rlock/keys; reboot
         ./rlock status --json | grep -c key; ./rlock status -q 2> advice | grep -c broken
         ./rlock inspect -v deploy | grep -c 'below build 9'
         job; ./rlock run -k deploy --supersede=7 echo WRONG; reboot
         RLOCK_URL=local:/run/rlock; job; ls /var/lib/rlock-root",
    );
    assert_eq!(out, "ran\nbroken\ndeploy\njob\n3\n1\n1\nbuilds\nlogs\nonce\n", "{err}");
    assert!(err.lines().count() == 1 && err.contains("build 9"), "{err}");
}

#[test]
#[ignore = "needs root"]
fn a_run_that_a_reboot_has_ended_says_so() {
    // `crash` leaves the stores as they were during a run, so that nothing has logged its end.
    let script = r#"
        crash() {
            stores='/run/rlock /var/lib/rlock-root'; [ -z "$as" ] || stores=$PWD/tom/.local
            rm -f tom/in tom/go
            $as ./rlock run -k $1 --name dump -c 'echo > tom/in; until [ -e tom/go ]; do sleep 0.01; done' &
            until [ -e tom/in ] && grep -qs acquired /var/lib/rlock-root/logs/$1; do sleep 0.01; done
            tar -cPf saved $stores; echo > tom/go; wait; rm -r $stores; tar -xpPf saved
        }
        says() { for line in "status $1" "inspect $1" "history $1"; do
                     $as ./rlock $line 2>&1 | grep -q 'the host has rebooted' && printf y || printf n; done; echo; }
        for as in '' as_tom; do
            crash killed; says killed; crash job; reboot; says job
            $as ./rlock run -k job --name other true; says job
        done"#;
    let (out, err) = on_host(script);
    assert_eq!(out, "nnn\nyyy\nyyy\n".repeat(2), "{err}");
}

#[test]
#[ignore = "needs root"]
fn advice_names_the_default_store_and_that_of_the_default_config_file() {
    let (out, err) = on_host(
        r#"unset RLOCK_URL RLOCK_CONFIG; mkdir etc; cp /etc/passwd /etc/group etc; mount --bind etc /etc
           PATH=$PWD:$PATH
           retry() {
               rlock run -k job --once v1 false
               line=$(rlock status 2>&1 | sed -n 's/^ *\(rlock run .*\)COMMAND$/\1 false/p')
               RLOCK_URL=local:$PWD/other sh -c "$line"; rlock inspect job | grep -c 'v1, attempt 2'
           }
           retry; mkdir etc/rlock; echo "url = 'local:$PWD/own'" > etc/rlock/config.toml; retry
           test -e other || echo untouched"#,
    );
    assert_eq!(out, "1\n1\nuntouched\n", "{err}");
}

#[test]
#[ignore = "needs root"]
fn records_that_will_not_last_still_count_and_are_warned_of() {
    let run = "./rlock run -k job true; for n in 1 2; do ./rlock run -k job --skip --once=a echo ran; done";
    let image = "mkdir low up work; mount -t tmpfs none up; mkdir up/a up/b
                 mount -t overlay -o lowerdir=low,upperdir=up/a,workdir=up/b none /var/lib";
    let private = "mkdir systemd-private-1; mount --bind systemd-private-1 /var/tmp; RLOCK_URL=local:/var/tmp/rlock";
    for (host, words) in [
        ("mount -o remount,ro /var/lib", "StateDirectory=rlock-root"),
        (image, "-v /var/lib/rlock-root:/var/lib/rlock-root"),
        (private, "which systemd empties"),
    ] {
        let (out, err) = on_host(&format!("{host}; {run}"));
        assert!(out == "ran\n" && err.lines().count() == 1 && err.contains(words), "{host}: {out}{err}");
    }
    for (fault, words) in [("chmod 775 /var/lib/rlock-root", "mode 775"), ("mount -o remount,ro /var/lib", "Read-only")]
    {
        let (out, _) = on_host(&format!("./rlock run -k job true; {fault}; ./rlock doctor"));
        assert!(out.contains(words) && out.contains("StateDirectory=rlock-root"), "{out}");
    }
    let (out, err) = on_host("mount -o remount,ro /var/lib; ./rlock run -k job --supersede=9 echo ran");
    assert!(out == "ran\n" && err.contains("the build number is recorded only in /run/rlock"), "{out}{err}");
}

#[test]
fn a_directory_that_docker_or_systemd_has_created_is_used_and_closed() {
    let fixture = Fixture::new();
    let root = fixture.store.path();
    fs::create_dir_all(&root).unwrap();
    // systemd sets the mode at each start.
    for _ in 0..2 {
        fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
        fixture.run("job", &["echo", "ran"]).done().is(0, "ran\n");
        assert_eq!(fs::metadata(&root).unwrap().permissions().mode() & 0o777, 0o700);
    }
}

#[test]
#[ignore = "needs root"]
fn the_state_directory_of_a_dynamic_user_is_used_but_no_other_link() {
    let (out, err) = on_host(
        "install -d /var/lib/private; install -d -o 54321 /var/lib/private/job /var/lib/v1
         ln -s private/job /var/lib/job; ln -s v1 /var/lib/current
         for name in job job/rlock current; do as_tom ./rlock run --url local:/var/lib/$name -k job true; echo $?; done",
    );
    assert!(out == "0\n0\n78\n" && err.contains("`current` is a symbolic link"), "{out}{err}");
}

#[test]
#[ignore = "needs root"]
fn a_hidden_boot_id_is_blamed_on_proc_subset() {
    let (out, err) = on_host("mount -t proc -o subset=pid none /proc; ./rlock run -k job true; echo $?");
    assert!(out == "78\n" && err.lines().count() == 1 && err.contains("set ProcSubset=all"), "{out}{err}");
}

#[test]
fn the_directory_of_another_program_keeps_its_mode() {
    for name in ["keys", "logs"] {
        let fixture = Fixture::new();
        let root = fixture.store.path();
        fs::create_dir_all(root.join(name)).unwrap();
        for directory in [&root, &root.join(name)] {
            fs::set_permissions(directory, fs::Permissions::from_mode(0o755)).unwrap();
        }
        fixture.run("job", &["echo", "ran"]).done().assert_only_message(78, "open to others");
        assert_eq!(fs::metadata(&root).unwrap().permissions().mode() & 0o777, 0o755);
    }
}

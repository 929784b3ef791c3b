//! The local store is the default, unless a fact shows that the user cannot want it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use kit::{Cmd, Directory, Fixture};
use nix::pty::openpty;

use crate::cli::support::sandbox::in_sandbox;

/// A run without a store, which ends before it would use the user's own directory, unless it is refused first.
fn unconfigured(variables: &[(&str, &str)]) -> Cmd {
    let run = kit::rlock(["run", "-k", "job", "--log-entries=0", "no-such-program"]);
    variables.iter().fold(run, |run, (name, value)| run.env(name, value))
}

#[test]
fn a_host_that_ends_with_its_ci_job_needs_a_store() {
    for fact in [("RUNNER_ENVIRONMENT", "github-hosted"), ("CI_DISPOSABLE_ENVIRONMENT", "true")] {
        unconfigured(&[fact]).done().assert_only_message(78, "no store is configured, and this host ends with its CI");
        kit::rlock(["status"]).env(fact.0, fact.1).done().code(78);
        unconfigured(&[fact, ("RLOCK_URL", "local:")]).done().code(127);
        kit::rlock(["doctor", "--acl=*"]).env(fact.0, fact.1).done().code(0);
    }
    unconfigured(&[("RUNNER_ENVIRONMENT", "self-hosted"), ("CI_DISPOSABLE_ENVIRONMENT", "false")]).done().code(127);
}

#[test]
fn a_container_with_redis_needs_a_store_unless_it_has_a_terminal() {
    let [pod, redis] = [("KUBERNETES_SERVICE_HOST", "10.0.0.1"), ("REDIS_URL", "redis://:hunter2@127.0.0.1:1")];
    unconfigured(&[pod, redis]).done().assert_only_message(78, "set RLOCK_URL=\"$REDIS_URL\"");
    unconfigured(&[pod]).done().code(127);
    unconfigured(&[pod, redis, ("RLOCK_URL", "local:")]).done().code(127);
    let terminal = openpty(None, None).unwrap();
    unconfigured(&[pod, redis]).stdin(terminal.slave).done().code(127);
}

#[test]
#[ignore = "needs root"]
fn redis_url_proves_something_only_in_a_container() {
    let (_, out, err) = in_sandbox(
        "mkdir -p host/run; for name in bin lib lib64 usr proc dev; do
           [ ! -e /$name ] || { mkdir host/$name; mount --rbind /$name host/$name; }; done; cp rlock host
         run() { REDIS_URL=redis://127.0.0.1:1 $(command -v chroot) host /rlock run -k job no-such-program; echo $?; }
         run; for mark in .dockerenv run/.containerenv; do touch host/$mark; run; rm host/$mark; done",
    );
    assert_eq!(out, "127\n78\n78\n", "{err}");
}

#[test]
#[ignore = "needs root and sudo"]
fn a_store_that_sudo_has_dropped_is_not_replaced() {
    let (_, out, err) = in_sandbox(
        "unset RLOCK_CONFIG; url=local:$PWD/locks; echo \"url = '$url'\" > config
         try() { env \"$1\" sudo $2 ./rlock force-release --yes job $3 > /dev/null; printf '%s ' $?; }
         try \"RLOCK_URL=$url\"; try RLOCK_CONFIG=config; try \"RLOCK_URL=$url\" 'timeout 1m'
         try A=b; try RLOCK_URL=local:; try RLOCK_CONFIG=/dev/null; try \"RLOCK_URL=$url\" '' --url=local:
         try \"RLOCK_URL=$url\" --preserve-env=RLOCK_URL",
    );
    assert_eq!(out, "78 78 78 0 0 0 0 0 ", "{err}");
    assert!(
        ["RLOCK_URL", "RLOCK_CONFIG"].iter().all(|name| err.contains(&format!("sudo has dropped {name};"))),
        "{err}"
    );
}

#[test]
fn a_blank_config_file_chooses_no_store() {
    let fixture = Fixture::<Directory>::new();
    let path = fixture.path("config");
    let config = ("RLOCK_CONFIG", path.to_str().unwrap());
    for blank in ["", "\n", " \r\n\t", "\u{feff}"] {
        fixture.write("config", blank);
        unconfigured(&[config]).done().assert_only_message(78, "config is empty");
        kit::rlock(["status", "--config", config.1]).done().assert_only_message(78, "config is empty");
        unconfigured(&[config, ("RLOCK_URL", "local:")]).done().code(127);
    }
    for text in ["# no settings yet\n", "url = 'local:'\n"] {
        fixture.write("config", text);
        unconfigured(&[config]).done().code(127);
    }
}

#[test]
#[ignore = "needs root and systemd"]
fn systemd_tmpfiles_removes_nothing_of_a_store() {
    let (_, out, err) = in_sandbox(
        "mount -t tmpfs none /var/tmp; install -d -m 2770 -g 54321 /var/tmp/group
         work() { for store in own group; do export RLOCK_URL=local:/var/tmp/$store
           ./rlock run -k job --once v1 echo ran; ./rlock run -k deploy --supersede=$1 echo deployed
           ./rlock acquire -n -k freeze --ttl 1h > /dev/null && echo frozen; done; }
         work 2; touch /var/tmp/witness; echo 'd /var/tmp 1777 root root 0' > age.conf
         systemd-tmpfiles --clean \"$PWD/age.conf\"; ls /var/tmp; work 1; ./rlock history --json job | grep -c '\"succeeded'",
    );
    assert_eq!(out, "ran\ndeployed\nfrozen\n".repeat(2) + "group\nown\n1\n", "{err}");
}

#[test]
fn a_record_of_an_earlier_release_gets_the_sticky_bit_when_it_is_read() {
    let fixture = Fixture::<Directory>::new();
    let url = format!("--url=local:{}", fixture.path("own").display());
    let record = fixture.path("own/once/job");
    for printed in ["\n", ""] {
        fixture.run("job", &[&url, "--once=v1", "echo"]).done().is(0, printed);
        assert_eq!(fs::metadata(&record).unwrap().permissions().mode() & 0o7777, 0o1600);
        fs::set_permissions(&record, fs::Permissions::from_mode(0o600)).unwrap();
    }
}

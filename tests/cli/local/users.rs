//! Ownership and default location of the directory.

use super::Fixture;
use crate::cli::support::sandbox::in_sandbox;

const NOTICE: &str = "rlock: no store is configured, so other hosts, containers and users are not locked out; ";

#[test]
#[ignore = "needs root"]
fn with_nothing_configured_it_locks_in_the_users_own_directory_and_says_so() {
    let script = "./rlock run -k job -- echo hi; HOME=/elsewhere as_tom ./rlock run -k job -- echo ho; \
                  stat -c '%a %U' /run/rlock tom/.local/state/rlock; find . -name elsewhere; \
                  RLOCK_URL=local: ./rlock run -k job -- echo silent; ./rlock run -q -k job -- true; \
                  ./rlock run --skip -k job -- true; ./rlock list";
    let (code, out, err) = in_sandbox(script);
    assert_eq!((code, out.as_str()), (0, "hi\nho\n700 root\n700 tom\nsilent\n"), "{err}");
    let lines: Vec<_> = err.lines().collect();
    // -q silences the lines about waiting, and nothing else.
    let [root, tom, quiet, skip, list] = lines[..] else { panic!("{err}") };
    assert_eq!([quiet, skip], [root, root]);
    assert!(list.starts_with("rlock: no store is configured, so rlock cannot see the locks of other hosts"), "{err}");
    for (line, directory) in [(root, "/run/rlock"), (tom, "/tom/.local/state/rlock")] {
        assert!(line.starts_with(NOTICE) && line.ends_with(&format!("(now: local:{directory})")), "{line}");
        assert!(line.contains("set RLOCK_URL") && line.contains(r#""local:" if that is enough"#), "{line}");
    }
}

#[test]
#[ignore = "needs root"]
fn the_variables_of_other_clients_are_mentioned_but_choose_no_store() {
    // With a terminal, since this host may be a container.
    let (code, out, err) =
        in_sandbox("REDIS_URL=redis://:hunter2@127.0.0.1:1 ./rlock run -k job -- echo hi < /dev/ptmx");
    assert_eq!((code, out.as_str(), err.lines().count()), (0, "hi\n", 1), "{err}");
    assert_eq!(err, format!("{NOTICE}to use your Redis, set RLOCK_URL=\"$REDIS_URL\" (now: local:/run/rlock)\n"));
    for (variable, url) in [("ETCDCTL_ENDPOINTS", "etcd:"), ("CONSUL_HTTP_ADDR", "consul:")] {
        let (code, _, err) = in_sandbox(&format!("{variable}=127.0.0.1:1 ./rlock run -k job -- true"));
        let hint = format!(", set RLOCK_URL={url} ");
        assert!(code == 0 && err.starts_with(NOTICE) && err.contains(&hint), "{err}");
    }
}

#[test]
#[ignore = "needs root and sudo"]
fn under_a_sudo_whose_variables_are_unknown_the_notice_says_how_to_keep_the_url() {
    let (_, out, err) = in_sandbox("RLOCK_URL=local:$PWD/own sudo -u tom ./rlock run -k job echo ran");
    assert_eq!(out, "ran\n", "{err}");
    let notice = err.lines().find(|line| line.starts_with("rlock: no store is configured")).expect(&err);
    assert!(notice.contains("sudo drops RLOCK_URL") && notice.contains("sudo --preserve-env=RLOCK_URL,"), "{err}");
    assert!(notice.contains("has no password") && !notice.contains("RLOCK_URL="), "{err}");
}

#[test]
#[ignore = "needs root"]
fn a_user_without_a_passwd_entry_is_offered_the_applications_redis() {
    let script = "REDIS_URL=redis://:hunter2@db1 setpriv --reuid=54999 --regid=54999 --clear-groups \
                  ./rlock run -k job -- echo WRONG < /dev/ptmx";
    let (code, out, err) = in_sandbox(script);
    assert_eq!((code, out.as_str(), err.lines().count()), (78, "", 1), "{err}");
    assert!(err.contains(r#"has no home; to use your Redis, set RLOCK_URL="$REDIS_URL""#), "{err}");
}

#[test]
#[ignore = "needs root"]
fn two_users_share_no_locks_and_cannot_use_each_others_directory() {
    let script = "export RLOCK_URL=local:; \
        ./rlock run -k job -- setpriv --reuid=54321 --regid=54321 --clear-groups ./rlock run -k job -n -- echo both; \
        as_tom ./rlock run --url local:/run/rlock -k job -- echo WRONG; echo $?; \
        ./rlock run --url local:$PWD/tom/.local/state/rlock -k job -- echo WRONG; echo $?; \
        as_tom ./rlock list; as_tom ./rlock inspect job; echo $?";
    let (_, out, err) = in_sandbox(script);
    assert_eq!(
        out,
        "both\n78\n78\njob\n  store   local:/tom/.local/state/rlock\n  free    in tom's directory /tom/.local/state/rlock\n1\n",
        "{err}"
    );
    let lines: Vec<_> = err.lines().collect();
    let [tom, root] = lines[..] else { panic!("{err}") };
    assert!(tom.starts_with("rlock: not run: local:/run/rlock: "), "{tom}");
    assert!(root.contains("tom, the owner, may write /tom "), "{root}");
}

#[test]
#[ignore = "needs root"]
fn a_user_without_a_home_gets_advice() {
    let script = "sed -i '/^tom/d' passwd; umount /etc/passwd; mount --bind passwd /etc/passwd; \
                  RLOCK_URL=local: as_tom ./rlock run -k job -- echo WRONG; echo $?; \
                  mkdir -m 700 own; chown 54321 own; RLOCK_URL=local:$PWD/own as_tom ./rlock run -k job -- echo hi";
    let (_, out, err) = in_sandbox(script);
    assert_eq!(out, "78\nhi\n", "{err}");
    assert!(
        err.starts_with("rlock: not run: local: user 54321 is in no password database")
            && err.contains("RLOCK_URL=local:/var/lib/rlock-54321"),
        "{err}"
    );
    assert_eq!(err.lines().count(), 1, "{err}");
}

#[test]
#[ignore = "needs root"]
fn a_user_whose_home_is_missing_or_empty_is_told_so_in_one_line() {
    for (home, words) in [("/nohome", "the home /nohome cannot be used"), ("", "user 54321 has no home")] {
        let script = format!(
            "sed -i 's#^tom:.*#tom:x:54321:54321::{home}:/bin/sh#' passwd; umount /etc/passwd; \
             mount --bind passwd /etc/passwd; as_tom ./rlock run -k job -- echo WRONG; echo $?; as_tom ./rlock list; echo $?"
        );
        let (_, out, err) = in_sandbox(&script);
        assert_eq!(out, "78\n78\n", "{err}");
        // Nothing is locked, so the notice about local locking must not appear.
        let is_advice = |line: &str| line.contains(words) && line.contains("RLOCK_URL=local:/var/lib/rlock-tom");
        assert!(err.lines().all(is_advice), "{err}");
        assert_eq!(err.lines().count(), 2, "{err}");
    }
}

#[test]
#[ignore = "needs root"]
fn a_user_with_an_unwritable_home_gets_advice() {
    for (home, why) in [("chown root tom", "Permission denied"), ("mount --bind -o ro tom tom", "Read-only")] {
        let script = format!(
            "{home}; RLOCK_URL=local: as_tom ./rlock run -k job -- echo WRONG 2> said; echo $?
             cat said >&2; $(sed 's/.*sudo //' said)
             as_tom env $(grep -o 'RLOCK_URL=[^ ]*' said) ./rlock run -k job --once=a -- echo hi"
        );
        let (_, out, err) = in_sandbox(&script);
        assert_eq!((out.as_str(), err.lines().count()), ("78\nhi\n", 1), "{err}");
        assert!(err.contains(why) && err.contains("StateDirectory=rlock-tom"), "{err}");
    }
}

#[test]
#[ignore = "needs root"]
fn a_link_or_foreign_directory_at_the_default_path_is_never_used() {
    let script = "mkdir -m 700 elsewhere; ln -s $PWD/elsewhere /run/rlock; ./rlock run -k job -- echo WRONG; echo $?; \
                  rm /run/rlock; mkdir -m 700 /run/rlock; chown 54321 /run/rlock; \
                  ./rlock run -k job -- echo WRONG; echo $?; ls elsewhere /run/rlock";
    let (_, out, err) = in_sandbox(script);
    assert_eq!(out, "78\n78\n/run/rlock:\n\nelsewhere:\n", "{err}");
    assert!(err.contains("`rlock` is a symbolic link") && err.contains("belongs to tom, not to root"), "{err}");
}

#[test]
fn a_path_may_contain_anything_but_must_be_absolute() {
    let fixture = Fixture::new();
    let at = fixture.dir.path().display();
    for (written, made) in
        [("a b", "a b"), ("c%20d", "c d"), ("e%25f", "e%f"), ("%C3%BC/g", "ü/g"), ("h;%24(i)'", "h;$(i)'")]
    {
        let url = format!("local:{at}/{written}");
        let run = |key: &str, args: &[&str]| fixture.run(key, args).env("RLOCK_URL", &url);
        run("job", &["--", "echo", "hi"]).done().is(0, "hi\n");
        assert!(fixture.path(made).join("keys/job").is_dir(), "{written}");
    }
    for wrong in ["local:locks", "local:./locks", "local:/", "local:/x/../y", "local:/%zz", "local://x/y", "local"] {
        fixture
            .rlock(["run", "--url", wrong, "-k", "job", "--", "touch", "ran"])
            .done()
            .assert_message(64, &["--url: the URL"]);
        fixture
            .run("job", &["--", "touch", "ran"])
            .env("RLOCK_URL", wrong)
            .done()
            .assert_message(78, &["RLOCK_URL: the URL"]);
    }
    fixture
        .rlock(["run", "--url", "local:locks", "-k", "job", "--", "true"])
        .done()
        .assert_message(64, &["the whole path, as in"]);
    assert!(!fixture.path("ran").exists());
}

/// rlock is killed, and tom may not kill the command. The keeper stays and holds the key until the command exits or the
/// lease expires.
#[test]
#[ignore = "needs root"]
fn a_keeper_that_cannot_kill_the_command_stays_until_the_lease_expires() {
    let script = "cp /usr/bin/setpriv /run/setuid; chmod 4755 /run/setuid; export RLOCK_URL=local:; \
        held() { as_tom ./rlock inspect job > seen; [ $? -eq 0 ]; }; \
        start() { setpriv --reuid=54321 --regid=54321 --clear-groups ./rlock run -k job --ttl $1 -- /run/setuid --reuid=0 --regid=0 --clear-groups \
            sh -c 'cat /proc/$PPID/status > keeper; exec sleep 100 > /dev/null 2>&1' & rlock=$!; \
            until grep -q lease-keeper keeper 2> /dev/null; do :; done; \
            keeper=$(sed -n 's/^Pid:[[:space:]]*//p' keeper); rm keeper; \
            until privileged=$(pgrep -x -P $keeper sleep); do :; done; kill -9 $rlock; wait $rlock; }; \
        start 60s; n=0; while [ $n -lt 100 ]; do held || echo WRONG: free; n=$((n + 1)); done; \
        kill -9 $privileged; while held; do :; done; echo free after the end of it; \
        start 2s; while held; do :; done; kill -0 $privileged && echo free after the end of the lease; \
        while [ -d /proc/$keeper ] && ! grep -q '^State:.Z' /proc/$keeper/status; do :; done; kill -9 $privileged";
    let (_, out, err) = in_sandbox(script);
    assert_eq!(out, "free after the end of it\nfree after the end of the lease\n", "{err}");
}

/// Likewise if rlock is alive and revoked: it exits, and its keeper holds the key until the lease expires.
#[test]
#[ignore = "needs root"]
fn a_revoked_lock_stays_held_while_an_unkillable_process_and_the_lease_last() {
    let script = "cp /usr/bin/setpriv /run/setuid; chmod 4755 /run/setuid; mkdir -m 777 free; export RLOCK_URL=local:; \
        held() { as_tom ./rlock inspect job > seen; [ $? -eq 0 ]; }; \
        setpriv --reuid=54321 --regid=54321 --clear-groups ./rlock run -k job --ttl 60s --kill-after 100ms -- \
            /run/setuid --reuid=0 --regid=0 --clear-groups sh -c 'echo $$ > free/privileged; exec sleep 100 > /dev/null 2>&1' & rlock=$!; \
        until [ -s free/privileged ]; do sleep 0.01; done; read privileged < free/privileged; \
        as_tom ./rlock force-release job --yes -w 100ms 2> /dev/null; echo $?; wait $rlock; echo $?; \
        n=0; while [ $n -lt 100 ]; do held || echo WRONG: free; n=$((n + 1)); done; \
        kill -9 $privileged; while held; do sleep 0.01; done; echo free";
    let (_, out, err) = in_sandbox(script);
    assert_eq!(out, "75\n79\nfree\n", "{err}");
    assert!(err.lines().any(|line| line.contains("cannot stop pid")), "{err}");
}

/// Only a missing file allows the local default; a link into an unmounted volume does not.
#[test]
#[ignore = "needs root"]
fn an_unreadable_configuration_is_an_error_and_removal_is_not_suggested() {
    let script = "cp -a /etc /run/etc; mount --bind /run/etc /etc; rm -rf /etc/rlock; unset RLOCK_CONFIG; \
        try() { rm -rf /etc/rlock; eval \"$1\"; ./rlock run -k job -- echo alone; echo $?; }; \
        try true; try 'mkdir /etc/rlock'; \
        for what in 'mkdir /etc/rlock; ln -s /mnt/gone/config.toml /etc/rlock/config.toml' 'ln -s /mnt/gone /etc/rlock' \
            'mkdir /etc/rlock; ln -s config.toml /etc/rlock/config.toml' 'mkdir -p /etc/rlock/config.toml' \
            ': > /etc/rlock' 'mkdir /etc/rlock; : > /etc/rlock/config.toml'; do try \"$what\"; done";
    let (_, out, err) = in_sandbox(script);
    assert_eq!(out, format!("alone\n0\nalone\n0\n{}", "78\n".repeat(6)), "{err}");
    let lines: Vec<_> = err.lines().collect();
    let [_, _, file, directory, .., empty] = lines[..] else { panic!("{err}") };
    assert!(lines.len() == 8 && !err.contains("remove"), "{err}");
    assert!(file.contains("/etc/rlock/config.toml is a link to /mnt/gone/config.toml, which does not exist"), "{file}");
    assert!(directory.contains("/etc/rlock is a link to /mnt/gone, which does not exist"), "{directory}");
    assert!(empty.contains("is empty"), "{empty}");
}

#[test]
#[ignore = "needs root"]
fn local_first_never_advises_another_store() {
    let run = "./rlock run --url unix://$PWD/none --local-first -k job true";
    for user in ["setpriv --reuid=54399", "chmod 777 tom; as_tom", "chmod 0 tom; chown 0 tom; as_tom"] {
        let (code, _, err) = in_sandbox(&format!("{user} {run}"));
        assert!(code == 78 && err.contains("omit --local-first") && !err.contains("RLOCK_URL"), "{user}: {err}");
    }
}

#[test]
#[ignore = "needs root"]
fn containers_with_nameless_users_share_a_volume() {
    let as_user = |uid| format!("unshare -p -f --mount-proc setpriv --reuid={uid} --regid={uid} --groups=4711 ./rlock");
    let script = format!(
        "install -d -m 2770 -o 0 -g 4711 locks; export RLOCK_URL=local:$PWD/locks; \
         {} run -k job -c 'echo held; while echo; do sleep 0.1; done' | {{ read x; {} run -n -k job true; }}",
        as_user(54398),
        as_user(54399)
    );
    let (code, _, err) = in_sandbox(&script);
    assert!(code == 75 && err.contains("held by uid 54398"), "{err}");
}

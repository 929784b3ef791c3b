//! `acquire`, `renew` and `release`.

use std::time::Duration;

use kit::{Done, promptly, until};
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::nested::adoption::outlasts_its_lease;
use crate::cli::program;
use crate::cli::support::job::Job;
use crate::cli::support::sandbox::ELSEWHERE;

/// Acquires `job` and returns the claim reference.
#[track_caller]
pub(crate) fn acquire(fixture: &kit::Fixture<impl kit::TestStore>, options: &[&str]) -> String {
    let done = fixture.rlock([&["acquire", "--ttl=30s", "-q", "-k", "job"], options].concat()).done().code(0);
    assert!(done.stderr.is_empty() && done.stdout.split_whitespace().count() == 1, "{done:?}");
    done.stdout.strip_suffix('\n').unwrap().to_owned()
}

fn release(fixture: &Fixture, claim: &str) -> Done {
    fixture.rlock(["release", claim]).done()
}

#[test]
fn a_key_is_held_from_acquire_to_release() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = acquire(&fixture, &[]);
    assert_eq!(claim, format!("{}@job", fixture.held("job").id));
    fixture.run("job", &["-n", "echo"]).done().assert_only_message(75, "`job`");
    fixture.rlock(["acquire", "--ttl=30s", "-k", "job", "-n"]).done().assert_only_message(75, "`job`");
    fixture
        .rlock(["acquire", "--ttl=30s", "-k", "a", "-k", "job", "-qw0.1", "-E9"])
        .done()
        .assert_only_message(9, "`job`");
    fixture
        .rlock(["acquire", "--ttl=30s", "-k", "job"])
        .env("RLOCK_CLAIM", &claim)
        .done()
        .assert_only_message(64, "`job`");
    assert_eq!(fixture.keys(), ["job"]);
    let next = fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).start();
    fixture.waiting("job", 1);
    release(&fixture, &claim).is(0, "");
    let next = next.done().code(0).stdout;
    // A second release is no error and leaves the new holder alone.
    release(&fixture, &claim).is(0, "");
    fixture.rlock(["renew", &claim]).done().assert_only_message(79, "`job`");
    assert_eq!(next, format!("{}@job\n", fixture.held("job").id));
    assert!(fixture.left("job") > Duration::from_secs(3_000));
    release(&fixture, next.trim_end()).is(0, "");
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn renew_uses_the_claims_ttl_and_never_shortens_the_lease() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = acquire(&fixture, &["--ttl=20s"]);
    let before = fixture.held("job");
    fixture.rlock(["renew", &claim]).done().is(0, "");
    let after = fixture.held("job");
    assert!(after.until_ms > before.until_ms && after.ttl_ms == 20_000 && !after.process, "{after:?}");
    for ttl in ["1h", "2s"] {
        fixture.rlock(["renew", &claim, "--ttl", ttl]).done().is(0, "");
        assert!(fixture.left("job") > Duration::from_secs(3_000));
    }
    release(&fixture, &claim).is(0, "");
}

#[test]
fn a_lapsed_claim_is_not_restored_and_its_release_is_79_if_another_got_the_key() {
    kit::needs!(Fixture::new().features().detached);
    let fixtures = [(); 3].map(|()| Fixture::new());
    let claims = fixtures.each_ref().map(|fixture| acquire(fixture, &["--ttl=2s"]));
    for (fixture, claim) in fixtures.iter().zip(&claims) {
        fixture.freed("job");
        fixture.rlock(["renew", claim]).done().assert_only_message(79, "`job`");
        assert!(!fixture.is_held("job"));
    }
    let [untouched, taken, taken_and_freed] = &fixtures;
    release(untouched, &claims[0]).code(0);
    let next = acquire(taken, &[]);
    release(taken, &claims[1]).assert_only_message(79, "`job`");
    taken.rlock(["renew", &next]).done().is(0, "");
    taken_and_freed.run("job", &["true"]).done().is(0, "");
    release(taken_and_freed, &claims[2]).assert_only_message(79, "`job`");
}

#[test]
fn every_format_carries_the_claim_the_key_and_the_token() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    for key in ["job", "-it's a,b@c %41 A$Bc; touch wrong ` \"\\ 鍵"] {
        let script = |line: &str| {
            let line = format!(r#"{line}; "$R" run -n --key="$0" printenv RLOCK_CLAIM RLOCK_KEY RLOCK_TOKEN"#);
            fixture.through("sh", &["-ec", &line, key]).done().code(0).stdout
        };
        let show = "printenv RLOCK_CLAIM RLOCK_KEY RLOCK_TOKEN";
        for import in [
            r#"eval "$("$R" acquire --ttl=30s --key="$0" --format sh)""#,
            r#""$R" acquire --ttl=30s --key="$0" --format env > env; while read -r line; do export "$line"; done < env"#,
        ] {
            let out = script(&format!("{import}; {show}"));
            let claim = out.lines().next().unwrap();
            assert_eq!(out, format!("{claim}\n{key}\n{}\n", fixture.held(key).token).repeat(2));
            release(&fixture, claim).is(0, "");
        }
        let json =
            fixture.rlock(["acquire", "--ttl=30s", &format!("--key={key}"), "--format=json"]).done().json().remove(0);
        assert!(json["v"] == 1 && json["key"] == key && json["token"] == fixture.held(key).token, "{json}");
        release(&fixture, json["claim"].as_str().unwrap()).is(0, "");
    }
    assert!(fixture.keys().is_empty() && !fixture.path("wrong").exists());
}

#[test]
fn claims_add_up_in_the_environment_and_one_argument_releases_them_all() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    kit::needs!(fixture.takes("-s"));
    let line = "eval \"$(\"$R\" acquire --ttl=30s -k b -k a --format sh)\"; echo \"$RLOCK_KEY\"; \
                eval \"$(\"$R\" acquire --ttl=30s -s -k c --format sh)\"; echo ${RLOCK_TOKEN-unset}; \
                \"$R\" run -n -s -k a -k b -k c -k d true; \"$R\" renew $RLOCK_CLAIM; \"$R\" release $RLOCK_CLAIM; \
                eval \"$(\"$R\" acquire --ttl=30s -k a --format sh)\"; \"$R\" renew $RLOCK_CLAIM; \"$R\" release $RLOCK_CLAIM";
    fixture.through("sh", &["-ec", line]).done().is(0, "a\nb\nunset\n");
    assert_eq!(fixture.keys(), [""; 0]);
    // Runners reject a file with a line that is not an assignment.
    let env = fixture.rlock(["acquire", "--ttl=30s", "-k", "a", "-k", "b", "--format=env"]).done().code(0).stdout;
    assert!(env.lines().all(|line| line.starts_with("RLOCK_") && line.contains('=')), "{env}");
}

#[test]
fn losing_one_key_of_a_set_fails_renew_but_release_frees_the_others() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claims = acquire(&fixture, &["-k", "a", "-k", "z"]);
    fixture.rlock(["force-release", "--yes", "-w", "5s", "job"]).done().code(0);
    fixture.rlock(["renew", &claims, "--ttl=1h"]).done().assert_only_message(79, "`job`");
    assert!(fixture.left("z") > Duration::from_secs(3_000));
    release(&fixture, &claims);
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn malformed_claim_references_are_refused_and_touch_nothing() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = acquire(&fixture, &[]);
    let id = fixture.held("job").id.to_string();
    release(&fixture, "").is(0, "");
    fixture.rlock(["renew", ""]).done().assert_message(64, &[]);
    let long = "k".repeat(513);
    let bad_keys = ["", "%00", "%FF", "%1B[2J", "a:rlock1:b", &long].map(|key| format!("{id}@{key}"));
    let partly = format!("{claim},job");
    for verb in ["renew", "release"] {
        fixture.rlock([verb]).env("RLOCK_CLAIM", &claim).done().assert_message(64, &[]);
        let malformed = ["job", "@job", "../../x@job", "\u{1b}[2J\n", &id, &claim[1..], &partly];
        for reference in malformed.into_iter().chain(bad_keys.iter().map(String::as_str)) {
            let done = fixture.rlock([verb, reference]).done();
            done.assert_message(64, &[]);
            assert!(!done.stderr.contains('\u{1b}'), "{done:?}");
        }
    }
    // Well-formed, but not this claim: neither it nor its claim file may suffer.
    release(&fixture, &format!("{:032}@job", 7)).assert_only_message(79, "`job`");
    release(&fixture, &format!("{id}@jo")).assert_only_message(64, "another key");
    release(&Fixture::new(), &claim).assert_only_message(78, "--url");
    fixture.run("job", &["-n", "true"]).env("RLOCK_CLAIM", &claim).done().is(0, "");
    release(&fixture, &format!("{claim},{claim}")).is(0, "");
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
fn a_signal_ends_a_waiting_acquire_and_leaves_nothing() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = acquire(&fixture, &[]);
    let waiter = || fixture.rlock(["acquire", "-k", "a", "-k", "job", "--ttl=1h"]);
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGUSR1] {
        let run = waiter().start();
        fixture.waiting("job", 1);
        run.signal(signal);
        assert_eq!(run.done().died(signal).stdout, "");
        assert!(fixture.inspect("job").queue.is_empty() && !fixture.is_held("a"), "{signal}");
    }
    let run = waiter().under(&["nohup"]).start();
    fixture.waiting("job", 1);
    for harmless in [Signal::SIGHUP, Signal::SIGWINCH, Signal::SIGCHLD, Signal::SIGCONT] {
        run.signal(harmless);
    }
    release(&fixture, &claim).is(0, "");
    release(&fixture, run.done().code(0).stdout.trim_end()).is(0, "");
}

#[test]
fn an_acquire_killed_in_the_queue_does_not_cost_its_ttl() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = acquire(&fixture, &[]);
    let killed = fixture.rlock(["acquire", "-k", "job", "--ttl=1h"]).start();
    fixture.waiting("job", 1);
    drop(killed);
    release(&fixture, &claim).is(0, "");
    promptly("the key is free", || !fixture.is_held("job"));
}

#[test]
fn a_claim_that_cannot_be_printed_is_released() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    fixture.fifo("pipe");
    for line in [
        r#""$R" acquire --ttl=30s -k job > /dev/full"#,
        r#"exec 3<> pipe 4> pipe 3<&-; "$R" acquire --ttl=30s -k job >&4"#,
    ] {
        let done = fixture.through("sh", &["-c", line]).done();
        assert!(!done.status.success() && !fixture.is_held("job"), "{line}: {done:?}");
    }
}

#[test]
fn the_claim_outlives_a_step_that_adopted_it_however_that_ends() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = acquire(&fixture, &["--ttl=1h"]);
    for line in ["true", "kill -KILL $PPID", "read -r _ _ _ up _ < /proc/$PPID/stat; kill -KILL $up", "false"] {
        let script = format!("echo $RLOCK_CLAIM; echo in > in; while test -e in; do sleep 0.02; done; {line}");
        let step = fixture.run("job", &["-nc", &script]).env("RLOCK_CLAIM", &claim).start();
        fixture.written("in");
        kit::note_claim_files(step.pid());
        std::fs::remove_file(fixture.path("in")).unwrap();
        let done = step.done();
        assert_eq!(done.stdout.trim_end(), claim);
        fixture.run("job", &["-n", "echo"]).done().assert_only_message(75, "`job`");
    }
    release(&fixture, &claim).is(0, "");
    assert!(!fixture.is_held("job"));
}

#[test]
fn release_waits_for_adopters() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let inner = Job::new(&fixture, "inner");
    let claim = acquire(&fixture, &["--ttl=6s"]);
    let adopter = inner.run("job", &[]).env("RLOCK_CLAIM", &claim).start();
    assert_eq!(inner.inside().claim, claim);
    let [interrupted, mut first, second] = [(); 3].map(|()| fixture.rlock(["release", &claim]).start());
    outlasts_its_lease(&fixture);
    interrupted.signal(Signal::SIGTERM);
    interrupted.done().died(Signal::SIGTERM);
    assert!(!first.is_over() && inner.is_running());
    inner.exit(0);
    for run in [adopter, first, second] {
        run.done().code(0);
    }
    assert!(!fixture.is_held("job"));
}

#[test]
fn a_release_that_may_not_wait_names_the_adopter_and_leaves_every_claim_intact() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let inner = Job::new(&fixture, "inner");
    let claims = acquire(&fixture, &["-ka", "--ttl=1h"]);
    let together = if fixture.takes("-s") { "-s" } else { "--permits=2" };
    let adopter = inner.run("job", &[together]).env("RLOCK_CLAIM", &claims).start();
    inner.inside();
    for option in ["-n", "-w0", "-w0.1"] {
        let done = fixture.rlock(["release", "-q", option, &claims]).done().code(75);
        let [job, a] = done.stderr.lines().collect::<Vec<_>>()[..] else { panic!("{done:?}") };
        assert!(job.contains("`job`: not released") && job.contains(&format!("pid {} (", adopter.pid())), "{job}");
        assert!(a.contains("`a`: not released"), "{a}");
    }
    fixture.run("a", &["-n", together, "-kjob", "true"]).env("RLOCK_CLAIM", &claims).done().is(0, "");
    fixture.rlock(["release", "-w", "soon", &claims]).done().assert_only_message(64, "--wait");
    fixture.rlock(["release", "-n", "-w1", &claims]).done().assert_only_message(64, "--wait");
    // The config file's `nonblock` is about taking keys.
    fixture.write("config", "nonblock = true");
    let waiting = ["--config=config", "-w1h"].map(|option| {
        let release =
            fixture.through("sh", &["-c", r#"exec "$R" release "$0" $1 2> stderr$0"#, option, &claims]).start();
        assert!(fixture.written(&format!("stderr{option}")).contains("waiting for the runs"));
        release
    });
    inner.exit(0);
    for run in waiting.into_iter().chain([adopter]) {
        run.done().code(0);
    }
    assert_eq!(fixture.keys(), [""; 0]);
    fixture.rlock(["release", "-n", &claims]).done().is(0, "");
}

#[test]
fn a_claim_of_another_store_does_not_keep_the_others_held() {
    let [fixture, other] = [(); 2].map(|()| Fixture::new());
    kit::needs!(fixture.features().detached);
    let claims = format!("{},{}", acquire(&other, &[]), acquire(&fixture, &[]));
    release(&fixture, &claims).assert_only_message(78, "--url");
    assert!(!fixture.is_held("job") && other.is_held("job"));
}

#[test]
fn patterns_match_characters() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("é", &["sleep", "100"]);
    for (pattern, count) in [("[à-ü]", 1), ("[^à-ü]", 0), ("*[^é]", 0), ("?", 1)] {
        assert_eq!(fixture.rlock(["list", "--json", pattern]).done().code(0).json().len(), count, "{pattern}");
    }
}

#[test]
fn a_release_under_a_running_command_is_refused() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let line = r#""$R" release $RLOCK_CLAIM; code=$?; "$R" ttl job > /dev/null && exit $code"#;
    let run = || fixture.run("job", &["-c", line]).env("R", program());
    run().done().assert_only_message(64, "`job`");
    let claim = acquire(&fixture, &[]);
    run().env("RLOCK_CLAIM", &claim).done().assert_only_message(64, "`job`");
    // A run of another key is no adopter.
    fixture.run("other", &[program(), "release", &claim]).env("RLOCK_CLAIM", &claim).done().is(0, "");
}

#[test]
#[ignore = "needs root"]
fn another_host_can_renew_and_release_but_not_under_an_adopter() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = acquire(&fixture, &[]);
    for verb in ["renew", "release", "release"] {
        fixture.rlock([verb, &claim]).under(&ELSEWHERE).done().is(0, "");
    }
    let claim = acquire(&fixture, &["-n"]);
    let inner = Job::new(&fixture, "inner");
    let _adopter = inner.run("job", &[]).env("RLOCK_CLAIM", &claim).start();
    inner.inside();
    fixture.rlock(["release", &claim]).under(&ELSEWHERE).done().assert_only_message(75, "`job`");
    assert!(fixture.is_held("job"));
}

#[test]
#[ignore = "needs root and Redis"]
fn an_adopted_claim_is_released_after_a_reboot_of_its_own_host_only() {
    let fixture = kit::Fixture::single();
    let on = |host: &str, line: &str| {
        let script = r#"hostname $1; mount -t tmpfs none /etc; echo $2 | tr -d - > /etc/machine-id
            mount -t tmpfs none /sys/class/net; mkdir -p /sys/class/net/eth0/device; echo $3 > /sys/class/net/eth0/address
            test $3 != - || rmdir /sys/class/net/eth0/device
            echo $4 > /etc/boot; mount --bind /etc/boot /proc/sys/kernel/random/boot_id; shift 4; exec "$@""#;
        let wrapper = ["unshare", "--mount", "--uts", "sh", "-ec", script, "sh"].into_iter().chain(host.split(' '));
        fixture.rlock(line.split(' ')).under(&wrapper.collect::<Vec<_>>())
    };
    let adopted = |host| {
        let claim = on(host, "acquire -k job --ttl=1h").done().code(0).stdout.trim().to_owned();
        on(host, "run -k job true").env("RLOCK_CLAIM", &claim).done().is(0, "");
        format!("release {claim}")
    };
    let release = adopted("ci1 machine1 card1 boot1");
    on("ci1 machine1 card1 boot1", &release).under(&ELSEWHERE).done().code(75);
    for other in ["ci2 machine1 card1 boot2", "ci1 machine2 card1 boot2", "ci1 machine1 card2 boot2"] {
        on(other, &release).done().assert_only_message(75, "may still be running");
    }
    on("ci1 machine1 card1 boot2", &release).done().is(0, "");
    assert!(!fixture.is_held("job"));
    // Without a machine id or a card, these may be containers of one image on two hosts.
    for (first, second) in [("ci1 - card1 boot1", "ci1 - card1 boot2"), ("ci1 image - boot1", "ci1 image - boot2")] {
        on(second, &adopted(first)).done().code(75);
        fixture.rlock(["force-release", "--now", "--yes", "job"]).done().code(0);
    }
}

#[test]
fn force_release_of_an_adopted_claim_stops_the_command_before_the_key_passes() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let [inner, stranger] = ["inner", "stranger"].map(|name| Job::new(&fixture, name));
    let claim = acquire(&fixture, &["--ttl=6s"]);
    let adopter = fixture.run("job", &["-c", "trap '' TERM; sh inner"]).env("RLOCK_CLAIM", &claim).start();
    assert_eq!(inner.inside().claim, claim);
    let _next = fixture.waiter("job", 1, &["sh", "stranger"]);
    let force = fixture.rlock(["force-release", "--yes", "job"]).start();
    adopter.done().assert_message(79, &["force-release"]);
    fixture.rlock(["renew", &claim]).done().assert_only_message(79, "`job`");
    // Without a queue, the next run could rightly win the free key with a claim of its own.
    if !fixture.features().ordered {
        stranger.inside();
    }
    let late = fixture.run("job", &["-n", "echo"]).env("RLOCK_CLAIM", &claim).done();
    assert!(!late.status.success() && late.stdout.is_empty(), "{late:?}");
    until("the key passes", || stranger.has_started());
    force.done().code(0);
}

#[test]
fn force_release_need_not_wait_for_the_lease_once_the_adopters_have_ended() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let claim = acquire(&fixture, &["--ttl=1h"]);
    fixture.run("job", &["true"]).env("RLOCK_CLAIM", &claim).done().is(0, "");
    fixture.rlock(["force-release", "--yes", "-w10", "job"]).done().code(0);
    assert!(!fixture.is_held("job"));
}

#[test]
fn a_released_claim_is_not_carried_into_the_next_acquire() {
    kit::needs!(Fixture::new().features().detached);
    let take = r#"eval "$("$R" acquire --ttl=30s -k job --format sh)""#;
    let line =
        format!(r#"{take}; "$R" release $RLOCK_CLAIM; {take}; "$R" renew $RLOCK_CLAIM && "$R" release $RLOCK_CLAIM"#);
    Fixture::new().through("sh", &["-c", &line]).done().is(0, "");
}

#[test]
fn acquire_never_prints_a_set_whose_first_key_was_taken_away_during_the_wait() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let first = acquire(&fixture, &[]);
    let waiting = fixture.rlock(["acquire", "-q", "-ka", "-kjob", "--ttl=1h"]).start();
    fixture.waiting("job", 1);
    fixture.rlock(["force-release", "--yes", "a"]).done().code(0);
    release(&fixture, &first).is(0, "");
    let done = waiting.done().code(79);
    assert!(done.stdout.is_empty() && fixture.keys().is_empty(), "{done:?}");
}

#[test]
fn an_expired_permit_was_overtaken_only_if_no_permit_is_left() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    kit::needs!(fixture.has_permits());
    let [one, two] = [(); 2].map(|()| acquire(&fixture, &["--permits=2", "--ttl=2s"]));
    fixture.freed("job");
    // Consul shows that the key was granted since, but not to how many.
    let with_a_permit_left = if fixture.url().starts_with("consul") { 79 } else { 0 };
    for (claim, code) in [(one, with_a_permit_left), (two, 79)] {
        acquire(&fixture, &["--permits=2"]);
        release(&fixture, &claim).assert_only_message(code, "`job`");
    }
}

#[test]
fn a_step_does_not_go_on_once_its_claim_has_ended() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let expired = acquire(&fixture, &["--ttl=2s"]);
    fixture.freed("job");
    let removed = acquire(&fixture, &[]);
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);

    for claim in [expired, removed] {
        let step = |options: &[&str]| {
            fixture.run("job", &[options, &["echo", "ran"]].concat()).env("RLOCK_CLAIM", &claim).done()
        };
        for options in [&[][..], &["--skip"], &["-s", "-k", "a"], &["--once=v1"]] {
            if options.contains(&"-s") && !fixture.takes("-s") {
                continue;
            }
            step(options).assert_only_message(79, "`job`: the lease is lost: the claim in RLOCK_CLAIM has ended");
        }
        let hold = r#"exec 9< /dev/null; "$R" hold -k job 9 && echo ran"#;
        fixture.through("sh", &["-c", hold]).env("RLOCK_CLAIM", &claim).done().assert_only_message(79, "has ended");
        assert!(!fixture.is_held("job") && !fixture.is_held("a"));
        let log = fixture.rlock(["history", "job"]).done().code(0).stdout;
        assert!(log.lines().any(|line| line.contains("(echo, ") && line.contains("no longer had it")), "{log}");

        // The script may still take a new lock on purpose.
        step(&["--no-reenter"]).is(0, "ran\n");
        step(&["--url", &kit::Fixture::<kit::Directory>::new().url()]).is(0, "ran\n");
        let both = fixture.rlock(["acquire", "--ttl=1m", "-k", "job", "--format=env"]).env("RLOCK_CLAIM", &claim);
        let both = both.done().code(0).stdout;
        let both = both.lines().find_map(|line| line.strip_prefix("RLOCK_CLAIM=")).unwrap();
        fixture.run("job", &["echo", "ran"]).env("RLOCK_CLAIM", both).done().is(0, "ran\n");
        release(&fixture, both);
        step(&[]).is(0, "ran\n");
    }
}

#[test]
fn maintenance_that_outlasts_its_freeze_fails_and_raises_an_alarm() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    fixture.run("job", &["true"]).done().is(0, "");
    let script = r#"eval "$("$R" freeze -q job --for 2s --format sh)"
        while "$R" ttl job > /dev/null; do sleep 0.1; done; "$R" run -k job echo ran"#;
    fixture.through("sh", &["-c", script]).done().assert_only_message(79, "pass --no-reenter");
    assert!(fixture.rlock(["status", "job"]).done().code(1).stdout.contains("failing"));
}

kit::core_tests![
    a_step_does_not_go_on_once_its_claim_has_ended,
    a_key_is_held_from_acquire_to_release,
    claims_add_up_in_the_environment_and_one_argument_releases_them_all,
    renew_uses_the_claims_ttl_and_never_shortens_the_lease
];

#[test]
fn a_lock_that_would_lapse_unasked_is_refused() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    fixture.write("config", "ttl = '1h'");
    for (name, value) in [("NAME", ""), ("RLOCK_CONFIG", "config"), ("CI", "true"), ("GITHUB_ACTIONS", "true")] {
        let done = fixture.rlock(["acquire", "-k", "job"]).env(name, value).done();
        done.assert_only_message(64, "acquire needs --ttl");
        assert!(!fixture.is_held("job"));
    }
}

#[test]
fn success_without_the_lock_is_refused() {
    let fixture = Fixture::new();
    fixture.write("config", "conflict-exit-code = 0");
    let shell = |line: &str| fixture.through("sh", &["-c", &format!(r#"exec 9< /dev/null; "$R" {line}; exit"#)]).done();
    let lines = ["hold -n -k job 9", "acquire -n -k job --ttl 1m"];
    for line in lines {
        shell(&format!("{line} -E 0")).assert_only_message(64, "cannot take -E 0");
    }
    let _holder = fixture.holder("job", &["sleep", "600"]);
    for line in lines.into_iter().take(1 + usize::from(fixture.features().detached)) {
        shell(&format!("{line} -E 0")).assert_only_message(64, "cannot take -E 0");
        shell(&format!("{line} --config config")).code(75);
    }
}

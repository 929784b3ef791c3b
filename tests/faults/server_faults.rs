use std::thread::sleep;
use std::time::Duration;

use kit::{EXITS_ON_TERM, Server, until, within};
use nix::sys::signal::Signal;
use rlock::clock::BootInstant;
use serde_json::Value;

use crate::faults::{Fixture, assert_gave_up, await_renewal};

/// Injects a fault while one run holds for 5 s and another waits; neither may notice.
fn is_not_noticed(mut fixture: Fixture, what: &str, meanwhile: impl FnOnce(&mut Fixture)) {
    let began = BootInstant::now();
    let holder =
        fixture.run("job", &["--ttl", "9s", "--report", "report", "--", "sh", "-c", "echo in > in; sleep 5"]).start();
    fixture.written("in");
    // The warning of a slow store needs a slow grant, which comes before the fault.
    let was_slow = rlock::timing::is_short_for(Duration::from_secs(9), BootInstant::now().since(began));
    let token = token(&fixture.value("job"));
    let waiter = fixture.waiter("job", 1, &["-q", "--", "sh", "-c", "echo $RLOCK_TOKEN > next"]);
    meanwhile(&mut fixture);
    for done in [holder.done(), waiter.done()] {
        let is_about_speed = |line: &str| was_slow && line.contains("is short for a store");
        assert!(done.status.success() && done.stderr.lines().all(is_about_speed), "{what}: {done:?}");
    }
    assert!(fixture.written("next").parse::<u64>().unwrap() > token, "{what}");
    let report = fixture.report();
    assert_eq!((&report["outcome"], &report["why"]), (&"ran".into(), &Value::Null), "{what}: {report}");
    let left: Vec<String> = fixture.redis(&["KEYS", "job:rlock1:[qwh]*"]);
    assert_eq!((fixture.redis::<bool>(&["EXISTS", "job"]), left), (false, vec![]), "{what}");
}

fn token(value: &str) -> u64 {
    serde_json::from_str::<Value>(value).unwrap()["token"].as_u64().unwrap()
}

#[test]
#[ignore = "needs Redis"]
fn brief_server_faults_go_unnoticed() {
    std::thread::scope(|scope| {
        let case = |what, config: &'static [&str], fault: fn(&mut Fixture)| {
            scope.spawn(move || is_not_noticed(Fixture::on(Server::with(config)), what, fault));
        };
        case("all connections are closed repeatedly", &[], |fixture| {
            for _ in 0..60 {
                fixture.redis::<()>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
                sleep(Duration::from_millis(50));
            }
        });
        case("the script is flushed repeatedly", &[], |fixture| {
            for _ in 0..300 {
                fixture.redis::<()>(&["SCRIPT", "FLUSH"]);
                sleep(Duration::from_millis(10));
            }
        });
        case("out of memory", &[], |fixture| fixture.redis(&["CONFIG", "SET", "maxmemory", "1"]));
        case("clients are paused", &[], |fixture| fixture.redis(&["CLIENT", "PAUSE", "2500"]));
        case("a slow script", &["lua-time-limit 20"], |fixture| {
            let slow = "local t = redis.call('TIME')[1] + 3; while tonumber(redis.call('TIME')[1]) < t do end";
            fixture.redis::<Option<String>>(&["EVAL", slow, "0"]);
        });
        case("a replica for a while", &[], |fixture| {
            fixture.redis::<()>(&["REPLICAOF", "127.0.0.1", &kit::free_port().to_string()]);
            sleep(Duration::from_millis(2_500));
            fixture.redis::<()>(&["REPLICAOF", "NO", "ONE"]);
        });
        case("killed and restarted with its data", &["appendonly yes", "appendfsync always"], Fixture::restart);
    });
}

/// Waits until the server has refused another login or command, with this word in its log.
fn await_refusal(fixture: &Fixture, word: &str) {
    fixture.redis::<()>(&["ACL", "LOG", "RESET"]);
    until("the holder is refused", || format!("{:?}", fixture.redis::<redis::Value>(&["ACL", "LOG"])).contains(word));
}

#[test]
#[ignore = "needs Redis"]
fn a_briefly_revoked_permission_goes_unnoticed() {
    let fixture = Fixture::new();
    fixture.redis::<()>(&["ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all"]);
    fixture.secret("pw", "pw");
    let url = format!("redis://app@127.0.0.1:{}", fixture.server().port());
    let login = ["--url", &url, "--password-file", "pw"];
    fixture.fifo("go");
    let args = ["run", "-k", "job", "--ttl", "12s", "--", "sh", "-c", "echo in > in; read x < go"];
    let holder = fixture.rlock(login.iter().chain(&args)).start();
    fixture.written("in");
    fixture.redis::<()>(&["ACL", "SETUSER", "app", "-evalsha", "-eval", "-blpop"]);
    fixture
        .rlock(login.iter().chain(&["run", "-k", "job", "-n", "--", "true"]))
        .done()
        .assert_message(77, &["app", "ACL SETUSER"]);
    await_refusal(&fixture, "evalsha");
    fixture.redis::<()>(&["ACL", "SETUSER", "app", "+@all"]);
    await_renewal(&fixture);
    fixture.go();
    holder.done().is(0, "");
    assert!(!fixture.redis::<bool>(&["EXISTS", "job"]));
}

#[test]
#[ignore = "needs Redis"]
fn a_new_password_is_read_from_the_file_while_the_lock_is_held() {
    let fixture = Fixture::new();
    fixture.redis::<()>(&["CONFIG", "SET", "requirepass", "old"]);
    fixture.secret("pw", "old\n");
    let args = ["--password-file", "pw", "run", "-k", "job", "--ttl", "12s", "--"];
    fixture.fifo("go");
    let holder = fixture.rlock(args.iter().chain(&["sh", "-c", "echo in > in; read x < go"])).start();
    fixture.written("in");
    fixture.redis::<()>(&["CONFIG", "SET", "requirepass", "new"]);
    fixture.redis::<()>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    fixture.rlock(args.iter().chain(&["true"])).done().assert_message(77, &["refuses the login", "password file"]);
    await_refusal(&fixture, "auth");
    fixture.secret("pw", "new\n");
    await_renewal(&fixture);
    fixture.go();
    holder.done().is(0, "");
    assert!(!fixture.redis::<bool>(&["EXISTS", "job"]));
}

/// The run must end within `slack` of its lease.
fn a_demoted_server_ends_the_run(slack: Duration) {
    let fixture = Fixture::new();
    let holder = fixture.run("job", &["--ttl", "9s", "--", "sh", "-c", EXITS_ON_TERM]).start();
    fixture.written("pid");
    let lease = Duration::from_millis(fixture.redis(&["PTTL", "job"]));
    let demoted = BootInstant::now();
    fixture.redis::<()>(&["REPLICAOF", "127.0.0.1", &kit::free_port().to_string()]);
    holder.done().after_a_warning().assert_own_message(79, &["`job`", "READONLY"]);
    assert!(BootInstant::now().since(demoted) < lease + slack);
    let refused = fixture.run("job", &["-n", "--store-timeout", "1s", "--", "true"]).done();
    assert_gave_up(refused, &["READONLY", "server"]);
}

#[test]
#[ignore = "slow: takes 11 s"]
fn a_demoted_server_ends_the_command_and_says_why() {
    a_demoted_server_ends_the_run(Duration::from_secs(10));
}

#[test]
#[ignore = "long: needs an idle machine"]
fn long_a_demoted_server_ends_the_run_within_a_second_of_its_lease() {
    a_demoted_server_ends_the_run(Duration::from_secs(1));
}

#[test]
#[ignore = "needs Redis"]
fn a_holder_restores_its_claim_at_once_after_an_empty_restart() {
    let mut fixture = Fixture::new();
    let holder = fixture.run("job", &["--ttl", "10m", "--", "sh", "-c", EXITS_ON_TERM]).start();
    fixture.written("pid");
    let token_before = token(&fixture.value("job"));
    fixture.restart();
    let value = within(Duration::from_secs(15), || fixture.redis::<Option<String>>(&["GET", "job"]));
    assert_eq!(value.map(|value| token(&value)), Some(token_before), "the next renewal is due after 200 s");
    holder.signal(Signal::SIGTERM);
    // Without a grace nothing proves that the key stayed free.
    holder.done().assert_only_message(0, "another run may have held it meanwhile");
}

#[test]
#[ignore = "needs Redis"]
fn a_server_that_came_back_with_another_holder_stops_the_command_at_once() {
    let mut fixture = Fixture::new();
    let holder = fixture.run("job", &["--ttl", "10m", "--", "sh", "-c", EXITS_ON_TERM]).start();
    fixture.written("pid");
    fixture.server_mut().stop();
    fixture.restart();
    // The first writer after the restart gets the key; usually that is the test.
    let taken: Option<String> = fixture.redis(&["SET", "job", "theirs", "NX"]);
    if taken.is_none() {
        fixture.redis::<()>(&["SET", "job", "theirs"]);
        fixture.redis::<()>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
    }
    let lost = BootInstant::now();
    holder.done().assert_own_message(79, &["`job`", "the key is now"]);
    assert!(BootInstant::now().since(lost) < Duration::from_secs(15), "the next renewal is due after 200 s");
    assert_eq!(fixture.redis::<String>(&["GET", "job"]), "theirs");
}

#[test]
#[ignore = "needs Redis"]
fn force_release_now_is_noticed_at_once() {
    let fixture = Fixture::new();
    let holder = fixture.run("job", &["--ttl", "10m", "--", "sh", "-c", EXITS_ON_TERM]).start();
    fixture.written("pid");
    let asked = BootInstant::now();
    fixture
        .rlock(["force-release", "job", "--yes", "--now"])
        .done()
        .assert_message(0, &["was held by", "two commands may run"]);
    holder.done().assert_own_message(79, &["`job`"]);
    assert!(BootInstant::now().since(asked) < Duration::from_secs(15), "the next renewal is due after 200 s");
    assert!(!fixture.redis::<bool>(&["EXISTS", "job"]));
}

#[test]
#[ignore = "needs Redis"]
fn a_side_key_of_the_wrong_type_is_named() {
    for side in ["queue", "gone", "token"] {
        let fixture = Fixture::new();
        fixture.redis::<()>(&["RPUSH", &format!("job:rlock1:{side}:{{job}}"), "x"]);
        fixture.run("job", &["--", "touch", "ran"]).done().assert_message(78, &["job:rlock1:", "WRONGTYPE", "remove"]);
        assert!(!fixture.redis::<bool>(&["EXISTS", "job"]) && !fixture.path("ran").exists());
    }
}

/// Losing any single side key costs at most the order of the waiters, or one ttl of waiting.
#[test]
#[ignore = "needs Redis"]
fn every_side_key_may_be_lost() {
    std::thread::scope(|scope| {
        for side in ["queue", "waiters", "holders", "token", "gone", "log"] {
            scope.spawn(move || {
                let fixture = Fixture::new();
                let line =
                    r#"exec 9>>judge; flock -n 9 || echo overlap >> bad; echo $RLOCK_TOKEN >> tokens; eval "$1""#;
                let args = |work| ["-q", "--ttl", "6s", "--", "sh", "-c", line, "sh", work];
                fixture.fifo("go");
                let holder = fixture.holder("job", &args("read x < go"));
                let waiters = [1, 2, 3].map(|at| fixture.waiter("job", at, &args("sleep 0.2")));
                // The losses span a renewal and the first hand-overs.
                for round in 0..12 {
                    if round == 10 {
                        fixture.go();
                    }
                    fixture.redis::<()>(&["DEL", &format!("job:rlock1:{side}:{{job}}")]);
                    sleep(Duration::from_millis(250));
                }
                for run in waiters.into_iter().chain([holder]) {
                    let done = run.done().code(0);
                    // A release whose tombstone is lost looks like a lost lock.
                    let is_excused = |line: &str| side == "gone" && line.contains("has lost the lock `job`");
                    let is_about_speed = |line: &str| line.contains("is short for a store");
                    assert!(
                        done.stderr.lines().all(|line| is_excused(line) || is_about_speed(line)),
                        "{side}: {done:?}"
                    );
                }
                assert!(!fixture.path("bad").exists(), "{side}");
                let tokens: Vec<u64> = fixture.lines("tokens").iter().map(|line| line.parse().unwrap()).collect();
                assert!(tokens.len() == 4 && tokens.windows(2).all(|pair| pair[0] < pair[1]), "{side}: {tokens:?}");
                assert!(!fixture.redis::<bool>(&["EXISTS", "job"]));
            });
        }
    });
}

//! The morning after: what `status`, `inspect`, `history` and `doctor` say about an incident.

use std::thread::sleep;
use std::time::Duration;

use kit::{Clocks, Fate, Proxy, Redis, Running, Server, Tls, Way, until};
use nix::sys::signal::Signal;
use serde_json::Value;

type Fixture = kit::Fixture<Redis>;

/// Stages an incident on the key `job`, and returns a run that must go on meanwhile.
type Stage = fn(&Fixture) -> Option<Running>;

const CUT_OFF: &str =
    "(its rlock was killed, stopped or cut off; the lease ended at  … ; see rlock's stderr on that host)";
const UNRELEASED: &str = "(not released in time; the lease ended at ";
const DELETED: &str = "(it expired before a release, or the store lost it)";
const NO_ANSWER: &str = "(the store did not answer";
const TOO_LATE: &str = "(renewals failed, or were answered too late)";
const SUSPENDED: &str = "rlock was probably suspended";
const TAKEN: &str = "(somebody else had the key)";

/// For each incident: what `status`, `inspect` and `history` must say. ` … ` stands for any text, and HOST for the host.
const INCIDENTS: &[(Stage, [&str; 3])] = &[
    (host_dies, ["lost the lock on HOST ( … the lease ended at ", CUT_OFF, CUT_OFF]),
    (claim_expires, [UNRELEASED, UNRELEASED, UNRELEASED]),
    (claim_is_deleted, [DELETED, DELETED, DELETED]),
    (waiter_is_removed, ["running", "held by", "force-released, by … force-released, exit 75"]),
    (rlock_is_killed, ["rlock was killed on HOST", "rlock was killed on HOST", "rlock was killed"]),
    (store_is_silent, ["not run on HOST (the store did not answer", NO_ANSWER, "not run (the store did not answer"]),
    (renewals_fail, [TOO_LATE, TOO_LATE, TOO_LATE]),
    (rlock_is_suspended, [SUSPENDED, SUSPENDED, SUSPENDED]),
    (key_is_overwritten, [TAKEN, TAKEN, TAKEN]),
    (
        is_forced,
        ["force-released on HOST by ", "force-released on HOST by ", "force-released, by … force-released, exit 79"],
    ),
    (wait_runs_out, ["gave up waiting on HOST", "gave up waiting on HOST", "gave up waiting, exit 75\n"]),
    (runs_too_long, ["exceeded --max-runtime on", "exceeded --max-runtime on", "exceeded --max-runtime, exit 124"]),
    (
        data_is_flushed,
        ["running", "held by", "restored … got the lock back after its lease had expired or the store had"],
    ),
    (command_hangs, ["running … ; at least 2 runs were skipped since", "held by", "busy … busy"]),
];

fn holder(fixture: &Fixture, options: &[&str]) -> Running {
    fixture.holder("job", &[options, &["--", "sleep", "600"]].concat())
}

fn redis(fixture: &Fixture, line: &str) {
    fixture.redis::<redis::Value>(&line.split(' ').collect::<Vec<_>>());
}

fn output(fixture: &Fixture, line: &str) -> String {
    fixture.rlock(line.split(' ')).done().stdout
}

/// Lets the store notice an expiry, without a success that would resolve it.
fn next_operation(fixture: &Fixture) {
    let claim = fixture.rlock(["acquire", "--ttl=30s", "-q", "-k", "job"]).done().code(0).stdout;
    fixture.rlock(["release", claim.trim()]).done().code(0);
}

fn host_dies(fixture: &Fixture) -> Option<Running> {
    holder(fixture, &["--ttl=2s"]).crash();
    fixture.freed("job");
    next_operation(fixture);
    None
}

fn claim_expires(fixture: &Fixture) -> Option<Running> {
    fixture.rlock(["acquire", "-q", "-k", "job", "--ttl=2s"]).done().code(0);
    fixture.freed("job");
    None
}

fn claim_is_deleted(fixture: &Fixture) -> Option<Running> {
    let claim = fixture.rlock(["acquire", "-q", "-k", "job", "--ttl=10m"]).done().code(0).stdout;
    redis(fixture, "DEL job");
    fixture.rlock(["release", claim.trim()]).done();
    None
}

#[expect(clippy::unnecessary_wraps, reason = "a `Stage`")]
fn waiter_is_removed(fixture: &Fixture) -> Option<Running> {
    let run = holder(fixture, &[]);
    let waiter = fixture.waiter("job", 1, &["true"]);
    let key = fixture.rlock(["inspect", "--json", "job"]).done().json().remove(0);
    fixture.rlock(["force-release", "-y", "--claim", key["queue"][0]["claim"].as_str().unwrap(), "job"]).done().code(0);
    waiter.done().code(75);
    Some(run)
}

fn rlock_is_killed(fixture: &Fixture) -> Option<Running> {
    let run = fixture.holder("job", &["-c", "echo > started; sleep 600"]);
    fixture.written("started");
    run.signal(Signal::SIGKILL);
    fixture.freed("job");
    None
}

fn store_is_silent(fixture: &Fixture) -> Option<Running> {
    let is_acquire = |request: &[u8]| String::from_utf8_lossy(request).contains("\r\nask\r\n");
    let proxy =
        Proxy::on_requests(fixture.server().port(), move |_, it| if is_acquire(it) { Fate::Drop } else { Fate::Pass });
    // A run that has given up spends only a second on its log entry.
    Clocks::new().slow(fixture.run("job", &["--url", &proxy.url(), "--store-timeout=100ms", "true"])).done().code(69);
    None
}

fn renewals_fail(fixture: &Fixture) -> Option<Running> {
    let is_renewal = |request: &[u8]| String::from_utf8_lossy(request).contains("\r\nrenew\r\n");
    let proxy =
        Proxy::on_requests(fixture.server().port(), move |_, it| if is_renewal(it) { Fate::Close } else { Fate::Pass });
    holder(fixture, &["--url", &proxy.url(), "--ttl=3s"]).done().code(79);
    None
}

fn rlock_is_suspended(fixture: &Fixture) -> Option<Running> {
    let run = fixture.holder("job", &["--ttl=2s", "-c", "echo > started; sleep 600"]);
    fixture.written("started");
    run.signal(Signal::SIGSTOP);
    fixture.freed("job");
    next_operation(fixture);
    run.signal(Signal::SIGCONT);
    run.done().code(79);
    None
}

fn key_is_overwritten(fixture: &Fixture) -> Option<Running> {
    let run = holder(fixture, &["--ttl=6s"]);
    redis(fixture, "SET job other");
    run.done().code(79);
    redis(fixture, "DEL job");
    None
}

fn is_forced(fixture: &Fixture) -> Option<Running> {
    let run = holder(fixture, &["--ttl=6s"]);
    fixture.rlock(["force-release", "-y", "job"]).done().code(0);
    run.done().code(79);
    None
}

fn wait_runs_out(fixture: &Fixture) -> Option<Running> {
    let claim = fixture.rlock(["acquire", "--ttl=30s", "-q", "-k", "job"]).done().code(0).stdout;
    Clocks::new().slow(fixture.run("job", &["-w", "10ms", "true"])).done().code(75);
    fixture.rlock(["release", claim.trim()]).done().code(0);
    None
}

fn runs_too_long(fixture: &Fixture) -> Option<Running> {
    fixture.run("job", &["--max-runtime=1s", "sleep", "600"]).done().code(124);
    None
}

#[expect(clippy::unnecessary_wraps, reason = "a `Stage`")]
fn data_is_flushed(fixture: &Fixture) -> Option<Running> {
    let run = holder(fixture, &["--ttl=6s"]);
    redis(fixture, "FLUSHALL");
    fixture.held("job");
    Some(run)
}

#[expect(clippy::unnecessary_wraps, reason = "a `Stage`")]
fn command_hangs(fixture: &Fixture) -> Option<Running> {
    let run = holder(fixture, &[]);
    sleep(Duration::from_millis(200));
    for _ in 0..2 {
        fixture.run("job", &["--skip", "true"]).done().is(0, "");
    }
    Some(run)
}

fn has_in_order(text: &str, pattern: &str) -> bool {
    pattern.split(" … ").try_fold(text, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

#[test]
#[ignore = "needs Redis"]
fn the_three_subcommands_name_the_same_cause() {
    let host = nix::unistd::gethostname().unwrap().into_string().unwrap();
    let mut wrong = Vec::new();
    for (stage, patterns) in INCIDENTS {
        let fixture = Fixture::single();
        let _run = stage(&fixture);
        for (line, pattern) in ["status", "inspect job", "history job"].into_iter().zip(patterns) {
            let text = output(&fixture, line);
            let has_internal_name = line == "history job" && text.contains('_');
            if has_internal_name || !has_in_order(&text, &pattern.replace("HOST", &host)) {
                wrong.push(format!("{line} must say {pattern:?}:\n{text}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "needs Redis"]
fn a_metric_keeps_its_reason() {
    let reasons: [(Stage, &str); 3] =
        [(rlock_is_killed, "lost the lock"), (store_is_silent, "exit 69"), (wait_runs_out, "timed out waiting")];
    let host = nix::unistd::gethostname().unwrap().into_string().unwrap();
    for (stage, reason) in reasons {
        let fixture = Fixture::single();
        stage(&fixture);
        let metrics = output(&fixture, "metrics");
        assert!(metrics.contains(&format!("reason=\"{reason} on {host}\"}}")), "{metrics}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_loss_keeps_its_time_after_the_next_run() {
    let fixture = Fixture::single();
    let shown = || {
        let history = output(&fixture, "history job");
        let row = history.lines().find(|row| row.contains(" lost ")).unwrap_or_else(|| panic!("{history}"));
        humantime::parse_rfc3339_weak(&row[..19]).unwrap()
    };
    let logged_at = || {
        let entries = fixture.rlock(["history", "--json", "job"]).done().json();
        let loss = entries.iter().find(|entry| entry["event"] == "lost").unwrap();
        humantime::parse_rfc3339(loss["logged_at"].as_str().unwrap()).unwrap()
    };
    holder(&fixture, &["--ttl=2s"]).crash();
    fixture.freed("job");
    let (ended, first_logged) = (shown(), logged_at());

    sleep(Duration::from_secs(3));
    next_operation(&fixture);
    // The grant is logged up to a millisecond after its lease began, which may cross a second.
    assert!((ended..=ended + Duration::from_secs(1)).contains(&shown()));
    assert!(logged_at() >= first_logged + Duration::from_secs(3));
    let inspected = output(&fixture, "inspect job");
    let age = inspected.split_once("failed  ").and_then(|(_, rest)| rest.split_once("s ago"));
    assert!(age.is_some_and(|(seconds, _)| seconds.parse::<f64>().is_ok_and(|it| it >= 2.9)), "{inspected}");

    // Without the grant's entry, the log no longer shows the end.
    redis(&fixture, "XTRIM job:rlock1:log:{job} MAXLEN 0");
    for line in ["status", "inspect job", "history job"] {
        let text = output(&fixture, line);
        assert!(text.contains("; noticed at 20"), "{text}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_log_without_renewals_claims_no_exact_end() {
    claims_no_exact_end(&kit::Fixture::<kit::Postgres>::new(), "--ttl=2s");
}

#[test]
fn the_death_of_a_local_holder_has_no_exact_time() {
    let fixture = kit::Fixture::<kit::Directory>::new();
    claims_no_exact_end(&fixture, "--ttl=10m");

    fixture.run("job", &["true"]).done().code(0);
    let history = fixture.rlock(["history", "job"]).done().stdout;
    assert!(history.contains("; noticed at 20"), "{history}");
}

fn claims_no_exact_end(fixture: &kit::Fixture<impl kit::TestStore>, ttl: &str) {
    let holder = fixture.holder("job", &[ttl, "sleep", "600"]);
    // A run that dies just after its grant may leave no entry.
    until("the grant is logged", || !fixture.rlock(["history", "--json", "job"]).done().stdout.is_empty());
    holder.crash();
    fixture.freed("job");
    for line in ["status", "inspect job", "history job"] {
        let text = fixture.rlock(line.split(' ')).done().stdout;
        assert!(has_in_order(&text, "; the lease ended at 20 …  or later; "), "{text}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_dead_hosts_lock_is_explained() {
    let fixture = Fixture::single();
    holder(&fixture, &["--ttl=10m"]).crash();
    let stderr = fixture.rlock(["force-release", "-y", "-w", "3", "job"]).done().code(75).stderr;
    let told = "has not released `job` yet; its lease ends in 9m … \n … is down, use --now; if it is up, two commands";
    assert!(has_in_order(&stderr, told) && stderr.matches("--now").count() == 1, "{stderr}");
    assert!(!stderr.contains("renewing"), "{stderr}");

    let text = output(&fixture, "inspect job");
    let told = "; revoked 3 … s ago\n … note    the key will be free in 9m … is down, use --now; … \n  clear   ";
    assert!(has_in_order(&text, told) && text.matches("--now").count() == 1, "{text}");

    let _waiter = fixture.waiter("job", 1, &["true"]);
    assert!(output(&fixture, "inspect job").contains("the key will pass to a waiter in 9m"));
}

#[test]
#[ignore = "slow: takes 8 s"]
fn a_holder_that_was_overdue_is_called_so_after_the_revocation_too() {
    let fixture = Fixture::single();
    holder(&fixture, &["--ttl=15s"]).crash();
    until("a renewal is overdue", || output(&fixture, "inspect job").contains("not renewed for"));
    let stderr = fixture.rlock(["force-release", "-y", "-w", "2.5", "job"]).done().code(75).stderr;
    for text in [stderr, output(&fixture, "inspect job")] {
        assert!(text.contains("; it was not renewing even before"), "{text}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_loss_of_data_is_named_among_the_causes() {
    let fixture = Fixture::single();
    let run = data_is_flushed(&fixture).unwrap();
    run.await_message();
    run.signal(Signal::SIGTERM);
    let stderr = run.done().stderr;
    assert!(stderr.contains("somebody deleted it"), "{stderr}");

    let doctor = output(&fixture, "doctor");
    assert!(has_in_order(&doctor, "\n  up for  … s\n"), "{doctor}");
    redis(&fixture, "FLUSHALL");
    fixture.rlock(["status"]).done().assert_message(1, &["no jobs in ", "lost its data"]);
}

#[test]
#[ignore = "needs Redis"]
fn inspect_names_a_replica() {
    let fixture = Fixture::single();
    let inspect = |options: &str| fixture.rlock(format!("inspect job {options}").split(' ')).done().code(1);
    assert!(!inspect("--recovery-grace=0").stdout.contains("replica"));
    let master = Server::start();
    redis(&fixture, &format!("REPLICAOF 127.0.0.1 {}", master.port()));
    for grace in ["--recovery-grace=0", "--recovery-grace=1s"] {
        until("the replica is named", || output(&fixture, &format!("inspect job {grace}")).contains("is a replica"));
    }
    assert_eq!(inspect("--json").json()[0]["replica"], Value::Bool(true));

    redis(&fixture, "ACL SETUSER default -info");
    let blind = inspect("--recovery-grace=0");
    assert!(!blind.stdout.contains("replica") && blind.stderr.is_empty(), "{blind:?}");
}

#[test]
#[ignore = "needs openssl"]
fn doctor_shows_the_time_to_connect() {
    let tls = Tls::with(&[]);
    let delay = Duration::from_millis(200);
    let proxy = Proxy::before(tls.port());
    proxy.set(Way::Open, Way::Late(delay));
    let url = format!("rediss://localhost:{}", proxy.port());
    let doctor = |options: &[&str]| {
        let mut doctor = kit::rlock(["doctor", "--url", &url, "--tls-ca=ca.pem", "--tls-cert=client.pem"]);
        doctor.0.arg("--tls-key=client.key").args(options).current_dir(tls.certificates.path(""));
        doctor.done()
    };
    let text = doctor(&[]).stdout;
    assert!(has_in_order(&text, "\nTime to connect:  … (look-up  … , connection  … , TLS "), "{text}");
    let json = doctor(&["--json"]).json().remove(0);
    assert!(json["connect_us"].as_u64().map(Duration::from_micros) >= Some(delay), "{json}");
}

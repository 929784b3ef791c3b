//! Finding and clearing the locks of other programs.

use kit::{Cluster, Done, Quorum, Sentinel, Server, TestStore, pasted};
use serde_json::json;

use super::Fixture;
use crate::cli::support::tmux::Terminal;

const CLIENT: &str = "7d1b3f0e-8f0a-4e5b-9d53-0a5a1c1f2b3c";
const JOB_ID: &str = "0123456789abcdef01234567";

fn typed(fixture: &kit::Fixture<impl TestStore>, line: &str) -> Done {
    fixture.rlock(line.split(' ')).done()
}

/// Sends each line to the servers that take it: the masters of its key.
fn send(servers: &[Server], lines: &[&str]) {
    for line in lines {
        let command = redis::Cmd::new().arg(line.split(' ').collect::<Vec<_>>()).clone();
        assert_ne!(servers.iter().filter(|server| command.exec(&mut server.connect()).is_ok()).count(), 0, "{line}");
    }
}

fn alone(lines: &[&str]) -> Fixture {
    let server = Server::start();
    send(std::slice::from_ref(&server), lines);
    Fixture::on(server)
}

fn keys(done: &Done) -> Vec<String> {
    done.json().iter().map(|view| view["key"].as_str().unwrap().into()).collect()
}

fn finds_and_clears(fixture: &kit::Fixture<impl TestStore>, servers: &[Server]) {
    let redisson = format!("HSET z:mail {CLIENT}:7 1");
    let spring = format!("SET lock:mail {CLIENT}");
    let side_keys = ["SET redisson_lock_token:{z:mail} 3", "RPUSH lock-signal:mail2 1"];
    send(servers, &["SET a:mail secret PX 600000", &redisson, &spring, "SET unrelated x"]);
    send(servers, &side_keys);
    let _holder = fixture.holder("own:mail", &["sleep", "600"]);
    assert_eq!(keys(&typed(fixture, "list --json *mail*")), ["own:mail"]);
    for pattern in ["*mail*", "*m?il", "*[m]ail"] {
        let all = typed(fixture, &format!("list --all --json {pattern}"));
        assert_eq!(keys(&all), ["lock:mail", "z:mail", "a:mail", "own:mail"]);
        assert!(!all.stdout.contains("secret") && all.stderr.is_empty(), "{all:?}");
    }
    let table = typed(fixture, "list --all z:mail").stdout;
    assert!(table.contains(&format!("held by client {CLIENT} thread 7  -     no expiry")), "{table}");

    typed(fixture, "force-release --now -y ?:mail").assert_message(64, &["nothing was freed", "list --all"]);
    for key in ["a:mail", "lock:mail", "z:mail"] {
        typed(fixture, &format!("force-release --now -y --reason=stuck {key}")).assert_only_message(0, "; removed");
        let [entry] = &typed(fixture, &format!("history --json {key}")).json()[..] else { panic!("{key}") };
        assert_eq!(
            [&entry["event"], &entry["reason"], &entry["result"]],
            [&json!("condemned"), &json!("stuck"), &json!(null)]
        );
    }
    assert_eq!(keys(&typed(fixture, "list --all --json *")), ["unrelated", "own:mail"]);
    send(servers, &["SET a:mail again"]);
    assert_eq!(keys(&typed(fixture, "status --json").code(0)), ["own:mail"]);
    assert_eq!(keys(&typed(fixture, "list --json")), ["own:mail"]);
    assert!(!typed(fixture, "metrics").code(0).stdout.contains("rlock_problem{"));
}

fn shows_blocked_jobs_as_held(fixture: &kit::Fixture<impl TestStore>, servers: &[Server]) {
    typed(fixture, "run -k job:old true").code(0);
    typed(fixture, "run -k job:failed false").code(1);
    send(servers, &["DEL job:old:rlock1:token:{job:old}", "SET job:old x", "SET job:new x", "SET job:failed x"]);
    typed(fixture, "run -k job:new --skip true").is(0, "");
    for patterns in ["job:*", "job:old job:new job:failed"] {
        let jobs = typed(fixture, &format!("status --json {patterns}")).json();
        assert_eq!(jobs.iter().map(|job| &job["state"]).collect::<Vec<_>>(), ["failing", "held", "held"]);
        let metrics = typed(fixture, &format!("metrics {patterns}")).stdout;
        assert!(metrics.contains("rlock_holders{key=\"job:new\"} 1"), "{metrics}");
    }
    typed(fixture, "force-release --now -y job:old").code(0);
    assert_eq!(typed(fixture, "status --json job:old").json()[0]["state"], "ok");
}

macro_rules! on_each_deployment {
    ($check:ident) => {{
        let one = alone(&[]);
        $check(&one, std::slice::from_ref(one.server()));
        let sentinel = kit::Fixture::<Sentinel>::new();
        $check(&sentinel, &sentinel.store.servers()[..1]);
        let cluster = kit::Fixture::<Cluster>::new();
        $check(&cluster, cluster.store.servers());
        let quorum = kit::Fixture::<Quorum<3>>::new();
        $check(&quorum, quorum.store.servers());
    }};
}

#[test]
#[ignore = "needs Redis"]
fn a_lock_is_found_and_its_removal_is_logged() {
    on_each_deployment!(finds_and_clears);
}

#[test]
#[ignore = "needs Redis"]
fn a_job_behind_another_programs_lock_is_held() {
    on_each_deployment!(shows_blocked_jobs_as_held);
}

#[test]
#[ignore = "needs Redis and tmux"]
fn an_empty_result_points_to_the_search_and_no_key_is_cut() {
    let key = format!("app:{}schedule-3f9a", "x".repeat(150));
    let fixture = alone(&[&format!("SET {key} x")]);
    typed(&fixture, "list --all").assert_message(64, &["needs a pattern"]);
    typed(&fixture, "list *schedule*").is(0, "");
    assert!(typed(&fixture, "inspect *schedule*").stderr.contains("rlock list --all "));
    let terminal = Terminal::open(&fixture);
    terminal.line("$R list schedule; $R list --all '*3f9?'; echo rc=$?");
    terminal.shows("rc=0");
    let shown = terminal.scrollback().replace(['\n', ' '], "");
    assert!(
        shown.contains("locks:rlocklist--all") && shown.contains("'*schedule*'") && shown.contains(&key),
        "{shown}"
    );
}

#[test]
#[ignore = "needs Redis"]
fn keys_that_are_left_out_are_mentioned() {
    let fixture = alone(&["SET z:stuck x", "SET odd:{} x"]);
    for pattern in ["odd:*", "odd:{}"] {
        typed(&fixture, &format!("list --all {pattern}")).assert_message(0, &["such as `odd:{}`"]);
    }
    fixture.redis::<()>(&["EVAL", "for n = 1, 12000 do redis.call('SET', 'c:' .. n, 'x', 'EX', 600) end", "0"]);
    let done = Done::from(fixture.rlock(["list", "--all", "--json", "?:*"]).0.output().unwrap()).code(0);
    assert!(done.stderr.contains("more than 10000 keys match"), "{}", done.stderr);
    assert_eq!((keys(&done).len(), keys(&done)[0].as_str()), (10_000, "z:stuck"));
}

#[test]
#[ignore = "needs Redis"]
fn the_advised_rights_suffice_and_missing_ones_are_named() {
    let redisson = format!("HSET app:mail {CLIENT}:7 1");
    let fixture = alone(&[&redisson, "SET hidden:mail x", "ACL SETUSER app on >pw"]);
    let url = fixture.url().replace("://", "://app:pw@");
    let as_app = |line: &str| fixture.rlock(line.split(' ')).env("RLOCK_URL", &url).done();
    let grant = |rule: &str| redis::Cmd::new().arg(pasted(rule)).exec(&mut fixture.server().connect()).unwrap();
    grant(&as_app("doctor --acl app:* --for list").stdout);
    let done = as_app("list --all *mail").code(0);
    assert!(
        done.stdout.contains("a Redisson lock") && done.stderr.contains("some matching keys are left out"),
        "{done:?}"
    );
    as_app("list --all hidden:*").code(77);

    grant(&as_app("doctor --acl app:* --for force-release").stdout);
    let said = as_app("force-release --now -y app:mail").code(0).stderr;
    assert!(said.contains("were not woken") && said.contains("; removed"), "{said}");
    grant(said[said.find("ACL SETUSER").unwrap()..].lines().next().unwrap());
    send(std::slice::from_ref(fixture.server()), &[&redisson]);
    as_app("force-release --now -y app:mail").assert_only_message(0, "; removed");
}

#[test]
#[ignore = "needs Redis"]
fn the_rest_of_a_release_is_done_or_named() {
    let fixture = alone(&[
        &format!("HSET uniquejobs:ab:LOCKED {JOB_ID} 1"),
        &format!("SET uniquejobs:ab {JOB_ID}"),
        "ZADD uniquejobs:digests 1 uniquejobs:ab 1 uniquejobs:other",
        &format!("ZADD symfony 9 __write__ 9 {}=", "A".repeat(43)),
        &format!("HSET fair {CLIENT}:7 1"),
        &format!("RPUSH redisson_lock_queue:{{fair}} {CLIENT}:8"),
        "SET permits 0",
        &format!("ZADD semaphore:mail 9 {CLIENT}"),
    ]);
    let clear = |key: &str| typed(&fixture, &format!("force-release --now -y {key}")).code(0);
    clear("uniquejobs:ab:LOCKED").assert_only_message(0, &format!("held by job {JOB_ID}; removed"));
    assert_eq!(fixture.redis::<Vec<String>>(&["ZRANGE", "uniquejobs:digests", "0", "-1"]), ["uniquejobs:other"]);
    clear("symfony").assert_only_message(0, "Symfony lock; removed");
    clear("semaphore:mail").assert_only_message(0, "redis-semaphore semaphore; removed");
    assert!(clear("fair").stderr.contains("the first waiter of this fair lock seems to be gone"));
    assert!(clear("permits").stderr.contains("must set up the permits again"));
    typed(&fixture, "list --all *").is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn the_name_of_a_php_class_is_found_as_it_is_written() {
    let key = r"laravel_unique_job:App\Jobs\Import";
    let fixture = alone(&[&format!("SET {key} x")]);
    for pattern in [key, r"*App\Jobs*", r"*App\\Jobs*"] {
        assert_eq!(keys(&typed(&fixture, &format!("list --all --json {pattern}"))), [key]);
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_user_with_only_the_category_read_finds_and_inspects_a_lock() {
    let fixture = alone(&[&format!("HSET app:mail {CLIENT}:7 1"), "ACL SETUSER reader on >pw ~* +@read"]);
    let _holder = fixture.holder("own:mail", &["sleep", "600"]);
    let url = fixture.url().replace("://", "://reader:pw@");
    let as_reader = |line: &str| fixture.rlock(line.split(' ')).env("RLOCK_URL", &url).done();
    assert!(as_reader("inspect app:mail").code(0).stdout.contains("a Redisson lock"));
    // The leases of rlock's own locks cannot be judged without the server's clock.
    let done = as_reader("list --all *mail").code(0);
    assert!(done.stdout.contains("a Redisson lock") && done.stderr.contains("are left out"), "{done:?}");
    as_reader("list --all own:*").code(77);
    let _waiter = fixture.waiter("app:mail", 1, &["true"]);
    as_reader("list").code(77);
}

#[test]
#[ignore = "needs Redis"]
fn data_is_not_passed_off_as_a_lock() {
    let fixture = alone(&["SET bull:mail:id 7", "HSET bull:mail:1 data x", "SET bull:mail:1:lock x"]);
    assert_eq!(keys(&typed(&fixture, "list --all --json *mail*")), ["bull:mail:1:lock"]);
    let has_caution = |key: &str| typed(&fixture, &format!("inspect {key}")).stdout.contains("may be data");
    assert_eq!(["bull:mail:id", "bull:mail:1", "bull:mail:1:lock"].map(has_caution), [true, true, false]);
}

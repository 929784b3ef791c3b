//! Finding and clearing the locks of other programs.

use kit::{Cluster, Done, Quorum, Sentinel, Server, TestStore, pasted};
use serde_json::json;

use super::Fixture;
use crate::cli::support::tmux::{Terminal, raw};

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

/// Asserts that the first message reports a removal, without a warning, and returns that message.
#[track_caller]
fn removal(done: Done) -> String {
    let said = done.code(0).stderr;
    assert!(said.starts_with("rlock: removed `"), "{said}");
    said.lines().next().unwrap().into()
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
        let said = removal(typed(fixture, &format!("force-release --now -y --reason=stuck {key}")));
        assert_eq!(said.contains("may be data"), key != "z:mail", "{said}");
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
    terminal.line(r#""$R" list schedule; "$R" list --all '*3f9?'; echo rc=$?"#);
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
    assert!(said.contains("were not woken") && said.contains("removed `app:mail`"), "{said}");
    grant(said[said.find("ACL SETUSER").unwrap()..].lines().next().unwrap());
    send(std::slice::from_ref(fixture.server()), &[&redisson]);
    removal(as_app("force-release --now -y app:mail"));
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
        "SET uniquejobs:ab:INFO {}",
        &format!("ZADD symfony-read 9 {}=", "A".repeat(43)),
        &format!("ZADD dotnet 9 web1_12_{}", "a".repeat(32)),
        &format!("ZADD semaphore:mail 9 {CLIENT}"),
    ]);
    let clear = |key: &str| typed(&fixture, &format!("force-release --now -y {key}")).code(0);
    let said = clear("uniquejobs:ab:LOCKED").stderr;
    let further =
        format!("by job {JOB_ID}; also removed `uniquejobs:ab` and the lock's entry in `uniquejobs:digests`\n");
    assert!(said.contains(&further) && said.contains("left beside it: `uniquejobs:ab:INFO` (no expiry)"), "{said}");
    assert_eq!(fixture.redis::<Vec<String>>(&["ZRANGE", "uniquejobs:digests", "0", "-1"]), ["uniquejobs:other"]);
    assert_eq!(removal(clear("symfony")), "rlock: removed `symfony`, which looks like a Symfony lock");
    assert!(removal(clear("semaphore:mail")).ends_with("a redis-semaphore semaphore"));
    // These have no mark of their own.
    assert!(["symfony-read", "dotnet"].into_iter().all(|key| removal(clear(key)).contains("may be data")));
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
    let fixture = alone(&[
        "SET bull:mail:id 7",
        "HSET bull:mail:1 data x",
        "SET bull:mail:1:lock x",
        "SET bull:mail:de:digest 1",
    ]);
    assert_eq!(keys(&typed(&fixture, "list --all --json *mail*")), ["bull:mail:1:lock", "bull:mail:de:digest"]);
    let has_caution = |key: &str| typed(&fixture, &format!("inspect {key}")).stdout.contains("may be data");
    assert_eq!(["bull:mail:id", "bull:mail:1", "bull:mail:1:lock"].map(has_caution), [true, true, false]);
}

#[test]
#[ignore = "needs Redis"]
fn no_value_spares_a_key_the_caution() {
    let jwt = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.e30.c2ln";
    let fixture = alone(&[]);
    for value in [jwt, &"3f".repeat(20), &"3f".repeat(16), "1798761600", "ChristopherSmith", CLIENT] {
        fixture.redis::<()>(&["SET", "session:7", value]);
        let shown = typed(&fixture, "inspect session:7").stdout;
        let [asked, advised, removed] = ["--now", "--yes", "--now --yes --json"].map(|options| {
            let done = fixture.rlock(pasted(&format!("force-release {options} session:7"))).under(&["setsid"]).done();
            done.stdout + &done.stderr
        });
        for said in [shown, asked, advised, removed] {
            assert!(said.contains("may be data") && said.contains("another program's"), "{value}: {said}");
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_name_that_ends_like_a_lock_takes_no_other_key_with_it() {
    let fixture = alone(&["HSET order:42 customer alice", &format!("HSET order:42:LOCKED {JOB_ID} 1")]);
    typed(&fixture, "force-release --now --yes --log-entries 0 order:42:LOCKED").assert_only_message(0, "may be data");
    assert_eq!(fixture.redis::<Vec<String>>(&["KEYS", "*"]), ["order:42"]);

    let _holder = fixture.holder("uniquejobs:ab", &["sleep", "600"]);
    fixture.redis::<()>(&["HSET", "uniquejobs:ab:LOCKED", JOB_ID, "1"]);
    let said = typed(&fixture, "force-release --now --yes uniquejobs:ab:LOCKED").code(0).stderr;
    assert!(said.contains("left beside it: `uniquejobs:ab` (") && !said.contains("also removed"), "{said}");
    typed(&fixture, "run -n -k uniquejobs:ab true").code(75);
}

#[test]
#[ignore = "needs Redis"]
fn a_job_of_sidekiq_is_woken_whatever_the_prefix_of_its_lock() {
    let fixture = alone(&[]);
    for digest in ["uniquejobs:ab".into(), format!("shop:{}:RUN", "3f".repeat(16)), format!("shop:{}", "3f".repeat(32))]
    {
        fixture.redis::<()>(&["HSET", &format!("{digest}:LOCKED"), JOB_ID, "1"]);
        fixture.redis::<()>(&["SET", &digest, JOB_ID]);
        let mut connection = fixture.server().connect();
        let mut pop = redis::cmd("BRPOPLPUSH");
        pop.arg(format!("{digest}:QUEUED")).arg(format!("{digest}:PRIMED")).arg(60);
        let waiter = std::thread::spawn(move || pop.query::<Option<String>>(&mut connection));
        kit::until("the job waits", || fixture.redis::<String>(&["INFO", "clients"]).contains("blocked_clients:1"));
        let said = removal(typed(&fixture, &format!("force-release --now -y {digest}:LOCKED")));
        assert!(said.ends_with(&format!("also removed `{digest}`")), "{said}");
        assert_eq!(waiter.join().unwrap().unwrap().as_deref(), Some("1"));
    }
}

#[test]
#[ignore = "needs Redis and tmux"]
fn only_the_further_keys_at_the_prompt_go_and_only_if_they_are_unchanged() {
    let lock = format!("HSET uniquejobs:ab:LOCKED {JOB_ID} 1");
    let fixture = alone(&[&lock, &format!("SET uniquejobs:ab {JOB_ID}")]);
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" force-release --now uniquejobs:ab:LOCKED 2> said; echo rc=$?"#);
    terminal.shows("[y/N]");
    let asked = terminal.screen().replace(['\n', ' '], "");
    assert!(asked.contains("withitwouldgo`uniquejobs:ab`") && asked.contains("--log-entries0"), "{asked}");
    send(
        std::slice::from_ref(fixture.server()),
        &["SET uniquejobs:ab other", "ZADD uniquejobs:digests 1 uniquejobs:ab"],
    );
    terminal.line("y");
    terminal.shows("rc=0");
    let said = fixture.written("said");
    assert!(
        said.contains("it: `uniquejobs:ab` (no expiry)")
            && said.contains("the lock's entry in `uniquejobs:digests` (no")
    );
    assert_eq!(fixture.redis::<i64>(&["EXISTS", "uniquejobs:ab", "uniquejobs:digests"]), 2);
}

fn names_its_own_keys(fixture: &kit::Fixture<impl TestStore>, servers: &[Server]) {
    let all = || servers.iter().flat_map(|server| server.query::<Vec<String>>(&["KEYS", "*"])).collect::<Vec<_>>();
    send(servers, &["SET :1:invoice-sync x"]);
    typed(fixture, "force-release --now -y --log-entries 0 :1:invoice-sync").assert_only_message(0, "removed");
    assert_eq!(all(), [""; 0]);
    send(servers, &["SET :1:invoice-sync x"]);
    let said = typed(fixture, "force-release --now -y :1:invoice-sync").code(0).stderr;
    // Within the millisecond of the write, all 45 days are left.
    assert!(["(44d", "(45d"].iter().any(|left| said.contains(left)) && said.contains("--log-entries 0"), "{said}");
    assert!(!all().is_empty() && all().iter().all(|name| said.contains(&format!("`{name}` ("))), "{:?}: {said}", all());
}

#[test]
#[ignore = "needs Redis"]
fn the_result_names_the_keys_that_rlock_leaves() {
    on_each_deployment!(names_its_own_keys);
}

#[test]
#[ignore = "needs Redis and tmux"]
fn an_empty_search_says_where_it_has_not_looked() {
    let fixture = alone(&["SET bull:mail:id 7", "ACL SETUSER reader on >pw ~* +@read"]);
    fixture.redis::<()>(&["SET", "invoice-sync", "x"]);
    fixture.redis::<()>(&["MOVE", "invoice-sync", "1"]);
    let said = |line: &str, code| raw(&fixture, line, code).replace(['\r', '\n', ' '], "");
    for (line, code) in
        [("list --all '*invoice*'", 0), ("list", 0), ("inspect invoice-sync", 1), ("force-release x", 0)]
    {
        assert!(said(&format!(r#""$R" {line}"#), code).contains("database1haskeystoo"), "{line}");
    }
    assert!(said(r#""$R" list --all '*mail*'"#, 0).contains("bull:mail:id"));
    assert!(said(r#"RLOCK_URL=$RLOCK_URL/1 "$R" list --all '*none*'"#, 0).contains("database0haskeystoo"));
    let reader = fixture.url().replace("://", "://reader:pw@");
    assert!(
        said(&format!(r#"RLOCK_URL={reader} "$R" list --all '*invoice*'"#), 0)
            .contains("otherdatabaseswerenotsearched")
    );
    typed(&fixture, "list --all *invoice*").is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_name_that_rlock_cannot_use_gets_a_line_for_redis_cli() {
    let name = "qo_tasks.report_opts-{}";
    let fixture = alone(&[]);
    for subcommand in ["inspect", "ttl", "force-release --now -y"] {
        fixture.redis::<()>(&["SET", name, "x"]);
        let said = typed(&fixture, &format!("{subcommand} {name}")).code(64).stderr;
        fixture.through("sh", &["-c", said.split_once("remove it with: ").unwrap().1]).done().is(0, "1\n");
    }
    typed(&fixture, &format!("run -k {name} true")).assert_message(64, &["write `{tag}`"]);
}

#[test]
#[ignore = "needs Redis"]
fn the_key_that_a_mistyped_removal_leaves_is_named() {
    let fixture = alone(&[]);
    let said = typed(&fixture, "force-release --now --yes :1:invoice-snyc").code(0).stderr;
    let [left] = &fixture.redis::<Vec<String>>(&["KEYS", "*"])[..] else { panic!("{said}") };
    assert!(said.contains("was not held") && said.contains(&format!("`{left}` (")), "{said}");
}

#[test]
#[ignore = "needs Redis"]
fn a_wake_up_keeps_no_new_job_of_sidekiq_out() {
    let fixture =
        alone(&[&format!("HSET uniquejobs:ab:LOCKED {JOB_ID} 1"), "SET uniquejobs:ab 507f1f77bcf86cd799439011"]);
    removal(typed(&fixture, "force-release --now --yes uniquejobs:ab:LOCKED"));
    assert!(fixture.redis::<i64>(&["PTTL", "uniquejobs:ab:QUEUED"]) <= 100);
    assert_eq!(fixture.redis::<i64>(&["EXISTS", "uniquejobs:ab"]), 1);
}

#[test]
#[ignore = "needs Redis"]
fn in_a_cluster_no_key_of_another_slot_is_promised_to_go() {
    let fixture = kit::Fixture::<Cluster>::new();
    let lines = [format!("HSET uniquejobs:ab:LOCKED {JOB_ID} 1"), format!("SET uniquejobs:ab {JOB_ID}")];
    send(fixture.store.servers(), &[&lines[0], &lines[1]]);
    let asked = fixture.rlock(["force-release", "--now", "uniquejobs:ab:LOCKED"]).under(&["setsid"]).done().code(64);
    assert!(!asked.stderr.contains("would go"), "{asked:?}");
    let said = typed(&fixture, "force-release --now --yes uniquejobs:ab:LOCKED").code(0).stderr;
    assert!(said.contains("left beside it: `uniquejobs:ab` (") && !said.contains("cannot clear"), "{said}");
}

fn advises_to_delete_the_queue(fixture: &kit::Fixture<impl TestStore>, servers: &[Server]) {
    let queued = format!("RPUSH uniquejobs:ab:QUEUED {JOB_ID}");
    for lock in [format!("HSET uniquejobs:ab:LOCKED {JOB_ID} 1"), format!("SET uniquejobs:ab {JOB_ID}")] {
        let advice = |lines: &[&str]| {
            send(servers, &[&["DEL uniquejobs:ab:QUEUED", &lock], lines].concat());
            let said = fixture.rlock(["force-release", "--now", "-y", lock.split(' ').nth(1).unwrap()]).done().code(0);
            said.stderr.lines().find_map(|line| Some(line.split_once("still refused, run: ")?.1.to_owned()))
        };
        for harmless in [&[][..], &["SET uniquejobs:ab:QUEUED data"], &[&queued, "EXPIRE uniquejobs:ab:QUEUED 600"]] {
            assert_eq!(advice(harmless), None);
        }
        // DEL prints 1 only if rlock has left the list alone.
        let deleted = fixture.through("sh", &["-c", &advice(&[&queued]).unwrap()]).done().code(0).stdout;
        assert!(deleted.starts_with("1\n") && !deleted.contains('0'), "{deleted}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_queue_of_sidekiq_that_never_expires_gets_a_line_for_redis_cli() {
    let single = alone(&[]);
    advises_to_delete_the_queue(&single, std::slice::from_ref(single.server()));
    let cluster = kit::Fixture::<Cluster>::new();
    advises_to_delete_the_queue(&cluster, cluster.store.servers());
    let quorum = kit::Fixture::<Quorum<3>>::new();
    advises_to_delete_the_queue(&quorum, quorum.store.servers());
}

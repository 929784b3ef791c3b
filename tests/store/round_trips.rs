//! Subcommands that are about many keys take few round trips, and give the same result as for each key alone.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use kit::{Clocks, Distance, Done, Fate, Fixture, Proxy, TestStore, Usage, hundred_jobs};
use redis::cmd;
use rlock::claim::ClaimId;
use serde_json::{Value, json};

/// How many IDs of `--once` each job has.
const IDS: usize = 31;

macro_rules! on_redis {
    ($($test:ident)*) => {$(
        mod $test {
            #[test]
            #[ignore = "needs Redis"]
            fn redis() {
                super::$test(&kit::Fixture::single());
            }

            #[test]
            #[ignore = "slow: takes 10 s"]
            fn cluster() {
                super::$test(&kit::Fixture::<kit::Cluster>::new());
            }

            #[test]
            #[ignore = "slow: takes 10 s"]
            fn quorum() {
                super::$test(&kit::Fixture::<kit::Quorum<3>>::new());
            }
        }
    )*};
}

on_record_stores!(a_hundred_jobs_are_moved_and_read_in_bulk);

mod on_redis {
    use super::{a_hundred_jobs_are_moved_and_read_in_bulk, a_hundred_jobs_are_retired_in_bulk};

    on_redis!(a_hundred_jobs_are_moved_and_read_in_bulk a_hundred_jobs_are_retired_in_bulk);
}

/// A store behind counting proxies.
struct Far<'a, P: TestStore> {
    fixture: &'a Fixture<P>,
    distance: Distance,
    clocks: Clocks,
}

impl<'a, P: TestStore> Far<'a, P> {
    fn new(fixture: &'a Fixture<P>) -> Self {
        Self { fixture, distance: Distance::to(&fixture.url()), clocks: Clocks::new() }
    }

    fn measure(&self, command: kit::Cmd) -> (Done, Usage) {
        self.distance.take_usage();
        let done = self.clocks.slow(command).env("RLOCK_URL", self.distance.url()).done();
        (done, self.distance.take_usage())
    }

    /// A cluster may take `most` round trips for each of its three masters.
    fn allowed(&self, most: u64) -> u64 {
        if self.distance.url().contains("cluster") { 3 * most } else { most }
    }

    /// Runs rlock, which must exit with `code` after at most `most` round trips.
    #[track_caller]
    fn within(&self, most: u64, code: i32, args: &[&str]) -> Done {
        let (done, Usage { round_trips, .. }) = self.measure(self.fixture.rlock(args));
        let most = self.allowed(most);
        assert!(round_trips <= most, "{} takes {round_trips} round trips, not {most}", args[0]);
        done.code(code)
    }

    fn round_trips(&self, args: &[&str]) -> u64 {
        self.measure(self.fixture.rlock(args)).1.round_trips
    }

    /// The round trips of a run with `--once-per`, unless its random claim makes it the one in 32 that also sweeps.
    fn first_run_of_a_period(&self, job: &str) -> Option<u64> {
        let (done, usage) = self.measure(self.fixture.run(job, &["--once-per=day", "printenv", "RLOCK_CLAIM"]));
        let claim = ClaimId::parse(done.code(0).stdout.split_once('@').unwrap().0).unwrap();
        (!claim.bits().is_multiple_of(32)).then_some(usage.round_trips)
    }
}

/// The lines of the keys in an export.
fn key_lines(export: &str) -> Vec<Value> {
    kit::json_lines(export).into_iter().filter(|line| line["key"].is_string()).collect()
}

/// An export in which each of the [`hundred_jobs`] has succeeded with [`IDS`] IDs.
fn export_of_hundred_jobs() -> String {
    let source = Fixture::single();
    for id in 0..IDS {
        source.run("job-0", &["--once", &format!("v{id}"), "--", "true"]).done().code(0);
    }
    let copy = "for _, name in ipairs(redis.call('KEYS', 'job-0:*')) do for n = 1, 99 do \
                redis.call('COPY', name, (string.gsub(name, 'job%-0', 'job-' .. n))) end end";
    cmd("EVAL").arg(copy).arg(0).exec(&mut source.server().connect()).unwrap();
    source.rlock(["export"]).done().code(0).stdout
}

fn a_hundred_jobs_are_moved_and_read_in_bulk<P: TestStore>(fixture: &Fixture<P>) {
    let far = Far::new(fixture);
    let export = export_of_hundred_jobs();
    fixture.write("export", &export);
    fixture.rlock(["init"]).done();
    far.within(if fixture.url().starts_with("redis") { 60 } else { 200 }, 0, &["import", "export"]);

    let ids = |line: &Value| {
        let ids: Vec<_> = line["once"].as_array().unwrap().iter().map(|it| (&it["id"], &it["claim"])).collect();
        json!([line["key"], ids, line["totals"]["runs"]]).to_string()
    };
    let exported = far.within(40, 0, &["export"]).stdout;
    let [before, after] = [&export, &exported].map(|text| key_lines(text).iter().map(ids).collect::<BTreeSet<_>>());
    assert!(after.len() == 100 && after == before, "{:?}", before.difference(&after).next());

    // Where logs are stored apart, `check` reads all locks in bulk too.
    let of_status = far.round_trips(&["status"]) + if fixture.features().separate_log { 10 } else { 0 };
    assert_eq!(far.within(of_status + 2, 0, &["check", "--max-age", "1h"]).stdout.lines().count(), 100);

    let jobs = hundred_jobs();
    let names: Vec<_> = jobs[..48].iter().map(rlock::key::Key::as_str).chain(["never-ran", "nor-this"]).collect();
    let with_names = |args: &[&'static str]| [args, &names].concat();
    let states =
        |done: Done| done.json().iter().map(|job| job["state"].as_str().unwrap().to_owned()).collect::<Vec<_>>();
    let shown = states(far.within(15, 1, &with_names(&["status", "--json"])));
    assert_eq!(shown, [vec!["missing"; 2], vec!["ok"; 48]].concat());
    assert!(!far.within(15, 0, &with_names(&["metrics"])).stdout.contains("never-ran"));
    assert_eq!(far.within(30, 0, &with_names(&["stats", "--json"])).json().len(), 48);
    assert_eq!(far.within(15, 1, &with_names(&["ttl", "--json"])).json().len(), 50);
    assert_eq!(far.within(30, 1, &with_names(&["check", "--max-age", "1h", "--json"])).json().len(), 50);

    assert!(far.within(14, 1, &["inspect", "-v", "job-7"]).stdout.contains("v30"));
    let of_run = jobs.iter().find_map(|job| far.first_run_of_a_period(job.as_str())).unwrap();
    assert!(of_run <= far.allowed(36), "run takes {of_run} round trips");

    let (completed, usage) = far.measure(fixture.rlock(["list"]).env("_RLOCK_COMPLETE_KEYS", "1"));
    assert_eq!(completed.stdout.lines().collect::<BTreeSet<_>>(), jobs.iter().map(rlock::key::Key::as_str).collect());
    // The search for locks gets the name of every record from etcd and Consul.
    let most = if ["etcd", "consul"].iter().any(|it| fixture.url().starts_with(it)) { 200_000 } else { 50_000 };
    assert!(usage.bytes < most, "the names take {} bytes", usage.bytes);
}

/// Each of the reads takes longer than one try of a run.
#[test]
#[ignore = "slow: takes 25 s"]
fn inspect_shows_what_blocks_a_job_on_a_slow_link() {
    let fixture = Fixture::single();
    fixture.run("job", &["--once", "v1", "--supersede=7", "--", "true"]).done().code(0);
    let distance = Distance::with_delay(&fixture.url(), Duration::from_millis(2200));
    let inspect = || fixture.rlock(["inspect", "--json", "--store-timeout=1m", "job"]);
    let [near, far] =
        [inspect(), inspect().env("RLOCK_URL", distance.url())].map(|it| it.done().code(1).json().remove(0));
    assert_eq!((&far["done"]["id"], &near["done"]["id"]), (&json!("v1"), &json!("v1")));
    let kinds = |view: &Value| view["blocks"].as_array().unwrap().len();
    assert!(kinds(&near) > 0 && kinds(&far) == kinds(&near), "{far}");
}

/// Empty unless `inspect` prints it long before its `--store-timeout`.
fn first_line_of_inspect(fixture: &Fixture<kit::Redis>, proxy: &Proxy, options: &str) -> String {
    let script = format!(r#"timeout 25 "$0" inspect {options} --store-timeout 10m job | head -n 1"#);
    let mut shell = fixture.rlock(["inspect"]).sibling("sh");
    shell.0.args(["-c", &script]).arg(kit::binary());
    shell.env("RLOCK_URL", format!("redis://127.0.0.1:{}", proxy.port())).done().stdout
}

/// A proxy that numbers the requests after the first read of a log, from 0, and gives each its `fate`.
fn after_the_log(fixture: &Fixture<kit::Redis>, fate: fn(usize) -> Fate) -> Proxy {
    let (has_read_log, requests) = (AtomicBool::new(false), AtomicUsize::new(0));
    let filter = move |_, to_server: bool, chunk: &[u8]| {
        let reads_log = String::from_utf8_lossy(chunk).contains("XREVRANGE");
        let is_later = to_server && has_read_log.fetch_or(reads_log, Ordering::SeqCst);
        if is_later { fate(requests.fetch_add(1, Ordering::SeqCst)) } else { Fate::Pass }
    };
    Proxy::start(fixture.server().port(), Arc::new(filter))
}

#[test]
#[ignore = "needs Redis"]
fn a_watch_does_not_wait_for_a_log_that_stalls() {
    let fixture = Fixture::single();
    let filter = |_, to_server: bool, chunk: &[u8]| {
        if to_server && String::from_utf8_lossy(chunk).contains("XREVRANGE") { Fate::Drop } else { Fate::Pass }
    };
    let proxy = Proxy::start(fixture.server().port(), Arc::new(filter));
    let first = first_line_of_inspect(&fixture, &proxy, "--watch");
    assert!(first.contains("job  free"), "{first:?}");
}

#[test]
#[ignore = "needs Redis"]
fn a_watch_repeats_a_read_of_the_records_that_stalls() {
    let fixture = Fixture::single();
    fixture.run("job", &["--once", "v1", "--", "true"]).done().code(0);
    let proxy = after_the_log(&fixture, |request| if request == 0 { Fate::Drop } else { Fate::Pass });
    let first = first_line_of_inspect(&fixture, &proxy, "--watch --json");
    assert_eq!(serde_json::from_str::<Value>(&first).unwrap()["done"]["id"], "v1");
}

#[test]
#[ignore = "needs Redis"]
fn inspect_does_not_wait_for_a_server_that_dies_between_its_reads() {
    let fixture = Fixture::single();
    let first = first_line_of_inspect(&fixture, &after_the_log(&fixture, |_| Fate::Close), "--json");
    assert!(first.contains(r#""free":true"#), "{first:?}");
}

#[test]
#[ignore = "needs Redis"]
fn redis_is_scanned_once_for_any_number_of_patterns() {
    let fixture = Fixture::single();
    for key in ["a:1", "b:1", "c:1"] {
        fixture.run(key, &["--", "true"]).done().code(0);
    }
    for args in
        [&["status"][..], &["status", "a:*", "b:*"], &["metrics", "a:*", "b:*"], &["freeze", "--for=1m", "a:*", "b:*"]]
    {
        let before = fixture.server().calls("scan");
        let shown = fixture.rlock(args).done().code(0);
        assert_eq!(fixture.server().calls("scan") - before, 1, "{args:?}");
        assert_eq!(shown.stdout.contains("c:1"), args.len() == 1, "{args:?}");
    }
    assert_eq!(fixture.keys(), ["a:1", "b:1"]);
    fixture.rlock(["unfreeze", "*"]).done().code(0);
}

/// Asserts that each subcommand scans `servers` only once. Each server is small enough for one SCAN.
fn is_scanned_once<P: TestStore>(fixture: &Fixture<P>, servers: &[kit::Server]) {
    fixture.run("a:done", &["--once", "v1", "--log-entries=0", "true"]).done().code(0);
    for key in ["a:logged", "b:logged"] {
        fixture.run(key, &["true"]).done().code(0);
    }
    let claim = fixture.rlock(["acquire", "--ttl=1m", "--log-entries=0", "-k", "a:held"]).done().code(0).stdout;
    let scanned_once = |command: kit::Cmd| {
        let scans = || servers.iter().map(|server| server.calls("scan")).collect::<Vec<_>>();
        let before = scans();
        let done = command.done();
        assert_eq!(scans().iter().zip(before).map(|(after, before)| after - before).max(), Some(1), "{done:?}");
        done
    };

    let completed = scanned_once(fixture.rlock(["list"]).env("_RLOCK_COMPLETE_KEYS", "1")).code(0).stdout;
    assert_eq!(completed.lines().collect::<BTreeSet<_>>(), ["a:held", "a:logged", "b:logged"].into());
    for args in [&["export"][..], &["export", "a:*", "b:*"]] {
        let export = scanned_once(fixture.rlock(args)).code(0);
        let keys: Vec<_> = key_lines(&export.stdout).iter().map(|line| line["key"].clone()).collect();
        assert_eq!(keys, ["a:done", "a:held", "a:logged", "b:logged"]);
        assert!(export.stderr.contains("locks do not move"), "{export:?}");
    }
    for (line, code) in [("history", 0), ("freeze --for=1m", 1), ("retire", 1)] {
        let done = scanned_once(fixture.rlock(line.split(' ').chain(["b:*", "x:*", "y:*"]))).code(code);
        assert!(done.stderr.contains("`x:*`") && !done.stderr.contains("`b:*`"), "{done:?}");
    }
    fixture.rlock(["release", claim.trim()]).done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn export_tab_and_unmatched_globs_scan_redis_once() {
    let fixture = Fixture::single();
    is_scanned_once(&fixture, std::slice::from_ref(fixture.server()));
}

#[test]
#[ignore = "needs Redis"]
fn export_tab_and_unmatched_globs_scan_a_cluster_once() {
    let fixture = Fixture::<kit::Cluster>::new();
    is_scanned_once(&fixture, fixture.store.servers());
}

#[test]
#[ignore = "needs Redis"]
fn export_tab_and_unmatched_globs_scan_a_quorum_once() {
    let fixture = Fixture::<kit::Quorum<3>>::new();
    is_scanned_once(&fixture, fixture.store.servers());
}

#[test]
#[ignore = "needs Redis"]
fn tab_inspects_no_key_that_has_a_log() {
    let fixture = Fixture::single();
    fixture.run("job", &["true"]).done().code(0);
    let before = fixture.server().calls("type");
    fixture.rlock(["list"]).env("_RLOCK_COMPLETE_KEYS", "1").done().is(0, "job\n");
    assert_eq!(fixture.server().calls("type"), before);
}

#[test]
#[ignore = "needs Redis"]
fn tab_and_export_find_the_logs_for_a_user_who_may_not_read_locks() {
    let fixture = Fixture::single();
    fixture.run("job", &["true"]).done().code(0);
    fixture.redis::<()>(&["ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@all", "-type"]);
    let url = format!("redis://reader:secret@127.0.0.1:{}", fixture.server().port());
    let completed = fixture.rlock(["list"]).env("_RLOCK_COMPLETE_KEYS", "1").env("RLOCK_URL", &url).done();
    assert_eq!(completed.code(0).stdout, "job\n");
    let export = fixture.rlock(["export"]).env("RLOCK_URL", &url).done().code(77);
    assert!(key_lines(&export.stdout)[0]["totals"].is_object(), "{export:?}");
}

fn a_hundred_jobs_are_retired_in_bulk<P: TestStore>(fixture: &Fixture<P>) {
    kit::log_runs(&fixture.url(), |_| 1);
    let done = Far::new(fixture).within(20, 0, &["retire", "*"]);
    let jobs: BTreeSet<_> = hundred_jobs().into_iter().collect();
    let expected: Vec<_> = jobs.iter().map(|key| format!("rlock: `{key}`: retired")).collect();
    assert_eq!(done.stderr.lines().collect::<Vec<_>>(), expected);
    assert_eq!(fixture.rlock(["history"]).done().code(0).stdout.matches(" retired ").count(), 100);
}

#[test]
#[ignore = "needs Redis"]
fn history_and_retire_take_no_round_trip_for_each_glob() {
    let fixture = Fixture::single();
    for key in ["job[7]", "job7", "job8"] {
        fixture.run(key, &["true"]).done().code(0);
    }
    let far = Far::new(&fixture);
    let globs: Vec<_> = ["job[6]".into(), "job[7]".into(), "job[8]".into()]
        .into_iter()
        .chain((0..40).map(|n| format!("{n}:*")))
        .collect();
    let with_globs =
        |args: &[&'static str]| args.iter().copied().chain(globs.iter().map(String::as_str)).collect::<Vec<_>>();

    let entries = far.within(20, 0, &with_globs(&["history", "--json"])).json();
    let keys: BTreeSet<_> = entries.iter().map(|entry| entry["key"].as_str().unwrap()).collect();
    assert_eq!(keys, ["job8", "job[7]"].into());
    let said = far.within(20, 1, &with_globs(&["retire"])).stderr;
    assert!(
        said.contains("`job[7]`: retired") && said.contains("`job8`: retired") && !said.contains("`job7`"),
        "{said}"
    );
}

#[test]
#[ignore = "needs Redis"]
fn the_warnings_of_freeze_take_no_round_trip_for_each_name() {
    let fixture = Fixture::single();
    let far = Far::new(&fixture);
    let freeze = |line: &str, prefix: &str| {
        let names = (0..30).map(|n| format!("{prefix}:{n}"));
        let (done, usage) = far.measure(fixture.rlock(line.split(' ').map(String::from).chain(names)));
        (done.code(0).stderr.matches("has no recorded run").count(), usage.round_trips)
    };
    let (_, when_quiet) = freeze("freeze -q --for=1m", "a");
    let (warnings, round_trips) = freeze("freeze --for=1m", "b");
    assert!(warnings == 30 && round_trips < when_quiet + 10, "{warnings} warnings, {round_trips} against {when_quiet}");
    fixture.rlock(["unfreeze", "*"]).done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn the_keys_of_other_programs_are_listed_in_bulk() {
    let fixture = Fixture::single();
    let fill = "for n = 1, 320 do redis.call('SET', 's' .. n, n); redis.call('HSET', 'h' .. n, 'field', n) end";
    cmd("EVAL").arg(fill).arg(0).exec(&mut fixture.server().connect()).unwrap();
    // A batch of hashes takes three round trips.
    let listed = Far::new(&fixture).within(5 + 5 + 3 * 5, 0, &["list", "--all", "--json", "*"]).json();
    assert_eq!(listed.len(), 640);
    for key in ["h1", "h320", "s77"] {
        let alone = fixture.rlock(["list", "--all", "--json", key]).done().json().remove(0);
        assert_eq!(listed.iter().find(|line| line["key"] == key).unwrap()["foreign"], alone["foreign"]);
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_claims_of_64_keys_are_renewed_and_released_in_ten_round_trips() {
    let fixture = Fixture::single();
    let keys = hundred_jobs().into_iter().take(64).map(|key| format!("--key={key}"));
    let claims = fixture.rlock(["acquire".into(), "--ttl=10m".into()].into_iter().chain(keys)).done().code(0).stdout;
    let far = Far::new(&fixture);
    let outcomes = |done: Done| done.json().iter().map(|line| line["outcome"].clone()).collect::<Vec<_>>();

    assert_eq!(outcomes(far.within(10, 0, &["renew", "--json", "--ttl=1h", claims.trim()])), ["renewed"; 64]);
    assert!(fixture.left("job-63").as_secs() > 600);
    assert_eq!(outcomes(far.within(10, 0, &["release", "--json", claims.trim()])), ["released"; 64]);
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
#[ignore = "needs Redis"]
fn a_connection_that_stalls_in_a_bulk_request_costs_no_lease() {
    let fixture = Fixture::single();
    let claims = fixture.rlock(["acquire", "--ttl=20s", "-ka", "-kb", "-kc"]).done().code(0).stdout;
    for command in ["TIME", "EVALSHA"] {
        // Only a bulk request names both keys.
        let has_stalled = Arc::new(AtomicBool::new(false));
        let stalls = Arc::clone(&has_stalled);
        let filter = move |_, to_server: bool, chunk: &[u8]| {
            let text = String::from_utf8_lossy(chunk);
            let is_bulk = to_server && [command, "b:rlock1:", "c:rlock1:"].iter().all(|part| text.contains(part));
            if is_bulk && !stalls.swap(true, Ordering::Relaxed) { Fate::Drop } else { Fate::Pass }
        };
        let proxy = Proxy::start(fixture.server().port(), Arc::new(filter));
        let url = format!("redis://127.0.0.1:{}", proxy.port());
        fixture.rlock(["renew", claims.trim()]).env("RLOCK_URL", url).done().code(0);
        assert!(has_stalled.load(Ordering::Relaxed), "{command}");
    }
    fixture.rlock(["release", claims.trim()]).done().code(0);
}

#[test]
#[ignore = "needs Redis"]
fn the_last_lines_of_history_need_only_the_latest_logs() {
    let fixture = Fixture::single();
    kit::log_runs(&fixture.url(), |_| 40);
    let far = Far::new(&fixture);
    for filter in [&[][..], &["--failed"]] {
        let (whole, all) = far.measure(fixture.rlock([&["history", "--json"], filter].concat()));
        let (last, few) = far.measure(fixture.rlock([&["history", "--json", "-n", "10"], filter].concat()));
        let whole = whole.json();
        assert_eq!(last.json(), whole[whole.len() - 10..]);
        assert!(few.bytes < all.bytes / 2, "{} of {} bytes", few.bytes, all.bytes);
    }
}

use std::time::Duration;

use kit::{
    EXITS_ON_TERM, Fixture, Proxy, Quorum, Running, Server, Way, ample, is_alive, key, open, promptly, stubborn_tree,
    until,
};
use rlock::claim::{AcquireRequest, Op};
use rlock::store::{Ballot, KeyStatus};

use crate::faults::in_parallel;

/// Logs an overlap or its token.
const GUARDED: &str = "mkdir inside || echo overlap >> tokens; echo $RLOCK_TOKEN >> tokens; rmdir inside";

#[derive(Clone, Copy)]
enum Fault {
    Killed,
    Frozen,
    CutOff,
}

fn on(server: &Server) -> KeyStatus {
    open(&server.url()).0.inspect(&key("job"), ample()).unwrap()
}

/// When the lease of `job` ends on this server. A vote is no lease.
fn lease(server: &Server) -> Option<u64> {
    on(server).holders.iter().find(|held| held.ttl_ms > 0).map(|held| held.until_ms)
}

fn everywhere(servers: &[Server]) {
    promptly("all servers have the claim", || servers.iter().all(|server| lease(server).is_some()));
}

fn redis(server: &Server, args: &[&str]) {
    redis::Cmd::new().arg(args).exec(&mut server.connect()).unwrap();
}

/// A proxy for each server, and the URL through them.
fn proxied(servers: &[Server]) -> (Vec<Proxy>, String) {
    let proxies: Vec<_> = servers.iter().map(|server| Proxy::before(server.port())).collect();
    let url = proxies.iter().map(Proxy::url).collect::<Vec<_>>().join(" ") + "?quorum-max-ttl=0";
    (proxies, url)
}

/// Five servers, of which `count` fail just after a renewal.
struct Outage {
    fixture: Fixture<Quorum<5>>,
    proxies: Vec<Proxy>,
    holder: Running,
    /// The end of the last lease that all five have.
    end_ms: u64,
}

impl Outage {
    /// The command must write `started`.
    fn begin(count: usize, fault: Fault, args: &[&str], started: &str) -> Self {
        let mut fixture = Fixture::<Quorum<5>>::new();
        let (proxies, url) = proxied(fixture.store.servers());
        fixture.fifo("go");
        let holder = fixture.run("job", args).env("RLOCK_URL", url).start();
        everywhere(fixture.store.servers());
        fixture.written(started);
        let first = lease(&fixture.store.servers()[4]);
        let end_ms = until("it is renewed", || lease(&fixture.store.servers()[4]).filter(|end| Some(*end) > first));
        for (server, proxy) in fixture.store.servers_mut().iter_mut().zip(&proxies).take(count) {
            match fault {
                Fault::Killed => server.stop(),
                Fault::Frozen => server.freeze(),
                Fault::CutOff => proxy.set(Way::Lost, Way::Lost),
            }
        }
        Self { fixture, proxies, holder, end_ms }
    }

    /// The processes whose pids are in these files must be dead when the lease ends.
    fn ends_the_command(self, files: &[&str]) {
        let pids: Vec<_> = files.iter().map(|name| self.fixture.written(name)).collect();
        until("the lease is over", || rlock::clock::wall_ms() >= self.end_ms);
        assert!(!pids.iter().any(|pid| is_alive(pid)));
        assert!(self.holder.done().code(79).stderr.contains("no majority of 5 servers"));
    }
}

const FAULTS: [Fault; 3] = [Fault::Killed, Fault::Frozen, Fault::CutOff];

#[test]
#[ignore = "needs Redis"]
fn losing_two_of_five_disturbs_nothing() {
    in_parallel(FAULTS, |fault| {
        let args = ["--ttl", "6s", "-c", "echo > began; read x < go"];
        let Outage { fixture, proxies, holder, end_ms } = Outage::begin(2, fault, &args, "began");
        until("that lease is over", || lease(&fixture.store.servers()[4]) > Some(end_ms + 6000));
        fixture.run("job", &["-n", "true"]).done().without_shortages().assert_message(75, &["is held by"]);
        fixture.go();
        let (warnings, rest) = holder.done().split_shortages();
        rest.is(0, "");
        let named: Vec<_> = proxies.iter().map(|proxy| warnings.matches(&(proxy.url() + " ")).count()).collect();
        assert!(named == [1, 1, 0, 0, 0] || !matches!(fault, Fault::Killed), "{warnings}");
        fixture.run("job", &["-n", "true"]).done().without_shortages().is(0, "");
    });
}

/// The command obeys TERM, which comes 2 s before the end.
#[test]
#[ignore = "needs Redis"]
fn losing_three_of_five_ends_the_command_before_its_lease() {
    let args = ["--ttl", "9s", "--kill-after", "2s", "-c", EXITS_ON_TERM];
    in_parallel(FAULTS, |fault| Outage::begin(3, fault, &args, "pid").ends_the_command(&["pid"]));
}

/// KILL comes only about 130 ms before the end.
#[test]
#[ignore = "long: needs an idle machine"]
fn long_losing_three_of_five_kills_a_stubborn_tree_before_its_lease() {
    let args = ["--ttl", "3s", "-c", &stubborn_tree()];
    in_parallel(FAULTS, |fault| {
        Outage::begin(3, fault, &args, "first").ends_the_command(&["first", "child", "session"]);
    });
}

#[test]
#[ignore = "slow: takes 20 s"]
fn ten_contenders_all_get_their_turn() {
    for frozen in [0, 2] {
        let fixture = Fixture::<Quorum<5>>::new();
        let servers = fixture.store.servers();
        let starter = fixture.starter();
        let turns = kit::env_number("RLOCK_TURNS").unwrap_or(3);
        servers[..frozen].iter().for_each(Server::freeze);
        // With a limit, each vote and each write-back reads the uptime, which the server counts.
        let url = fixture.store.bare_url() + "?quorum-max-ttl=6s";
        let args = ["-q", "--ttl", "6s", "-c", GUARDED];
        let run = || starter.run("job", &args).env("RLOCK_URL", &url).done().without_shortages().is(0, "");
        run();
        let before = servers[4].calls("info");
        in_parallel(0..10, |_| (0..turns).for_each(|_| run()));
        let tries = (servers[4].calls("info") - before).saturating_sub(10 * turns);
        println!("{frozen} frozen: {tries} tries for {} grants", 10 * turns);
        let tokens: Vec<u64> = fixture.lines("tokens").iter().map(|line| line.parse().expect(line)).collect();
        assert!(tokens.len() as u64 == 10 * turns + 1 && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    }
}

#[test]
#[ignore = "needs Redis"]
fn of_several_that_do_not_wait_exactly_one_wins() {
    let fixture = Fixture::<Quorum<3>>::new();
    fixture.store.servers()[0].freeze();
    let mut names = (0..).map(|at| format!("key{at}"));
    let has_winner = |name: String| {
        // The vote of a rival that has died splits every election, until it expires.
        let vote = Op::Acquire(AcquireRequest { ttl_ms: 500, ..kit::acquire_request(1, false) });
        let ballot = Ballot { attempt: 1, ..Ballot::default() };
        open(&fixture.store.servers()[1].url())
            .0
            .voter()
            .unwrap()
            .vote(&key(&name), &vote, &ballot, ample())
            .result
            .unwrap();
        let runs = [(); 6].map(|()| fixture.rlock(["acquire", "--ttl=30s", "-n", "-k", &name]).start());
        let mut codes = runs.map(|run| run.done().status.code().unwrap());
        codes.sort_unstable();
        assert!(matches!(codes, [0 | 75, 75, 75, 75, 75, 75]), "{codes:?}");
        codes[0] == 0
    };
    // A stall can make all of them lose, but never two of them win.
    kit::mostly("four keys in a row have a winner", || names.by_ref().take(4).all(has_winner));
}

#[test]
#[ignore = "needs Redis"]
fn a_frozen_server_finds_the_release_when_it_thaws() {
    let fixture = Fixture::<Quorum<3>>::new();
    let holder = fixture.holder_until_go(&[]);
    let servers = fixture.store.servers();
    everywhere(servers);
    servers[0].freeze();
    fixture.go();
    holder.done().is(0, "");
    fixture.run("job", &["-n", "true"]).done().is(0, "");
    servers[0].thaw();
    promptly("no server has the claim", || servers.iter().all(|server| on(server).is_free()));
}

#[test]
#[ignore = "needs Redis"]
fn a_distant_server_outvotes_a_leftover() {
    let fixture = Fixture::<Quorum<3>>::new();
    let (proxies, url) = proxied(fixture.store.servers());
    let slow = Way::Slow(Duration::from_millis(40));
    redis(&fixture.store.servers()[0], &["SET", "job", "leftover"]);
    proxies[2].set(slow, slow);
    let clocks = kit::Clocks::new();
    clocks.slow(fixture.run("job", &["-qn", "true"]).env("RLOCK_URL", &url)).done().is(0, "");
}

/// Waits until this server has seen `count` more renewals.
fn renewals(server: &Server, count: usize) {
    for _ in 0..count {
        let before = lease(server);
        until("it is renewed", || lease(server) > before);
    }
}

#[test]
#[ignore = "slow: takes 10 s"]
fn a_distant_server_stands_in_for_a_near_one() {
    let mut fixture = Fixture::<Quorum<3>>::new();
    // A round trip of 500 ms, where a try among the near servers gets 6 s / 15 = 400 ms.
    let (proxies, url) = proxied(fixture.store.servers());
    let slow = Way::Slow(Duration::from_millis(250));
    proxies[2].set(slow, slow);
    fixture.fifo("go");
    let mut holder = fixture.run("job", &["--ttl", "6s", "-c", "read x < go"]).env("RLOCK_URL", url).start();
    let end_ms = until("the distant server has the claim", || lease(&fixture.store.servers()[2]));
    fixture.store.servers_mut()[0].stop();
    until("that lease is over", || rlock::clock::wall_ms() > end_ms);
    assert!(!holder.is_over(), "{}", holder.done().stderr);
    fixture.go();
    holder.done().code(0);
}

#[test]
#[ignore = "slow: takes 15 s"]
fn a_frozen_server_does_not_use_up_the_descriptors() {
    let fixture = Fixture::<Quorum<3>>::new();
    let holder = fixture.holder_until_go(&["--ttl", "6s"]);
    let servers = fixture.store.servers();
    let descriptors = || std::fs::read_dir(format!("/proc/{}/fd", holder.pid())).unwrap().count();
    renewals(&servers[1], 2);
    let healthy = descriptors();
    servers[0].freeze();
    renewals(&servers[1], 5);
    // Two that are kept, one that listened and one that renews, in place of two.
    promptly("few descriptors are open", || descriptors() <= healthy + 2);
    fixture.go();
    holder.done().code(0);
    servers[0].thaw();
    promptly("the release has arrived", || {
        let tombstones: usize = servers[0].query(&["ZCARD", "job:rlock1:gone:{job}"]);
        tombstones == 1 && on(&servers[0]).is_free()
    });
}

#[test]
#[ignore = "needs Redis"]
fn a_claim_acquired_on_a_bare_majority_survives_the_loss_of_a_server() {
    let mut fixture = Fixture::<Quorum<3>>::new();
    fixture.store.servers_mut()[0].stop();
    let [renewed, adopted, overtaken] =
        ["a", "b", "c"].map(|name| fixture.rlock(["acquire", "--ttl=30s", "-k", name]).done().code(0).stdout);
    fixture.store.servers_mut()[0].restart();
    fixture.store.servers()[1].freeze();
    fixture.rlock(["renew", "--store-timeout", "20s", renewed.trim()]).done().is(0, "");
    fixture.run("b", &["-n", "true"]).env("RLOCK_CLAIM", adopted.trim()).done().is(0, "");
    // A later token on the server that lacks the claim: another may have held the key.
    fixture.run("c", &["true"]).env("RLOCK_URL", fixture.store.servers()[0].url()).done().is(0, "");
    fixture.rlock(["renew", "--store-timeout", "1s", overtaken.trim()]).done().code(69);
}

#[test]
#[ignore = "slow: takes 10 s"]
fn new_servers_sit_out_and_say_so() {
    let fixture = Fixture::<Quorum<3>>::new();
    let url = fixture.store.bare_url();
    let run = |wait| fixture.run("job", &["-q", wait, "--store-timeout", "2s", "true"]).env("RLOCK_URL", &url).done();
    run("-n").assert_message(69, &["has just started", "add ?quorum-max-ttl=0"]);
    run("-w3").assert_message(69, &["has just started", "add ?quorum-max-ttl=0"]);
    fixture.store.servers().iter().for_each(|server| redis(server, &["ACL", "SETUSER", "default", "-info"]));
    run("-w60").assert_message(77, &["ACL SETUSER default +info"]);
    fixture.run("job", &["true"]).done().is(0, "");
}

#[test]
#[ignore = "slow: takes 25 s"]
fn a_sit_out_counts_against_the_wait_but_a_dead_majority_does_not() {
    let mut fixture = Fixture::<Quorum<3>>::new();
    let url = fixture.store.bare_url() + "?quorum-max-ttl=8s";
    let starter = fixture.starter();
    let options = ["-q", "-w", "10m", "--ttl", "8s", "--store-timeout", "3s", "true"];
    let run = || starter.run("job", &options).env("RLOCK_URL", &url).done();
    run().is(0, "");
    // One has a vote, one sits out and one is dead.
    fixture.store.servers_mut()[1].restart();
    fixture.store.servers_mut()[2].stop();
    run().without_shortages().is(0, "");
    fixture.store.servers_mut()[1].restart();
    fixture.store.servers_mut()[0].stop();
    run().assert_message(69, &["no majority", "cannot be reached"]);
}

#[test]
#[ignore = "needs Redis"]
fn a_short_run_names_a_dead_minority_in_one_line() {
    let mut fixture = Fixture::<Quorum<5>>::new();
    fixture.store.servers_mut()[..2].iter_mut().for_each(Server::stop);
    for command in [&["run", "-nk", "job", "true"][..], &["acquire", "--ttl=30s", "-sk", "job"]] {
        // No run waits for a minority, so on a busy host one may end before it has heard from them.
        kit::mostly("a run names both", || {
            let (warning, rest) = fixture.rlock(command).done().code(0).split_shortages();
            assert_eq!(rest.stderr, "");
            if !warning.contains("2 servers short") {
                return false;
            }
            let is_named = |server: &Server| warning.contains(&(server.url() + " cannot be reached"));
            let named: Vec<_> = fixture.store.servers().iter().map(is_named).collect();
            assert_eq!((warning.lines().count(), named), (1, vec![true, true, false, false, false]), "{warning}");
            true
        });
    }
}

#[test]
#[ignore = "slow: takes 10 s"]
fn a_slow_minority_is_not_named_but_one_that_stays_silent_is() {
    let fixture = Fixture::<Quorum<5>>::new();
    let servers = fixture.store.servers();
    let (proxies, url) = proxied(servers);
    proxies[0].set(Way::Slow(Duration::from_millis(50)), Way::Open);
    servers[1].freeze();
    fixture.run("job", &["-n", "true"]).env("RLOCK_URL", &url).done().is(0, "");
    let script = r#""$R" run -k job --ttl 9s -c 'until [ -s err ]; do sleep 0.05; done' 2> err"#;
    fixture.through("sh", &["-c", script]).env("RLOCK_URL", &url).done().is(0, "");
    let warning = format!("rlock: the quorum is one server short: {} did not answer in time", proxies[1].url());
    assert_eq!(fixture.lines("err"), [warning]);
}

#[test]
#[ignore = "slow: takes 10 s"]
fn restarted_servers_take_the_holder_back_and_elect_no_rival() {
    let mut fixture = Fixture::<Quorum<3>>::new();
    let url = fixture.store.bare_url() + "?quorum-max-ttl=9s";
    let starter = fixture.starter();
    let run = |args: &[&str]| starter.run("job", &[&["-q", "--ttl", "9s"], args].concat()).env("RLOCK_URL", &url);
    fixture.fifo("go");
    let holder = run(&["-c", "echo > began; read x < go"]).start();
    fixture.written("began");
    fixture.store.servers_mut()[..2].iter_mut().for_each(Server::restart);
    run(&["-n", "true"]).done().assert_message(75, &["is held by"]);
    everywhere(fixture.store.servers());
    fixture.go();
    // It may have caught a server while that was down.
    holder.done().without_shortages().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn renew_copies_an_acquired_claim_to_a_server_that_lacks_it() {
    let mut fixture = Fixture::<Quorum<3>>::new();
    fixture.store.servers_mut()[0].stop();
    let claim = fixture.rlock(["acquire", "--ttl=30s", "-k", "job"]).done().code(0).stdout;
    fixture.store.servers_mut()[0].restart();
    // rlock waits only briefly for a server that the majority does not need.
    let clocks = kit::Clocks::new();
    clocks.slow(fixture.rlock(["renew", claim.trim()])).done().is(0, "");
    everywhere(fixture.store.servers());
    fixture.run("job", &["-n", "true"]).env("RLOCK_CLAIM", claim.trim()).done().is(0, "");
    clocks.slow(fixture.rlock(["release", claim.trim()])).done().is(0, "");
    promptly("no server has the claim", || fixture.store.servers().iter().all(|server| on(server).is_free()));
}

#[test]
#[ignore = "needs Redis"]
fn every_kind_of_run_works_without_one_server() {
    let fixture = Fixture::<Quorum<3>>::new();
    fixture.store.servers()[1].freeze();
    let reader = fixture.holder_until_go(&["-s"]);
    fixture.run("job", &["-ns", "true"]).done().is(0, "");
    fixture.run("job", &["-qw", "2.3", "-k", "a", "true"]).done().assert_message(75, &["`job`", "gave up"]);
    let rlock = kit::binary().display().to_string();
    let set = fixture.run("job", &["-q", "-k", "a", "--", &rlock, "run", "-nk", "a", "true"]).start();
    fixture.held("a");
    fixture.go();
    reader.done().is(0, "");
    set.done().is(0, "");
    fixture.run("quorum:kept", &["--hold-at-least", "1m", "true"]).done().is(0, "");
    assert_eq!(fixture.keys(), ["quorum:kept"]);
}

#[test]
#[ignore = "needs root"]
fn local_first_works_without_one_server() {
    let fixture = Fixture::<Quorum<3>>::new();
    fixture.store.servers()[1].freeze();
    let host = Fixture::<kit::Machine>::boot().expect("this test needs root");
    host.hosting(fixture.run("job", &["-q", "--local-first", "true"])).done().is(0, "");
    assert_eq!(fixture.keys(), [""; 0]);
}

#[test]
#[ignore = "needs Redis"]
fn the_commands_that_inspect_show_every_server() {
    let mut fixture = Fixture::<Quorum<5>>::new();
    fixture.store.servers_mut()[0].stop();
    let servers = fixture.store.servers();
    redis(&servers[1], &["SET", "job", "other"]);
    let holder = fixture.holder("job", &["-c", EXITS_ON_TERM]);
    fixture.written("pid");
    assert!(fixture.rlock(["list"]).done().stdout.ends_with("unknown,foreign,held,held,held\n"));
    for command in ["inspect", "ttl"] {
        let json = fixture.rlock([command, "--json", "job"]).done().code(0).json().remove(0);
        assert_eq!([0, 1, 4].map(|at| &json["servers"][at]["state"]), ["unknown", "foreign", "held"]);
    }
    for args in [&["inspect", "job"][..], &["ttl", "job"], &["force-release", "--yes", "-w", "5", "job"]] {
        let done = fixture.rlock(args).done().code(0);
        let text = done.stdout + &done.stderr;
        assert!(servers.iter().all(|server| text.contains(&(server.url() + ": "))), "{text}");
    }
    holder.done().code(79);
}

#[test]
#[ignore = "needs Redis"]
fn a_foreign_lock_on_a_majority_is_respected_and_can_be_removed() {
    let fixture = Fixture::<Quorum<3>>::new();
    fixture.store.servers()[1..].iter().for_each(|server| redis(server, &["SET", "job", "other"]));
    fixture.run("job", &["-n", "true"]).done().assert_message(75, &["another program"]);
    let waiter = fixture.run("job", &["-q", "true"]).start();
    fixture.rlock(["force-release", "--yes", "--now", "job"]).done().code(0);
    waiter.done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn a_minority_that_refuses_the_login_is_warned_of() {
    let fixture = Fixture::<Quorum<3>>::new();
    redis(&fixture.store.servers()[0], &["CONFIG", "SET", "requirepass", "x"]);
    let holder =
        fixture.through("sh", &["-c", r#""$R" run -k job --ttl 6s -c 'until [ -s err ]; do sleep 0.05; done' 2> err"#]);
    holder.done().is(0, "");
    assert!(matches!(&fixture.lines("err")[..], [line] if line.contains("wants a login")));
    redis(&fixture.store.servers()[1], &["CONFIG", "SET", "requirepass", "x"]);
    fixture.run("job", &["true"]).done().assert_message(77, &["wants a login"]);
}

#[test]
fn what_a_quorum_cannot_be_or_do_is_refused_with_the_reason() {
    for (rest, option, why) in [
        ("", "-n", "an odd number"),
        (" redis://A:6379/2", "-n", "twice"),
        (" local:/x", "-n", "single Redis servers"),
        (" redis+cluster://c", "-n", "single Redis servers"),
        (" c", "-n", "server 3 has no known scheme"),
        (" redis://c?quorum-max-ttl=1", "-n", "give 2s to 24h"),
        ("?quorum-max-ttl=0 redis://c?quorum_max_ttl=1m", "-n", "different values"),
        (" redis://c", "--permits=2", "too many holders"),
        (" redis://c", "--ttl=6m", "raise ?quorum-max-ttl="),
        (" redis://c", "--wait-replicas=1", "omit --wait-replicas"),
    ] {
        let url = format!("redis://a redis://b{rest}");
        kit::rlock(["run", "-k", "job", option, "true"]).env("RLOCK_URL", url).done().assert_message(78, &[why]);
    }
}

kit::long_forms![a_distant_server_outvotes_a_leftover];

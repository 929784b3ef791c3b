//! Three servers that fail while one run holds and twenty wait.

use kit::{ConsulCluster, Directory, Ensemble as _, Fixture, Running, dies, send, until};
use nix::sys::signal::Signal;

/// Logs an overlap if the holder's command lives, or another waiter's.
const SECTION: &str =
    "[ ! -e /proc/$(cat pid)/exe ] && mkdir inside || echo overlap; echo $RLOCK_TOKEN >> tokens; rmdir inside";

struct Scenario {
    cluster: ConsulCluster,
    fixture: Fixture<Directory>,
}

impl Scenario {
    fn new() -> Self {
        let fixture = Fixture::new();
        Self { cluster: ConsulCluster::start_three(fixture.dir.path()), fixture }
    }

    /// All members, from `first` on.
    fn url(&self, first: usize) -> String {
        let mut ports = self.cluster.ports();
        ports.rotate_left(first);
        self.cluster.url_of(&ports)
    }

    fn leader(&self) -> usize {
        until("there is a leader", || self.cluster.leader())
    }

    fn hold(&self, url: &str, ttl: &str) -> (Running, Vec<Running>) {
        self.fixture.fifo("go");
        let holder = self.fixture.run("job", &["--url", url, ttl, "-c", "echo $$ > pid; read x < go"]).start();
        self.fixture.written("pid");
        let wait = |at: usize| {
            self.fixture.run("job", &["-q", "--store-timeout=2m", "--url", &self.url(at % 3), "-c", SECTION]).start()
        };
        let waiters = (0..20).map(wait).collect();
        until("all wait", || self.cluster.agents[0].call("GET", "session/list", "").as_array().unwrap().len() > 20);
        (holder, waiters)
    }

    fn await_renewal(&self) {
        let mut store = kit::open(&self.url(0)).0;
        let now_ms = rlock::clock::wall_ms();
        until("the holder has renewed", || {
            let status = store.inspect(&kit::key("job"), kit::after(1000));
            status.is_ok_and(|status| status.holders[0].until_ms > now_ms + status.holders[0].ttl_ms)
        });
    }

    fn drain(&self, waiters: Vec<Running>) {
        for waiter in waiters {
            assert_eq!(waiter.done().code(0).stdout, "");
        }
        let tokens: Vec<u64> = self.fixture.lines("tokens").iter().map(|token| token.parse().unwrap()).collect();
        assert!(tokens.len() == 20 && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
    }
}

#[test]
#[ignore = "long: three Consul servers, and faults that outlast a lease"]
fn long_a_command_is_undisturbed_while_a_majority_lives() {
    let mut scenario = Scenario::new();
    let leader = scenario.leader();
    let (holder, waiters) = scenario.hold(&scenario.url(leader), "--ttl=45s");
    scenario.cluster.kill(leader);
    scenario.await_renewal();
    until("doctor names the dead member", || {
        let findings = scenario.fixture.rlock(["doctor", "--json", "--url", &scenario.url(0)]).done().code(1).stdout;
        findings.contains("reachability") && findings.contains("is not healthy")
    });
    scenario.cluster.restart(leader);
    scenario.await_renewal();

    let pid = scenario.cluster.pid(scenario.leader()).to_string();
    kit::freeze_server(&pid);
    scenario.await_renewal();
    send(&pid, Signal::SIGCONT);
    scenario.await_renewal();

    let leader = scenario.leader();
    scenario.cluster.isolate(leader, true);
    scenario.await_renewal();
    assert_ne!(scenario.leader(), leader);
    scenario.cluster.isolate(leader, false);

    (0..3).for_each(|member| scenario.cluster.kill(member));
    (0..3).for_each(|member| scenario.cluster.restart(member));
    scenario.await_renewal();
    scenario.fixture.go();
    holder.done().code(0);
    scenario.drain(waiters);
}

#[test]
#[ignore = "long: three Consul servers, and faults that outlast a lease"]
fn long_a_command_on_the_side_of_a_deposed_leader_dies_before_the_key_passes() {
    let mut scenario = Scenario::new();
    let leader = scenario.leader();
    let (holder, waiters) = scenario.hold(&scenario.cluster.agents[leader].url(), "--ttl=6s");
    scenario.cluster.isolate(leader, true);
    scenario.drain(waiters);
    holder.done().code(79);
}

#[test]
#[ignore = "long: three Consul servers, and faults that outlast a lease"]
fn long_an_agent_that_leaves_ends_its_sessions_unless_they_have_a_node_of_their_own() {
    let scenario = Scenario::new();
    let leaving = (scenario.leader() + 1) % 3;
    let agent = &scenario.cluster.agents[leaving];
    agent.call("PUT", "catalog/register", r#"{"Node": "rlock", "Address": "0.0.0.0"}"#);
    let url = scenario.url(leaving) + "&node=rlock";
    let mut safe = scenario.fixture.run("other", &["--url", &url, "-c", "echo > up; exec sleep 600"]).start();
    scenario.fixture.written("up");
    // Behind a silent proxy the holder hears nothing, so only the default lock delay prevents an overlap.
    let proxy = kit::Proxy::before(agent.port);
    let (holder, waiters) = scenario.hold(&format!("consul://127.0.0.1:{}", proxy.port()), "--ttl=40s");
    proxy.set(kit::Way::Lost, kit::Way::Lost);
    agent.client(&["leave"]).done().code(0);
    until("the session has ended", || {
        scenario.fixture.rlock(["inspect", "job", "--url", &url]).done().stdout.contains("lock delay")
    });
    dies(&scenario.fixture.written("pid"));
    scenario.drain(waiters);
    holder.done().code(79);
    assert!(!safe.is_over());
}

//! An ensemble of three whose members are killed, frozen and cut off.

use std::fs;
use std::time::Duration;

use kit::{
    Calls as _, Ensemble as _, Fixture, TestStore, ZkEnsemble, ZkServer, acquire_request, after, ample, id, key, open,
    until,
};
use nix::sys::signal::Signal::SIGCONT;
use rlock::claim::{AcquireRequest, AcquireResult, RenewResult};
use rlock::clock::BootInstant;

use crate::store::support::{StoreExt as _, runs};

struct Three {
    ensemble: ZkEnsemble,
    _dir: tempfile::TempDir,
}

impl TestStore for Three {
    fn start() -> Self {
        let dir = kit::tempdir();
        Self { ensemble: ZkEnsemble::start_three(dir.path()), _dir: dir }
    }

    fn url(&self) -> String {
        self.ensemble.url_of(&self.ensemble.ports())
    }
}

impl Three {
    /// Waits until all members serve, and returns the leader.
    fn settled(&self) -> usize {
        self.ensemble.members.iter().for_each(ZkServer::serves);
        until("there is a leader", || self.ensemble.leader())
    }

    /// A URL with `count` members, from `first` on.
    fn url_from(&self, first: usize, count: usize) -> String {
        self.ensemble.url_of(&self.ensemble.ports().repeat(2)[first..first + count])
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_lease_holds_if_the_follower_is_cut_off_around_a_renewal_or_a_grant() {
    let mut three = Three::start();
    let leader = three.settled();
    let follower = (leader + 1) % 3;
    let [mut holder, mut next] = [follower, leader].map(|member| open(&three.url_from(member, 1)).0);
    let proxy = kit::Proxy::before(three.ensemble.ports()[follower]);
    let mut successor = open(&three.ensemble.url_of(&[proxy.port()])).0;
    let mut removed = open(&three.url_from(follower, 1)).0;
    next.acquire("other", 3);
    successor.enqueue("other", 4);
    removed.enqueue("other", 5);
    next.send_release(&key("other"), id(5), kit::TTL, ample()).unwrap();
    removed.wakes("other", 5);
    // A waiter proves its lease on each new connection.
    proxy.cut();
    successor.wait_for(&key("other"), id(4), ample()).unwrap_err();
    successor.enqueue("other", 4);
    let proven = BootInstant::now();
    next.release("other", 3);
    successor.wakes("other", 4);
    holder.send_acquire(&key("job"), &AcquireRequest { ttl_ms: 4000, ..acquire_request(1, false) }, ample()).unwrap();
    next.enqueue("job", 2);
    holder.wait_for(&key("job"), id(1), after(1300)).unwrap();
    let sent = BootInstant::now();
    let left_ms = expect!(holder.try_renew("job", 1), Ok(RenewResult::Renewed { left_ms, .. }) => left_ms);
    three.ensemble.isolate(follower, true);
    // The follower still answers reads. They are enough for a grant, but extend nothing and prove no removal.
    let asked = BootInstant::now();
    let grant = successor.send_acquire(&key("other"), &acquire_request(4, true), ample());
    let left = expect!(grant, Ok(AcquireResult::Granted { left_ms, .. }) => Duration::from_millis(left_ms));
    assert!(asked + left <= proven + kit::TTL, "{left:?}");
    removed.send_acquire(&key("other"), &acquire_request(5, true), after(200)).unwrap_err();
    next.wakes("job", 2);
    assert_eq!((sent + Duration::from_millis(left_ms)).left(), Duration::ZERO, "the key passed this much too early");
    let report = kit::rlock(["doctor", "--url", &three.url()]).done().code(1).stdout;
    assert!(["leader", "follower", "hung up"].iter().all(|part| report.contains(part)), "{report}");
}

#[test]
#[ignore = "long: three ZooKeeper servers, and five faults that outlast a lease"]
fn long_a_holder_and_20_waiters_are_undisturbed_while_a_majority_lives() {
    let mut fixture = Fixture::<Three>::new();
    for fault in ["follower killed", "leader killed", "leader frozen", "leader cut off", "all restarted"] {
        let victim = (fixture.store.settled() + usize::from(fault == "follower killed")) % 3;
        let ttl = if fault == "all restarted" { 40 } else { 15 };
        let options = [format!("--url={}", fixture.store.url_from(victim, 3)), format!("--ttl={ttl}")];
        let section =
            |seconds| format!("mkdir inside && echo $RLOCK_TOKEN >> tokens && sleep {seconds} && rmdir inside");
        let mut runs = vec![fixture.holder("job", &[&options[0], &options[1], "-c", &section(ttl + 3)])];
        runs.extend((1..=20).map(|place| fixture.waiter("job", place, &[&options[0], &options[1], "-c", &section(0)])));
        let ensemble = &mut fixture.store.ensemble;
        match fault {
            "leader frozen" => kit::freeze_server(&ensemble.pid(victim).to_string()),
            "leader cut off" => ensemble.isolate(victim, true),
            "all restarted" => (0..3).for_each(|member| ensemble.restart(member)),
            _ => ensemble.kill(victim),
        }
        for done in runs.into_iter().map(kit::Running::done) {
            assert!(done.status.success(), "{fault}: {done:?}");
        }
        match fault {
            "leader frozen" => kit::send(&ensemble.pid(victim).to_string(), SIGCONT),
            "leader cut off" | "all restarted" => ensemble.isolate(victim, false),
            _ => ensemble.restart(victim),
        }
    }
    let tokens: Vec<u64> = fixture.lines("tokens").iter().map(|proxy| proxy.parse().unwrap()).collect();
    assert!(tokens.len() == 5 * 21 && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn without_a_majority_the_command_ends_in_time_or_pauses_until_it_is_back() {
    let mut fixture = Fixture::<Three>::new();
    let leader = fixture.store.settled();
    let [alone, others] = [(leader, 1), (leader + 1, 2)].map(|(first, count)| fixture.store.url_from(first, count));
    let holder = fixture.holder("job", &["--url", &alone, "--ttl=9", "-c", kit::EXITS_ON_TERM]);
    // The keeper leaves a zombie until after the release, so `kill -0` would not do.
    let is_dead = format!("! test -e /proc/{}/cwd", fixture.written("pid"));
    let next = fixture.waiter("job", 1, &["--url", &others, "-c", &is_dead]);
    fixture.store.ensemble.isolate(leader, true);
    holder.done().code(79);
    next.done().code(0);
    fixture.fifo("go");
    let mut pausing = fixture.holder("job", &["--ttl=12", "--on-lost=pause", "-c", "echo $$ > paused; read x < go"]);
    let pid = fixture.written("paused");
    fixture.store.ensemble.isolate((leader + 1) % 3, true);
    until("the command is paused", || matches!(kit::state(&pid), Some('T' | 't')) || pausing.is_over());
    assert!(!pausing.is_over(), "{:?}", pausing.done());
    (0..3).for_each(|member| fixture.store.ensemble.isolate(member, false));
    until("the command runs again", || kit::state(&pid) == Some('S'));
    fixture.go();
    pausing.done().code(0);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn a_deposed_leader_that_thaws_ends_no_claim() {
    let three = Three::start();
    for round in 0..10 {
        let leader = three.settled();
        let job = &format!("job{round}");
        let ports = three.ensemble.ports();
        let pid = three.ensemble.pid(leader).to_string();
        let proxy = kit::Proxy::before(ports[(leader + 1) % 3]);
        let [mut holder, mut waiter] = runs(&three.ensemble.url_of(&[proxy.port(), ports[leader]]));
        // The old leader knows the waiter's session but not its node, and nothing of the holder.
        waiter.acquire(&format!("early{round}"), 9);
        kit::freeze_server(&pid);
        for (store, claim) in [(&mut holder, 1), (&mut waiter, 2)] {
            until("a new leader answers", || {
                store.send_acquire(&key(job), &acquire_request(claim, true), after(1000)).is_ok()
            });
        }
        proxy.set(kit::Way::Held, kit::Way::Open);
        // Only one fails over to the old leader, which answers no read while the other's write is pending.
        [&mut holder, &mut waiter][round % 2].inspect(&key(job), after(50)).unwrap_err();
        proxy.set(kit::Way::Open, kit::Way::Open);
        std::thread::scope(|scope| {
            let renewal = scope.spawn(|| until("an answer", || holder.try_renew(job, 1).ok()));
            let result = scope.spawn(|| {
                until("an answer", || waiter.send_acquire(&key(job), &acquire_request(2, true), ample()).ok())
            });
            kit::send(&pid, SIGCONT);
            let both = (renewal.join().unwrap(), result.join().unwrap());
            expect!(both, (RenewResult::Renewed { .. }, AcquireResult::Waiting { position: 1, .. }));
        });
    }
}

#[test]
#[ignore = "needs ZooKeeper"]
fn claims_go_on_after_the_ensemble_has_lost_their_last_writes() {
    let dir = kit::tempdir();
    let mut server = ZkServer::as_ensemble(dir.path(), "");
    let proxy = kit::Proxy::before(server.port);
    let [mut holder, mut waiter] = runs(&format!("zk://127.0.0.1:{}", proxy.port()));
    holder.acquire("job", 1);
    waiter.enqueue("job", 2);
    let log = dir.path().join("version-2/log.100000001");
    let earlier = fs::read(&log).unwrap();

    // Each writes to its node, the waiter only on a new connection.
    holder.try_renew("job", 1).unwrap();
    proxy.cut();
    waiter.wait_for(&key("job"), id(2), ample()).unwrap_err();
    waiter.enqueue("job", 2);

    kit::freeze_server(&server.pid().to_string());
    fs::write(&log, earlier).unwrap();
    server.restart();
    until("ZooKeeper serves", || server.status("Mode"));

    expect!(holder.try_renew("job", 1), Ok(RenewResult::Renewed { .. }));
    holder.release("job", 1);
    expect!(waiter.send_acquire(&key("job"), &acquire_request(2, true), ample()), Ok(AcquireResult::Granted { .. }));
}

//! The binary under network and server faults: cut off, slow, frozen, restarted, flushed, full, reconfigured. Each test
//! has its own server and, if needed, its own proxy.
//!
//! A lease that must last has a ttl of at least 6 s, which rides out a stall of 2 s. Tighter bounds are in long forms.

type Fixture = kit::Fixture<kit::Redis>;

/// Sentinel and Cluster: who vouches for a master, and what a login with few permissions pays for that.
mod confirmation;
/// Requests per hand-over and tombstones, as counted by the server.
mod costs;
/// Sentinel and Cluster: masters that are replaced, and slots that move, under running commands.
mod failover;
/// What the keeper releases after rlock is killed, and kills that come late.
mod killed;
/// Requests that arrive after their sender has given up.
mod late_requests;
/// Proxies before all servers of a store.
mod links;
/// Cut off from the server: both ways or one, for longer and for less than the tolerance.
mod partition;
/// A quorum with servers that are dead, frozen, cut off, restarted or in disagreement.
mod quorum;
/// A Redis that loses locks, under rlock's defaults: holders reclaim them before anything new is granted.
mod recovery;
/// Sentinel and Cluster: what confirms a master while replicas or sentinels are away.
mod replicas;
/// A server that is flushed, restarted, frozen, full or demoted, or whose ACLs change.
mod server_faults;
/// A quorum's new servers, whose clocks are stepped.
mod sit_out;
/// Every store, when it is slow but not down.
mod slow;
/// Every store, while one thing that a run touches stalls.
mod stalls;

/// Runs the cases side by side, since they mostly wait.
fn in_parallel<T: Send>(cases: impl IntoIterator<Item = T>, test: impl Fn(T) + Sync) {
    std::thread::scope(|scope| {
        for case in cases {
            scope.spawn(|| test(case));
        }
    });
}

/// Waits until the holder of `job` has renewed its lease.
fn await_renewal(fixture: &Fixture) {
    let before = fixture.value("job");
    kit::until("the lease is renewed", || fixture.value("job") != before);
}

/// Asserts that a run gave up on its store for this reason. One that has tried for 2 s prints a warning first.
#[track_caller]
fn assert_gave_up(mut done: kit::Done, parts: &[&str]) {
    if let [warning, last] = done.stderr.lines().collect::<Vec<_>>()[..]
        && warning.contains("; tried for ")
    {
        done.stderr = format!("{last}\n");
    }
    done.assert_message(69, parts);
}

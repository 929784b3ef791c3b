//! rlock against each store's own client, in one run: `cargo bench --bench stores`, or with a store's name after `--`.
//! The servers are on this host and do not sync to disk, so the ratios show work, not distance.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark prints, and panics on errors")]

use std::thread;
use std::time::Duration;

use kit::{Cmd, Etcd, Place, Stage, until};
use rlock::clock::Boot;

const RUNS: usize = 30;
const WAITERS: usize = 20;
const ROUNDS: usize = 3;
/// Logs its start and its end, in seconds, without starting another process. The first one holds until `go`.
const SECTION: &str = "echo $EPOCHREALTIME >>times; [ -z \"$0\" ] || read -r <go; echo $EPOCHREALTIME >>times";
/// How long waiters get to arrive where the store cannot show them, and to fall asleep where it can.
const SETTLING: Duration = Duration::from_secs(3);

/// Runs these words under the lock `job`.
type Wrapper<'a> = &'a dyn Fn(&[&str]) -> Cmd;

fn main() {
    let named: Vec<_> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    let wants = |store: &str| named.is_empty() || named.iter().any(|name| name == store);
    println!("| median | own client | rlock | ratio |\n|---|---|---|---|");
    if wants("consul") {
        let stage = Stage::<kit::ConsulPrefix>::new();
        let lock = ["lock", "-shell=false", &format!("{}/job", stage.place.prefix)];
        compare(&stage, "consul lock", &|words| stage.place.agent.client(&[&lock, words].concat()));
    }
    if wants("etcd") {
        let stage = Stage::<Etcd>::new();
        compare(&stage, "etcdctl lock", &|words| stage.place.client(&[&["lock", "job", "--"], words].concat()));
    }
    if wants("zk") {
        let stage = Stage::<kit::ZooKeeper>::new();
        let mut lock = kit::ZooKeeper::curator(stage.dir.path());
        lock.extend([format!("127.0.0.1:{}", stage.place.port), format!("{}/job", stage.place.chroot)]);
        let lock: Vec<_> = lock.iter().map(String::as_str).collect();
        compare(&stage, "Curator", &|words| stage.through("java", &[&lock, words].concat()));
    }
}

fn compare<P: Place>(stage: &Stage<P>, name: &str, theirs: Wrapper<'_>) {
    let both: [Wrapper<'_>; 2] = [theirs, &|words| stage.run("job", &[&["-q", "--"], words].concat())];
    row(&format!("{name}: `true`"), both, RUNS, |wrapper| {
        let began = Boot::now();
        assert!(wrapper(&["true"]).0.output().unwrap().status.success());
        vec![Boot::now().since(began).as_secs_f64()]
    });
    row(&format!("{name}: hand-over, {WAITERS} waiters"), both, ROUNDS, |wrapper| hand_overs(stage, wrapper));
}

/// Measures both in turn, in seconds.
fn row(title: &str, both: [Wrapper<'_>; 2], rounds: usize, measure: impl Fn(Wrapper<'_>) -> Vec<f64>) {
    let mut times = [Vec::new(), Vec::new()];
    (0..2 * rounds).for_each(|turn| times[turn % 2].extend(measure(both[turn % 2])));
    let [theirs, ours] = times.map(|mut times| {
        times.sort_by(f64::total_cmp);
        times[times.len() / 2] * 1000.0
    });
    println!("| {title} | {theirs:.1} ms | {ours:.1} ms | {:.2} |", ours / theirs);
}

/// The seconds from the end of each command to the start of the next.
fn hand_overs<P: Place>(stage: &Stage<P>, wrapper: Wrapper<'_>) -> Vec<f64> {
    let start = |role| {
        let mut command = wrapper(&["bash", "-c", SECTION, role]).env("LC_ALL", "C");
        command.0.current_dir(stage.dir.path());
        command.start()
    };
    stage.fifo("go");
    stage.write("times", "");
    let mut runs = vec![start("first")];
    stage.written("times");
    runs.extend((0..WAITERS).map(|_| start("")));
    until("all wait", || {
        let look = stage.look("job");
        !stage.can().ordered || look.queue.len() + look.foreign_queue.len() == WAITERS
    });
    thread::sleep(SETTLING);
    stage.go();
    for run in runs {
        run.done().code(0);
    }
    let times: Vec<f64> = stage.lines("times").iter().map(|line| line.parse().unwrap()).collect();
    times[1..].chunks_exact(2).map(|gap| gap[1] - gap[0]).collect()
}

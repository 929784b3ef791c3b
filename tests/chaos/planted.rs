//! Tests of the checker. Each lets real runs end in one way for a good cause, which must pass. It then takes the cause
//! out of the recording, or puts in its place one that only resembles it, which must not.

use std::time::Duration;

use kit::until;
use nix::sys::signal::{Signal, kill};
use rlock::clock::BootInstant;
use serde_json::Value;

use crate::checker::{check, losses};
use crate::command::Family;
use crate::history::SHARED;
use crate::plan::{
    Backend, Fault, FaultKind, GRACE, NESTED, NetworkFault, Plan, RunPlan, ServerFault, Sig, Target, WAIT, Wait,
};
use crate::stats::Stats;
use crate::traffic::{Exchange, Response};
use crate::world::{self, Applied, Recording, Sample, World};

const UNEXPLAINED: &str = "no fault explains the exit status";
const CUT_OFF: FaultKind = FaultKind::Network { host: 0, how: NetworkFault::LostLost };
const SECOND: Duration = Duration::from_secs(1);

fn record(given: Vec<RunPlan>, script: impl FnOnce(&mut World)) -> Recording {
    world::play_by(Plan { given, ..Plan::only(0, Backend::Server, &[]) }, script)
}

fn signal(target: Target, how: Sig) -> FaultKind {
    FaultKind::Process { pick: 0, target, how }
}

/// A signal goes to the oldest run that is left; any other fault lasts until the script ends.
fn inject(world: &mut World, what: FaultKind) {
    world.inject(&Fault { at: Duration::ZERO, lasts: Duration::ZERO, what });
}

fn start(world: &mut World, command: usize) {
    world.start_one();
    until("the command runs", || world.has_started(command));
}

fn await_end(world: &mut World, run: usize) {
    until("the run ends", || world.pid(run).is_none());
}

/// Makes `what` the only fault, for as long as the first run lived, on a machine that never stalled.
fn only_fault(recording: &mut Recording, what: FaultKind) {
    let run = matches!(what, FaultKind::Process { .. }).then_some(0);
    recording.faults = vec![Applied { what, run, from: recording.runs[0].from, to: recording.runs[0].to }];
    recording.delays.clear();
}

#[track_caller]
fn passes(recording: &Recording) {
    let stats = check(recording);
    assert!(stats.is_clean(), "{stats}");
}

#[track_caller]
fn fails(recording: &Recording, finding: &str) {
    let stats = check(recording);
    assert!(stats.wrong.iter().any(|line| line.contains(finding)), "{:?}: {stats}", recording.faults);
}

pub(crate) fn crash() {
    for fatal in [Signal::SIGSEGV, Signal::SIGKILL, Signal::SIGTERM] {
        let mut recording = record(vec![RunPlan::plain(0)], |world| {
            start(world, 0);
            // A Rust program survives the first SIGSEGV that is sent to it.
            until("the run ends", || world.pid(0).map(|rlock| kill(rlock, fatal).unwrap()).is_none());
        });
        fails(&recording, UNEXPLAINED);
        for (how, sent) in [(Sig::Kill, Signal::SIGKILL), (Sig::Term, Signal::SIGTERM)] {
            only_fault(&mut recording, signal(Target::Rlock, how));
            if sent == fatal {
                passes(&recording);
            } else {
                fails(&recording, UNEXPLAINED);
            }
            recording.faults[0].run = Some(1);
            fails(&recording, UNEXPLAINED);
            only_fault(&mut recording, signal(Target::Keeper, how));
            fails(&recording, UNEXPLAINED);
        }
        // A crash in rlock's own code leaves no report.
        recording.runs[0].report = Value::Null;
        only_fault(&mut recording, signal(Target::Rlock, Sig::Term));
        fails(&recording, UNEXPLAINED);
    }
}

pub(crate) fn nested_crash() {
    let mut outer = RunPlan { nested: Some(Box::new(RunPlan::plain(NESTED))), ..RunPlan::plain(0) };
    outer.job.family = Family::Nested;
    outer.job.lasts = Duration::ZERO;
    let mut recording = record(vec![outer], |world| {
        start(world, NESTED);
        inject(world, signal(Target::Nested, Sig::Kill));
    });
    passes(&recording);
    only_fault(&mut recording, signal(Target::Nested, Sig::Cont));
    fails(&recording, "a nested run ended without a cause");
}

pub(crate) fn unavailable() {
    let mut recording = record(vec![RunPlan { wait: Wait::Limited, ..RunPlan::plain(0) }], |world| {
        inject(world, CUT_OFF);
        world.start_one();
        await_end(world, 0);
    });
    assert_eq!(recording.runs[0].done.status.code(), Some(69));
    passes(&recording);
    // The rest must hold at any ttl; the shortest has the shortest tries.
    recording.runs[0].plan.ttl = SECOND * 2;
    let from = recording.runs[0].from;
    for harmless in [
        FaultKind::Network { host: 1, how: NetworkFault::LostLost },
        FaultKind::Network { host: 0, how: NetworkFault::Slow(5) },
        FaultKind::Server(ServerFault::ClockBack(30)),
        signal(Target::Rlock, Sig::Cont),
        signal(Target::Keeper, Sig::Stop),
    ] {
        only_fault(&mut recording, harmless);
        fails(&recording, UNEXPLAINED);
    }
    only_fault(&mut recording, FaultKind::Busy);
    passes(&recording);
    recording.faults[0].to = from + SECOND / 5;
    fails(&recording, UNEXPLAINED);
    recording.faults =
        vec![Applied { what: CUT_OFF, run: None, from: from.before(SECOND), to: from.before(SECOND / 10) }];
    fails(&recording, UNEXPLAINED);
    // Without `--wait`, a run tries for longer.
    recording.faults[0].to = from + WAIT;
    passes(&recording);
    recording.runs[0].plan.wait = Wait::Forever;
    fails(&recording, UNEXPLAINED);
}

pub(crate) fn busy() {
    let mut recording = record(vec![RunPlan::plain(0), RunPlan { wait: Wait::Not, ..RunPlan::plain(1) }], |world| {
        start(world, 0);
        world.start_one();
        await_end(world, 1);
        inject(world, signal(Target::Rlock, Sig::Term));
    });
    assert_eq!((recording.runs[0].number, recording.runs[0].done.status.code()), (1, Some(75)));
    passes(&recording);
    // It gives up before its time.
    recording.runs[0].plan.wait = Wait::Limited;
    recording.runs[0].to = recording.runs[0].from + WAIT / 2;
    fails(&recording, UNEXPLAINED);
    recording.runs[0].to = recording.runs[0].from + WAIT;
    passes(&recording);
    // The key has room for both.
    let history = recording.history.clone();
    for limit in [2, SHARED] {
        recording.runs.iter_mut().for_each(|run| run.plan.job.limit = limit);
        recording.history = history.replace(" 0:1:", &format!(" 0:{limit}:"));
        fails(&recording, UNEXPLAINED);
    }
    // The key is free.
    recording.runs[0].plan.job.limit = 1;
    recording.runs.truncate(1);
    recording.history.clear();
    recording.samples.iter_mut().for_each(|sample| sample.holders.clear());
    fails(&recording, UNEXPLAINED);
}

pub(crate) fn max_runtime() {
    let mut recording = record(vec![RunPlan { max_runtime: Some(SECOND), ..RunPlan::plain(0) }], |world| {
        world.start_one();
        await_end(world, 0);
    });
    let run = &recording.runs[0];
    assert_eq!(run.done.status.code(), Some(124));
    passes(&recording);
    let from = run.from;
    let lived = run.to.since(from);
    recording.runs[0].plan.max_runtime = Some(lived + SECOND / 10);
    fails(&recording, UNEXPLAINED);
    // The command ends at once, and rlock takes no notice.
    recording.runs[0].plan.max_runtime = Some(SECOND);
    only_fault(&mut recording, signal(Target::Rlock, Sig::Cont));
    let at = from.since_boot().as_nanos();
    recording.history = format!("{at} start:9 0 first 0:1:a:5\n{at} end 0 first\n");
    fails(&recording, UNEXPLAINED);
}

pub(crate) fn loss() {
    let mut recording = record(vec![RunPlan { ttl: SECOND * 5, on_lost: "kill", ..RunPlan::plain(0) }], |world| {
        start(world, 0);
        inject(world, CUT_OFF);
        await_end(world, 0);
    });
    assert_eq!(recording.runs[0].done.status.code(), Some(79));
    passes(&recording);

    only_fault(&mut recording, FaultKind::Network { host: 1, how: NetworkFault::LostLost });
    let stats = check(&recording);
    assert!(stats.needless.len() == 1 && !stats.is_clean(), "{stats}");
    recording.delays = vec![(BootInstant::at(Duration::ZERO), recording.runs[0].to)];
    let stats = check(&recording);
    assert!(stats.lost_when_busy.len() == 1 && stats.is_clean(), "{stats}");

    // It was to pause, and blames a signal and a nested run that did not exist.
    only_fault(&mut recording, CUT_OFF);
    recording.runs[0].plan.on_lost = "pause";
    recording.runs[0].done.stderr += "SIGTERM ends the run; a process guards the command of a nested rlock\n";
    fails(&recording, "killed instead of paused");
    let run = &recording.runs[0];
    recording.faults.push(Applied { what: signal(Target::Rlock, Sig::Term), run: Some(0), from: run.to, to: run.to });
    passes(&recording);
}

/// A holder is cut off, the server loses its data, and a run of another host gets the key.
fn overlap_after(loss: ServerFault) -> Recording {
    let given = vec![RunPlan::plain(0), RunPlan { host: 1, ..RunPlan::plain(1) }];
    let plan = Plan { given, ..Plan::only(0, Backend::Server, &[(FaultKind::Server(loss), 0, 0)]) };
    world::play_by(plan, |world| {
        start(world, 0);
        world.inject(&Fault { at: Duration::ZERO, lasts: SECOND * 600, what: CUT_OFF });
        inject(world, FaultKind::Server(loss));
        world.undo(|end| end <= BootInstant::now());
        start(world, 1);
        for run in 0..2 {
            inject(world, signal(Target::Rlock, Sig::Kill));
            await_end(world, run);
        }
    })
}

#[track_caller]
fn is_excused(recording: &Recording, case: &str) {
    let stats = check(recording);
    let is_counted = stats.not_promised.get(&format!("overlaps ({case})")) == Some(&1);
    assert!(is_counted && stats.is_clean(), "{stats}");
}

#[track_caller]
fn overlaps(recording: &Recording) {
    let stats = check(recording);
    assert!(stats.overlaps.len() == 1, "{stats}");
}

pub(crate) fn overlap_after_restart() {
    let mut recording = overlap_after(ServerFault::RestartEmpty);
    is_excused(&recording, losses::CUT_OFF);
    // The server kept its data, or has only evicted keys.
    for harmless in [ServerFault::Restart, ServerFault::Eviction] {
        recording.faults[1].what = FaultKind::Server(harmless);
        overlaps(&recording);
    }
    recording.faults[1].what = FaultKind::Server(ServerFault::RestartEmpty);
    // The grant came within the grace.
    let restart = recording.restarts[0];
    let up = recording.faults[1].to;
    recording.restarts[0] = recording.faults[2].from;
    recording.faults[1].to = recording.restarts[0];
    overlaps(&recording);
    recording.restarts[0] = restart;
    recording.faults[1].to = up;
    // A waiter vouched for the holder in time.
    let holder = recording.exchanges[0].claim.clone();
    let mut witness =
        recording.exchanges.iter().find(|call| call.claim != holder && call.reply.is_some()).unwrap().clone();
    witness.claim = "waiter".into();
    witness.vouches = vec![holder];
    witness.sent = restart + GRACE / 2;
    witness.reply.as_mut().unwrap().at = witness.sent;
    recording.faults[1].to = restart;
    recording.exchanges.push(witness);
    overlaps(&recording);
    recording.exchanges.pop();
    is_excused(&recording, losses::CUT_OFF);
    // Nothing kept the holder from reclaiming, and its tries were short.
    recording.runs[0].plan.ttl = SECOND * 2;
    recording.faults.retain(|fault| !matches!(fault.what, FaultKind::Network { .. } | FaultKind::Busy));
    recording.delays.clear();
    overlaps(&recording);
}

pub(crate) fn overlap_after_flush() {
    let mut recording = overlap_after(ServerFault::FlushAll);
    is_excused(&recording, losses::CUT_OFF);
    recording.faults.retain(|fault| !matches!(fault.what, FaultKind::Network { .. } | FaultKind::Busy));
    recording.delays.clear();
    let holder = recording.exchanges[0].claim.clone();
    let first = recording.exchanges.iter().position(|call| call.claim != holder).unwrap();
    let asked = recording.exchanges[first].sent;
    recording.faults[0].to = asked.before(Duration::from_micros(3));
    is_excused(&recording, losses::RIGHT_AFTER_FLUSH);
    // The holder had reached the server again.
    let mut renewal = recording.exchanges[0].clone();
    renewal.op = "renew".into();
    renewal.sent = asked.before(Duration::from_micros(2));
    renewal.reply.as_mut().unwrap().at = renewal.sent;
    recording.exchanges.insert(first, renewal);
    overlaps(&recording);
    recording.exchanges.remove(first);
    // It had time to, for the flush was long ago.
    recording.exchanges[0].sent = asked.before(SECOND * 3);
    recording.exchanges.retain(|call| call.claim != holder || call.got("granted"));
    recording.faults[0].to = asked.before(SECOND * 2);
    recording.faults[0].from = recording.faults[0].to;
    recording.exchanges[0].reply.as_mut().unwrap().at = recording.exchanges[0].sent;
    overlaps(&recording);
}

pub(crate) fn kept_key() {
    let mut kept = RunPlan { hold_at_least: Some(SECOND * 600), ..RunPlan::plain(0) };
    kept.job.lasts = Duration::ZERO;
    let mut recording = record(vec![kept], |world| {
        world.start_one();
        await_end(world, 0);
    });
    passes(&recording);
    let granted = recording.exchanges.iter().find(|call| call.got("granted")).unwrap().clone();
    let ended = recording.runs[0].to;
    let planted = |op: &str, claim: &str, status, sent| Exchange {
        op: op.into(),
        claim: claim.into(),
        sent,
        reply: Some(Response { at: sent, status, holders: Vec::new() }),
        ..granted.clone()
    };
    recording.exchanges.push(planted("ask", "rival", "granted", ended + SECOND * 20));
    overlaps(&recording);
    // The run's own release frees the key, but only once its time is over.
    recording.exchanges.push(planted("drop", &granted.claim, "held", ended + SECOND * 10));
    overlaps(&recording);
    recording.runs[0].plan.hold_at_least = Some(SECOND * 5);
    passes(&recording);
}

/// A rollback can put a run back in the queue, behind another, long after it was served.
pub(crate) fn overtaking() {
    let mut runs = vec![RunPlan::plain(0), RunPlan::plain(1)];
    for run in &mut runs {
        run.job.lasts = Duration::ZERO;
    }
    let mut recording = record(runs, |world| {
        for run in 0..2 {
            world.start_one();
            await_end(world, run);
        }
    });
    let queue: Vec<_> = recording.runs.iter().rev().flat_map(|run| run.claims().map(String::from)).collect();
    let is_found = |recording: &Recording| check(recording).wrong.concat().contains("run 0 overtook run 1");
    for at in [recording.runs[0].from, recording.runs[0].to + SECOND * 20] {
        recording.samples = vec![Sample { key: 0, from: at, to: at, holders: [].into(), queue: queue.clone() }];
        only_fault(&mut recording, FaultKind::Server(ServerFault::FlushAll));
        assert!(!is_found(&recording), "the flush has emptied the queue");
        recording.faults[0].from = recording.runs[0].to;
        assert!(is_found(&recording), "the flush came after the grant");
        recording.faults.clear();
        assert!(is_found(&recording), "there was no fault");
    }
}

pub(crate) fn inconclusive() {
    let stats = |grants, lost| Stats { grants, lost_when_busy: vec![String::new(); lost], ..Stats::default() };
    assert!(stats(100, 5).is_conclusive());
    assert!(!stats(100, 6).is_conclusive());
    assert!(!stats(0, 0).is_conclusive());
    let left_out = Stats { left_out: ["server ClockForward".into()].into(), ..stats(100, 0) };
    assert!(!left_out.shows_broken_exclusion());
}

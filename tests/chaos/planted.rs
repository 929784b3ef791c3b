//! Tests of the judge. Each lets real runs end in one way for a good cause, which must pass. It then takes the cause
//! out of the recording, or puts in its place one that only resembles it, which must not.

use std::time::Duration;

use kit::until;
use nix::sys::signal::{Signal, kill};
use rlock::clock::BootInstant;
use serde_json::Value;

use crate::checker::{judge, losses};
use crate::command::Family;
use crate::history::SHARED;
use crate::plan::{Backend, Fault, GRACE, Line, NESTED, Plan, RunPlan, ServerFault, Sig, Target, WAIT, Wait, What};
use crate::stats::Figures;
use crate::world::{self, Applied, Recording, World};

const UNEXPLAINED: &str = "no fault explains the exit status";
const CUT_OFF: What = What::Line { host: 0, how: Line::LostLost };
const SECOND: Duration = Duration::from_secs(1);

fn record(given: Vec<RunPlan>, script: impl FnOnce(&mut World)) -> Recording {
    world::play_by(Plan { given, ..Plan::only(0, Backend::Server, &[]) }, script)
}

fn signal(target: Target, how: Sig) -> What {
    What::Process { pick: 0, target, how }
}

/// A signal goes to the oldest run that is left; any other fault lasts until the script ends.
fn inject(world: &mut World, what: What) {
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
fn only_fault(past: &mut Recording, what: What) {
    let run = matches!(what, What::Process { .. }).then_some(0);
    past.faults = vec![Applied { what, run, from: past.runs[0].from, to: past.runs[0].to }];
    past.delays.clear();
}

#[track_caller]
fn passes(past: &Recording) {
    let figures = judge(past);
    assert!(figures.is_clean(), "{figures}");
}

#[track_caller]
fn fails(past: &Recording, finding: &str) {
    let figures = judge(past);
    assert!(figures.wrong.iter().any(|line| line.contains(finding)), "{:?}: {figures}", past.faults);
}

pub(crate) fn crash() {
    for fatal in [Signal::SIGSEGV, Signal::SIGKILL, Signal::SIGTERM] {
        let mut past = record(vec![RunPlan::plain(0)], |world| {
            start(world, 0);
            // A Rust program survives the first SIGSEGV that is sent to it.
            until("the run ends", || world.pid(0).map(|rlock| kill(rlock, fatal).unwrap()).is_none());
        });
        fails(&past, UNEXPLAINED);
        for (how, sent) in [(Sig::Kill, Signal::SIGKILL), (Sig::Term, Signal::SIGTERM)] {
            only_fault(&mut past, signal(Target::Rlock, how));
            if sent == fatal {
                passes(&past);
            } else {
                fails(&past, UNEXPLAINED);
            }
            past.faults[0].run = Some(1);
            fails(&past, UNEXPLAINED);
            only_fault(&mut past, signal(Target::Keeper, how));
            fails(&past, UNEXPLAINED);
        }
        // A crash in rlock's own code leaves no report.
        past.runs[0].report = Value::Null;
        only_fault(&mut past, signal(Target::Rlock, Sig::Term));
        fails(&past, UNEXPLAINED);
    }
}

pub(crate) fn nested_crash() {
    let mut outer = RunPlan { nested: Some(Box::new(RunPlan::plain(NESTED))), ..RunPlan::plain(0) };
    outer.job.family = Family::Nested;
    outer.job.lasts = Duration::ZERO;
    let mut past = record(vec![outer], |world| {
        start(world, NESTED);
        inject(world, signal(Target::Nested, Sig::Kill));
    });
    passes(&past);
    only_fault(&mut past, signal(Target::Nested, Sig::Cont));
    fails(&past, "a nested run ended without a cause");
}

pub(crate) fn unavailable() {
    let mut past = record(vec![RunPlan { wait: Wait::Limited, ..RunPlan::plain(0) }], |world| {
        inject(world, CUT_OFF);
        world.start_one();
        await_end(world, 0);
    });
    assert_eq!(past.runs[0].done.status.code(), Some(69));
    passes(&past);
    // The rest must hold at any ttl; the shortest has the shortest tries.
    past.runs[0].plan.ttl = SECOND * 2;
    let from = past.runs[0].from;
    for harmless in [
        What::Line { host: 1, how: Line::LostLost },
        What::Line { host: 0, how: Line::Slow(5) },
        What::Server(ServerFault::ClockBack(30)),
        signal(Target::Rlock, Sig::Cont),
        signal(Target::Keeper, Sig::Stop),
    ] {
        only_fault(&mut past, harmless);
        fails(&past, UNEXPLAINED);
    }
    only_fault(&mut past, What::Busy);
    passes(&past);
    past.faults[0].to = from + SECOND / 5;
    fails(&past, UNEXPLAINED);
    past.faults = vec![Applied { what: CUT_OFF, run: None, from: from.before(SECOND), to: from.before(SECOND / 10) }];
    fails(&past, UNEXPLAINED);
    // Without `--wait`, a run tries for longer.
    past.faults[0].to = from + WAIT;
    passes(&past);
    past.runs[0].plan.wait = Wait::Forever;
    fails(&past, UNEXPLAINED);
}

pub(crate) fn busy() {
    let mut past = record(vec![RunPlan::plain(0), RunPlan { wait: Wait::Not, ..RunPlan::plain(1) }], |world| {
        start(world, 0);
        world.start_one();
        await_end(world, 1);
        inject(world, signal(Target::Rlock, Sig::Term));
    });
    assert_eq!((past.runs[0].number, past.runs[0].done.status.code()), (1, Some(75)));
    passes(&past);
    // It gives up before its time.
    past.runs[0].plan.wait = Wait::Limited;
    past.runs[0].to = past.runs[0].from + WAIT / 2;
    fails(&past, UNEXPLAINED);
    past.runs[0].to = past.runs[0].from + WAIT;
    passes(&past);
    // The key has room for both.
    let history = past.history.clone();
    for limit in [2, SHARED] {
        past.runs.iter_mut().for_each(|run| run.plan.job.limit = limit);
        past.history = history.replace(" 0:1:", &format!(" 0:{limit}:"));
        fails(&past, UNEXPLAINED);
    }
    // The key is free.
    past.runs[0].plan.job.limit = 1;
    past.runs.truncate(1);
    past.history.clear();
    past.samples.iter_mut().for_each(|sample| sample.holders.clear());
    fails(&past, UNEXPLAINED);
}

pub(crate) fn max_runtime() {
    let mut past = record(vec![RunPlan { max_runtime: Some(SECOND), ..RunPlan::plain(0) }], |world| {
        world.start_one();
        await_end(world, 0);
    });
    let run = &past.runs[0];
    assert_eq!(run.done.status.code(), Some(124));
    passes(&past);
    let from = run.from;
    let lived = run.to.since(from);
    past.runs[0].plan.max_runtime = Some(lived + SECOND / 10);
    fails(&past, UNEXPLAINED);
    // The command ends at once, and rlock takes no notice.
    past.runs[0].plan.max_runtime = Some(SECOND);
    only_fault(&mut past, signal(Target::Rlock, Sig::Cont));
    let at = from.since_boot().as_nanos();
    past.history = format!("{at} start:9 0 first 0:1:a:5\n{at} end 0 first\n");
    fails(&past, UNEXPLAINED);
}

pub(crate) fn loss() {
    let mut past = record(vec![RunPlan { ttl: SECOND * 5, on_lost: "kill", ..RunPlan::plain(0) }], |world| {
        start(world, 0);
        inject(world, CUT_OFF);
        await_end(world, 0);
    });
    assert_eq!(past.runs[0].done.status.code(), Some(79));
    passes(&past);

    only_fault(&mut past, What::Line { host: 1, how: Line::LostLost });
    let figures = judge(&past);
    assert!(figures.needless.len() == 1 && !figures.is_clean(), "{figures}");
    past.delays = vec![(BootInstant::at(Duration::ZERO), past.runs[0].to)];
    let figures = judge(&past);
    assert!(figures.lost_when_busy.len() == 1 && figures.is_clean(), "{figures}");

    // It was to pause, and blames a signal and a nested run that did not exist.
    only_fault(&mut past, CUT_OFF);
    past.runs[0].plan.on_lost = "pause";
    past.runs[0].done.stderr += "SIGTERM ends the run; a process guards the command of a nested rlock\n";
    fails(&past, "killed instead of paused");
    let run = &past.runs[0];
    past.faults.push(Applied { what: signal(Target::Rlock, Sig::Term), run: Some(0), from: run.to, to: run.to });
    passes(&past);
}

/// A holder is cut off, the server loses its data, and a run of another host gets the key.
fn overlap_after(loss: ServerFault) -> Recording {
    let given = vec![RunPlan::plain(0), RunPlan { host: 1, ..RunPlan::plain(1) }];
    let plan = Plan { given, ..Plan::only(0, Backend::Server, &[(What::Server(loss), 0, 0)]) };
    world::play_by(plan, |world| {
        start(world, 0);
        world.inject(&Fault { at: Duration::ZERO, lasts: SECOND * 600, what: CUT_OFF });
        inject(world, What::Server(loss));
        world.undo(|end| end <= BootInstant::now());
        start(world, 1);
        for run in 0..2 {
            inject(world, signal(Target::Rlock, Sig::Kill));
            await_end(world, run);
        }
    })
}

#[track_caller]
fn is_excused(past: &Recording, case: &str) {
    let figures = judge(past);
    let is_counted = figures.not_promised.get(&format!("overlaps ({case})")) == Some(&1);
    assert!(is_counted && figures.is_clean(), "{figures}");
}

#[track_caller]
fn overlaps(past: &Recording) {
    let figures = judge(past);
    assert!(figures.overlaps.len() == 1, "{figures}");
}

pub(crate) fn overlap_after_restart() {
    let mut past = overlap_after(ServerFault::RestartEmpty);
    is_excused(&past, losses::CUT_OFF);
    // The server kept its data, or has only evicted keys.
    for harmless in [ServerFault::Restart, ServerFault::Eviction] {
        past.faults[1].what = What::Server(harmless);
        overlaps(&past);
    }
    past.faults[1].what = What::Server(ServerFault::RestartEmpty);
    // The grant came within the grace.
    let restart = past.restarts[0];
    let up = past.faults[1].to;
    past.restarts[0] = past.faults[2].from;
    past.faults[1].to = past.restarts[0];
    overlaps(&past);
    past.restarts[0] = restart;
    past.faults[1].to = up;
    // A waiter vouched for the holder in time.
    let holder = past.exchanges[0].claim.clone();
    let mut witness = past.exchanges.iter().find(|call| call.claim != holder && call.reply.is_some()).unwrap().clone();
    witness.claim = "waiter".into();
    witness.vouches = vec![holder];
    witness.sent = restart + GRACE / 2;
    witness.reply.as_mut().unwrap().at = witness.sent;
    past.faults[1].to = restart;
    past.exchanges.push(witness);
    overlaps(&past);
    past.exchanges.pop();
    is_excused(&past, losses::CUT_OFF);
    // Nothing kept the holder from reclaiming, and its tries were short.
    past.runs[0].plan.ttl = SECOND * 2;
    past.faults.retain(|fault| !matches!(fault.what, What::Line { .. } | What::Busy));
    past.delays.clear();
    overlaps(&past);
}

pub(crate) fn overlap_after_flush() {
    let mut past = overlap_after(ServerFault::FlushAll);
    is_excused(&past, losses::CUT_OFF);
    past.faults.retain(|fault| !matches!(fault.what, What::Line { .. } | What::Busy));
    past.delays.clear();
    let holder = past.exchanges[0].claim.clone();
    let first = past.exchanges.iter().position(|call| call.claim != holder).unwrap();
    let asked = past.exchanges[first].sent;
    past.faults[0].to = asked.before(Duration::from_micros(3));
    is_excused(&past, losses::RIGHT_AFTER_FLUSH);
    // The holder had reached the server again.
    let mut renewal = past.exchanges[0].clone();
    renewal.op = "renew".into();
    renewal.sent = asked.before(Duration::from_micros(2));
    renewal.reply.as_mut().unwrap().at = renewal.sent;
    past.exchanges.insert(first, renewal);
    overlaps(&past);
    past.exchanges.remove(first);
    // It had time to, for the flush was long ago.
    past.exchanges[0].sent = asked.before(SECOND * 3);
    past.exchanges.retain(|call| call.claim != holder || call.got("granted"));
    past.faults[0].to = asked.before(SECOND * 2);
    past.faults[0].from = past.faults[0].to;
    past.exchanges[0].reply.as_mut().unwrap().at = past.exchanges[0].sent;
    overlaps(&past);
}

pub(crate) fn inconclusive() {
    let figures = |grants, lost| Figures { grants, lost_when_busy: vec![String::new(); lost], ..Figures::default() };
    assert!(figures(100, 5).is_conclusive());
    assert!(!figures(100, 6).is_conclusive());
    assert!(!figures(0, 0).is_conclusive());
    let left_out = Figures { left_out: ["server ClockForward".into()].into(), ..figures(100, 0) };
    assert!(!left_out.shows_broken_exclusion());
}

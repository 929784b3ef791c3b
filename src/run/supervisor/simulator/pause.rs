//! `--on-lost pause`: the keeper's real decisions, on a command that takes time to stop or never does.

use std::time::Duration;

use super::bug::Bug;
use super::command::KILL;
use super::plan::{Kind, Plan};
use super::seeds::{first_to_break, play};
use super::world::{SimEvent, World};
use crate::child::{ChildStatus, FreezeStatus};
use crate::keeper::{Deadlines, PauseRule, PauseStep};
use crate::lock::lease::{Loss, OnLost};
use crate::run::events::Input;
use crate::testing::clock::{Time, nanos};

impl World {
    pub(crate) fn steer(&mut self, owner: usize, mut rule: PauseRule, deadlines: Deadlines) {
        let now = self.boot(owner);
        let one = &mut self.owners[owner];
        if one.keeper.has_killed || !one.rlock_lives {
            return;
        }
        let mut step = rule.next(deadlines, now);
        if let PauseStep::Stop(_) = step {
            let takes = if self.random.one_in(10) { Time::MAX / 2 } else { self.plan.owners[owner].dies_in };
            let is_frozen = self.now >= *one.keeper.freezes_at.get_or_insert(self.now + takes);
            if is_frozen && !one.keeper.is_paused {
                one.keeper.is_paused = true;
                self.checker.on_pause(owner, &self.server);
            }
            rule.saw(if is_frozen { &FreezeStatus::Halted } else { &FreezeStatus::Moving(None) }, now, now);
            if self.bug == Some(Bug::ResumeUnrenewed) && now > deadlines.kill_at + self.plan.owners[owner].lease.ttl {
                step = PauseStep::Run;
            }
        }
        one.keeper.rule = Some(rule);
        if step == PauseStep::Kill {
            one.keeper.has_killed = true;
            self.kill(owner);
            return self.after(0, SimEvent::Receives(owner, Input::KeeperActed(Loss::Late)));
        }
        // Arm the timer only if it has fired or must fire sooner: the keeper has one timer, however often it is woken.
        if one.keeper.armed.is_none_or(|at| at <= now || rule.next_at(deadlines) < at) {
            one.keeper.armed = Some(rule.next_at(deadlines));
            self.arm(owner);
        }
        if step == PauseStep::Run {
            self.resume_command(owner);
        }
    }

    fn resume_command(&mut self, owner: usize) {
        let one = &mut self.owners[owner];
        one.keeper.freezes_at = None;
        if one.keeper.is_paused {
            one.keeper.is_paused = false;
            self.checker.on_resume(owner, one.token, &self.server);
            for what in std::mem::take(&mut one.keeper.postponed) {
                let work_left = self.random.below(self.plan.owners[owner].work + 1);
                self.after(work_left, what);
            }
        }
    }

    /// Postpones whatever a paused command would do, except dying of KILL.
    pub(crate) fn unless_paused(&mut self, what: SimEvent) -> Option<SimEvent> {
        match what {
            SimEvent::Dead(_, ChildStatus::Signal(KILL)) => Some(what),
            SimEvent::Dead(owner, _) | SimEvent::OrphansDead(owner) if self.owners[owner].keeper.is_paused => {
                self.owners[owner].keeper.postponed.push(what);
                None
            }
            _ => Some(what),
        }
    }
}

/// Forces pauses, which few random plans reach: every command may pause and outlasts its ttl, and half have their own
/// key.
#[test]
fn no_law_breaks_where_everybody_pauses() {
    let seeds = kit::seeds(4000).div_ceil(10);
    let plan = |seed| {
        let mut plan = Plan::of_kind(seed, Kind::All, None);
        plan.keys += plan.owners.len();
        for (at, spec) in plan.owners.iter_mut().enumerate() {
            spec.lease.on_lost = OnLost::Pause(Duration::from_secs(20));
            spec.work = 2 * nanos(spec.lease.ttl);
            spec.key = if at % 2 == 0 { at } else { at / 8 };
        }
        plan
    };
    if let Some(seed) = kit::only_seed() {
        return assert_eq!(super::world::play(plan(seed), seed, None, true).1, None);
    }
    let (counts, broken) = play(kit::seed(), seeds, None, plan);
    println!("{seeds} seeds: {} pauses, {} resumed", counts.pauses, counts.resumes);
    assert!(broken.is_empty(), "{} broke a law: {:#?}", broken.len(), &broken[..broken.len().min(10)]);
    assert!(counts.resumes > seeds / 2, "{counts:?}");
}

/// Returns a plan with four permits, in which every command may pause and some outlast their ttl.
fn pool(seed: u64) -> Plan {
    let mut plan = Plan::of_kind(seed, Kind::All, None);
    for spec in &mut plan.owners {
        spec.limit = 4;
        spec.lease.on_lost = OnLost::Pause(Duration::from_secs(60));
        spec.work = if spec.born % 3 == 0 { 2 * nanos(spec.lease.ttl) } else { spec.work };
    }
    plan.with_options(seed)
}

#[test]
fn no_slot_is_shared_across_a_pause() {
    let seeds = kit::seeds(4000).div_ceil(5);
    if let Some(seed) = kit::only_seed() {
        return assert_eq!(super::world::play(pool(seed), seed, None, true).1, None);
    }
    let (counts, broken) = play(kit::seed(), seeds, None, pool);
    println!("{seeds} seeds: {} slots, {} pauses, {} resumed", counts.slots, counts.pauses, counts.resumes);
    assert!(broken.is_empty(), "{} broke a law: {:#?}", broken.len(), &broken[..broken.len().min(10)]);
    assert!(counts.slots > 5 * seeds && counts.resumes > seeds / 10, "{counts:?}");
    for (bug, law) in [(Bug::SlotNotRestored, "shares slot"), (Bug::SlotUseForgotten, "had used it")] {
        assert!(first_to_break(law, 2000, Some(bug), pool).is_some(), "{bug:?} was not caught by \"{law}\"");
    }
}

//! Checks the invariants of `kit::jobs::crontabs` against the real code that decides on `--once-per` runs and warnings.

use std::collections::BTreeMap;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use kit::jobs::Violation;
use kit::jobs::crontabs::{self, Tick};

use crate::claim::ClaimId;
use crate::job::once::ambiguity::Ambiguity;
use crate::job::once::attempt::{Attempt, OnceRequest, Step, WallClocks};
use crate::job::once::edit::Cadence;
use crate::job::once::invocation::Invocation;
use crate::job::once::job::JobNote;
use crate::job::once::{Once, OnceRecord};
use crate::job::schedule::cron::Schedule;
use crate::job::schedule::period::Period;
use crate::key::Key;

/// The Unix time at which the simulation starts: Monday, 2027-03-01.
const MONDAY_SECS: u64 = 1_803_859_200;
const FEW_SEEDS: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    OtherSchedulesUnseen,
    OneProgramForAll,
    AmbiguitiesUnsaid,
    MarksLost,
    ClosuresLost,
    ClocksUnread,
}

struct World {
    bug: Option<Bug>,
    records: BTreeMap<String, OnceRecord>,
}

fn period(crontabs::Schedule { hours, shift }: crontabs::Schedule) -> Period {
    let text = match hours {
        ..=24 => format!("0 {shift}-23/{hours} * * *"),
        _ => format!("0 {} * * {}", shift % 24, shift / 24 + 1),
    };
    Period::Cron(Box::new(Schedule::parse(&text).unwrap()))
}

fn now_ms(tick: &Tick) -> u64 {
    (MONDAY_SECS + tick.hour * 3600) * 1000
}

impl World {
    fn attempt(&self, tick: &Tick, claim: ClaimId) -> Attempt {
        let host_ms = now_ms(tick) + u64::from(tick.is_ahead) * tick.schedule.hours * 3_600_000;
        let now = Timestamp::from_millisecond(host_ms.cast_signed()).unwrap();
        let period = period(tick.schedule);
        let interval = period.at(now, &TimeZone::UTC).unwrap();
        let once = Once { keep: period.kept_for(&interval), id: interval.id, attempts: None, again: false };
        let cadence = Cadence::new(period, TimeZone::UTC, now);
        let invocation =
            Invocation { now, zone: TimeZone::UTC, cadence, ambiguities: Vec::new(), temp_dir: String::new() };
        let program = if self.bug == Some(Bug::OneProgramForAll) { "save" } else { tick.program };
        let note = JobNote::new(&[Key::parse("a").unwrap()], program, &[program.as_bytes()], None).on(&invocation, &[]);
        let mut attempt = Attempt::new(&once, None, note, String::new(), [(claim, None)].into_iter());
        if self.bug != Some(Bug::ClocksUnread) {
            attempt.on_clocks(WallClocks { host_ms, store_ms: now_ms(tick) });
        }
        attempt.on(invocation, true)
    }

    fn answer(&mut self, attempt: &mut Attempt, request: OnceRequest, tick: &mut Tick) {
        let is_warning_record = request.is_about_warning();
        match request {
            OnceRequest::Read(id) => attempt.on_record(0, id.clone(), self.records.get(&id).cloned()),
            OnceRequest::Offer(offer) => {
                let is_lost = self.bug == Some(Bug::MarksLost) && is_warning_record
                    || self.bug == Some(Bug::ClosuresLost) && offer.is_closed();
                let stored = self.records.get(&offer.id).filter(|stored| !offer.replaces(stored));
                let kept = stored.cloned().unwrap_or_else(|| offer.dated(now_ms(tick)));
                self.records.extend((!is_lost).then(|| (kept.id.clone(), kept.clone())));
                attempt.on_record(0, offer.id, Some(kept));
            }
            OnceRequest::List => {
                tick.has_listed = true;
                let is_seen = self.bug != Some(Bug::OtherSchedulesUnseen);
                attempt.on_list(is_seen.then(|| self.records.values().cloned().collect()));
            }
            OnceRequest::Probe(_) | OnceRequest::Totals => {
                unreachable!("attempts have no limit, and nothing is logged")
            }
        }
    }

    /// Drives `attempt` to a decision.
    fn decide(&mut self, attempt: &mut Attempt, next: fn(&Attempt) -> Step, tick: &mut Tick) -> Step {
        loop {
            match next(attempt) {
                Step::Send(_, request) => self.answer(attempt, request, tick),
                decision => return decision,
            }
        }
    }

    fn fire(&mut self, tick: &mut Tick, claim: ClaimId) {
        let mut attempt = self.attempt(tick, claim);
        let mut decision = self.decide(&mut attempt, |attempt| attempt.before_lock(false), tick);
        if decision == Step::Proceed {
            attempt = self.attempt(tick, claim);
            decision = self.decide(&mut attempt, Attempt::under_lock, tick);
        }
        let refused = match decision {
            Step::Proceed => None,
            Step::Refuse(_, record) => Some(record),
            Step::Object(..) => return tick.is_refused = true,
            Step::Send(..) | Step::Await(..) => unreachable!("nothing is adopted"),
        };
        tick.has_started = refused.is_none();
        if self.bug != Some(Bug::AmbiguitiesUnsaid) {
            tick.said = attempt.ambiguities(refused.as_ref()).iter().map(Ambiguity::text).collect();
        }
        if let Some((_, success)) = attempt.success().filter(|_| !tick.fails) {
            self.answer(&mut attempt, OnceRequest::Offer(success), tick);
        }
    }
}

fn play(seed: u64, bug: Option<Bug>) -> (Vec<Tick>, Vec<Violation>) {
    let mut world = World { bug, records: BTreeMap::new() };
    let mut ticks = crontabs::ticks(seed);
    for (claim, tick) in (0..).zip(&mut ticks) {
        world.fire(tick, ClaimId::from_bits(claim));
    }
    let violations = crontabs::check(&ticks);
    (ticks, violations)
}

#[test]
fn the_laws_hold_while_crontabs_are_edited() {
    for seed in (kit::seed()..).take(kit::seeds(FEW_SEEDS).try_into().unwrap()) {
        let (ticks, violations) = play(seed, None);
        let is_notable = |(_, tick): &(usize, &Tick)| tick.has_started || tick.has_listed || !tick.said.is_empty();
        for (index, tick) in ticks.iter().enumerate().filter(is_notable).filter(|_| !violations.is_empty()) {
            println!("{index}: {tick:?}");
        }
        assert!(violations.is_empty(), "RLOCK_SEED={seed}: {violations:#?}");
    }
}

#[test]
#[ignore = "slow: takes 3 s"]
fn a_planted_bug_about_edits_or_doubts_is_caught() {
    for (what, bug) in [
        ("caught up a time before it was installed", Bug::OtherSchedulesUnseen),
        ("was repeated in silence", Bug::OtherSchedulesUnseen),
        ("was dropped in silence", Bug::AmbiguitiesUnsaid),
        ("was dropped in silence", Bug::OneProgramForAll),
        ("said a doubt again", Bug::MarksLost),
        ("listed the records with nothing to do", Bug::ClosuresLost),
        ("has lost a second period to another program", Bug::MarksLost),
        ("has trusted a wrong clock", Bug::ClocksUnread),
    ] {
        let is_caught = |seed| play(seed, Some(bug)).1.iter().any(|violation| violation.what == what);
        assert!((1..=FEW_SEEDS).any(is_caught), "{bug:?}");
    }
}

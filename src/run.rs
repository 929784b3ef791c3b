//! `rlock run`: ask, spawn, supervise, release.
//!
//! The parts: `next` decides what happens next and [`crate::hold::lease`] when the command must be stopped, both pure;
//! `event_loop` carries it out on the thread that owns the deadline, which talks to no store, writes to no pipe that
//! could be full and looks no name up; the store's thread is [`crate::hold`]'s. The lines it says are in `report`.

mod account;
mod event_loop;
// What decides is open to the simulator, tests/sim.
#[doc(hidden)]
pub mod events;
#[doc(hidden)]
pub mod next;

use std::os::fd::AsRawFd as _;
use std::time::Duration;

use anyhow::Context as _;

use crate::child::Program;
use crate::claim::{Ask, ClaimId, Limit};
use crate::clock::{Boot, ms};
use crate::exit::{Code, Error, Exit};
use crate::hold::carrier;
use crate::hold::claimant::{Claimant, Terms};
use crate::hold::lease::Plan;
use crate::hold::party::Party;
use crate::keeper::{Keeper, Spec};
use crate::nest::{self, Nest};
use crate::net::cancel::Cancel;
use crate::report::{self, Report, ReportFile, Voice, Who};
use crate::settings::{Command, RunSettings, Settings};
use crate::signal::Signals;
use crate::store::{Store, Wanted};
use crate::stores;
use crate::sys;

use event_loop::EventLoop;
use events::Manner;
use next::Run;

/// How long the last lines may take, and the last request of a run that cannot begin: neither a stuck stderr nor a store
/// must keep rlock.
const LAST_WORDS: Duration = Duration::from_millis(500);

/// Runs the command under the lock. An error is what kept it from being asked for.
pub fn run(settings: &Settings, run: &RunSettings) -> anyhow::Result<Exit> {
    run_on(settings, run, |cancel| settings.store.open(cancel))
}

/// The same on the store that `open` opens.
pub fn run_on(
    settings: &Settings,
    run: &RunSettings,
    open: impl FnOnce(&Cancel) -> Box<dyn Store>,
) -> anyhow::Result<Exit> {
    // Its descriptor is taken over before anything else is opened.
    let file = run.report.as_ref().map(ReportFile::open).transpose()?;
    let mut report = Report::new(&run.key, settings.store.url.name());
    let ended = start(settings, run, open).and_then(|mut event_loop| {
        let exit = event_loop.run();
        let account = event_loop.account();
        report = account.report.clone();
        Ok((exit?, account.voice.clone()))
    });
    if let Err(error) = &ended
        && let Some(error) = error.downcast_ref::<Error>()
    {
        (report.outcome, report.code, report.why) = (error.code, error.code.number(), Some(error.to_string()));
    }
    if file.is_some() && ended.is_err() {
        report.who = Who::here(&run.command, run.label.as_deref());
    }
    let written = file.map_or(Ok(()), |file| file.write(&report));
    let voice = ended.as_ref().map_or_else(|_| Voice::new(settings.output), |(_, voice)| voice.clone());
    if let Err(why) = written {
        voice.say(&format!("the report {why}"));
    }
    voice.finish(LAST_WORDS);
    ended.map(|(exit, _)| exit)
}

/// Everything up to the first request: the order matters, since the keeper is forked before any thread exists.
fn start<'a>(
    settings: &'a Settings,
    run: &'a RunSettings,
    open: impl FnOnce(&Cancel) -> Box<dyn Store>,
) -> anyhow::Result<EventLoop<'a>> {
    let program = match &run.command {
        Command::Shell(line) => Program::shell(line.clone())?,
        Command::Argv(words) => Program::find(words.clone())?,
    };
    sys::share_heap();
    let signals = Signals::block_all()?;
    let cancel = Cancel::new().context(Code::Os.error("cannot open a descriptor (see ulimit -n)"))?;
    let mut store = open(&cancel);
    let (limit, replicas) = (Limit::EXCLUSIVE, settings.store.options.replicas);
    let wanted = Wanted::Claim { limit, ttl: run.ttl, detached: run.hold_at_least.is_some(), replicas };
    stores::check(store.as_ref(), wanted)?;
    let claim = ClaimId::from_bits(u128::from_ne_bytes(random()?));
    let keep = store.enrol(claim).map(|fd| fd.as_raw_fd()).into_iter().collect();
    let spec = Spec { program: program.clone(), at_entry: signals.at_entry(), signal: run.signal, keep };
    let keeper = Keeper::fork(spec)?;
    let delay = part(run.jitter, u64::from_ne_bytes(random()?));
    let voice = first_lines(settings, run, store.as_ref(), delay);
    let who = Who::here(&run.command, run.label.as_deref());
    let terms = terms(settings, run, store.name(), (claim, limit), &who);
    let began = Boot::now() + delay;
    let timer = event_loop::timer()?;
    let members = vec![(run.key.clone(), Claimant::new(terms, began))];
    let mut carrier = carrier::start(store, members, cancel, Party::of(1, run.ttl, settings.store.timeout))
        .with_context(|| Code::Os.error("cannot start a thread (see ulimit -u and -v)"))?;
    // It makes ready while the store is asked.
    if let Err(error) = keeper.wait_ready() {
        carrier.give_up(Boot::now() + LAST_WORDS);
        return Err(error.into());
    }
    let plan = Plan { ttl: run.ttl, grace: run.grace, on_lost: run.on_lost };
    let RunSettings { signal, forward, max_runtime, hold_at_least, .. } = *run;
    let state = Run::new(Manner { plan, signal, forward, max_runtime, hold_at_least });
    let nest = Nest::read(std::env::var_os(nest::CLAIM).as_deref());
    let parts = event_loop::Parts { program, signals, timer, keeper, voice, carrier, state, nest, claim, who, began };
    Ok(EventLoop::new(settings, run, parts))
}

/// Says what is to be said before the store is asked.
fn first_lines(settings: &Settings, run: &RunSettings, store: &dyn Store, delay: Duration) -> Voice {
    let voice = Voice::new(settings.output);
    if let Some(warning) = &settings.warning {
        voice.say(warning);
    }
    if settings.store.unconfigured {
        voice.say(&report::unconfigured(&store.name()));
    }
    if !delay.is_zero() {
        let line = report::delayed(run.key.as_str(), delay);
        if voice.has_terminal() { voice.live(&line) } else { voice.say_verbose(&line) }
    }
    voice
}

fn terms(settings: &Settings, run: &RunSettings, store: String, (id, limit): (ClaimId, Limit), who: &Who) -> Terms {
    let (ttl_ms, record) = (ms(run.ttl), who.to_members());
    let ask = Ask { id, limit, ttl_ms, process: true, wait: run.wait != Some(Duration::ZERO), record };
    let wait = run.wait;
    Terms { ask, wait, store_timeout: settings.store.timeout, store }
}

fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| Code::Os.error(format!("cannot get random numbers: {error}")))?;
    Ok(bytes)
}

/// The part of `whole` that `dice` is of the greatest number: each equally likely.
fn part(whole: Duration, dice: u64) -> Duration {
    let nanos = whole.as_nanos().saturating_mul(u128::from(dice)) >> u64::BITS;
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

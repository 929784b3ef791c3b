//! Everything up to the first request. The order matters: the keeper is forked before any thread or socket exists.

use std::os::fd::{AsRawFd as _, RawFd};
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::timerfd::{ClockId, TimerFd, TimerFlags};

use super::event_loop::Resources;
use super::members::{Outer, RunClaim};
use super::parent::Parent;
use super::reporter::Account;
use crate::child::Program;
use crate::claim::{AcquireRequest, ClaimId};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, ExitKind};
use crate::keeper::{Keeper, PauseSpec, Spec};
use crate::key::Key;
use crate::lock::claim_file::ClaimFile;
use crate::lock::claimant::{Adoption, ClaimConfig, Claimant};
use crate::lock::handle::LockHandle;
use crate::lock::lock_set::LockSet;
use crate::net::cancel::Cancel;
use crate::settings::Command;
use crate::signal::Signals;
use crate::store::{Options, Requirement, Store};
use crate::{registry, sys};

/// How long a run that cannot begin waits for the store to release its claim.
const SETUP_RELEASE_TIMEOUT: Duration = Duration::from_millis(500);

/// A store and its cancel.
type Opened = (Box<dyn Store>, Cancel);

/// Finds the command, forks the keeper and starts the workers, which acquire the keys.
pub(super) fn start(
    account: &mut Account<'_>,
    open: impl FnOnce(&Cancel) -> Box<dyn Store>,
) -> anyhow::Result<Resources> {
    let program = match account.run.command.clone().context("a run needs a command")? {
        Command::Shell(line) => Program::shell(line)?,
        Command::Argv(args) => Program::find(args)?,
    };
    sys::prepare_heap();
    let signals = Signals::block_all()?;
    let parent = account.run.die_with_parent.then(Parent::watch).transpose()?;
    let (levels, keep) = enrol(account, open)?;
    let pause =
        account.run.on_lost.pause_at_most().map(|at_most| PauseSpec { at_most, gates: account.claims.shown_gates() });
    let spec = Spec { program: program.clone(), at_entry: signals.at_entry(), signal: account.run.signal, keep, pause };
    let keeper = Keeper::fork(spec)?;
    let timer = timer()?;
    let mut lock = ask(account, levels)?;
    // The keeper got ready while the first request was in flight.
    keeper.wait_ready().inspect_err(|_| lock.give_up(BootInstant::now() + SETUP_RELEASE_TIMEOUT))?;
    Ok(Resources { program, signals, timer, keeper: Some(keeper), lock, parent })
}

pub(super) fn timer() -> anyhow::Result<TimerFd> {
    TimerFd::new(ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK)
        .context(ExitKind::Os.error("cannot open a timer (see ulimit -n)"))
}

/// Opens the stores and makes the claims. Returns the stores in the order of acquiring, and the descriptors that the
/// keeper must keep open.
pub(super) fn enrol(
    account: &mut Account<'_>,
    open: impl FnOnce(&Cancel) -> Box<dyn Store>,
) -> anyhow::Result<(Vec<Opened>, Vec<RawFd>)> {
    let run = account.run;
    let replicas = account.settings.store.options.replicas;
    let claims = &mut account.claims;
    let (mut store, cancel) = with_cancel(open)?;
    let detached = run.hold_at_least.is_some() || run.command.is_none();
    registry::check(store.as_ref(), Requirement::Claim { limit: run.limit, ttl: run.ttl, detached, replicas })?;
    if run.max_queue.is_some() {
        registry::check(store.as_ref(), Requirement::Queue)?;
    }
    let mut levels = Vec::new();
    let mut keep = Vec::new();
    for key in &run.keys {
        let claim = new_claim(key, store.as_mut(), &mut keep)?;
        let outer = run.reenter.then(|| claims.enter(key, &store.name())).flatten();
        keep.extend(outer.as_ref().and_then(|outer| store.join(outer.id)).map(|fd| fd.as_raw_fd()));
        claims.all.push(RunClaim { gate: ClaimFile::create(claim.id), outer, ..claim });
    }
    // An adopter skips the host's queue, which may be waiting for the very claim that it adopts. So does a run
    // that might have to be refused, which only the holders on the server can tell.
    let queued: Vec<Key> = claims
        .all
        .iter()
        .filter(|claim| run.local_first && claim.outer.is_none() && !claims.may_deadlock(&claim.key))
        .map(|claim| claim.key.clone())
        .collect();
    if !queued.is_empty()
        && let Some(url) = registry::first_level(store.as_ref())
    {
        let options = Options { log: account.settings.store.options.log, ..Options::default() };
        let (mut local, cancel) = with_cancel(|cancel| url.open(&options, cancel))?;
        for key in &queued {
            claims.all.insert(claims.first_level, new_claim(key, local.as_mut(), &mut keep)?);
            claims.first_level += 1;
        }
        levels.push((local, cancel));
    }
    levels.push((store, cancel));
    keep.extend(claims.descriptors());
    Ok((levels, keep))
}

fn with_cancel(open: impl FnOnce(&Cancel) -> Box<dyn Store>) -> anyhow::Result<Opened> {
    let cancel = new_cancel()?;
    Ok((open(&cancel), cancel))
}

fn new_cancel() -> anyhow::Result<Cancel> {
    Cancel::new().context(ExitKind::Os.error("cannot open a descriptor (see ulimit -n)"))
}

fn new_claim(key: &Key, store: &mut dyn Store, keep: &mut Vec<RawFd>) -> Result<RunClaim, Error> {
    let id = ClaimId::from_bits(u128::from_ne_bytes(random()?));
    keep.extend(store.enrol(id).map(|fd| fd.as_raw_fd()));
    Ok(RunClaim { key: key.clone(), id, gate: None, outer: None, number: None })
}

/// Starts a worker for each store, which acquires the first key.
pub(super) fn ask(account: &mut Account<'_>, levels: Vec<Opened>) -> anyhow::Result<LockHandle> {
    account.begin(random_delay(account.run.jitter)?);
    let count = account.claims.all.len();
    let first_level = account.claims.first_level;
    let lock_set = LockSet::of(count, account.settings.store.timeout).with_first_level(first_level);
    let lock_set = lock_set.sorted_by(|at| &account.claims.all[at].key);
    let first = lock_set.first();
    let ranges = [0..first_level, first_level..count].into_iter().filter(|range| !range.is_empty());
    let loads = levels.into_iter().zip(ranges).map(|((store, cancel), range)| {
        let members = range.map(|at| member(account, at, at == first, store.name())).collect();
        (store, cancel, members)
    });
    LockHandle::start(lock_set, loads.collect(), new_cancel()?)
        .context(ExitKind::Os.error("cannot start a thread (see ulimit -u and -v)"))
}

fn member(account: &Account<'_>, at: usize, is_first: bool, store: String) -> (Key, Claimant) {
    let run = account.run;
    let claim = &account.claims.all[at];
    let wait = run.wait != Some(Duration::ZERO);
    let record = account.report.who.to_members();
    let ask = AcquireRequest {
        id: claim.id,
        limit: run.limit,
        ttl_ms: ms(run.ttl),
        process: run.command.is_some(),
        wait,
        record,
    };
    let adoption = claim.outer.as_ref().map(|Outer { id, charter, .. }| Adoption {
        id: *id,
        number: charter.number,
        ttl_ms: charter.ttl_ms,
        has_owner: !charter.acquired,
        // `acquire` cannot adopt: its `release` would release the enclosing claim.
        is_enough: ask.process && charter.limit.stricter(run.limit) == charter.limit,
    });
    let config = ClaimConfig { ask, wait: run.wait, store_timeout: account.settings.store.timeout, store };
    let claimant = if is_first { Claimant::new } else { Claimant::ahead };
    (claim.key.clone(), claimant(config, account.began).adopting(adoption).when_busy(run.max_queue, run.busy_code))
}

fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| ExitKind::Os.error(format!("cannot get random numbers: {error}")))?;
    Ok(bytes)
}

/// A uniformly random delay of at most `most`.
fn random_delay(most: Duration) -> Result<Duration, Error> {
    Ok(most * u32::from_ne_bytes(random()?) / u32::MAX)
}

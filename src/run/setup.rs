//! Everything up to the first request. The order matters: the keeper is forked before any thread or socket exists.

use std::os::fd::{AsRawFd as _, RawFd};
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::timerfd::{ClockId, TimerFd, TimerFlags};

use super::account::Account;
use super::event_loop::Parts;
use crate::child::Program;
use crate::claim::{Ask, ClaimId, Limit};
use crate::clock::{Boot, ms};
use crate::exit::{Code, Error};
use crate::hold::carrier;
use crate::hold::claimant::{Claimant, Terms};
use crate::hold::party::Party;
use crate::keeper::{Keeper, Spec};
use crate::net::cancel::Cancel;
use crate::settings::Command;
use crate::signal::Signals;
use crate::store::{Store, Wanted};
use crate::{stores, sys};

/// How long a run that cannot begin waits for the store to drop its claim.
const DROP_TIMEOUT: Duration = Duration::from_millis(500);

/// Finds the command, forks the keeper and starts the carrier, which asks for the key.
pub(super) fn start(account: &mut Account<'_>, open: impl FnOnce(&Cancel) -> Box<dyn Store>) -> anyhow::Result<Parts> {
    let (settings, run) = (account.settings, account.run);
    let program = match &run.command {
        Command::Shell(line) => Program::shell(line.clone())?,
        Command::Argv(words) => Program::find(words.clone())?,
    };
    sys::share_heap();
    let signals = Signals::block_all()?;
    let cancel = Cancel::new().context(Code::Os.error("cannot open a descriptor (see ulimit -n)"))?;
    let mut store = open(&cancel);
    let (claim, keep) = enrol(account, store.as_mut())?;
    let keeper =
        Keeper::fork(Spec { program: program.clone(), at_entry: signals.at_entry(), signal: run.signal, keep })?;

    account.begin(claim, random_delay(run.jitter)?);
    let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_CLOEXEC | TimerFlags::TFD_NONBLOCK)
        .context(Code::Os.error("cannot open a timer (see ulimit -n)"))?;
    let members = vec![(run.key.clone(), claimant(account, claim))];
    let mut carrier = carrier::start(store, members, cancel, Party::of(1, run.ttl, settings.store.timeout))
        .context(Code::Os.error("cannot start a thread (see ulimit -u and -v)"))?;
    // The keeper gets ready while the first request is in flight.
    keeper.wait_ready().inspect_err(|_| carrier.give_up(Boot::now() + DROP_TIMEOUT))?;
    Ok(Parts { program, signals, timer, keeper: Some(keeper), carrier })
}

/// Makes a claim that the store supports. Returns its id and the descriptors that the keeper must keep open for it.
fn enrol(account: &Account<'_>, store: &mut dyn Store) -> Result<(ClaimId, Vec<RawFd>), Error> {
    let (run, replicas) = (account.run, account.settings.store.options.replicas);
    let detached = run.hold_at_least.is_some();
    stores::check(store, Wanted::Claim { limit: Limit::EXCLUSIVE, ttl: run.ttl, detached, replicas })?;
    let claim = ClaimId::from_bits(u128::from_ne_bytes(random()?));
    Ok((claim, store.enrol(claim).map(|fd| fd.as_raw_fd()).into_iter().collect()))
}

fn claimant(account: &Account<'_>, id: ClaimId) -> Claimant {
    let (run, store) = (account.run, &account.settings.store);
    let (wait, record) = (run.wait != Some(Duration::ZERO), account.report.who.to_members());
    let ask = Ask { id, limit: Limit::EXCLUSIVE, ttl_ms: ms(run.ttl), process: true, wait, record };
    Claimant::new(Terms { ask, wait: run.wait, store_timeout: store.timeout, store: store.url.name() }, account.began)
}

fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| Code::Os.error(format!("cannot get random numbers: {error}")))?;
    Ok(bytes)
}

/// A uniformly random delay of at most `most`.
fn random_delay(most: Duration) -> Result<Duration, Error> {
    Ok(most * u32::from_ne_bytes(random()?) / u32::MAX)
}

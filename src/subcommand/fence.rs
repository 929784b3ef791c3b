//! `rlock fence`: the resource's check of the fencing token, for a resource that is a host.
//!
//! rlock, the keeper and the command share one lock on the state file, which the kernel releases when the last of them
//! closes it. The command's copy alone would not do: ssh, sudo and Python's `subprocess` close inherited descriptors.
//!
//! If one of the three is killed, all the command's processes are dead before the file is unlocked. After a normal
//! exit, or if rlock and its keeper are killed together, the remaining processes hold the lock only while they keep the
//! descriptor open.

mod event_loop;
mod eviction;
mod state;

use std::time::Duration;

use self::event_loop::FenceLoop;
use self::eviction::Eviction;
use self::state::FenceStateFile;
use super::locking_processes::locking_processes;
use crate::child::{Program, shell_syntax};
use crate::cli::FenceArgs;
use crate::clock::BootInstant;
use crate::exit::{Error, Exit, ExitKind};
use crate::report::{self, Logger, Notice};
use crate::settings::{Output, check_state_path, cli_shell, cli_wait};
use crate::text::shown;

/// How long to wait for the state file before printing a message about the wait.
const LOG_WAIT_AFTER: Duration = Duration::from_secs(1);
/// How long a blocked stderr may delay the exit.
const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// Records the token and runs the command with the state file locked. Fails with 76 if the file has a higher token;
/// exits 75 if it is still locked after the wait.
pub(crate) fn fence(args: &FenceArgs, quiet: u8) -> anyhow::Result<Exit> {
    let token = parse_token(&args.token)?;
    check_state_path(&args.state)?;
    let wait = cli_wait(args.nonblock, args.wait.as_ref())?;
    let evicts_at = args.evict.then(|| eviction::offset_of(token, wait)).transpose()?;
    let shell = cli_shell(args.shell_path.as_ref(), args.shell.is_some())?;
    args.shell.as_deref().filter(|_| shell.is_none()).map_or(Ok(()), shell_syntax::check)?;
    let program = match &args.shell {
        Some(line) => Program::in_shell(shell.as_deref(), line.clone())?,
        None => Program::find(args.command.clone())?,
    };
    let state = FenceStateFile::open(&args.state)?;
    let logger = Logger::new(Output { quiet, ..Output::default() });
    let mut event_loop = FenceLoop::new(program, &state, &logger)?;
    if let Some(warning) = args.shell.as_deref().filter(|_| shell.is_none()).and_then(shell_syntax::warning) {
        logger.log(&Notice::Warning(&warning));
    }
    let exit = admit(&state, token, evicts_at, wait, &mut event_loop, &logger);
    event_loop.dismiss();
    logger.finish(EXIT_FLUSH_TIMEOUT);
    Ok(exit?)
}

fn admit(
    state: &FenceStateFile<'_>,
    token: u64,
    evicts_at: Option<i64>,
    wait: Option<Duration>,
    event_loop: &mut FenceLoop<'_>,
    logger: &Logger,
) -> Result<Exit, Error> {
    let deadline = wait.map(|wait| BootInstant::now() + wait);
    let mut announce_at = Some(BootInstant::now() + LOG_WAIT_AFTER);
    let mut eviction = evicts_at.map(|offset| Eviction::begin(state, offset)).transpose()?;
    // Polling, because a blocking flock would notice neither a signal nor that the token has become stale.
    loop {
        if let Some(higher) = eviction::higher_than(token, state) {
            return Err(ExitKind::Stale
                .error(format!("not run: token {token} is too old: {higher} waits for {}", state.name())));
        }
        // Lock the state file even if processes that `--evict` killed are still alive, so that no other `fence` starts
        // its command beside them.
        let is_admitted = state.try_admit(token)?;
        if is_admitted && !eviction.as_ref().is_some_and(Eviction::has_survivor) {
            break;
        }
        let has_killed = eviction.as_mut().map_or(Ok(false), |eviction| eviction.enforce(state))?;
        if has_killed {
            logger.log(&Notice::Warning(&format!("sent KILL to what still held {} under a lower token", state.name())));
        }
        let now = BootInstant::now();
        if deadline.is_some_and(|deadline| now >= deadline) {
            log_busy(state, logger);
            return Ok(ExitKind::Busy.exit());
        }
        if announce_at.is_some_and(|at| now >= at) {
            announce_at = None;
            log_waiting(state, logger);
        }
        let interruption = event_loop.sleep_before_retry();
        if let Some(exit) = interruption {
            return Ok(exit);
        }
    }
    drop(eviction);
    let exit = event_loop.run(|| eviction::higher_than(token, state))?;
    if let Some(hint) = report::failure_hint(event_loop.program().clone(), exit) {
        logger.log(&Notice::Warning(&hint));
    }
    Ok(exit)
}

fn log_waiting(state: &FenceStateFile<'_>, logger: &Logger) {
    if logger.output().quiet > 0 {
        return;
    }
    let file = state.name();
    match locking_processes(state.descriptor()) {
        Some(processes) => logger.log(&Notice::Warning(&format!("waiting for {file}: it is locked by {processes}"))),
        None => logger.log(&Notice::FenceLocked(&file)),
    }
}

fn log_busy(state: &FenceStateFile<'_>, logger: &Logger) {
    if logger.output().quiet > 1 {
        return;
    }
    let file = state.name();
    let processes =
        locking_processes(state.descriptor()).unwrap_or_else(|| format!("another command (see: fuser -v {file})"));
    let advice = "pass a longer --wait, or end the process if an earlier command left it behind";
    logger.log(&Notice::Warning(&format!("not run: {file} is locked by {processes}; {advice}")));
}

fn parse_token(text: &str) -> Result<u64, Error> {
    text.parse().map_err(|_| {
        ExitKind::Usage.error(match text {
            "" => "--token is empty; RLOCK_TOKEN is set only under an exclusive lock, and ssh and sudo drop it".into(),
            _ if text.contains('\n') => "--token has several lines; RLOCK_TOKEN has one per key: give one".into(),
            _ => {
                format!("--token `{}` is not a whole number below 2^64; give the holder's RLOCK_TOKEN", shown(text, 40))
            }
        })
    })
}

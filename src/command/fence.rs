//! `rlock fence`: the resource's check of the fencing token, for a resource that is a host.
//!
//! rlock, the keeper and the command share one lock on the state file, which the kernel releases when the last of them
//! closes it. The command's copy alone would not do: ssh, sudo and Python's `subprocess` close inherited descriptors.

mod guard;
mod state;

use std::time::Duration;

use self::guard::Guard;
use self::state::StateFile;
use crate::child::Program;
use crate::cli::FenceArgs;
use crate::clock::Boot;
use crate::exit::{Code, Error, Exit};
use crate::report::{Notice, Voice};
use crate::settings::Output;
use crate::text::shown;

/// A shorter wait for the state file goes unmentioned.
const SILENT_WAIT: Duration = Duration::from_secs(1);
/// How long a blocked stderr may delay the exit.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// Records the token and runs the command with the state file locked. Fails with 76 if the file has a higher token.
pub fn fence(args: &FenceArgs, quiet: u8) -> anyhow::Result<Exit> {
    let token = parse_token(&args.token)?;
    let program = args.shell.clone().map_or_else(|| Program::find(args.command.clone()), Program::shell)?;
    let state = StateFile::open(&args.state)?;
    let voice = Voice::new(Output { quiet, ..Output::default() });
    let mut guard = Guard::new(program, state.descriptor(), &voice)?;
    let exit = admit(&state, token, &mut guard, &voice);
    guard.dismiss();
    voice.finish(FLUSH_TIMEOUT);
    Ok(exit?)
}

fn admit(state: &StateFile<'_>, token: u64, guard: &mut Guard<'_>, voice: &Voice) -> Result<Exit, Error> {
    let mut announce_at = Some(Boot::now() + SILENT_WAIT);
    // Polling, because a blocking flock would notice neither a signal nor that the token has become stale.
    while !state.try_admit(token)? {
        if announce_at.take_if(|at| Boot::now() >= *at).is_some() {
            voice.say(&Notice::FenceLocked(&state.name()));
        }
        guard.pause();
        if let Some(exit) = guard.interruption() {
            return Ok(exit);
        }
    }
    guard.interruption().map_or_else(|| guard.run(), Ok)
}

fn parse_token(text: &str) -> Result<u64, Error> {
    text.parse().map_err(|_| {
        Code::Usage.error(match text {
            "" => "--token is empty; RLOCK_TOKEN is set only under an exclusive lock, and ssh and sudo drop it".into(),
            _ if text.contains('\n') => "--token has several lines; RLOCK_TOKEN has one per key: give one".into(),
            _ => {
                format!("--token `{}` is not a whole number below 2^64; give the holder's RLOCK_TOKEN", shown(text, 40))
            }
        })
    })
}

//! `rlock acquire`: a run that ends at the grant, prints its claims and leaves them held.

use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;

use super::context::RunContext;
use super::event_loop::sleep;
use super::events::Input;
use super::reporter::Reporter;
use super::{claim_events, setup};
use crate::cli::Format;
use crate::clock::{BootInstant, ms};
use crate::exit::{Exit, ExitKind};
use crate::keeper::Environment;
use crate::lock::handle::LockHandle;
use crate::lock::lease::Loss;
use crate::lock::message::ClaimCommand;
use crate::report::{self, ClaimView};
use crate::settings::{RunSettings, Settings};
use crate::signal::{self, Signals};
use crate::text::safe_json;
use crate::timing;

/// The time that each key adds to giving up: a round trip between continents. A key left held costs its whole ttl.
const GIVE_UP_TIMEOUT_PER_KEY: Duration = Duration::from_millis(200);

#[derive(Serialize)]
struct AcquiredView<'a> {
    /// The format version.
    v: u8,
    /// The claim references that `renew` and `release` take.
    claim: String,
    /// The first key.
    key: &'a str,
    /// The first key's fencing token, if the lock is exclusive.
    token: Option<u64>,
    /// The store, without secrets.
    store: &'a str,
    /// The length of the lease.
    ttl_ms: u64,
    /// Each key with its claim id and token, as in the report of `run`.
    claims: &'a [ClaimView],
}

/// Waits for the keys as `run` does, and prints the claims in `format`. On failure it releases what it has.
pub fn acquire(settings: &Settings, run: &RunSettings, format: Format) -> anyhow::Result<Exit> {
    let mut context = RunContext::new(settings, run);
    let mut reporter = Reporter::new(&context);
    let result = obtain(&mut context, &mut reporter, format);
    context.clean_up();
    reporter.flush();
    result
}

fn obtain(context: &mut RunContext<'_>, reporter: &mut Reporter, format: Format) -> anyhow::Result<Exit> {
    let signals = Signals::block_all()?;
    let store = &context.settings.store;
    let (stores, _) = setup::create_members(context, |cancel| store.open(cancel))?;
    let mut lock = setup::start_workers(context, reporter, stores)?;
    let failure = match wait(context, reporter, &mut lock, &signals) {
        Ok(WaitResult::Held) => match print(context, reporter, format) {
            Ok(()) => {
                lock.send_to_all(ClaimCommand::Leave);
                return Ok(ExitKind::Ok.exit());
            }
            Err(error) => Err(error),
        },
        Ok(WaitResult::Failed(exit)) => Ok(exit),
        Err(error) => Err(error),
    };
    let is_closed = context.members.close_files();
    if is_closed {
        let keys = u32::try_from(context.run.keys.len()).unwrap_or(u32::MAX);
        lock.give_up(BootInstant::now() + timing::LONGEST_TRY + GIVE_UP_TIMEOUT_PER_KEY * keys);
    }
    if !lock.has_released_all() {
        reporter.left_held(context);
    }
    failure
}

enum WaitResult {
    /// Every key is held, with a fresh lease.
    Held,
    Failed(Exit),
}

fn wait(
    context: &mut RunContext<'_>,
    reporter: &mut Reporter,
    lock: &mut LockHandle,
    signals: &Signals,
) -> anyhow::Result<WaitResult> {
    let timer = setup::timer()?;
    let is_set = context.members.len() > 1;
    loop {
        sleep(&timer, reporter.next_progress_at(), &[Some(signals.as_fd()), lock.fd()])
            .context(ExitKind::Os.error("cannot wait for events"))?;
        reporter.show_progress();
        while let Some(received) = signals.read() {
            if received.signal == libc::SIGTSTP {
                reporter.wait_suspended(context);
                reporter.flush();
                signal::stop_self(received.signal);
            } else if signal::is_deadly(received.signal) {
                return Ok(WaitResult::Failed(Exit::Signal(received.signal)));
            }
        }
        lock.clear();
        while let Some(input) = claim_events::next_input(context, reporter, lock) {
            match input {
                // No renewal follows that would reveal an earlier key's removal, so confirm them all now.
                Input::Granted { .. } if is_set => lock.send_to(context.members.ids(), ClaimCommand::Renew),
                Input::Renewed { sent, .. } if is_set && Some(sent) < context.granted => {}
                Input::Granted { sent, .. } | Input::Renewed { sent, .. } => {
                    // Otherwise this process was stopped after the response: wait for the renewal, which is due.
                    if BootInstant::now().since(sent) < timing::renew_every(context.run.ttl) {
                        return Ok(WaitResult::Held);
                    }
                }
                Input::NotObtained(exit) => return Ok(WaitResult::Failed(exit)),
                Input::SelfDeadlock => return Ok(WaitResult::Failed(ExitKind::Usage.exit())),
                Input::Lost(loss) => return Ok(lost(context, reporter, loss)),
                _ => return Ok(WaitResult::Failed(ExitKind::Software.exit())),
            }
        }
        if context.granted.is_some_and(|at| BootInstant::now().since(at) > context.settings.store.timeout) {
            return Ok(lost(context, reporter, Loss::Late));
        }
    }
}

fn lost(context: &mut RunContext<'_>, reporter: &mut Reporter, loss: Loss) -> WaitResult {
    context.outcome = ExitKind::Lost;
    reporter.lost(context, loss);
    WaitResult::Failed(ExitKind::Lost.exit())
}

/// A claim that nobody learns of could not be released, so even a closed pipe is an error here.
fn print(context: &RunContext<'_>, reporter: &Reporter, format: Format) -> anyhow::Result<()> {
    let report = reporter.report();
    let claim = context.members.references().to_string();
    let Environment { set, unset } = context.environment();
    let lines: Vec<String> = match format {
        Format::Word => vec![claim],
        Format::Sh => {
            let exports = set.iter().map(|(name, value)| format!("export {name}='{}';", value.replace('\'', r"'\''")));
            exports.chain(unset.iter().map(|name| format!("unset {name};"))).collect()
        }
        // An env file can neither unset a variable nor hold several lines; an empty value overrides an older one.
        Format::Env => {
            let set = set.iter().map(|(name, value)| (name, if value.contains('\n') { "" } else { value }));
            set.chain(unset.iter().map(|name| (name, ""))).map(|(name, value)| format!("{name}={value}")).collect()
        }
        Format::Json => {
            let key = &report.key;
            let store = &report.store;
            let claims = &report.claims;
            let ttl_ms = ms(context.run.ttl);
            let view = AcquiredView { v: 1, claim, key, token: report.token, store, ttl_ms, claims };
            vec![safe_json(&serde_json::to_string(&view)?)]
        }
    };
    reporter.flush();
    let printed =
        report::within(timing::LONGEST_TRY, move || io::stdout().write_all((lines.join("\n") + "\n").as_bytes()));
    Ok(printed.map_err(|error| ExitKind::Os.error(format!("cannot print the claim: {error}; the lock is released")))?)
}

//! `rlock acquire`: a run that ends at the grant, prints its claims and leaves them held.

use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;

use super::event_loop::sleep;
use super::events::Input;
use super::reporter::Account;
use super::{EXIT_FLUSH_TIMEOUT, setup};
use crate::cli::Format;
use crate::clock::{BootInstant, ms};
use crate::exit::{Exit, ExitKind};
use crate::keeper::Environment;
use crate::lock::handle::LockHandle;
use crate::lock::lease::Loss;
use crate::lock::message::ClaimCommand;
use crate::report::{self, ClaimNotice, ClaimView, Notice};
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
    let mut account = Account::new(settings, run);
    let exit = obtain(&mut account, format);
    account.claims.clean_up();
    account.voice.finish(EXIT_FLUSH_TIMEOUT);
    exit
}

fn obtain(account: &mut Account<'_>, format: Format) -> anyhow::Result<Exit> {
    let signals = Signals::block_all()?;
    let store = &account.settings.store;
    let (levels, _) = setup::enrol(account, |cancel| store.open(cancel))?;
    let mut lock = setup::ask(account, levels)?;
    let failure = wait(account, &mut lock, &signals).transpose().or_else(|| print(account, format).err().map(Err));
    let Some(failure) = failure else {
        lock.send_to_all(ClaimCommand::Leave);
        return Ok(ExitKind::Ok.exit());
    };
    if account.claims.close() {
        lock.give_up(
            account
                .run
                .keys
                .iter()
                .fold(BootInstant::now() + timing::LONGEST_TRY, |by, _| by + GIVE_UP_TIMEOUT_PER_KEY),
        );
    }
    if !lock.lock_set.has_released_all() {
        account.voice.say(&Notice::Claim(account.key(), ClaimNotice::LeftHeld(&account.claims.word())));
    }
    failure
}

/// Returns `None` once every key is held, or else the exit.
fn wait(account: &mut Account<'_>, lock: &mut LockHandle, signals: &Signals) -> anyhow::Result<Option<Exit>> {
    let timer = setup::timer()?;
    let count = account.claims.all.len();
    loop {
        sleep(&timer, account.progress.next_at(&account.voice), &[Some(signals.as_fd()), lock.fd()])
            .context(ExitKind::Os.error("cannot wait for events"))?;
        account.progress.show(&account.voice);
        while let Some(received) = signals.read() {
            if received.signal == libc::SIGTSTP {
                account.voice.say(&Notice::WaitSuspended(account.key()));
                account.voice.finish(EXIT_FLUSH_TIMEOUT);
                signal::stop_self(received.signal);
            } else if signal::is_deadly(received.signal) {
                return Ok(Some(Exit::Signal(received.signal)));
            }
        }
        lock.clear();
        while let Some(input) = account.next_input(lock) {
            return Ok(match input {
                // No renewal follows that would reveal an earlier key's removal, so confirm them all now.
                Input::Granted { .. } if count > 1 => {
                    lock.send_to(0..count, ClaimCommand::Renew);
                    continue;
                }
                Input::Renewed { sent, .. } if count > 1 && Some(sent) < account.granted => continue,
                // This process was stopped after the reply: wait for the renewal, which is due.
                Input::Granted { sent, .. } | Input::Renewed { sent, .. }
                    if BootInstant::now().since(sent) >= timing::renew_every(account.run.ttl) =>
                {
                    continue;
                }
                Input::Granted { .. } | Input::Renewed { .. } => None,
                Input::NotObtained(exit) => Some(exit),
                Input::SelfDeadlock => Some(ExitKind::Usage.exit()),
                Input::Lost(loss) => Some(account.lost(loss)),
                _ => Some(ExitKind::Software.exit()),
            });
        }
        if account.granted.is_some_and(|at| BootInstant::now().since(at) > account.settings.store.timeout) {
            return Ok(Some(account.lost(Loss::Late)));
        }
    }
}

/// A claim that nobody learns of could not be released, so even a closed pipe is an error here.
fn print(account: &Account<'_>, format: Format) -> anyhow::Result<()> {
    let report = &account.report;
    let claim = account.claims.word().to_string();
    let Environment { set, unset } = account.claims.environment(account.run.limit);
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
            let ttl_ms = ms(account.run.ttl);
            let view = AcquiredView { v: 1, claim, key, token: report.token, store, ttl_ms, claims };
            vec![safe_json(&serde_json::to_string(&view)?)]
        }
    };
    account.voice.finish(EXIT_FLUSH_TIMEOUT);
    let printed =
        report::within(timing::LONGEST_TRY, move || io::stdout().write_all((lines.join("\n") + "\n").as_bytes()));
    Ok(printed.map_err(|error| ExitKind::Os.error(format!("cannot print the claim: {error}; the lock is released")))?)
}

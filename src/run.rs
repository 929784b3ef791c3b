//! `rlock run`: acquire, spawn, supervise, release.
//!
//! `supervisor` decides what happens next, without I/O. `event_loop` carries that out on the main thread, which owns the
//! deadline. It leaves the store, name look-ups and pipes that could be full to other threads.

mod acquire;
mod event_loop;
mod members;
mod parent;
mod reporter;
mod setup;
// Public for the simulator.
pub mod events;
pub mod supervisor;

use std::time::Duration;

use crate::exit::{Error, Exit};
use crate::net::cancel::Cancel;
use crate::report::{Notice, Owner, ReportFile, metrics, within};
use crate::settings::{RunSettings, Settings};
use crate::store::Store;

pub use acquire::acquire;
use event_loop::EventLoop;
use reporter::Account;

#[doc(hidden)]
pub use crate::compat::in_run::*;

/// How long a blocked stderr may delay the exit.
const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a hung file system may.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the command under the lock. An error means that rlock could not request the lock or supervise the command.
pub fn run(settings: &Settings, run: &RunSettings) -> anyhow::Result<Exit> {
    run_on(settings, run, |cancel| settings.store.open(cancel))
}

/// Like [`run`], on the store that `open` returns.
pub fn run_on(
    settings: &Settings,
    run: &RunSettings,
    open: impl FnOnce(&Cancel) -> Box<dyn Store>,
) -> anyhow::Result<Exit> {
    // Take over `--report fd:N` before rlock opens a descriptor that could get that number.
    let file = run.report.as_ref().map(ReportFile::open).transpose()?;
    let mut account = Account::new(settings, run);
    let exit = setup::start(&mut account, open).and_then(|resources| EventLoop::new(&mut account, resources).run());
    account.claims.clean_up();
    let report = &mut account.report;
    if let Some(error) = exit.as_ref().err().and_then(anyhow::Error::downcast_ref::<Error>) {
        report.outcome = error.code;
        report.code = error.code.number();
        report.why = Some(error.to_string());
        report.who = Owner::here(run);
    }
    if let Some(Err(error)) = file.map(|file| file.write(report)) {
        account.voice.say(&Notice::ReportNotWritten(&error));
    }
    if let Some(path) = &run.metrics {
        let result = account.summarise(Exit::Code(account.report.code)).result;
        let target = path.clone();
        let text = metrics::of_run(&run.keys, &account.report, result);
        if let Err(error) = within(METRICS_TIMEOUT, move || metrics::replace(&target, &text)) {
            account.voice.say(&Notice::MetricsNotWritten(path, &error));
        }
    }
    account.voice.finish(EXIT_FLUSH_TIMEOUT);
    exit
}

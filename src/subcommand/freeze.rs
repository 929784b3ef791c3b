//! `rlock freeze`: takes keys as `acquire --next` does, and leaves them held for a maintenance window.
//!
//! Unlike `acquire`, it queues for all keys at once, so that jobs cannot take turns in keeping it waiting. That ignores
//! the order of keys that prevents deadlocks, so it gives a key back to a running job that needs it. It keeps no
//! descriptor for a key, and polls the store instead of listening.

pub(super) mod amend;
pub(super) mod argument;
pub(super) mod by_claim;
mod claims;
pub(super) mod ending;
mod give_way;
mod interrupt;
mod keys;
pub(super) mod notes;
mod standby;
mod window;

use std::collections::BTreeSet;

use self::interrupt::Interrupt;
use self::window::{Frozen, MaintenanceWindow};
use super::client::RetryingClient;
use crate::claim::Limit;
use crate::exit::{Error, Exit, ExitKind};
use crate::key::Key;
use crate::report::{Notice, freezes};
use crate::settings::{FreezeSettings, Settings};
use crate::signal::Signals;
use crate::store::Requirement;
use crate::text::short;
use crate::{registry, report};

/// Freezes all selected keys, or none. Other freezes stay in either case.
pub(crate) fn freeze(settings: &Settings, freeze: &FreezeSettings) -> anyhow::Result<Exit> {
    let signals = Signals::block_all()?;
    let mut client = RetryingClient::open(settings)?;
    let interrupt = Interrupt::watch(signals, client.cancel.clone())?;
    let done = check_store(&client, freeze).map_err(Into::into).and_then(|()| {
        let keys = keys::select(&mut client, &freeze.patterns, settings)?;
        freeze.format.map_or(Ok(()), |_| claims::check_length(&keys))?;
        freeze_keys(&mut client, keys, freeze)
    });
    match (done, interrupt.signal()) {
        (Err(_), Some(signal)) => Ok(Exit::Signal(signal)),
        (done, _) => done.map(|()| ExitKind::Ok.exit()),
    }
}

/// Fails with 78 if the store cannot keep a key for the whole freeze.
fn check_store(client: &RetryingClient<'_>, freeze: &FreezeSettings) -> Result<(), Error> {
    let features = client.store.features();
    let why = if !features.detached {
        "this store cannot keep a key after rlock has exited; run the maintenance under `rlock run` instead".into()
    } else if freeze.length > features.greatest_ttl {
        format!("this store cannot keep a key for more than {}; pass a shorter --for", short(features.greatest_ttl))
    } else {
        let replicas = client.settings.options.replicas;
        let claim = Requirement::Claim { limit: Limit::EXCLUSIVE, ttl: features.least_ttl, detached: true, replicas };
        return registry::require(client.store.as_ref(), claim);
    };
    Err(ExitKind::Config.error(format!("{}: {why}", client.store.name())))
}

fn freeze_keys(client: &mut RetryingClient<'_>, keys: BTreeSet<Key>, freeze: &FreezeSettings) -> anyhow::Result<()> {
    let mut window = MaintenanceWindow::new(client, keys, freeze)?;
    let done = window.open().and_then(|frozen| tell(window.client(), &frozen, freeze));
    if done.is_err() {
        window.undo();
    }
    done
}

/// Names the frozen keys on stdout, or on stderr if stdout is for the claims.
fn tell(client: &RetryingClient<'_>, frozen: &[Frozen], freeze: &FreezeSettings) -> anyhow::Result<()> {
    let lines = frozen.iter().map(|it| freezes::made(it.key.as_str(), &it.own, &it.others));
    let is_quiet = client.logger.output().quiet > 0;
    let lines = lines.filter(|_| !is_quiet);
    let Some(format) = freeze.format else {
        client.flush();
        return Ok(report::print(&lines.map(|line| line + "\n").collect::<Vec<_>>().concat())?);
    };
    claims::print(client, frozen, format, freeze.length)?;
    lines.for_each(|line| client.logger.log(&Notice::Warning(&line)));
    Ok(())
}

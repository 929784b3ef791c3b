//! The mirror: a second directory that keeps the records of root's default store across a reboot, which empties `/run`.
//!
//! The store itself stays complete, since earlier releases, containers and hardened services may see nothing else. So
//! a reader merges both, and a writer changes the store and then has it copied.
//!
//! The mirror's disk may stall while the store's does not. So nobody touches the mirror while a key's directory is
//! locked, a thread does the reading, and a process does the writing. A frozen mirror delays a plain run by a second.

mod copier;
pub(super) mod task;
mod writer;

use std::sync::{Arc, OnceLock};

use nix::unistd::geteuid;

pub(super) use self::copier::Copier;
use self::task::MirrorTask;
use super::Local;
use super::client::root::Root;
use super::url::{LocalUrl, advice_for};
use crate::clock::BootInstant;
use crate::file::HUNG;
use crate::net::background::Background;
use crate::net::poll::Abort;
use crate::store::StoreErrorKind::{Config, Indeterminate};
use crate::store::{StoreError, StoreResult};
use crate::sys;

impl LocalUrl {
    /// Opens the store's mirror for reading. An inaccessible mirror is treated as absent;
    /// only writers warn about it.
    pub(super) fn open_mirror(&self) -> StoreResult<Option<(&Self, Root)>> {
        let Some(mirror) = self.mirror.as_deref() else { return Ok(None) };
        match mirror.open(false) {
            Err(StoreError { kind: Config, .. }) => Ok(None),
            opened => Ok(opened?.map(|root| (mirror, root))),
        }
    }
}

impl Local {
    /// Runs `read` on the store's mirror in a background thread. Returns the default value if there is no mirror.
    pub(super) fn read_mirror<T: Default + Send + Sync + 'static>(
        &mut self,
        deadline: BootInstant,
        read: impl FnOnce(&LocalUrl, &Root) -> StoreResult<T> + Clone + Send + 'static,
    ) -> StoreResult<T> {
        if self.url.mirror.is_none() {
            return Ok(T::default());
        }
        self.await_reader(deadline)?;
        let url = self.url.clone();
        let read = move || url.open_mirror()?.map_or_else(|| Ok(T::default()), |(url, root)| read(url, &root));
        let result = Arc::new(OnceLock::new());
        let shared = Arc::clone(&result);
        let in_thread = read.clone();
        let Ok(reader) = Background::start("file", move || drop(shared.set(in_thread()))) else { return read() };
        self.mirror_reader = Some(reader);
        self.await_reader(deadline)?;
        Arc::into_inner(result).and_then(OnceLock::into_inner).expect("the reader has ended")
    }

    /// Runs `list` on the store and on its mirror, and concatenates the results.
    pub(super) fn list_with_mirror<T: Send + Sync + 'static>(
        &mut self,
        deadline: BootInstant,
        list: fn(&LocalUrl, &Root) -> StoreResult<Vec<T>>,
    ) -> StoreResult<Vec<T>> {
        let mut all = self.url.open(false)?.map_or(Ok(Vec::new()), |root| list(&self.url, &root))?;
        all.extend(self.read_mirror(deadline, list)?);
        Ok(all)
    }

    /// Waits for the background read of the store's mirror. Only one runs at a time,
    /// so a hung disk blocks only one thread.
    fn await_reader(&mut self, deadline: BootInstant) -> StoreResult<()> {
        match self.mirror_reader.as_ref().map(|reader| reader.wait(&self.cancel, deadline)) {
            Some(Err(Abort::Cancelled)) => Err(StoreError::cancelled()),
            Some(Err(Abort::Late)) => Err(self.url.unavailable(format!("{}; {HUNG}", self.mirror_silence()))),
            Some(Ok(())) | None => {
                self.mirror_reader = None;
                Ok(())
            }
        }
    }

    fn mirror_silence(&self) -> String {
        format!("its copy in {} does not answer", self.url.mirror.as_deref().unwrap_or(&self.url).path.display())
    }

    /// Queues a write to the store's mirror, for [`Self::update_mirror`].
    /// Safe to call while the key's directory is locked.
    pub(super) fn plan_task(&mut self, task: MirrorTask) {
        if self.url.mirror.is_some() {
            self.copier.plan(task);
        }
    }

    /// Starts the queued writes to the store's mirror, and waits for at most half of the remaining time, counted
    /// from when the writing process became busy. Ignores failures, since a later write copies the same data.
    pub(super) fn update_mirror(&mut self, deadline: BootInstant) {
        let busy_since = self.copier.submit(&self.url, self.retention);
        let _ = self.copier.finish(&self.cancel, busy_since + deadline.left() / 2);
    }

    /// Runs `task` on the store's mirror. If it fails or its result is not durable, returns the reason and a fix.
    ///
    /// While that disk hangs, this returns `Err` at the `deadline`, so that the caller can renew its leases and retry.
    /// After half of `--store-timeout` it returns the hang as the reason instead, and the job continues.
    pub(super) fn mirror_fault(
        &mut self,
        task: MirrorTask,
        deadline: BootInstant,
    ) -> StoreResult<Option<(String, String)>> {
        let Some(mirror) = &self.url.mirror else { return Ok(None) };
        self.copier.plan(task);
        let busy_since = self.copier.submit(&self.url, self.retention);
        let gives_up_at = self.url.store_timeout.map_or(deadline, |timeout| busy_since + timeout / 2);
        match self.copier.finish(&self.cancel, deadline.min(gives_up_at)) {
            Ok(fault) => Ok(fault.map(|why| (why, advice_for_mirror(mirror)))),
            Err(Abort::Cancelled) => Err(StoreError::cancelled()),
            Err(Abort::Late) if gives_up_at <= deadline => Ok(Some((self.mirror_silence(), HUNG.into()))),
            Err(Abort::Late) => Err(Indeterminate.error(format!("{}: {}", self.url, self.mirror_silence()))),
        }
    }

    /// Copies what was just written to the store's mirror, using [`Self::mirror_fault`]. If the data is not
    /// durable, returns the end of a warning that says where the data is stored and how to fix that.
    pub(super) fn make_durable(&mut self, task: MirrorTask, deadline: BootInstant) -> StoreResult<Option<String>> {
        let own = self.url.path.display().to_string();
        if self.url.mirror.is_none() {
            let is_private = self.root.as_ref().is_some_and(|root| sys::fs::is_private_tmp(&self.url.path, &root.fd));
            let why = "which systemd empties when this service stops";
            let advice =
                || if geteuid().is_root() { "use a directory under /var/lib".into() } else { advice_for(geteuid()) };
            return Ok(is_private.then(|| format!("in {own}, {why}; {}", advice())));
        }
        let fault = self.mirror_fault(task, deadline)?;
        Ok(fault.map(|(why, fix)| format!("only in {own}, which a reboot empties, since {why}; {fix}")))
    }
}

fn advice_for_mirror(mirror: &LocalUrl) -> String {
    let path = mirror.path.display();
    let name = mirror.path.file_name().unwrap_or_default().display();
    let others = format!("give a systemd unit StateDirectory={name}, and a container -v {path}:{path}");
    format!("{path} must be root's, writable and of mode 700: {others}")
}

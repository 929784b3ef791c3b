//! What keeps the records of root's default store over a reboot, which empties `/run`: a second directory, its mirror.
//!
//! The store itself stays complete, since earlier releases, containers and hardened services may see nothing else. So
//! a reader merges both, and a writer changes the store and then has it copied.
//!
//! The mirror's disk may stall while the store's does not. So nobody touches the mirror while a key's directory is
//! locked, a thread does the reading, and a process does the writing.

mod copier;
pub(super) mod task;
mod writer;

use std::sync::mpsc::channel;

use nix::unistd::geteuid;

pub(super) use self::copier::Copier;
use self::task::Task;
use super::Local;
use super::client::root::Root;
use super::url::{LocalUrl, advice_for};
use crate::clock::BootInstant;
use crate::file::HUNG;
use crate::net::background::Background;
use crate::net::poll::Abort;
use crate::store::{StoreError, StoreResult};
use crate::sys;

impl LocalUrl {
    /// Opens the mirror for reading. One that is out of this process's reach counts as none, and a writer says so.
    pub(super) fn open_mirror(&self) -> StoreResult<Option<(&Self, Root)>> {
        let Some(mirror) = self.mirror.as_deref() else { return Ok(None) };
        match mirror.open(false) {
            Err(StoreError::Config(_)) => Ok(None),
            opened => Ok(opened?.map(|root| (mirror, root))),
        }
    }
}

impl Local {
    /// What `read` finds in the mirror, or the default if there is no mirror.
    pub(super) fn read_mirror<T: Default + Send + 'static>(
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
        let (sender, result) = channel();
        let in_thread = read.clone();
        let Ok(reader) = Background::start("file", move || drop(sender.send(in_thread()))) else { return read() };
        self.mirror_reader = Some(reader);
        self.await_reader(deadline)?;
        result.recv().expect("the reader has ended")
    }

    /// What `list` finds in the store and in its mirror.
    pub(super) fn list_with_mirror<T: Send + 'static>(
        &mut self,
        deadline: BootInstant,
        list: fn(&LocalUrl, &Root) -> StoreResult<Vec<T>>,
    ) -> StoreResult<Vec<T>> {
        let mut all = self.url.open(false)?.map_or(Ok(Vec::new()), |root| list(&self.url, &root))?;
        all.extend(self.read_mirror(deadline, list)?);
        Ok(all)
    }

    /// Waits for the last read, so that a disk that hangs costs only one thread.
    fn await_reader(&mut self, deadline: BootInstant) -> StoreResult<()> {
        match self.mirror_reader.as_ref().map(|reader| reader.wait(&self.cancel, deadline)) {
            Some(Err(Abort::Cancelled)) => Err(StoreError::Cancelled),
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

    /// Notes a task for [`Self::update_mirror`]. The key's directory may still be locked.
    pub(super) fn plan_task(&mut self, task: Task) {
        if self.url.mirror.is_some() {
            self.copier.plan(task);
        }
    }

    /// Has the planned tasks done, and waits for at most half of the time that is left. A copier that is behind has
    /// used up that wait. A later task makes up for a failure.
    pub(super) fn update_mirror(&mut self, deadline: BootInstant) {
        let busy_since = self.copier.submit(&self.url, self.retention);
        let _ = self.copier.finish(&self.cancel, busy_since + deadline.left() / 2);
    }

    /// Has the `task` done, and returns why that has failed or will not last, and the way out. While the mirror is
    /// silent, it fails at the `deadline`, so that the caller can renew its leases and try again. After half of
    /// `--store-timeout` the silence becomes the result, and the job goes on.
    pub(super) fn mirror_fault(&mut self, task: Task, deadline: BootInstant) -> StoreResult<Option<(String, String)>> {
        let Some(mirror) = &self.url.mirror else { return Ok(None) };
        self.copier.plan(task);
        let busy_since = self.copier.submit(&self.url, self.retention);
        let gives_up_at = self.url.store_timeout.map_or(deadline, |timeout| busy_since + timeout / 2);
        match self.copier.finish(&self.cancel, deadline.min(gives_up_at)) {
            Ok(fault) => Ok(fault.map(|why| (why, advice_for_mirror(mirror)))),
            Err(Abort::Cancelled) => Err(StoreError::Cancelled),
            Err(Abort::Late) if gives_up_at <= deadline => Ok(Some((self.mirror_silence(), HUNG.into()))),
            Err(Abort::Late) => Err(StoreError::Indeterminate(format!("{}: {}", self.url, self.mirror_silence()))),
        }
    }

    /// Copies what was just written to the store, as [`Self::mirror_fault`] does. If it will not last, returns where
    /// it is recorded, and the way out.
    pub(super) fn make_lasting(&mut self, task: Task, deadline: BootInstant) -> StoreResult<Option<String>> {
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

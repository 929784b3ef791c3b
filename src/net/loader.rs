//! Loads what a new connection needs from a source that can hang: a file, the password command or the resolver.
//!
//! All clients of a process share each source. So a source that hangs costs one thread, and new clients, such as one
//! that probes a slow store or connects to a new master, can fall back on its last good value.

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use super::background::Background;
use super::cancel::Cancel;
use super::poll::Abort;
use crate::clock::BootInstant;

/// How long to wait for a file, the password command or the resolver when the last good value is available as a
/// fallback.
const WAIT_WITH_FALLBACK: Duration = Duration::from_millis(250);
/// How long a value that was loaded too late for one connection stays usable for the next.
const FRESH: Duration = Duration::from_secs(10);

/// The shared state of each file, password command and host name that a client loads from, by name.
static SOURCES: Mutex<BTreeMap<String, Weak<dyn Any + Send + Sync>>> = Mutex::new(BTreeMap::new());

/// One background read of a file, the password command or the resolver, which yields its result and the time at which
/// it ended.
type Load<T> = Background<(io::Result<T>, BootInstant)>;

struct Source<T> {
    latest_load: Weak<Load<T>>,
    last_good: Option<T>,
}

/// Why a load has returned no new value.
#[derive(Debug)]
pub(super) enum LoadFailure {
    NoThread(io::Error),
    Failed(io::Error),
    Aborted(Abort),
}

/// One client's handle for loading from a shared source: a file, the password command or the resolver.
pub(super) struct Loader<T> {
    source: Arc<Mutex<Source<T>>>,
    thread_name: &'static str,
    cancel: Cancel,
    /// A load that this client has stopped waiting for. Its next call resumes the wait.
    pending: Option<Arc<Load<T>>>,
}

impl<T: Clone + Send + Sync + 'static> Loader<T> {
    /// Creates a loader. Loaders with the same `thread_name` and `source_name` share their loads and last good value.
    pub(super) fn new(thread_name: &'static str, source_name: &str, cancel: &Cancel) -> Self {
        let name = format!("{thread_name} {source_name}");
        let mut sources = locked(&SOURCES);
        sources.retain(|_, source| source.strong_count() > 0);
        let known = sources.get(&name).and_then(|source| source.upgrade()?.downcast().ok());
        let source =
            known.unwrap_or_else(|| Arc::new(Mutex::new(Source { latest_load: Weak::new(), last_good: None })));
        sources.insert(name, Arc::<Mutex<Source<T>>>::downgrade(&source));
        Self { source, thread_name, cancel: cancel.clone(), pending: None }
    }

    /// The value of the last load that succeeded, for any client.
    pub(super) fn last_good(&self) -> Option<T> {
        locked(&self.source).last_good.clone()
    }

    /// Gets a new value from `work`, or from a load that is under way. A caller that `has_fallback` waits only briefly.
    pub(super) fn load(
        &mut self,
        has_fallback: bool,
        deadline: BootInstant,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, LoadFailure> {
        let pending = self.pending.take().filter(|load| match load.result() {
            Some((Ok(_), ended)) => BootInstant::now().since(*ended) < FRESH,
            Some((Err(_), _)) => !has_fallback,
            None => true,
        });
        let load = pending.map_or_else(|| self.join_or_start(work), Ok).map_err(LoadFailure::NoThread)?;
        let soon = BootInstant::now() + WAIT_WITH_FALLBACK.min(deadline.left() / 4);
        match load.wait(&self.cancel, if has_fallback { soon } else { deadline }) {
            Ok((Ok(value), _)) => Ok(value.clone()),
            Ok((Err(error), _)) => Err(LoadFailure::Failed(copy_of(error))),
            Err(abort) => {
                self.pending = Some(load);
                Err(LoadFailure::Aborted(abort))
            }
        }
    }

    fn join_or_start(&self, work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<Arc<Load<T>>> {
        let mut source = locked(&self.source);
        if let Some(load) = source.latest_load.upgrade().filter(|load| load.result().is_none()) {
            return Ok(load);
        }
        let shared = Arc::clone(&self.source);
        let load = Background::start(self.thread_name, move || {
            let result = work().inspect(|value| locked(&shared).last_good = Some(value.clone()));
            (result, BootInstant::now())
        })?;
        source.latest_load = Arc::downgrade(&load);
        Ok(load)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn copy_of(error: &io::Error) -> io::Error {
    error.raw_os_error().map_or_else(|| io::Error::new(error.kind(), error.to_string()), io::Error::from_raw_os_error)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn clients_share_an_unfinished_load_and_the_last_good_value() {
        let cancel = Cancel::new().unwrap();
        let loader = |name| Loader::new("test", name, &cancel);
        let [mut first, mut second] = ["shared", "shared"].map(loader);
        let later = BootInstant::now() + Duration::from_secs(60);
        let (sender, receiver) = channel();
        let hung = first.load(false, BootInstant::now(), move || Ok(receiver.recv().unwrap()));
        assert!(matches!(hung, Err(LoadFailure::Aborted(Abort::Late))));
        cancel.fire();
        assert!(matches!(second.load(false, later, || Ok(2)), Err(LoadFailure::Aborted(Abort::Cancelled))));
        cancel.clear();
        sender.send(1).unwrap();
        assert_eq!(first.load(false, later, || Ok(3)).unwrap(), 1);
        assert_eq!(second.load(false, later, || Ok(4)).unwrap(), 1);
        assert_eq!(second.load(false, later, || Ok(5)).unwrap(), 5);
        assert_eq!([loader("shared").last_good(), loader("other").last_good()], [Some(5), None]);
    }
}

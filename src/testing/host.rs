//! A simulated host, whose clocks, time zone, store and output replace the real ones for one thread.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use crate::store::{Backend, Options};

type OpenStore = Rc<dyn Fn(&Options) -> Box<dyn Backend>>;

thread_local! {
    static HOST: RefCell<Option<SimulatedHost>> = const { RefCell::new(None) };
    static OUTPUT: RefCell<String> = const { RefCell::new(String::new()) };
}

pub(crate) struct SimulatedHost {
    pub(crate) wall: Duration,
    pub(crate) since_boot: Duration,
    /// The time zone in the POSIX form.
    pub(crate) zone: String,
    pub(crate) open_store: OpenStore,
}

impl SimulatedHost {
    /// Runs `work` on this host. Returns its result, and what it has printed to stdout and stderr.
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> (T, String) {
        HOST.set(Some(self));
        let result = work();
        HOST.set(None);
        (result, OUTPUT.take())
    }
}

/// Reads a property of the host that this thread simulates. `None` on the real host.
pub(crate) fn read<T>(property: impl FnOnce(&SimulatedHost) -> T) -> Option<T> {
    HOST.with_borrow(|host| host.as_ref().map(property))
}

/// Keeps `text` as the simulated host's output. Returns false on the real host, where the caller must print it.
pub(crate) fn capture(text: &str) -> bool {
    read(|_| OUTPUT.with_borrow_mut(|output| output.push_str(text))).is_some()
}

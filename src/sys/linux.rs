//! The calls that only Linux has, by subject.

pub(crate) mod byte_locks;
pub(crate) mod clock;
pub(crate) mod command_line;
pub(crate) mod descriptors;
pub(crate) mod dispositions;
pub(crate) mod errno;
pub(crate) mod events;
pub(crate) mod fs;
pub(crate) mod listeners;
mod own_pids;
pub(crate) mod pids;
pub(crate) mod proc;
pub(crate) mod process;
pub(crate) mod reaper;
pub(crate) mod signals;
pub(crate) mod socket;
pub(crate) mod spawn;
mod threads;
pub(crate) mod witness;

pub use self::events::sigcont_on_hangup;
pub use self::fs::{rename_new, set_file_lock};
pub use self::process::{prepare_heap, raise_priority, restore_priority};
pub use self::reaper::has_live_children;
pub use self::signals::{LAST_SIGNAL, ignored_at_entry, parent_at_entry, signal_set};
pub use self::spawn::{Launch, fork};
pub use self::threads::{pin, stop_thread, unpin};

//! The top-level modules of earlier releases, rebuilt from their items' present paths. `tests/compat.rs` uses them all.
//!
//! An old name in a module that still exists is a hidden `pub use` in that module, so that no layer depends on this file.

/// Now [`crate::exit`].
pub mod error {
    pub use crate::exit::Error;
}

/// Now [`crate::hold::lease`].
pub mod lease {
    pub use crate::hold::lease::{Act, Lease, Loss, OnLost, Plan};
    pub use crate::keeper::Instants;
}

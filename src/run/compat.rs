//! The modules that `run` had in earlier releases, rebuilt from their items' present paths.

/// Now [`crate::hold::words`].
pub mod hold {
    pub use crate::hold::words::Release;
}

/// Now [`crate::run::supervisor`].
pub mod next {
    pub use crate::run::events::Policy as Manner;
    pub use crate::run::supervisor::Supervisor as Run;
}

/// Now [`crate::hold::words`].
pub mod worker {
    pub use crate::hold::words::Order;
}

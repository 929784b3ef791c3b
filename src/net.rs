//! Connections and waits that end at a deadline or on cancellation, independent of any store.

pub(crate) mod background;
pub mod cancel;
pub(crate) mod connect_time;
pub(crate) mod dial;
pub mod extended_wait;
pub mod http;
mod loader;
pub(crate) mod password_command;
pub(crate) mod poll;
pub(crate) mod reread;
pub(crate) mod servers;
pub(crate) mod stream;
pub(crate) mod tls;
pub(crate) mod url;

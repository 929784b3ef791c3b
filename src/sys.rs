//! The operating system: safe wrappers for the calls that std and nix lack, and for all that only Linux has.
//!
//! This is the only module with `unsafe`, and the only one that knows the system. `unix` works on any Unix. Another
//! system would need a sibling of `linux` with the same modules and signatures; until then `lib.rs` and `main.rs`
//! refuse it.

#![allow(unsafe_code, reason = "this is the one place for it")]

#[cfg(target_os = "linux")]
mod linux;
#[cfg(unix)]
mod unix;

#[cfg(target_os = "linux")]
pub use self::linux::*;
#[cfg(unix)]
pub use self::unix::*;

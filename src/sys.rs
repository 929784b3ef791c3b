//! The operating system: safe wrappers for the calls that std and nix lack, and for all that only Linux has.
//!
//! This is the only module with `unsafe`, and the only one that knows the system. `unix` works on any Unix. Another
//! system would need a sibling of `linux` with the same modules and signatures.

#![allow(unsafe_code, reason = "this is the one place for it")]

// In this module, the error also silences the unresolved imports that would follow from it.
#[cfg(not(target_os = "linux"))]
compile_error!(
    "rlock runs only on Linux: it needs subreapers, /proc and CLOCK_BOOTTIME to end a command before its lease"
);

#[cfg(target_os = "linux")]
mod linux;
#[cfg(unix)]
mod unix;

#[cfg(target_os = "linux")]
pub use self::linux::*;
#[cfg(unix)]
pub use self::unix::*;

#[doc(hidden)]
pub use crate::compat::in_sys::*;

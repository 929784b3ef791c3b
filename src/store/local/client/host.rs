//! The boot and the clock that a state file's times refer to.
//!
//! Containers that share a directory may disagree on both. A mount namespace can show another boot id, and then the
//! clocks cannot be compared. A time namespace shifts `CLOCK_BOOTTIME` by an offset that the kernel reports;
//! subtracting the offset gives every namespace on the machine the same clock.

use std::io;

use crate::clock::{self, BootInstant};
use crate::store::StoreErrorKind::Config;
use crate::store::local::url::LocalUrl;
use crate::store::{StoreError, StoreResult};
use crate::sys;
use crate::sys::clock::{OFFSETS_FILE, namespace_offset_us};
use crate::sys::proc::{BOOT_ID, boot_id, shows_only_processes};

/// The current boot of this machine.
#[derive(Clone, Copy, Debug)]
pub(in crate::store::local) struct Host {
    /// The boot id.
    pub(in crate::store::local) boot: &'static str,
    /// How far this namespace's `CLOCK_BOOTTIME` is ahead of the machine's.
    ahead_us: i64,
}

impl Host {
    pub(in crate::store::local) fn read(url: &LocalUrl) -> StoreResult<Self> {
        let failed = |what: &str, path: &str, error: io::Error| {
            let exhausted = StoreError::of_os(url, what, sys::errno_of(&error));
            exhausted.unwrap_or_else(|| Config.error(format!("{what}: {path}: {error}")))
        };
        let boot = boot_id().map_err(|error| {
            if error.kind() == io::ErrorKind::NotFound && shows_only_processes() {
                return url.config("ProcSubset=pid hides the boot id; set ProcSubset=all in the unit, or use a server");
            }
            failed("cannot read the boot id", BOOT_ID, error)
        })?;
        let ahead_us =
            namespace_offset_us().map_err(|error| failed("cannot read the clock offset", OFFSETS_FILE, error))?;
        Ok(Self { boot, ahead_us })
    }

    /// Microseconds since boot, the same in every time namespace.
    pub(in crate::store::local) fn uptime_us(&self) -> u64 {
        clock::us(BootInstant::now().since_boot()).saturating_add_signed(self.ahead_us.saturating_neg())
    }
}

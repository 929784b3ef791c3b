//! Detects whether the host that acquired a claim has been rebooted since.

use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::time::Duration;

use nix::unistd::gethostname;

use crate::file::read_within;
use crate::job::once::job::digest;
use crate::sys::{self, proc};

const MACHINE_ID: &str = "/etc/machine-id";
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Digests of this host's identity and boot id. `None` without a machine id or a network card, as in a container.
pub(crate) fn present() -> Option<(u64, u64)> {
    let machine_id = read_within(READ_TIMEOUT, || fs::read(MACHINE_ID).ok())??;
    // Include the hardware addresses: clones of one image may have the same host name and machine id.
    let addresses = sys::socket::hardware_addresses().concat();
    if machine_id.trim_ascii().is_empty() || addresses.is_empty() {
        return None;
    }
    let machine = digest_of(&[&machine_id, gethostname().ok()?.as_bytes(), addresses.as_bytes()]);
    Some((machine, digest_of(&[proc::boot_id().ok()?.as_bytes()])))
}

/// Whether these digests name an earlier boot of this host, whose processes are all dead.
pub(crate) fn is_over((machine, boot): (u64, u64)) -> bool {
    present().is_some_and(|(own_machine, own_boot)| own_machine == machine && own_boot != boot)
}

/// Hashes `parts` to 46 bits, a number small enough for the Lua scripts on Redis to keep exactly.
pub(crate) fn digest_of(parts: &[&[u8]]) -> u64 {
    u64::from_be_bytes(digest(parts.iter().copied())) >> 18
}

//! Error numbers that other systems lack. rlock uses them for errors of its own, since none of its calls returns them.

use nix::errno::Errno;

pub(crate) const ENOTUNIQ: Errno = Errno::ENOTUNIQ;
pub(crate) const EXFULL: Errno = Errno::EXFULL;

//! The `doctor` checks for a local store. The owner, mode and file system are already checked by every operation.

use std::path::Path;
use std::time::Duration;

use nix::sys::statvfs::statvfs;

use super::mirror::task::MirrorTask;
use super::{Local, builds, once};
use crate::clock::BootInstant;
use crate::store::doctor::{DoctorReport, DoctorRequest, Finding, trial};
use crate::store::{Found, Reason, StoreResult};
use crate::sys;
use crate::text::size;

/// The free bytes below which `doctor` reports a full disk: room for a thousand keys of one 4 KiB block each.
const LEAST_FREE: u64 = 4 << 20;
/// The maximum number of damaged files that `doctor` reports.
const MOST_DAMAGE: usize = 10;

impl Local {
    pub(super) fn diagnosis(&mut self, request: &DoctorRequest, step: Duration) -> StoreResult<DoctorReport> {
        let (mut report, is_full) = match trial(self, request, false, step) {
            Err(error) if error.reason == Some(Reason::DiskFull) => (DoctorReport::default(), true),
            report => (report?, self.lack_of_room().is_some()),
        };
        let disk = statvfs(&self.url.path).map_err(self.url.cannot("stat the file system"))?;
        let free = u128::from(disk.blocks_available()) * u128::from(disk.fragment_size());
        // A file system without a size limit reports no blocks at all.
        let free = if disk.blocks() > 0 { u64::try_from(free).ok() } else { None };
        for node in &mut report.nodes {
            node.facts.push(("reach", format!("this host, {}", self.url.whose()).into()));
            node.facts.extend(free.map(|free| ("disk_left_bytes", free.into())));
        }
        report.findings = findings(&self.url.path, free, is_full);
        if let Some((what, fix)) = self.mirror_fault(MirrorTask::Check, self.mirror_deadline(step))? {
            let why = "a reboot empties the store, and its records of --once, builds and logs are then lost";
            report.findings.push(Finding::note("persistence", what, why, fix));
        }
        for (what, fix) in
            self.damage(step)?.iter().take(MOST_DAMAGE).map(|why| why.split_once("; ").unwrap_or((why, "")))
        {
            report.findings.push(Finding::problem("damage", what, "the runs that need it exit 78", fix));
        }
        Ok(report)
    }

    fn mirror_deadline(&self, step: Duration) -> BootInstant {
        BootInstant::now() + self.url.store_timeout.unwrap_or(step)
    }

    /// The errors that runs would get from files that cannot be read.
    fn damage(&mut self, step: Duration) -> StoreResult<Vec<String>> {
        let mut all = Vec::new();
        // Ignore errors: a key locked by a stuck process ends the search, but does not mean that the store is damaged.
        let _ = self.search_keys(None, step, &mut |found| {
            if let Found::Damaged(_, why) = found {
                all.push(why);
            }
            true
        });
        let errors = self.list_with_mirror(self.mirror_deadline(step), |url, root| {
            Ok([once::damage(url, root), builds::damage(url, root)].concat())
        })?;
        all.extend(errors.iter().map(ToString::to_string));
        Ok(all)
    }
}

/// `is_full` says that there is no room for a new log, which may also be for lack of inodes or of quota.
fn findings(path: &Path, free: Option<u64>, is_full: bool) -> Vec<Finding> {
    const MOVE: &str = "use a directory under /var/lib";
    let under = |tops: [&str; 2]| {
        tops.iter().find(|top| path.starts_with(top)).map(|top| format!("the directory is under {top}"))
    };
    let full = match free {
        Some(free) if free < LEAST_FREE => Some(format!("the disk has {} left", size(free))),
        _ => is_full.then(|| "the disk is nearly out of space or inodes".into()),
    };
    let why = "a nearly full disk cannot log the runs of a new key, and a full one stops the log and the locks";
    let full = full.map(|what| Finding::problem("disk", what, why, "free space"));
    let private = under(["/tmp", "/var/tmp"]).map(|what| {
        let why = "a service with PrivateTmp sees another directory of that name, and does not meet these locks";
        Finding::note("directory", what, why, MOVE)
    });
    let volatile = under(["/run/user", sys::fs::MEMORY_DIR]).map(|what| {
        let why = "systemd may remove it when the user logs out, and a second command can then start";
        Finding::note("directory", what, why, MOVE)
    });
    [full, private, volatile].into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_and_a_temporary_directory_are_found() {
        let found = |path, free| findings(Path::new(path), free, false).iter().map(|one| one.check).collect::<Vec<_>>();
        assert!(found("/run/rlock", None).is_empty() && found("/tmpfs/x", Some(LEAST_FREE)).is_empty());
        assert_eq!(found("/run/user/7/x", Some(LEAST_FREE - 1)), ["disk", "directory"]);
    }
}

//! What is special about the local store, tested in one process.

#![allow(clippy::print_stdout, reason = "seeds and counts")]

mod clocks;
mod directory;
mod holders;
mod liveness;
mod parity;
mod queue;
mod versions;

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use kit::{promptly, record};
use rlock::claim::ClaimId;
use rlock::store::Backend;

use crate::store::support::{StoreExt as _, is_misconfigured};

const HOUR_MS: u64 = 3_600_000;

fn since_boot_us() -> u64 {
    rlock::clock::us(rlock::clock::BootInstant::now().since_boot())
}

/// A temporary directory for a local store.
struct LocalDir {
    dir: tempfile::TempDir,
}

impl LocalDir {
    fn new() -> Self {
        let local = Self::missing();
        kit::group::deploy(&local.root());
        local
    }

    /// The store's directory does not exist yet, in any deployment.
    fn missing() -> Self {
        Self { dir: tempfile::tempdir().expect("a directory") }
    }

    fn root(&self) -> PathBuf {
        self.dir.path().join("locks")
    }

    fn url(&self) -> String {
        format!("local:{}", self.root().display())
    }

    fn open(&self) -> Box<dyn Backend> {
        kit::open(&self.url()).0
    }

    /// The directory of a key whose name needs no escaping.
    fn folder(&self, key: &str) -> PathBuf {
        self.root().join("keys").join(key)
    }

    fn fifo(&self, claim: ClaimId) -> PathBuf {
        self.root().join("claims").join(claim.to_string())
    }

    /// The record's origin, to which the store adds the time since boot.
    fn origin_us(&self, key: &str) -> Option<u64> {
        record::read(&self.folder(key)).map(|record| record["origin_us"].as_u64().unwrap())
    }

    /// The store's clock for one key.
    fn now_us(&self, key: &str) -> u64 {
        self.origin_us(key).unwrap() + since_boot_us()
    }

    fn set_clock(&self, key: &str, now_us: u64) {
        self.set_origin(key, now_us - since_boot_us());
    }

    /// Keeps the order of the record's members, without which the store would parse all holders.
    fn set_origin(&self, key: &str, origin_us: u64) {
        let [old, new] = [self.origin_us(key).unwrap(), origin_us].map(|us| format!(r#""origin_us":{us}"#));
        record::rewrite(&self.folder(key), |text| text.replacen(&old, &new, 1));
    }

    /// Advances the store's clock for one key.
    fn advance(&self, key: &str, ms: u64) {
        let origin_us = self.origin_us(key).unwrap();
        self.set_origin(key, origin_us + ms * 1000);
    }

    /// Waits until the claim's FIFO has no reader: a child that another test has just forked keeps it open until exec.
    fn await_death(&self, claim: ClaimId) {
        let open = || File::options().write(true).custom_flags(libc::O_NONBLOCK).open(self.fifo(claim));
        promptly("the claim's descriptor is closed", || open().is_err());
    }

    /// Asserts that an acquire request for `job` fails with a configuration error that has all these parts.
    #[track_caller]
    fn refuses(&self, parts: &[&str]) {
        for part in parts {
            is_misconfigured(self.open().try_acquire("job", 1), part);
        }
    }
}

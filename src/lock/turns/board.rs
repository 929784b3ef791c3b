//! The board on which the adopters of a claim state facts about their turns: shared locks on bytes of the claim file.
//!
//! A fact's offset is made of its subject, its kind and its value. So the board needs no space and no second file, and
//! it works on a deleted claim file. A keeper shares its run's locks, and a fact lasts until both are dead.
//!
//! Releases before 0.9.0 lock the whole claim file, which hides other locks. So each fact also stands on the file's
//! folder, and is read there while the file is hidden.

use std::fs::File;
use std::ops::RangeInclusive;
use std::os::fd::{AsRawFd as _, RawFd};
use std::time::Duration;
use std::{io, iter, thread};

use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::lock::claim_file::{ClaimFile, OWN_BYTES};
use crate::sys::byte_locks::{self, FoundLock};

const SUBJECT_BITS: u32 = 29;
const FACT_BITS: u32 = 4;
const VALUE_BITS: u32 = 28;
/// A greater value is stated as this one.
pub(super) const GREATEST_VALUE: u32 = (1 << VALUE_BITS) - 1;
/// The longest pause between two tries to be alone.
const LONGEST_PAUSE: Duration = Duration::from_millis(4);

/// The kinds of fact about a turn, or about the claim itself. Their numbers are part of the format.
#[derive(Clone, Copy)]
pub(super) enum Fact {
    /// Of the claim: a run is about to add a turn. No fact has the number 0, which could meet [`OWN_BYTES`].
    Busy = 1,
    /// Of the claim: the number of a turn for which a run waits, at any depth.
    Waiter = 2,
    /// The number of a turn directly inside this one.
    Child = 3,
    /// The place of a run that waits for a turn directly inside this one.
    Place = 4,
    Parent = 5,
    Limit = 6,
    PassedOn = 7,
    Slot = 8,
    /// When the run began to wait or to run.
    Since = 9,
    Above = 10,
    /// Of the claim: a depth that the chain of exclusive turns reaches, counted down from [`GREATEST_VALUE`].
    Chain = 11,
}

/// A claim file and its folder, if that can be opened.
struct Carrier {
    file: File,
    folder: Option<File>,
}

pub(super) struct Board {
    /// The claim file, and its spare copy if it has one.
    carriers: Vec<Carrier>,
    /// Bits of the claim's id, which keep the boards in one folder apart.
    salt: u32,
}

impl Board {
    pub(super) fn on(claim: ClaimId, claim_file: &ClaimFile) -> io::Result<Self> {
        let carriers = claim_file
            .copies()
            .map(|(file, folder)| Ok(Carrier { file: file.try_clone()?, folder: File::open(folder).ok() }));
        let salt = u32::try_from(claim.bits() >> (u128::BITS - SUBJECT_BITS)).unwrap_or_default();
        Ok(Self { carriers: carriers.collect::<io::Result<_>>()?, salt })
    }

    fn files(&self) -> impl Iterator<Item = &File> {
        self.carriers.iter().flat_map(|carrier| iter::once(&carrier.file).chain(&carrier.folder))
    }

    pub(super) fn descriptors(&self) -> impl Iterator<Item = RawFd> {
        self.files().map(File::as_raw_fd)
    }

    /// Offsets are even, since the kernel would merge neighbouring locks.
    fn offset(&self, subject: u32, fact: Fact, value: u32) -> i64 {
        let row = i64::from(subject ^ self.salt) << FACT_BITS | fact as i64;
        (row << VALUE_BITS | i64::from(value.min(GREATEST_VALUE))) * 2
    }

    pub(super) fn put(&self, subject: u32, fact: Fact, value: u32) -> io::Result<()> {
        let offset = self.offset(subject, fact, value);
        for Carrier { file, folder } in &self.carriers {
            byte_locks::lock_shared(file, offset)?;
            // A folder that takes no locks is needed only beside an earlier release.
            let _ = folder.as_ref().map(|folder| byte_locks::lock_shared(folder, offset));
        }
        Ok(())
    }

    fn unlock(&self, bytes: &RangeInclusive<i64>) {
        for file in self.files() {
            byte_locks::set_all(file, libc::F_UNLCK, bytes);
        }
    }

    pub(super) fn take_back(&self, subject: u32, fact: Fact, value: u32) {
        let offset = self.offset(subject, fact, value);
        self.unlock(&(offset..=offset));
    }

    pub(super) fn take_back_all(&self, subject: u32, fact: Fact) {
        self.unlock(&(self.offset(subject, fact, 0)..=self.offset(subject, fact, GREATEST_VALUE)));
    }

    /// Takes back all of this run's facts.
    pub(super) fn clear(&self) {
        self.unlock(&(OWN_BYTES.end() + 1..=i64::MAX));
    }

    /// Finds a byte among `bytes` that another run has locked.
    fn find(&self, bytes: &RangeInclusive<i64>) -> io::Result<Option<i64>> {
        for Carrier { file, folder } in &self.carriers {
            let found = match (byte_locks::find(file, bytes.clone()), folder) {
                (FoundLock::Unknown, Some(folder)) => byte_locks::find(folder, bytes.clone()),
                (found, _) => found,
            };
            match found {
                FoundLock::Nothing => {}
                FoundLock::Byte(offset) => return Ok(Some(offset)),
                FoundLock::Unknown => return Err(io::Error::other("another program has locked the claim's file")),
            }
        }
        Ok(None)
    }

    /// The values up to `greatest` that other runs state, in any order. Each takes two system calls.
    pub(super) fn values(&self, subject: u32, fact: Fact, greatest: u32) -> impl Iterator<Item = io::Result<u32>> {
        let first = self.offset(subject, fact, 0);
        let mut unread = vec![first..=self.offset(subject, fact, greatest)];
        iter::from_fn(move || {
            loop {
                let bytes = unread.pop()?;
                let Some(found) = self.find(&bytes).transpose() else { continue };
                return Some(found.map(|offset| {
                    let rest = [offset + 1..=*bytes.end(), *bytes.start()..=offset - 1];
                    unread.extend(rest.into_iter().filter(|bytes| !bytes.is_empty()));
                    u32::try_from((offset - first) / 2).unwrap_or_default()
                }));
            }
        })
    }

    pub(super) fn value(&self, subject: u32, fact: Fact) -> io::Result<Option<u32>> {
        self.values(subject, fact, GREATEST_VALUE).next().transpose()
    }

    /// Does `work` while no other run does any. A run states that it is busy and only then looks for others, so of two
    /// runs at least one sees the other. An exclusive lock would keep adopters of earlier releases out.
    pub(super) fn alone<T>(&self, deadline: BootInstant, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let is_taken = || self.value(super::CLAIM, Fact::Busy).map(|value| value.is_some());
        let enter = || -> io::Result<bool> {
            if is_taken()? {
                return Ok(false);
            }
            self.put(super::CLAIM, Fact::Busy, 0)?;
            Ok(!is_taken()?)
        };
        loop {
            let entered = enter();
            if matches!(entered, Ok(true)) {
                let result = work();
                self.take_back(super::CLAIM, Fact::Busy, 0);
                return result;
            }
            self.take_back(super::CLAIM, Fact::Busy, 0);
            entered?;
            if deadline.left().is_zero() {
                return Err(io::Error::other("another nested run was probably suspended while it took its turn"));
            }
            // The clock's last digits keep two runs from trying in step.
            thread::sleep(LONGEST_PAUSE * (1 + BootInstant::now().since_boot().subsec_micros() % 64) / 64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_keep_their_offsets() {
        let board = Board { carriers: Vec::new(), salt: 0b110 };
        assert_eq!(board.offset(0b011, Fact::Child, 7), 0b101 << 33 | 3 << 29 | 7 << 1);
        assert_eq!(board.offset(0b110, Fact::Limit, u32::MAX), (7 << 29) - 2);
    }
}

//! A key's record: two copies, written one after the other so that one is always intact.
//!
//! If a writer is killed during the first write, the older copy applies: the operation was never answered. After an
//! answer the copies are equal, so damage to one loses nothing. Both are preallocated and overwritten in place, so that
//! a running command's lease can be renewed and released on a full disk.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt;

use nix::errno::Errno;
use nix::fcntl::{OFlag, posix_fallocate};
use nix::sys::stat::{SFlag, fchmod, fstat};
use nix::unistd::{UnlinkatFlags, unlinkat};

use super::path::{FILE_MODE, kind, lstat, open_file};
use crate::sys;

/// The file names of the two copies.
const NAMES: [&str; 2] = ["a", "b"];
/// The format's name and version.
const LAYOUT: &[u8] = b"rlock1 ";
/// The length of the header line: layout, generation, length, checksum.
const HEAD: usize = LAYOUT.len() + 17 + 9 + 17;
/// The longest text in bytes: enough for over ten thousand waiters with records of the maximum size.
const LONGEST: usize = 32 << 20;
/// Files grow in steps of this many bytes.
const BLOCK: u64 = 4096;
/// The error for a record that a newer rlock wrote.
pub(super) const NEWER: Errno = Errno::ENOTSUP;
/// The error for a copy that is not a regular file. No system call used here returns it.
pub(super) const NOT_A_FILE: Errno = Errno::ENOTBLK;

/// A record as it was read.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// How many times the record has been written; 0 if no copy is intact.
    generation: u64,
    /// The index of the copy that `text` came from.
    at: usize,
    pub(super) text: Vec<u8>,
    /// The copies that exist.
    files: [Option<File>; 2],
}

impl Record {
    /// Reads the newest intact copy in `folder`. If there is none, the result [is broken](Self::is_broken).
    pub(super) fn read(folder: &OwnedFd, writable: bool) -> nix::Result<Self> {
        let mut record = Self::default();
        for (at, name) in NAMES.iter().enumerate() {
            let file = match open_copy(folder, name, if writable { OFlag::O_RDWR } else { OFlag::O_RDONLY }) {
                Err(Errno::ENOENT) => continue,
                file => file?,
            };
            if let Some((generation, text)) = read_copy(&file)?.filter(|(found, _)| *found > record.generation) {
                record = Self { generation, at, text, ..record };
            }
            record.files[at] = Some(file);
        }
        Ok(record)
    }

    /// Whether neither copy is intact. No writer can cause that: a key's directory is created with its first record.
    pub(super) fn is_broken(&self) -> bool {
        self.generation == 0
    }

    /// Writes `text` as the next generation. On error, this one remains in force.
    pub(super) fn write(&mut self, folder: &OwnedFd, text: &[u8]) -> nix::Result<()> {
        if text.len() > LONGEST {
            return Err(Errno::EFBIG);
        }
        let (generation, first) = (self.generation + 1, if self.is_broken() { 0 } else { 1 - self.at });
        let head = format!("{generation:016x} {:08x} {:016x}\n", text.len(), checksum(generation, text));
        let (bytes, mut files) = ([LAYOUT, head.as_bytes(), text].concat(), Vec::new());
        for (name, slot) in NAMES.iter().zip(&mut self.files) {
            let file = slot.take().map_or_else(|| open_copy(folder, name, OFlag::O_RDWR | OFlag::O_CREAT), Ok)?;
            preallocate(&file, bytes.len() as u64)?;
            files.push(slot.insert(file));
        }
        files[first].write_all_at(&bytes, 0).map_err(|error| sys::errno_of(&error))?;
        // The write has taken effect. If the second copy fails, the next write catches it up.
        let _ = files[1 - first].write_all_at(&bytes, 0);
        Ok(())
    }

    /// The modification times of both copies, to detect whether any process is writing.
    pub(super) fn written_at(folder: &OwnedFd) -> [Option<(i64, i64)>; 2] {
        NAMES.map(|name| lstat(folder, name).map(|stat| (stat.st_mtime, stat.st_mtime_nsec)))
    }

    pub(super) fn remove(folder: &OwnedFd) {
        for name in NAMES {
            // On error, the directory just stays too.
            let _ = unlinkat(folder, name, UnlinkatFlags::NoRemoveDir);
        }
    }
}

/// The generation and text of a copy, if it is intact.
fn read_copy(file: &File) -> nix::Result<Option<(u64, Vec<u8>)>> {
    let mut head = [0; HEAD];
    let Ok(()) = file.read_exact_at(&mut head, 0) else { return Ok(None) };
    let Some(rest) = head.strip_prefix(LAYOUT) else {
        return if head.starts_with(b"rlock") && matches!(head[5], b'2'..=b'9') { Err(NEWER) } else { Ok(None) };
    };
    let fields = [0..16, 17..25, 26..42].map(|field| u64::from_str_radix(str::from_utf8(&rest[field]).ok()?, 16).ok());
    let [Some(generation), Some(length), Some(sum)] = fields else { return Ok(None) };
    let fits = length <= fstat(file)?.st_size.unsigned_abs();
    let (Ok(length @ ..=LONGEST), true) = (usize::try_from(length), fits) else { return Ok(None) };
    let mut text = vec![0; length];
    let is_intact = file.read_exact_at(&mut text, HEAD as u64).is_ok() && sum == checksum(generation, &text);
    // The last generation would have no successor; rlock never gets that far.
    Ok((is_intact && generation < u64::MAX).then_some((generation, text)))
}

/// Opens a copy. Refuses anything but a regular file, without blocking on it or writing to it.
fn open_copy(folder: &OwnedFd, name: &str, access: OFlag) -> nix::Result<File> {
    let opened = open_file(folder, name, access, SFlag::S_IFREG);
    // ENXIO: a socket, or a device node without a device.
    let fd = opened.map_err(|errno| if errno == Errno::ENXIO { NOT_A_FILE } else { errno })?;
    let stat = fstat(&fd)?;
    if kind(&stat) != SFlag::S_IFREG {
        return Err(NOT_A_FILE);
    }
    if stat.st_mode & 0o7777 != FILE_MODE.bits() {
        // Fails only if the file is not ours.
        let _ = fchmod(&fd, FILE_MODE);
    }
    Ok(fd.into())
}

fn preallocate(file: impl AsFd, length: u64) -> nix::Result<()> {
    let room = length.next_multiple_of(BLOCK);
    if fstat(&file)?.st_size.unsigned_abs() >= room {
        return Ok(());
    }
    match posix_fallocate(file, 0, i64::try_from(room).unwrap_or(i64::MAX)) {
        // The file system does not support preallocation.
        Err(Errno::EOPNOTSUPP | Errno::EINVAL) => Ok(()),
        done => done,
    }
}

/// Hashes eight bytes at a time. It only has to detect torn writes, not tampering.
fn checksum(generation: u64, text: &[u8]) -> u64 {
    let word = |bytes: &[u8]| bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
    // Include the length: the last word is padded with zeros, and zeros also follow the text in the file.
    fnv1a([generation, text.len() as u64].into_iter().chain(text.chunks(8).map(word)))
}

/// The 64-bit FNV-1a hash.
pub(super) fn fnv1a(words: impl Iterator<Item = u64>) -> u64 {
    words.fold(0xcbf2_9ce4_8422_2325, |sum, word| (sum ^ word).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn folder() -> (tempfile::TempDir, OwnedFd) {
        let dir = tempfile::tempdir().unwrap();
        let fd = File::open(dir.path()).unwrap().into();
        (dir, fd)
    }

    #[test]
    fn the_newest_intact_copy_wins() {
        let (dir, fd) = folder();
        assert!(Record::read(&fd, true).unwrap().is_broken());
        for text in ["one", "two", "three", &"long".repeat(5000), "", "before"] {
            Record::read(&fd, true).unwrap().write(&fd, text.as_bytes()).unwrap();
            assert_eq!(Record::read(&fd, true).unwrap().text, text.as_bytes());
        }
        // A write that is cut off at any byte leaves an intact copy.
        let mut before = Record::read(&fd, true).unwrap();
        let [path, other] = [1 - before.at, before.at].map(|at| dir.path().join(NAMES[at]));
        let [old, others] = [&path, &other].map(|path| std::fs::read(path).unwrap());
        before.write(&fd, b"last").unwrap();
        let whole = std::fs::read(&path).unwrap();
        assert_eq!(whole, std::fs::read(&other).unwrap());
        for torn in 0..HEAD + 4 {
            // Tear the second write, then the first.
            std::fs::write(&other, [&whole[..torn], &others[torn..]].concat()).unwrap();
            assert_eq!(Record::read(&fd, true).unwrap().text, b"last", "{torn}");
            std::fs::write(&other, &others).unwrap();
            std::fs::write(&path, [&whole[..torn], &old[torn..]].concat()).unwrap();
            assert_eq!(Record::read(&fd, true).unwrap().text, before.text, "{torn}");
            std::fs::write(&path, &whole).unwrap();
        }
        std::fs::write(&path, b"").unwrap();
        assert_eq!(Record::read(&fd, true).unwrap().text, before.text);
    }

    #[test]
    fn a_newer_layout_is_not_mistaken_for_a_broken_record() {
        let (dir, fd) = folder();
        std::fs::write(dir.path().join("a"), format!("rlock2 {:4096}", "")).unwrap();
        assert_eq!(Record::read(&fd, true).unwrap_err(), NEWER);
    }

    #[test]
    fn a_huge_length_in_the_header_allocates_nothing() {
        let (dir, fd) = folder();
        let text = b"whole";
        let head = |nth: u64, length: usize| format!("rlock1 {nth:016x} {length:08x} {:016x}\n", checksum(nth, text));
        std::fs::write(dir.path().join("a"), [head(1, 5).as_bytes(), text].concat()).unwrap();
        // A sparse file as large as its header claims.
        std::fs::write(dir.path().join("b"), head(2, 0xffff_ffff)).unwrap();
        File::options().write(true).open(dir.path().join("b")).unwrap().set_len(5 << 30).unwrap();
        let began = resident();
        assert_eq!(Record::read(&fd, true).unwrap().text, text);
        assert!(resident() < began + (1 << 30));
        std::fs::write(dir.path().join("b"), [head(u64::MAX, 5).as_bytes(), text].concat()).unwrap();
        Record::read(&fd, true).unwrap().write(&fd, b"next").unwrap();
        assert_eq!(Record::read(&fd, true).unwrap().text, b"next");
    }

    /// The peak resident memory of this process, in bytes.
    fn resident() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    proptest! {
        #[test]
        fn corruption_never_yields_a_text_that_was_not_written(at in 0..HEAD + 13, byte: u8, both: bool) {
            let (dir, fd) = folder();
            for text in ["the first one", "the second one"] {
                Record::read(&fd, true).unwrap().write(&fd, text.as_bytes()).unwrap();
            }
            for name in NAMES.iter().take(1 + usize::from(both)) {
                let path = dir.path().join(name);
                let mut bytes = std::fs::read(&path).unwrap();
                bytes[at] = byte;
                std::fs::write(&path, bytes).unwrap();
            }
            match Record::read(&fd, true) {
                Ok(read) => prop_assert!(matches!(&read.text[..], b"the first one" | b"the second one" | b"")),
                Err(errno) => prop_assert_eq!(errno, NEWER),
            }
        }
    }

    #[test]
    fn a_corrupt_length_is_detected() {
        let (dir, fd) = folder();
        Record::read(&fd, true).unwrap().write(&fd, b"fourteen bytes").unwrap();
        for name in NAMES {
            let path = dir.path().join(name);
            let text = String::from_utf8(std::fs::read(&path).unwrap()).unwrap();
            std::fs::write(&path, text.replace(" 0000000e ", " 0000000f ")).unwrap();
        }
        assert!(Record::read(&fd, true).unwrap().is_broken());
    }

    #[test]
    fn both_copies_are_preallocated() {
        let (dir, fd) = folder();
        Record::read(&fd, true).unwrap().write(&fd, &[b'x'; 5000]).unwrap();
        for name in NAMES {
            assert_eq!(std::fs::metadata(dir.path().join(name)).unwrap().len(), 2 * BLOCK);
        }
    }
}

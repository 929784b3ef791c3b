//! A key's state file, which messages call its "record". It has two copies, written one after the other so that one is
//! always intact.
//!
//! If a writer is killed during the first write, the older copy applies: the operation was never answered. After an
//! answer the copies are equal, so damage to one loses nothing. Both are preallocated and overwritten in place, so that
//! a running command's lease can be renewed and released on a full disk.
//!
//! rlock writes layout 2, and also reads layout 1. That has two different checksums, one from each build of 0.1.0. The
//! first build took a file with the second checksum for a free key, so two copies can each have holders of their own.

use std::fs::File;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use nix::errno::Errno;
use nix::fcntl::OFlag;

use crate::store::local::client::path::lstat;
use crate::store::local::client::sharing::Sharing;
use crate::store::policy::fnv1a;
use crate::sys;

/// The file names of the two copies.
const NAMES: [&str; 2] = ["a", "b"];
/// The name of the queue file.
pub(super) const QUEUE: &str = "queue";
/// The layout of a state file that contains all its waiters.
const SELF_CONTAINED: u8 = 1;
/// The layout of a state file that may have waiters in the queue file, and the latest that this version knows.
pub(super) const WITH_QUEUE: u8 = 2;
/// The length of the header line: `rlock` and the layout, generation, length, checksum.
const HEAD: usize = 7 + 17 + 9 + 17;
/// The maximum size of a state file in bytes: enough for over ten thousand claims with the largest metadata.
const LONGEST: usize = 32 << 20;
/// Files grow in steps of this many bytes.
pub(super) const BLOCK: usize = 4096;

/// A text under a header line: one copy of a state file, or one slot of the queue file.
#[derive(Debug, Default)]
pub(in crate::store::local) struct Frame {
    /// The layout version from 1 to 9, or 0 if nothing usable was read.
    pub(in crate::store::local) layout: u8,
    /// How many times the state file has been written; 0 if the frame is not intact.
    pub(super) generation: u64,
    pub(in crate::store::local) text: Arc<Vec<u8>>,
    /// Whether this copy has the checksum of 0.1.0's first build.
    has_first_checksum: bool,
}

impl Frame {
    pub(in crate::store::local) fn encode(layout: u8, generation: u64, text: &[u8]) -> Vec<u8> {
        let sum = checksum(generation, text);
        let head = format!("rlock{layout} {generation:016x} {:08x} {sum:016x}\n", text.len());
        [head.as_bytes(), text].concat()
    }

    /// Reads a frame of at most `longest` bytes. A damaged frame is returned empty, unless it has a newer layout: then
    /// its text is all the bytes that were read.
    pub(in crate::store::local) fn read(file: &File, offset: u64, longest: usize) -> nix::Result<Self> {
        Self::read_after(0, file, offset, longest)
    }

    /// Like [`Self::read`], but also returns an empty frame for one of this layout up to the generation `known`.
    fn read_after(known: u64, file: &File, offset: u64, longest: usize) -> nix::Result<Self> {
        let read = |length: usize| {
            let mut bytes = vec![0; length];
            let length = file.read_at(&mut bytes, offset).map_err(|error| sys::errno_of(&error))?;
            bytes.truncate(length);
            nix::Result::Ok(bytes)
        };
        let mut bytes = read(BLOCK)?;
        let Some([digit @ b'1'..=b'9', rest @ ..]) = bytes.strip_prefix(b"rlock") else { return Ok(Self::default()) };
        let hex = |field| u64::from_str_radix(str::from_utf8(rest.get(field)?).ok()?, 16).ok();
        let layout = digit - b'0';
        let fields = [1..17, 18..26, 27..43].map(hex);
        // Reject generation `u64::MAX`, which could not be incremented. rlock never gets that far.
        if let [Some(generation), Some(length), Some(sum)] = fields
            && (1..u64::MAX).contains(&generation)
            && (generation > known || layout != WITH_QUEUE)
            && let Some(end) = usize::try_from(length + HEAD as u64).ok().filter(|end| *end <= longest)
        {
            if end > BLOCK {
                bytes = read(end)?;
            }
            if let Some(text) = bytes.get(HEAD..end) {
                // Reject trailing zeros:
                // the checksum of 0.1.0's first build misses a length that extends into the padding.
                let has_first_checksum =
                    layout == SELF_CONTAINED && !text.ends_with(&[0]) && first_checksum(generation, text) == sum;
                if has_first_checksum || checksum(generation, text) == sum {
                    bytes.truncate(end);
                    bytes.drain(..HEAD);
                    return Ok(Self { layout, generation, text: bytes.into(), has_first_checksum });
                }
            }
        }
        let damaged = Self { layout, text: bytes.into(), ..Self::default() };
        Ok(if damaged.is_newer() { damaged } else { Self::default() })
    }

    pub(super) fn is_intact(&self) -> bool {
        self.generation > 0
    }

    pub(super) fn is_newer(&self) -> bool {
        self.layout > WITH_QUEUE
    }

    /// Returns the sort key by which the greater of two copies wins. A copy in a newer layout whose generation is
    /// unreadable ranks highest, since it may be the more recent.
    fn rank(&self) -> (bool, u64) {
        (self.is_newer() && !self.is_intact(), self.generation)
    }

    /// Whether 0.1.0's first build wrote this copy of the state file without being able to read `other`. It then
    /// restarted the write counter `generation` at 1, so that does not show which copy is newer.
    fn ignores(&self, other: &Self) -> bool {
        self.has_first_checksum && other.layout == SELF_CONTAINED && !other.has_first_checksum
    }
}

/// A key's open state file, with the content that was read from its two copies.
#[derive(Debug, Default)]
pub(in crate::store::local) struct StateFile {
    /// The content of the current copy. `at` is the index of that copy.
    pub(super) frame: Frame,
    at: usize,
    /// The state file's other copy, if 0.1.0's first build could not read it and treated the key as free.
    /// Its holders may still run.
    pub(super) ignored: Option<Frame>,
    /// The copies that exist, and their sizes in bytes.
    files: [Option<(File, u64)>; 2],
    sharing: Sharing,
}

impl StateFile {
    /// Writes the first state file into a directory that nobody uses yet, one copy at a time: descriptors may be
    /// scarce.
    pub(in crate::store::local) fn create(dir: &OwnedFd, sharing: Sharing, text: &[u8]) -> nix::Result<()> {
        let bytes = Frame::encode(WITH_QUEUE, 1, text);
        NAMES.iter().try_for_each(|name| {
            let (file, size) = sharing.open_file(dir, name, OFlag::O_RDWR | OFlag::O_CREAT)?;
            preallocate(&file, size, bytes.len())?;
            file.write_all_at(&bytes, 0).map_err(|error| sys::errno_of(&error))
        })
    }

    /// Reads the newest intact copy in `dir`. If there is none, the result [is broken](Self::is_broken).
    pub(in crate::store::local) fn read(dir: &OwnedFd, sharing: Sharing, writable: bool) -> nix::Result<Self> {
        let mut state_file = Self { sharing, ..Self::default() };
        for (at, name) in NAMES.iter().enumerate() {
            let (file, size) =
                match sharing.open_file(dir, name, if writable { OFlag::O_RDWR } else { OFlag::O_RDONLY }) {
                    Err(Errno::ENOENT) => continue,
                    file => file?,
                };
            // A read error is damage like any other.
            let frame = Frame::read_after(state_file.frame.generation, &file, 0, LONGEST).unwrap_or_default();
            if state_file.frame.ignores(&frame) {
                state_file.ignored = Some(frame);
            } else if frame.ignores(&state_file.frame) {
                state_file.ignored = Some(std::mem::replace(&mut state_file.frame, frame));
                state_file.at = at;
            } else if frame.rank() > state_file.frame.rank() {
                state_file.frame = frame;
                state_file.at = at;
            }
            state_file.files[at] = Some((file, size));
        }
        Ok(state_file)
    }

    /// Whether neither copy is usable. No writer can cause that: a key's directory is created with its first state
    /// file.
    pub(in crate::store::local) fn is_broken(&self) -> bool {
        self.frame.layout == 0
    }

    /// Whether neither copy exists.
    pub(super) fn is_absent(&self) -> bool {
        self.files.iter().all(Option::is_none)
    }

    /// Closes the second copy to free a descriptor. Writing the state file reopens it.
    pub(in crate::store::local) fn close_one(&mut self) {
        self.files[1] = None;
    }

    /// Writes `text` as the next generation, with room for `spare` more bytes. On error, the old generation stays
    /// valid.
    pub(in crate::store::local) fn write(&mut self, dir: &OwnedFd, text: &[u8], spare: usize) -> nix::Result<()> {
        let bytes = Frame::encode(WITH_QUEUE, self.frame.generation + 1, text);
        let mut files = Vec::new();
        if bytes.len() > LONGEST {
            return Err(Errno::EFBIG);
        }
        let first = if self.is_broken() { 0 } else { 1 - self.at };
        for (name, slot) in NAMES.iter().zip(&mut self.files) {
            let create = || self.sharing.open_file(dir, name, OFlag::O_RDWR | OFlag::O_CREAT);
            let (file, size) = slot.take().map_or_else(create, Ok)?;
            preallocate(&file, size, bytes.len().saturating_add(spare).min(LONGEST))?;
            files.push(file);
        }
        files[first].write_all_at(&bytes, 0).map_err(|error| sys::errno_of(&error))?;
        // The write has taken effect. If the second copy fails, the next write catches it up.
        let _ = files[1 - first].write_all_at(&bytes, 0);
        Ok(())
    }

    /// The modification times of both copies and the queue file, to detect whether any process is writing.
    pub(in crate::store::local) fn written_at(dir: &OwnedFd) -> [Option<(i64, i64)>; 3] {
        [NAMES[0], NAMES[1], QUEUE].map(|name| lstat(dir, name).map(|stat| (stat.st_mtime, stat.st_mtime_nsec)))
    }
}

fn preallocate(file: impl AsFd, size: u64, length: usize) -> nix::Result<()> {
    let room = length.next_multiple_of(BLOCK) as u64;
    if size >= room {
        return Ok(());
    }
    match sys::fs::allocate(file, i64::try_from(room).unwrap_or(i64::MAX)) {
        // The file system does not support preallocation.
        Err(Errno::EOPNOTSUPP | Errno::EINVAL) => Ok(()),
        done => done,
    }
}

/// Hashes eight bytes at a time. It only has to detect torn writes, not tampering.
fn checksum(generation: u64, text: &[u8]) -> u64 {
    // Include the length: the last word is padded with zeros, and zeros also follow the text in the file.
    fnv1a([generation, text.len() as u64].into_iter().chain(words(text)))
}

/// Computes a state file's checksum as 0.1.0's first build did, without the text's length.
fn first_checksum(generation: u64, text: &[u8]) -> u64 {
    fnv1a([generation].into_iter().chain(words(text)))
}

fn words(text: &[u8]) -> impl Iterator<Item = u64> {
    let (whole, rest) = text.as_chunks();
    let last = rest.iter().rev().map(|byte| u64::from(*byte)).reduce(|word, byte| word << 8 | byte);
    whole.iter().map(|bytes| u64::from_le_bytes(*bytes)).chain(last)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn temp_dir() -> (tempfile::TempDir, OwnedFd) {
        let temp = kit::tempdir();
        let fd = File::open(temp.path()).unwrap().into();
        (temp, fd)
    }

    fn read(fd: &OwnedFd) -> StateFile {
        StateFile::read(fd, Sharing::Private, true).unwrap()
    }

    #[test]
    fn the_newest_intact_copy_wins() {
        let (temp, fd) = temp_dir();
        assert!(read(&fd).is_broken());
        for text in ["one", "two", "three", &"long".repeat(5000), "", "before"] {
            read(&fd).write(&fd, text.as_bytes(), 0).unwrap();
            assert_eq!(*read(&fd).frame.text, text.as_bytes());
        }
        // A write that is cut off at any byte leaves an intact copy.
        let mut before = read(&fd);
        let [path, other] = [1 - before.at, before.at].map(|at| temp.path().join(NAMES[at]));
        let [old, others] = [&path, &other].map(|path| std::fs::read(path).unwrap());
        before.write(&fd, b"last", 0).unwrap();
        let whole = std::fs::read(&path).unwrap();
        assert_eq!(whole, std::fs::read(&other).unwrap());
        for torn in 0..HEAD + 4 {
            // Tear the second write, then the first.
            std::fs::write(&other, [&whole[..torn], &others[torn..]].concat()).unwrap();
            assert_eq!(*read(&fd).frame.text, b"last", "{torn}");
            std::fs::write(&other, &others).unwrap();
            std::fs::write(&path, [&whole[..torn], &old[torn..]].concat()).unwrap();
            assert_eq!(read(&fd).frame.text, before.frame.text, "{torn}");
            std::fs::write(&path, &whole).unwrap();
        }
        std::fs::write(&path, b"").unwrap();
        assert_eq!(read(&fd).frame.text, before.frame.text);
    }

    #[test]
    fn a_newer_layout_is_not_mistaken_for_a_broken_record() {
        let (temp, fd) = temp_dir();
        std::fs::write(temp.path().join("a"), format!("rlock3 {:4096}", "")).unwrap();
        assert!(read(&fd).frame.is_newer() && !read(&fd).is_broken());
    }

    #[test]
    fn a_huge_length_in_the_header_allocates_nothing() {
        let (temp, fd) = temp_dir();
        let text = b"whole";
        let head = |nth: u64, length: usize| format!("rlock1 {nth:016x} {length:08x} {:016x}\n", checksum(nth, text));
        std::fs::write(temp.path().join("a"), [head(1, 5).as_bytes(), text].concat()).unwrap();
        // A sparse file as large as its header claims.
        std::fs::write(temp.path().join("b"), head(2, 0xffff_ffff)).unwrap();
        File::options().write(true).open(temp.path().join("b")).unwrap().set_len(5 << 30).unwrap();
        let began = resident();
        assert_eq!(*read(&fd).frame.text, text);
        assert!(resident() < began + (1 << 30));
        std::fs::write(temp.path().join("b"), [head(u64::MAX, 5).as_bytes(), text].concat()).unwrap();
        read(&fd).write(&fd, b"next", 0).unwrap();
        assert_eq!(*read(&fd).frame.text, b"next");
    }

    /// The peak resident memory of this process, in bytes.
    fn resident() -> u64 {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    /// Writes the next generation. In layout 1, it has the checksum of 0.1.0's first build.
    fn write_in(layout: u8, dir: &OwnedFd, text: &[u8]) {
        read(dir).write(dir, text, 0).unwrap();
        if layout == SELF_CONTAINED {
            let StateFile { frame: Frame { generation, .. }, files, .. } = read(dir);
            let head = format!("rlock1 {generation:016x} {:08x} {:016x}", text.len(), first_checksum(generation, text));
            for (file, _) in files.iter().flatten() {
                file.write_all_at(head.as_bytes(), 0).unwrap();
            }
            assert!(read(dir).frame.has_first_checksum);
        }
    }

    proptest! {
        #[test]
        fn corruption_never_yields_a_text_that_was_not_written(
            layout in SELF_CONTAINED..=WITH_QUEUE,
            at in 0..HEAD + 13,
            byte: u8,
            both: bool,
        ) {
            let (temp, fd) = temp_dir();
            for text in ["the first one", "the second one"] {
                write_in(layout, &fd, text.as_bytes());
            }
            for name in NAMES.iter().take(1 + usize::from(both)) {
                let path = temp.path().join(name);
                let mut bytes = std::fs::read(&path).unwrap();
                bytes[at] = byte;
                std::fs::write(&path, bytes).unwrap();
            }
            let StateFile { frame, .. } = read(&fd);
            if frame.is_newer() {
                // A state file in a newer layout counts as held, and its text is not decoded.
                prop_assert!(at == "rlock".len() && (b'3'..=b'9').contains(&byte));
            } else {
                prop_assert!(matches!(&frame.text[..], b"the first one" | b"the second one" | b""));
            }
        }
    }

    #[test]
    fn a_corrupt_length_is_detected() {
        for layout in [SELF_CONTAINED, WITH_QUEUE] {
            let (temp, fd) = temp_dir();
            write_in(layout, &fd, b"fourteen bytes");
            for name in NAMES {
                let path = temp.path().join(name);
                let text = String::from_utf8(std::fs::read(&path).unwrap()).unwrap();
                std::fs::write(&path, text.replace(" 0000000e ", " 0000000f ")).unwrap();
            }
            assert!(read(&fd).is_broken(), "layout {layout}");
        }
    }

    #[test]
    fn both_copies_are_preallocated() {
        let (temp, fd) = temp_dir();
        read(&fd).write(&fd, &[b'x'; 5000], 0).unwrap();
        for name in NAMES {
            assert_eq!(std::fs::metadata(temp.path().join(name)).unwrap().len(), 2 * BLOCK as u64);
        }
    }
}

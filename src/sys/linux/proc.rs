//! What /proc shows: the state, parent, children and open files of processes, and the boot id.

use std::collections::HashMap;
use std::ffi::{CStr, OsStr, OsString};
use std::io::Read as _;
use std::os::fd::RawFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;
use std::{fs, io};

use nix::unistd::{Pid, getpgid, getpid};
use procfs_core::{FromRead as _, process};

use super::descriptors::{Depth, Descriptor, locked_byte};

/// The file with a random id for this boot of this host.
pub(crate) const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// What the kernel appends to the path of an open file that was deleted.
const DELETED: &str = " (deleted)";

/// The names of the shells' program files.
const SHELLS: [&str; 9] = ["ash", "bash", "busybox", "dash", "ksh", "ksh93", "mksh", "sh", "zsh"];

/// The keeper's process name, by which a nested rlock recognises the runs around it. It must not contain
/// `rlock`, or `pkill rlock` would kill the keeper too.
pub(crate) const KEEPER_NAME: &CStr = c"lease-keeper";

/// The name of the process that writes the mirror of root's default store.
pub(crate) const COPIER_NAME: &CStr = c"rlock-copy";

/// The name of the process that forwards the command's stderr for `--keep-stderr`.
pub(crate) const RELAY_NAME: &CStr = c"stderr-relay";

/// The name of the process that notes the signals to the command's process group.
pub(crate) const WITNESS_NAME: &CStr = c"signal-witness";

/// Whether `name` is the process name of rlock or of one of its helpers.
pub(crate) fn is_helper_name(name: &str) -> bool {
    name.starts_with("rlock") || [KEEPER_NAME, RELAY_NAME, WITNESS_NAME].map(CStr::to_bytes).contains(&name.as_bytes())
}

/// Whether `name` is a keeper's process name.
pub(crate) fn is_keeper_name(name: &str) -> bool {
    name.as_bytes() == KEEPER_NAME.to_bytes()
}

/// Reads a file of /proc. It shows no size, so `fs::read` would take it in up to eight pieces.
pub(super) fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(4096);
    fs::File::open(path)?.take(u64::MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Whether /proc is mounted, and belongs to our PID namespace.
pub(crate) fn is_ours() -> bool {
    fs::read_link("/proc/self").is_ok_and(|own| own.as_os_str() == getpid().to_string().as_str())
}

/// Whether /proc is mounted with `subset=pid`, as systemd does for `ProcSubset=pid`.
pub(crate) fn shows_only_processes() -> bool {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    mounts.lines().any(|line| line.contains(" /proc proc ") && line.contains("subset=pid"))
}

/// The mount points that this process sees. White space and backslashes in them stay escaped.
pub(crate) fn mount_points() -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    mounts.lines().filter_map(|line| Some(line.split(' ').nth(1)?.into())).collect()
}

/// The name of this process's PID namespace, which is unique on this host.
pub(crate) fn pid_namespace() -> Option<PathBuf> {
    fs::read_link("/proc/self/ns/pid").ok()
}

/// Returns the content of [`BOOT_ID`], cached after the first successful read.
pub(crate) fn boot_id() -> io::Result<&'static str> {
    static ID: OnceLock<String> = OnceLock::new();
    if let Some(id) = ID.get() {
        return Ok(id);
    }
    // A UUID and a newline are 37 bytes.
    let mut bytes = [0; 64];
    let length = fs::File::open(BOOT_ID)?.read(&mut bytes)?;
    let id = str::from_utf8(bytes[..length].trim_ascii()).map_err(io::Error::other)?;
    Ok(ID.get_or_init(|| id.to_owned()))
}

/// The fields of /proc/PID/stat that rlock uses.
pub(crate) struct Stat {
    pub(crate) pid: Pid,
    /// The kernel's name for the process.
    pub(crate) comm: String,
    state: char,
    flags: u32,
    pub(crate) parent: Pid,
    pub(crate) group: Pid,
    pub(crate) session: Pid,
    pub(crate) has_terminal: bool,
    pub(crate) threads: u32,
    /// The start time, in clock ticks since boot. It distinguishes processes that reuse a pid.
    pub(crate) started: u64,
    /// The processor time that the process has used, in clock ticks.
    pub(crate) ticks_used: u64,
    /// The page faults of the children that the process has reaped. Each further child raises it.
    faults_of_reaped: u64,
    /// A dead process's status, as `waitpid` would give it. It is 0 for a process that we may not inspect.
    pub(crate) exit_status: i32,
}

impl Stat {
    pub(crate) fn of(pid: Pid) -> Option<Self> {
        Self::parse(&read(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let stat = process::Stat::from_read(text).ok()?;
        Some(Self {
            pid: Pid::from_raw(stat.pid),
            comm: stat.comm,
            state: stat.state,
            flags: stat.flags,
            parent: Pid::from_raw(stat.ppid),
            group: Pid::from_raw(stat.pgrp),
            session: Pid::from_raw(stat.session),
            has_terminal: stat.tty_nr != 0,
            threads: stat.num_threads.try_into().ok()?,
            started: stat.starttime,
            ticks_used: stat.utime + stat.stime,
            faults_of_reaped: stat.cminflt,
            exit_status: stat.exit_code.unwrap_or_default(),
        })
    }

    /// Whether the process has not called exec since its fork, like a subshell.
    pub(crate) fn is_fork(&self) -> bool {
        self.flags & libc::PF_FORKNOEXEC.unsigned_abs() != 0
    }

    /// Whether the process is a fork of a shell. Another user's process never counts, unless we may inspect it.
    pub(crate) fn is_subshell(&self) -> bool {
        let is_shell = |path: PathBuf| {
            let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
            SHELLS.contains(&name.trim_end_matches(DELETED))
        };
        self.is_fork() && fs::read_link(format!("/proc/{}/exe", self.pid)).is_ok_and(is_shell)
    }

    /// Whether the process certainly existed at this time since boot. A tick is 10 ms.
    pub(crate) fn had_started_by(&self, since_boot: Duration) -> bool {
        u128::from(self.started + 1) * 10 <= since_boot.as_millis()
    }

    /// Whether the process's main thread is waiting for an event, such as the exit of a child.
    pub(crate) fn is_asleep(&self) -> bool {
        self.state == 'S'
    }

    /// Whether the process was asleep, is so now, and has reaped no child in between.
    pub(crate) fn is_still_asleep(&self) -> bool {
        let is_unchanged = |now: Self| now.is_asleep() && now.faults_of_reaped == self.faults_of_reaped;
        self.is_asleep() && Self::of(self.pid).is_some_and(is_unchanged)
    }

    /// Whether the process's main thread is running or runnable.
    pub(crate) fn is_running(&self) -> bool {
        self.state == 'R'
    }

    /// Whether the process's main thread is in the middle of some work: runnable, or held up by a disk or a tracer.
    pub(crate) fn is_at_work(&self) -> bool {
        matches!(self.state, 'R' | 'D' | 't')
    }

    /// Whether all threads have exited. The zombie state alone shows only that the main thread has.
    pub(crate) fn is_dead(&self) -> bool {
        self.state == 'Z' && self.threads <= 1
    }

    /// Whether an rlock has forked the process to copy its records to disk. A nested run can leave such a process
    /// behind, which a frozen disk makes unkillable. It does no work of the command, so no lock waits for it.
    pub(crate) fn is_copier(&self) -> bool {
        // A user's program may have this name too, but only `fork_helper` opens the root directory as stdin.
        let stdin = Descriptor { pid: self.pid, number: libc::STDIN_FILENO };
        self.comm.as_bytes() == COPIER_NAME.to_bytes() && stdin.target().is_some_and(|path| path == Path::new("/"))
    }

    /// Whether the process can still do work of a command.
    pub(crate) fn needs_lock(&self) -> bool {
        !self.is_dead() && !self.is_copier()
    }
}

/// The parent of `pid`, which may be a zombie.
pub(crate) fn parent_of(pid: Pid) -> Option<Pid> {
    Stat::of(pid).map(|stat| stat.parent)
}

/// Whether `pid` is dead or exiting, and so no longer inherits orphans.
pub(crate) fn is_exiting(pid: Pid) -> bool {
    Stat::of(pid).is_none_or(|stat| stat.flags & libc::PF_EXITING.unsigned_abs() != 0)
}

/// Whether `pid` is alive but its descriptors are unreadable. Reading another user's needs `CAP_SYS_PTRACE`.
pub(crate) fn hides_descriptors(pid: Pid) -> bool {
    let is_denied = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    fs::read_link(format!("/proc/{pid}/cwd")).is_err_and(is_denied) && !is_exiting(pid)
}

/// A directory that every process of this PID namespace can open.
pub(crate) fn common_directory() -> io::Result<fs::File> {
    fs::File::open("/proc")
}

/// Whether `pid` is stopped.
pub(crate) fn is_stopped(pid: Pid) -> bool {
    Stat::of(pid).is_some_and(|stat| stat.state == 'T')
}

/// The signals that were sent to the process `pid`, and have not been delivered yet, one bit each.
pub(crate) fn pending_signals(pid: Pid) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("ShdPnd:")?.trim(), 16).ok()).unwrap_or(0)
}

/// Whether `pid` is known to be in the cgroup of this process.
pub(crate) fn shares_cgroup(pid: Pid) -> bool {
    let [own, its] = [getpid(), pid].map(|pid| fs::read(format!("/proc/{pid}/cgroup")).ok());
    own == its
}

/// What a thread is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThreadState {
    /// Running, or in a sleep that a signal ends.
    Active,
    /// In a sleep that a signal does not end.
    Uninterruptible,
    /// Stopped by a signal.
    Stopped,
    /// Stopped by a tracer.
    Traced,
    Dead,
}

impl ThreadState {
    fn of(stat: &Stat) -> Self {
        match stat.state {
            'D' => Self::Uninterruptible,
            'T' => Self::Stopped,
            't' => Self::Traced,
            'Z' | 'X' => Self::Dead,
            _ => Self::Active,
        }
    }
}

/// The threads of `pid`. A process that is gone has none.
pub(crate) fn threads_of(pid: Pid) -> io::Result<Vec<(Pid, ThreadState)>> {
    let mut threads = Vec::new();
    for thread in unless_gone(fs::read_dir(format!("/proc/{pid}/task")))?.into_iter().flatten() {
        let Some(thread) = unless_gone(thread)? else { break };
        let stat = unless_gone(read(thread.path().join("stat")))?.and_then(|text| Stat::parse(&text));
        let Some(stat) = stat else { continue };
        let Some(id) = thread.file_name().to_str().and_then(parse_pid) else { continue };
        threads.push((id, ThreadState::of(&stat)));
    }
    Ok(threads)
}

/// Whether `pid` has a child that has not called exec, as during vfork.
pub(crate) fn has_forked(pid: Pid) -> bool {
    children_of(pid).into_iter().filter_map(Stat::of).any(|child| child.is_fork())
}

/// Whether the kernel lists each thread's children, which is much cheaper than scanning every process.
pub(crate) fn has_children_files() -> bool {
    static EXIST: OnceLock<bool> = OnceLock::new();
    *EXIST.get_or_init(|| fs::exists(format!("/proc/{0}/task/{0}/children", getpid())).unwrap_or(true))
}

/// The children of `pid`, including zombies.
pub(crate) fn children_of(pid: Pid) -> Vec<Pid> {
    if has_children_files() {
        return listed_children(pid).unwrap_or_default();
    }
    all_by_parent().unwrap_or_default().remove(&pid).unwrap_or_default()
}

/// Whether a child of `pid` other than `except` was seen alive. Unlike a scan of the tree, this can miss one.
pub(crate) fn has_live_child(pid: Pid, except: Option<Pid>) -> bool {
    let children = children_of(pid).into_iter().rev().filter(|child| Some(*child) != except);
    children.filter_map(Stat::of).any(|stat| stat.needs_lock())
}

/// Returns the children of the main thread of `pid`. [`listed_children`] covers all threads.
pub(crate) fn children_of_first_thread(pid: Pid) -> io::Result<Vec<Pid>> {
    read_children(Path::new(&format!("/proc/{pid}/task/{pid}")))
}

/// The children of all threads of `pid`. A process that is gone has none; an error means that /proc could not be read.
pub(crate) fn listed_children(pid: Pid) -> io::Result<Vec<Pid>> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"));
    if threads.as_ref().is_err_and(|error| is_hidden(pid, error)) {
        return Ok(all_by_parent()?.remove(&pid).unwrap_or_default());
    }
    let mut children = Vec::new();
    for thread in unless_gone(threads)?.into_iter().flatten() {
        let Some(thread) = unless_gone(thread)? else { break };
        children.extend(read_children(&thread.path())?);
    }
    Ok(children)
}

/// Whether `error` comes from `hidepid`, which hides a process of another user or with more privileges.
fn is_hidden(pid: Pid, error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOENT | libc::EPERM)) && getpgid(Some(pid)).is_ok()
}

fn read_children(thread: &Path) -> io::Result<Vec<Pid>> {
    let list = unless_gone(read(thread.join("children")))?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&list).split_ascii_whitespace().filter_map(parse_pid).collect())
}

fn unless_gone<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESRCH)) => Ok(None),
        read => read.map(Some),
    }
}

/// The children of every process, from a scan of them all.
pub(crate) fn all_by_parent() -> io::Result<HashMap<Pid, Vec<Pid>>> {
    let mut map: HashMap<Pid, Vec<Pid>> = HashMap::new();
    for name in fs::read_dir("/proc")? {
        let Some(pid) = name?.file_name().to_str().and_then(parse_pid) else { continue };
        let Some(stat) = Stat::of(pid) else { continue };
        map.entry(stat.parent).or_default().push(pid);
    }
    Ok(map)
}

/// Every process that is visible, read as the iterator advances. Empty if /proc cannot be listed.
pub(crate) fn all_pids() -> impl Iterator<Item = Pid> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| parse_pid(entry.file_name().to_str()?))
}

/// The /proc entry of a thread of this process. It still exists for a moment after the thread was joined.
pub(crate) struct ThreadEntry(PathBuf);

impl ThreadEntry {
    pub(crate) fn of_this_thread() -> io::Result<Self> {
        fs::read_link("/proc/thread-self").map(|task| Self(Path::new("/proc").join(task)))
    }

    pub(crate) fn exists(&self) -> bool {
        self.0.exists()
    }
}

/// The path of the file that this process has open as `fd`.
pub(crate) fn path_of(fd: RawFd) -> io::Result<PathBuf> {
    fs::read_link(format!("/proc/self/fd/{fd}"))
}

/// Returns the names of the files that `pid` has open, without the kernel's suffix for deleted files.
pub(crate) fn open_names(pid: Pid) -> impl Iterator<Item = String> {
    Descriptor::all_of(pid).filter_map(|fd| Some(fd.target()?.file_name()?.to_str()?.trim_end_matches(DELETED).into()))
}

/// Paths that still lead to the deleted file `path`, because keepers have it open.
pub(crate) fn keepers_links_to(path: &Path) -> impl Iterator<Item = PathBuf> {
    let deleted = deleted(path);
    let keepers = all_pids().filter(|pid| Stat::of(*pid).is_some_and(|stat| is_keeper_name(&stat.comm)));
    let holding = keepers.flat_map(Descriptor::all_of).filter(move |fd| fd.target().as_ref() == Some(&deleted));
    holding.map(|fd| fd.link().into())
}

/// Whether `fd` is a file that was deleted from `path`.
pub(crate) fn was_at(fd: RawFd, path: &Path) -> bool {
    path_of(fd).is_ok_and(|now| now == deleted(path))
}

fn deleted(path: &Path) -> PathBuf {
    format!("{}{DELETED}", path.display()).into()
}

/// The processes that have or share a lock on more than one byte of the file that we have open as `fd`. All descriptors
/// are read only if a [`Depth::Shallow`] search finds no holder.
pub(crate) fn lock_holders(fd: RawFd) -> Vec<Pid> {
    let Ok(file) = fs::metadata(Descriptor::own(fd).link()) else { return Vec::new() };
    // Compare inodes, since another container may have another file at the same path. Check the lock first, because a
    // `stat` can hang.
    let is_locked = |other: Descriptor| {
        other.has_path()
            && other.locks().iter().any(|line| locked_byte(line).is_none() && locked_inode(line) == Some(file.ino()))
            && is_open_as(other, (file.dev(), file.ino()))
    };
    let holders = |depth: Depth| all_pids().filter(|pid| depth.descriptors_of(*pid).any(is_locked)).collect::<Vec<_>>();
    Depth::IN_TURN.into_iter().map(holders).find(|holders| !holders.is_empty()).unwrap_or_default()
}

fn is_open_as(fd: Descriptor, (device, inode): (u64, u64)) -> bool {
    fs::metadata(fd.link()).is_ok_and(|open| open.dev() == device && open.ino() == inode)
}

/// Whether `pid` itself has taken a `flock` on the file with this device and inode number.
pub(crate) fn has_taken_flock(pid: Pid, (device, inode): (u64, u64)) -> bool {
    Descriptor::all_of(pid)
        .filter(|fd| is_open_as(*fd, (device, inode)))
        .any(|fd| fd.locks().iter().any(|line| flock_on(line, inode) == Some(pid)))
}

/// The words of a process's command line.
pub(crate) fn arguments_of(pid: Pid) -> Vec<String> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&line).split_terminator('\0').map(Into::into).collect()
}

/// Whether the process had this variable when it called exec. `None` if its variables cannot be read.
pub(crate) fn was_started_with(pid: Pid, name: &str, value: &OsStr) -> Option<bool> {
    let wanted = [name.as_bytes(), b"=", value.as_encoded_bytes()].concat();
    Some(fs::read(format!("/proc/{pid}/environ")).ok()?.split(|byte| *byte == 0).any(|entry| entry == wanted))
}

/// The value that a variable had when the process called exec. `None` if it was unset, or cannot be read.
pub(crate) fn variable_of(pid: Pid, name: &str) -> Option<OsString> {
    let all = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let value = all.split(|byte| *byte == 0).find_map(|entry| entry.strip_prefix(name.as_bytes())?.strip_prefix(b"="));
    Some(OsStr::from_bytes(value?).into())
}

/// The holder in a `lock:` line of fdinfo, if that is a flock on `inode`.
fn flock_on(line: &str, inode: u64) -> Option<Pid> {
    let fields: Vec<_> = line.split_ascii_whitespace().collect();
    let [_, "FLOCK", _, _, pid, ..] = fields[..] else { return None };
    if locked_inode(line) == Some(inode) { parse_pid(pid) } else { None }
}

/// Returns the inode number in a `lock:` line of fdinfo. The device is ignored, since it may differ from `stat`'s.
fn locked_inode(line: &str) -> Option<u64> {
    line.split_ascii_whitespace().nth(5)?.rsplit(':').next()?.parse().ok()
}

fn parse_pid(text: &str) -> Option<Pid> {
    text.parse().ok().map(Pid::from_raw)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stat_line_is_parsed_whatever_the_name() {
        let head = "42 (a) b (c) Z 7 42 42 0 -1 4 0 0 0 0 0 0 0 0 20 0 3 0 100";
        let stat = Stat::parse(format!("{head}{}\n", " 0".repeat(30)).as_bytes()).unwrap();
        assert_eq!(stat.comm, "a) b (c");
        assert_eq!(stat.state, 'Z');
        assert_eq!(stat.parent.as_raw(), 7);
        assert_eq!(stat.threads, 3);
        assert!(!stat.is_dead(), "other threads run");
        assert!(Stat::parse(b"42 (x").is_none());
        let own = Stat::of(getpid()).unwrap();
        assert_eq!(own.parent, nix::unistd::getppid());
        assert!(own.threads >= 2);
    }

    /// A line that cannot be parsed would make a process look gone.
    #[test]
    fn gvisors_stat_line_is_parsed() {
        let line = "3 (sleep) S 1 1 1 0 0 0 0 0 0 0 1 1 0 0 20 0 1 0 4 11223040 885 18446744073709551615 \
            0 0 0 0 0 0 0 0 0 0 0 0 17 0 0 0 0 0 0 0 0 0 0 0 0 0 0\n";
        let stat = Stat::parse(line.as_bytes()).unwrap();
        assert!(stat.needs_lock() && stat.parent.as_raw() == 1 && stat.started == 4);
    }

    #[test]
    fn lock_lines_are_parsed() {
        let held = |line: &str| flock_on(line, 4711).map(Pid::as_raw);
        assert_eq!(held("1: FLOCK  ADVISORY  WRITE 24486 fe:00:4711 0 EOF"), Some(24486));
        assert_eq!(held("12: FLOCK  ADVISORY  READ  7 00:1a:4711 0 EOF"), Some(7));
        for other in [
            "1: FLOCK  ADVISORY  WRITE 24486 fe:00:47110 0 EOF",
            "1: POSIX  ADVISORY  WRITE 24486 fe:00:4711 0 EOF",
            "1: -> FLOCK  ADVISORY  WRITE 24486 fe:00:4711 0 EOF",
            "",
        ] {
            assert_eq!(held(other), None, "{other}");
        }
    }
}

//! The report of `run`: one line of JSON that states the outcome unambiguously.

use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::unistd::{AccessFlags, access};
use serde::Serialize;

use super::append::write_line;
use super::{HolderView, within};
use crate::claim::ClaimId;
use crate::claim::Owner;
use crate::clock::wall_ms;
use crate::exit::{Error, ExitKind};
use crate::file::output::copy_if_descriptor;
use crate::job::{Cause, LogEntry, RunVerdict};
use crate::key::Key;
use crate::settings::ReportTarget;
use crate::sys;
use crate::text::{instant, safe_json};

/// How long writing the report may take.
const LIMIT: Duration = Duration::from_secs(2);

/// The JSON that `--report` writes about a run. Fields are only ever added.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The format version.
    pub v: u8,
    /// How the run ended. With --on-lost warn it can be lost although `code` is the command's own.
    pub outcome: RunOutcome,
    /// The exit code, as a shell shows it.
    pub code: u8,
    /// The command's own exit code, if --success-codes has made `code` 0.
    pub command_code: Option<u8>,
    /// What the run counts as, as in `rlock history --json`.
    pub result: Option<RunVerdict>,
    /// What the outcome and the code leave unsaid: `timed_out`, `no_attempts_left`, `superseded`, `stopped` or
    /// `new_schedule`. For a refused run: `unusable_name`, `empty_line`, `bash_syntax`, `unchecked_pipe`, `unnamed_job`
    /// or `wrong_clock`.
    pub cause: Option<Cause>,
    /// With --once, which start of the ID this was, from 1.
    pub attempt: Option<u32>,
    /// With --once, if the command exited with 0: whether the store has confirmed that the ID is done.
    pub recorded: Option<bool>,
    /// The signal that ended the command or the wait.
    pub signal: Option<i32>,
    /// The key; the first in sorted order if there are several.
    pub key: String,
    /// This run's claim on its first key.
    pub claim: Option<ClaimId>,
    /// The first key's fencing token, if the lock is exclusive.
    pub token: Option<u64>,
    /// How many may hold at once; 1 is exclusive, 0 shared.
    pub limit: u32,
    /// For each key, an object with its key, claim, token and slot, and whether the claim was adopted (adopted).
    pub claims: Vec<ClaimView>,
    /// The store, without secrets.
    pub store: String,
    /// How long the run waited for the lock.
    pub waited_ms: u64,
    /// How long the run held the lock, if at all.
    pub held_ms: Option<u64>,
    /// When the lock kept by `--hold-at-least` expires, by the store's clock; null if it was released.
    pub kept_until_at: Option<String>,
    /// How often the lease was renewed.
    pub renewals: u64,
    /// How often the store had lost the lock and it was taken again, with no proof that nobody held it meanwhile.
    pub unproven_reclaims: u64,
    /// How often the command was paused (--on-lost pause).
    pub pauses: u64,
    /// How long the command was paused in all.
    pub paused_ms: u64,
    /// How many processes of the command were left running.
    pub left_running: usize,
    /// The processes that rlock could not end.
    pub unkilled: Vec<i32>,
    /// How long after the end of the lease the last KILL was sent, if it was late.
    pub killed_late_ms: Option<u64>,
    /// The message that explains the outcome, if it needs one.
    pub why: Option<String>,
    /// The conflicting holder, as in `rlock inspect --json`.
    pub holder: Option<HolderView>,
    /// Who has superseded the run, with host, pid, user, label and build as below.
    pub successor: Option<Owner>,
    /// When the run began, by this host's clock.
    pub began_at: String,
    /// When the run ended.
    pub ended_at: Option<String>,
    /// Who ran it.
    #[serde(flatten)]
    pub who: Owner,
}

/// How a run ended: the kind of its exit, or one of two reasons not to run that have no exit code of their own.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RunOutcome {
    /// The ID of `--once` was done.
    AlreadyDone,
    /// A newer run has displaced this one.
    Superseded,
    /// Any other end.
    #[serde(untagged)]
    Exit(ExitKind),
}

impl RunOutcome {
    /// The outcome of a run that ends with `exit`, and whose log entry is `summary`.
    pub(crate) fn of(exit: ExitKind, summary: &LogEntry) -> Self {
        match exit {
            ExitKind::Ok if summary.verdict() == Some(RunVerdict::AlreadyDone) => Self::AlreadyDone,
            ExitKind::Busy if summary.cause() == Some(Cause::Superseded) => Self::Superseded,
            _ => Self::Exit(exit),
        }
    }
}

/// A run's claim on one key.
#[derive(Clone, Debug, Serialize)]
pub struct ClaimView {
    /// The key.
    pub key: String,
    /// The claim.
    pub claim: ClaimId,
    /// The fencing token, if the lock is exclusive.
    pub token: Option<u64>,
    /// The slot, with --permits.
    pub slot: Option<u32>,
    /// Whether the run has adopted an existing claim instead of making its own.
    pub adopted: bool,
}

impl Report {
    /// The report of a run that has only just begun.
    pub fn new(key: &Key, store: String) -> Self {
        Self {
            v: 1,
            outcome: RunOutcome::Exit(ExitKind::Software),
            code: ExitKind::Software.number(),
            command_code: None,
            result: None,
            cause: None,
            attempt: None,
            recorded: None,
            signal: None,
            key: key.to_string(),
            claim: None,
            token: None,
            limit: 1,
            claims: Vec::new(),
            store,
            waited_ms: 0,
            held_ms: None,
            kept_until_at: None,
            renewals: 0,
            unproven_reclaims: 0,
            pauses: 0,
            paused_ms: 0,
            left_running: 0,
            unkilled: Vec::new(),
            killed_late_ms: None,
            why: None,
            holder: None,
            successor: None,
            began_at: instant(wall_ms()),
            ended_at: None,
            who: Owner::default(),
        }
    }
}

/// The open destination of the report.
#[derive(Debug)]
pub struct ReportFile(File);

impl ReportFile {
    /// Opens the destination. Call this before rlock opens descriptors of its own, since `fd:N` is taken over.
    pub fn open(target: &ReportTarget) -> Result<Self, Error> {
        let opened = match target {
            ReportTarget::File(path) => {
                copy_if_descriptor(path).map_or_else(|| append(path), |copy| copy.and_then(writable))
            }
            ReportTarget::Fd(fd) => sys::take_fd(*fd).and_then(|owned| writable(File::from(owned))),
        };
        opened.map(Self).map_err(|error| not_opened(target, &error))
    }

    /// Fails as [`Self::open`] would, but creates no file, and does not show a FIFO's reader an end.
    pub(crate) fn check(target: &ReportTarget) -> Result<(), Error> {
        match target {
            ReportTarget::File(path) if copy_if_descriptor(path).is_none() => {
                may_append(path).map_err(|error| not_opened(target, &error))
            }
            _ => Self::open(target).map(drop),
        }
    }

    /// Appends the report as one line, giving up after 2 s.
    pub fn write(self, report: &Report) -> io::Result<()> {
        let report = Report { ended_at: Some(instant(wall_ms())), ..report.clone() };
        let line = safe_json(&serde_json::to_string(&report)?) + "\n";
        within(LIMIT, move || write_line(&self.0, line.as_bytes()))
    }
}

fn not_opened(target: &ReportTarget, error: &io::Error) -> Error {
    let name = match target {
        ReportTarget::File(path) => path.display().to_string(),
        ReportTarget::Fd(fd) => format!("fd:{fd}"),
    };
    ExitKind::CannotCreate.error(format!("cannot open the report {name}: {error}; nothing was run, correct --report"))
}

/// Fails if this user may neither write the file at `path` nor create it.
fn may_append(path: &Path) -> io::Result<()> {
    match path.metadata() {
        Ok(found) if found.is_dir() => Err(Errno::EISDIR.into()),
        Ok(_) => Ok(access(path, AccessFlags::W_OK)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Ok(access(&path.with_file_name("."), AccessFlags::W_OK | AccessFlags::X_OK)?)
        }
        Err(error) => Err(error),
    }
}

/// Opens for appending. A FIFO without a reader fails at once instead of blocking.
fn append(path: &Path) -> io::Result<File> {
    let flags = (OFlag::O_NONBLOCK | OFlag::O_NOCTTY).bits();
    let open = |create: bool| {
        let mut options = OpenOptions::new();
        options.append(true).create_new(create).custom_flags(flags).open(path)
    };
    let file = match open(false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => match open(true) {
            // Another run created the file first.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => open(false)?,
            made => readable(made?)?,
        },
        opened => opened?,
    };
    let flags = fcntl(file.as_fd(), FcntlArg::F_GETFL).map(OFlag::from_bits_retain)?;
    fcntl(file.as_fd(), FcntlArg::F_SETFL(flags - OFlag::O_NONBLOCK))?;
    Ok(file)
}

/// Gives the owner read and write permission on a new file whatever the umask, so that the next report can be appended.
fn readable(file: File) -> io::Result<File> {
    let mode = file.metadata()?.permissions().mode();
    file.set_permissions(Permissions::from_mode(mode | 0o600))?;
    Ok(file)
}

fn writable(file: File) -> io::Result<File> {
    let flags = fcntl(file.as_fd(), FcntlArg::F_GETFL).map(OFlag::from_bits_retain)?;
    if flags & OFlag::O_ACCMODE == OFlag::O_RDONLY {
        return Err(io::Error::other("it is open for reading only"));
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    fn report() -> Report {
        Report::new(&Key::parse("job:\"a\"").unwrap(), "redis://h".into())
    }

    #[test]
    fn a_report_is_appended_as_one_line_of_json() {
        let dir = kit::tempdir();
        let path = dir.path().join("report");
        std::fs::write(&path, "before\n").unwrap();
        for _ in 0..2 {
            ReportFile::open(&ReportTarget::File(path.clone())).unwrap().write(&report()).unwrap();
        }
        let text = std::fs::read_to_string(&path).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!((lines.len(), lines[0]), (3, "before"));
        let value: serde_json::Value = serde_json::from_str(lines[2]).unwrap();
        assert_eq!((&value["v"], &value["outcome"], &value["key"]), (&1.into(), &"failed".into(), &"job:\"a\"".into()));
        assert!(value["token"].is_null() && value["holder"].is_null());
    }

    #[test]
    fn a_report_that_cannot_be_opened_is_73() {
        let dir = kit::tempdir();
        let fifo = dir.path().join("fifo");
        nix::unistd::mkfifo(&fifo, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let file = |path: &Path| ReportTarget::File(path.into());
        for target in [file(dir.path()), file(Path::new("/proc/nonexistent/r")), file(&fifo), ReportTarget::Fd(987)] {
            let error = ReportFile::open(&target).unwrap_err();
            assert_eq!(error.code, ExitKind::CannotCreate);
            assert!(error.to_string().contains("nothing was run, correct --report"), "{error}");
        }
    }

    #[test]
    fn a_full_pipe_does_not_hang() {
        let dir = kit::tempdir();
        let path = dir.path().join("fifo");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let mut reader = OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path).unwrap();
        let target = ReportTarget::File(path.clone());
        ReportFile::open(&target).unwrap().write(&report()).unwrap();
        let mut text = [0; 4096];
        let n = reader.read(&mut text).unwrap();
        assert!(text[..n].ends_with(b"}\n"));

        let mut filler = OpenOptions::new().write(true).custom_flags(OFlag::O_NONBLOCK.bits()).open(&path).unwrap();
        while filler.write(&[b'x'; 4096]).is_ok() {}
        while filler.write(b"x").is_ok() {}
        assert_eq!(ReportFile::open(&target).unwrap().write(&report()).unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}

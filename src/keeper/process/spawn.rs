//! Starts the command.

use std::env;
use std::ffi::{CStr, CString, OsStr};
use std::fs::OpenOptions;
use std::os::fd::{AsFd, AsRawFd as _, RawFd};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout, getpid, read, setsid};

use super::kill::SURVEY_EVERY;
use super::{FirstProcess, FirstState, KeeperProcess};
use crate::child::{ChildStatus, Tree};
use crate::clock::BootInstant;
use crate::keeper::{Environment, KeeperEvent, StartFailure};
use crate::sys::{self, Launch};

impl KeeperProcess {
    /// Starts the command. The deadlines apply even before the exec, since the child could be stopped, or its file be
    /// slow to read.
    pub(super) fn spawn(&mut self, environment: &Environment) -> Result<(), StartFailure> {
        // Arm the timer first: we could be stopped together with the command as soon as it exists.
        self.stand_in.plan_check();
        self.arm_timer();
        if self.is_too_late_to_start() {
            return Err(StartFailure::TooLate);
        }
        if self.spec.script.is_some() {
            self.guard_script();
            return Ok(());
        }

        let (reader, writer) = sys::spawn::pipe(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK)?;
        let program = &self.spec.program;
        let at_entry = self.spec.at_entry;
        let launch = Launch {
            path: leaked(program.path().as_os_str().as_encoded_bytes())?,
            argv: program.argv().iter().map(|arg| leaked(arg.as_encoded_bytes())).collect::<Result<_, _>>()?,
            environment: variables(environment)?,
            mask: at_entry.mask,
            ignored: at_entry.ignored,
            // The child must not keep these descriptors: rlock detects the keeper's death when they close.
            private: [self.socket.as_raw_fd(), self.liveness_pipe.as_raw_fd()],
        };

        // The start moves us out of the command's session.
        let services = self.shared.services();
        self.start_witness();
        let witness = self.shared.witness();
        let (pid, is_killed) = launch.start((&reader, writer), self.socket.as_fd(), || self.is_too_late_to_start())?;
        self.tree =
            Tree::below(getpid()).keeping([pid]).without(witness.as_slice()).noting(Some(services.of_command(pid)));
        let exec_pipe = reader.as_raw_fd();
        self.first = Some(FirstProcess { pid, state: FirstState::Starting(reader) });
        self.begin_guarding(&[exec_pipe]);

        if is_killed {
            // Report the kill unconditionally: the child may be dead already, so `kill_tree` could find no process.
            self.announce_cut();
            self.kill_tree(None);
        }
        Ok(())
    }

    /// Starts guarding the script that called `rlock hold`. The keeper reports its own pid as the command's, which is
    /// safe because it blocks all forwarded signals.
    fn guard_script(&mut self) {
        // Start a new session. Ignore the error: `setsid` fails only for a process group leader.
        let _ = setsid();
        self.first = Some(FirstProcess { pid: getpid(), state: FirstState::Ended });
        self.begin_guarding(&[]);
        self.emit(KeeperEvent::Started { pid: getpid().as_raw() });
        self.emit(KeeperEvent::Ended(ChildStatus::Code(0)));
    }

    fn begin_guarding(&mut self, keep: &[RawFd]) {
        // Use real-time priority if permitted. With 20 busy processes per CPU, it cuts the wake-up latency to 0.1 ms
        // from up to 75 ms, which is all the time that a killed process tree has.
        let _ = sys::raise_priority();
        self.spawned_at = Some(BootInstant::now());
        self.survey_at = (!self.shared.lease_left().is_zero()).then(|| BootInstant::now() + SURVEY_EVERY);
        self.begin_witnessing();
        self.close_inherited(keep);
    }

    fn is_too_late_to_start(&self) -> bool {
        let Some(deadlines) = self.shared.deadlines() else { return false };
        // The deadlines of a lasting lease are far away, but somebody may have revoked it while we were stopped.
        if self.shared.renewal_due().is_some() {
            return self.shared.lease_left().is_zero();
        }
        BootInstant::now() >= deadlines.signal_at.unwrap_or(deadlines.kill_at)
    }

    /// Closes the descriptors that only the command needs: a pipe must close when the command exits, not when we do.
    fn close_inherited(&self, keep: &[RawFd]) {
        let own = [self.socket.as_fd(), self.liveness_pipe.as_fd(), self.signals.as_fd()].map(|fd| fd.as_raw_fd());
        let witness = self.witness.as_ref().map(|witness| witness.descriptor);
        sys::spawn::close_inherited(&[&own, keep, witness.as_slice(), &self.spec.keep[..]].concat());
        let null = OpenOptions::new().read(true).write(true).open("/dev/null");
        // Without /dev/null, any descriptor that no other process waits on can replace the standard streams.
        let placeholder = null.as_ref().map_or(self.signals.as_fd(), AsFd::as_fd);
        // Ignore errors: `dup2` fails only for a closed descriptor.
        let _ = dup2_stdin(placeholder);
        let _ = dup2_stdout(placeholder);
        if !self.announcer.needs_stderr() {
            let _ = dup2_stderr(placeholder);
        }
    }

    /// Reports the result of the command's exec, once it is known.
    pub(super) fn check_exec(&mut self) {
        let Some(FirstProcess { pid, state: FirstState::Starting(reader) }) = &self.first else { return };
        let mut errno = [0; size_of::<i32>()];
        let pid = *pid;
        match read(reader, &mut errno) {
            Err(Errno::EAGAIN | Errno::EINTR) => {}
            Ok(length) if length == errno.len() => {
                self.first = None;
                self.spawned_at = None;
                self.emit(KeeperEvent::NotStarted(StartFailure::Os(i32::from_ne_bytes(errno))));
            }
            // The exec succeeded, or the child was killed before it.
            _ => {
                self.first = Some(FirstProcess { pid, state: FirstState::Running });
                self.emit(KeeperEvent::Started { pid: pid.as_raw() });
            }
        }
    }
}

/// This process's variables with the changes applied, as `NAME=VALUE`.
fn variables(Environment { set, unset }: &Environment) -> Result<Vec<&'static CStr>, Errno> {
    let is_changed = |name: &OsStr| set.iter().map(|(name, _)| name).chain(unset).any(|changed| name == &**changed);
    let kept = env::vars_os().filter(|(name, _)| !is_changed(name));
    let new = set.iter().map(|(name, value)| (name.into(), value.into()));
    kept.chain(new)
        .map(|(name, value)| leaked(&[name.as_encoded_bytes(), b"=", value.as_encoded_bytes()].concat()))
        .collect()
}

/// Copies `text` into a leaked C string. The leak is harmless, since a keeper starts only one command.
fn leaked(text: &[u8]) -> Result<&'static CStr, Errno> {
    Ok(Box::leak(CString::new(text).map_err(|_| Errno::EINVAL)?.into_boxed_c_str()))
}
